//! World files: rooms, things, NPCs ("folk"), quests, contests, rules and triggers, in TOML.

mod lint;
mod phrases;
mod rules;
mod script;
mod validate;

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::records::{Character, is_zero};
use crate::words::means;
pub(crate) use phrases::{Phrases, fill};
pub(crate) use rules::{Attempt, Level, Rules};
pub(crate) use script::{Condition, Event, Lock, Trigger};

/// The contents of a world file.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct World {
    /// Its name.
    pub name: String,
    /// The id of the starting room.
    pub start: String,
    /// Shown on connecting.
    pub welcome: String,
    /// Shown to new players.
    pub intro: String,
    /// A new player's coins.
    #[serde(default)]
    pub coins: u64,
    #[serde(rename = "room")]
    pub(crate) rooms: Vec<RoomEntry>,
    #[serde(default, rename = "thing")]
    pub(crate) things: Vec<ThingEntry>,
    #[serde(default)]
    pub(crate) folk: Vec<Folk>,
    #[serde(default, rename = "quest")]
    pub(crate) quests: Vec<Quest>,
    #[serde(default, rename = "contest")]
    pub(crate) contests: Vec<Contest>,
    #[serde(default, rename = "lock")]
    pub(crate) locks: Vec<Lock>,
    #[serde(default, rename = "trigger")]
    pub(crate) triggers: Vec<Trigger>,
    #[serde(default)]
    pub(crate) rules: Rules,
    #[serde(default)]
    pub(crate) phrases: Phrases,
    /// Additional names for commands.
    #[serde(default)]
    pub(crate) aliases: BTreeMap<String, String>,
}

#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct RoomEntry {
    id: String,
    name: String,
    text: String,
    #[serde(default)]
    exits: BTreeMap<String, String>,
    #[serde(default)]
    shop: bool,
}

#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct ThingEntry {
    id: String,
    name: String,
    text: String,
    /// Without one, only triggers hand it out.
    pub(crate) room: Option<String>,
    #[serde(default)]
    fixed: bool,
    #[serde(default)]
    many: bool,
    #[serde(default)]
    pub(crate) wear: bool,
    /// Power added while it is worn.
    #[serde(default)]
    pub(crate) bonus_percent: u64,
    /// What shops pay for it.
    #[serde(default)]
    pub(crate) value: u64,
    /// It returns to its room this long after it was sold or used up.
    #[serde(default)]
    pub(crate) respawn_minutes: u64,
}

impl ThingEntry {
    /// Its initial state.
    pub(crate) fn spawn(&self) -> Thing {
        Thing {
            name: self.name.clone(),
            text: self.text.trim().to_owned(),
            place: self.room.clone().map_or(Place::Gone, Place::Room),
            fixed: self.fixed,
            many: self.many,
            respawn_ms: 0,
        }
    }
}

/// A place.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub(crate) struct Room {
    pub(crate) name: String,
    pub(crate) text: String,
    /// Ways out, and the rooms that they lead to.
    pub(crate) exits: BTreeMap<String, String>,
    /// Computers are sold here.
    #[serde(default)]
    pub(crate) shop: bool,
}

/// A thing.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub(crate) struct Thing {
    /// With its article: `a lamp`.
    pub(crate) name: String,
    pub(crate) text: String,
    pub(crate) place: Place,
    /// It cannot be taken.
    #[serde(default)]
    pub(crate) fixed: bool,
    /// Each player can take a personal copy.
    #[serde(default)]
    pub(crate) many: bool,
    /// Time of its next respawn while it is gone, else of its last; in Unix milliseconds.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub(crate) respawn_ms: u64,
}

/// The location of a thing.
#[derive(Clone, Debug, Deserialize, Eq, Ord, PartialEq, PartialOrd, Serialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Place {
    /// In a room.
    Room(String),
    /// Carried by a player.
    Person(String),
    /// It was used up, or torn down.
    Gone,
}

/// A non-player character (NPC).
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Folk {
    pub(crate) id: String,
    pub(crate) name: String,
    pub(crate) text: String,
    pub(crate) room: String,
    /// The answer to an unknown topic.
    pub(crate) shrug: String,
    /// Answers by topic.
    #[serde(default)]
    pub(crate) answers: BTreeMap<String, String>,
    /// Rooms visited after `room`, in a cycle.
    #[serde(default)]
    route: Vec<String>,
    /// Time spent in each room.
    #[serde(default)]
    move_minutes: u64,
}

impl Folk {
    pub(crate) fn rooms(&self) -> impl Iterator<Item = &String> {
        core::iter::once(&self.room).chain(&self.route)
    }

    /// Milliseconds between moves, if it moves.
    pub(crate) fn period_ms(&self) -> Option<u64> {
        (self.move_minutes > 0).then_some(self.move_minutes * 60_000)
    }

    /// Its room is a function of the time, so regions agree on it without storing anything.
    pub(crate) fn room_at(&self, now_ms: u64) -> &str {
        let moves = self.period_ms().map_or(0, |period| now_ms / period);
        let stop = usize::try_from(moves % (self.route.len() as u64 + 1)).unwrap_or(0);
        self.rooms().nth(stop).unwrap_or(&self.room)
    }
}

/// A quest: a sequence of steps with a reward.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Quest {
    pub(crate) id: String,
    pub(crate) name: String,
    /// The NPC that offers it.
    pub(crate) giver: String,
    /// The giver's words.
    pub(crate) text: String,
    pub(crate) steps: Vec<Step>,
    /// It is offered only to players who meet this.
    #[serde(default)]
    pub(crate) needs: Condition,
    /// The reward.
    pub(crate) coins: u64,
}

impl Quest {
    pub(crate) fn is_finished_by(&self, character: &Character) -> bool {
        character.quests.get(&self.id).is_some_and(|done| *done >= self.steps.len())
    }
}

/// One step of a quest.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Step {
    /// The text in the quest list.
    pub(crate) task: String,
    /// Completed by entering this room.
    pub(crate) visit: Option<String>,
    /// Completed by giving this thing to the NPC `to`.
    pub(crate) bring: Option<String>,
    /// The NPC that receives `bring`.
    pub(crate) to: Option<String>,
    /// Completed by saying a text that contains these words.
    pub(crate) say: Option<String>,
    /// The room in which `say` counts; `None` for any room.
    pub(crate) at: Option<String>,
    /// Completed as soon as this flag is set.
    pub(crate) flag: Option<String>,
    /// Shown when the step is done.
    pub(crate) text: String,
}

/// A recurring, time-limited contest.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Contest {
    pub(crate) name: String,
    pub(crate) text: String,
    pub(crate) room: String,
    pub(crate) kind: ContestKind,
    /// The interval between starts.
    pub(crate) every_minutes: u64,
    pub(crate) minutes: u64,
    /// In a fight: the steps added per participant.
    #[serde(default)]
    pub(crate) steps: u64,
    pub(crate) coins: u64,
}

#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq)]
#[serde(rename_all = "lowercase")]
pub(crate) enum ContestKind {
    /// The player with the most finds in the room wins.
    Race,
    /// All in the room solve it together, or all lose.
    Fight,
}

/// The reason a world file does not load.
#[derive(Debug, Error)]
pub enum WorldError {
    /// It is not valid TOML, or a field is missing.
    #[error("{0}")]
    Syntax(String),
    /// It has a dangling reference or a duplicate.
    #[error("{0}")]
    Sense(String),
}

/// A one-line summary.
impl core::fmt::Display for World {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        let count = |count: usize, one: &str| match count {
            1 => format!("1 {one}"),
            _ => format!("{count} {one}s"),
        };
        let parts = [
            count(self.rooms.len(), "room"),
            count(self.things.len(), "thing"),
            count(self.folk.len(), "person"),
            count(self.quests.len(), "quest"),
            count(self.contests.len(), "contest"),
        ];
        write!(f, "{}, with {}", self.name, crate::paint::list(&parts))
    }
}

impl World {
    /// The file of the world that comes with the game.
    pub const GATES: &str = include_str!("../worlds/gates.toml");

    /// The file of a small example world in another genre.
    pub const SALTMARSH: &str = include_str!("../worlds/saltmarsh.toml");

    /// The world that comes with the game.
    ///
    /// # Panics
    ///
    /// Never: its file is a part of the program.
    #[must_use]
    pub fn gates() -> Self {
        Self::parse(Self::GATES).expect("a test parses it, too")
    }

    pub(crate) fn thing(&self, id: &str) -> Option<&ThingEntry> {
        self.things.iter().find(|thing| thing.id == id)
    }

    /// Whether the file puts a thing that a player's words mean into a room.
    pub(crate) fn belongs_in(&self, room: &str, wanted: &str) -> bool {
        self.things.iter().any(|it| it.room.as_deref() == Some(room) && means(&it.name, wanted))
    }

    /// Whether a quest asks for a thing.
    pub(crate) fn is_asked_for(&self, id: &str) -> bool {
        let mut steps = self.quests.iter().flat_map(|quest| &quest.steps);
        steps.any(|step| step.bring.as_deref() == Some(id))
    }

    pub(crate) fn exits_of(&self, id: &str) -> Option<&BTreeMap<String, String>> {
        self.rooms.iter().find(|room| room.id == id).map(|room| &room.exits)
    }

    pub(crate) fn locks_of(&self, room: &str, exit: &str) -> impl Iterator<Item = &Lock> {
        self.locks.iter().filter(move |lock| lock.room == room && lock.exit == exit)
    }

    /// Unwraps a file's text into paragraphs: single line breaks are only formatting.
    pub(crate) fn paragraphs(text: &str) -> String {
        let paragraphs = text.trim().split("\n\n");
        let joined: Vec<String> = paragraphs.map(|text| text.replace('\n', " ")).collect();
        joined.join("\n")
    }

    pub(crate) fn rooms(&self) -> BTreeMap<String, Room> {
        let room = |entry: &RoomEntry| Room {
            name: entry.name.clone(),
            text: entry.text.trim().to_owned(),
            exits: entry.exits.clone(),
            shop: entry.shop,
        };
        let rooms = self.rooms.iter();
        rooms.map(|entry| (entry.id.clone(), room(entry))).collect()
    }

    pub(crate) fn things(&self) -> BTreeMap<String, Thing> {
        let things = self.things.iter();
        things.map(|entry| (entry.id.clone(), entry.spawn())).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_bundled_worlds_have_no_problems() {
        for text in [World::GATES, World::SALTMARSH] {
            assert_eq!(World::parse(text).unwrap().problems(), [""; 0]);
        }
        let gates = World::gates();
        assert!(gates.rooms.len() >= 50 && gates.quests.len() >= 10, "{gates}");
    }

    #[test]
    fn errors_say_where() {
        let text = "name = \"x\"\nstart = \"a\"\nwelcome = \"\"\nintro = \"\"\n";
        let error = World::parse(text).unwrap_err().to_string();
        assert!(error.contains("missing field `room`"), "{error}");
        let room = "[[room]]\nid = \"a\"\nname = \"A\"\ntext = \"\"\nexits = { north = \"b\" }\n";
        let error = World::parse(&format!("{text}{room}")).unwrap_err();
        assert_eq!(error.to_string(), "room `a`, exit `north`: there is no room `b`");
    }

    const SMALL: &str = r#"
        name = "Small"
        start = "hall"
        welcome = ""
        intro = ""
        room = [{ id = "hall", name = "A Hall", text = "" }]
        thing = [{ id = "lamp", name = "a lamp", text = "", room = "hall" }]
        folk = [{ id = "cook", name = "the cook", text = "", room = "hall", shrug = "" }]

        [[quest]]
        id = "light"
        name = "Light"
        giver = "cook"
        text = ""
        steps = [{ task = "", bring = "lamp", to = "cook", text = "" }]
        coins = 1

        [[contest]]
        name = "Race"
        text = ""
        room = "hall"
        kind = "race"
        every_minutes = 3
        minutes = 2
        coins = 1
    "#;

    #[test]
    fn a_world_says_what_it_has() {
        let small = World::parse(SMALL).unwrap();
        let text = "Small, with 1 room, 1 thing, 1 person, 1 quest and 1 contest";
        assert_eq!(small.to_string(), text);
    }

    /// Asserts that the world fails to load with `error` once `from` is replaced by `to`.
    #[track_caller]
    fn refuses(from: &str, to: &str, error: &str) {
        assert!(SMALL.contains(from), "{from}");
        let found = World::parse(&SMALL.replacen(from, to, 1)).unwrap_err();
        assert_eq!(found.to_string(), error);
    }

    #[test]
    fn what_makes_no_sense_is_refused() {
        let steps =
            "quest `light`: a step needs one of `visit`, `say`, `flag`, or `bring` with `to`";
        let minutes = "contest `Race`: `minutes` must be at least 1, and less than `every_minutes`";
        for (from, to, error) in [
            ("start = \"hall", "start = \"attic", "start: there is no room `attic`"),
            (
                "a lamp\", text = \"\", room = \"hall",
                "a lamp\", text = \"\", room = \"attic",
                "thing `lamp`: there is no room `attic`",
            ),
            (
                "cook\", text = \"\", room = \"hall",
                "cook\", text = \"\", room = \"attic",
                "folk `cook`: there is no room `attic`",
            ),
            (
                "room = \"hall\"\n        kind",
                "room = \"attic\"\n        kind",
                "contest `Race`: there is no room `attic`",
            ),
            ("giver = \"cook", "giver = \"king", "quest `light`: there is no folk `king`"),
            ("bring = \"lamp", "bring = \"crown", "quest `light`: there is no thing `crown`"),
            ("to = \"cook", "to = \"king", "quest `light`: there is no folk `king`"),
            (
                "bring = \"lamp\", to = \"cook\"",
                "visit = \"attic\"",
                "quest `light`: there is no room `attic`",
            ),
            (
                "bring = \"lamp\", to = \"cook\"",
                "say = \"hi\", at = \"attic\"",
                "quest `light`: there is no room `attic`",
            ),
            ("bring = \"lamp\", ", "", steps),
            (", to = \"cook\"", "", steps),
            (", to = \"cook\"", ", to = \"cook\", say = \"hi\"", steps),
            ("minutes = 2", "minutes = 0", minutes),
            ("minutes = 2", "minutes = 3", minutes),
        ] {
            refuses(from, to, error);
        }
    }

    #[test]
    fn ids_are_plain_and_there_once() {
        for (from, to, error) in [
            (
                "room = [",
                "room = [{ id = \"hall\", name = \"\", text = \"\" }, ",
                "room `hall` is defined twice",
            ),
            (
                "id = \"light",
                "id = \"the light",
                "quest `the light`: an id must consist of letters, digits and dashes",
            ),
            (
                "id = \"light",
                "id = \"",
                "quest ``: an id must consist of letters, digits and dashes",
            ),
        ] {
            refuses(from, to, error);
        }
    }
}
