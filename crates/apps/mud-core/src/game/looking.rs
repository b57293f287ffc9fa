//! Command dispatch, and the commands that show rooms, things and players.

use core::fmt::Write as _;
use std::collections::BTreeSet;

use crate::commands::{self, Command};
use crate::directions::direction;
use crate::game::login::span;
use crate::game::{Game, Shown, Vitals};
use crate::paint::{bad, coins, exit, list, number, person, talk, thing, title};
use crate::records::Role;
use crate::speech::{mentions, sentences_about};
use crate::things::kind_of;
use crate::words::{collapsed, first, means, normalized};
use crate::world::{Place, fill};

/// Players listed by name in a room, and in `who` per region.
const NAMED_MAX: usize = 30;
const LISTED_MAX: usize = 100;

/// The object that typed words refer to.
pub(super) enum Found {
    Thing(String),
    Person(String),
    /// An NPC, by index.
    Folk(usize),
}

impl Game {
    /// Parses and executes a command line.
    pub(super) fn obey(&mut self, who: &str, line: &str) {
        // Padding could push a player's text to the start of a row, where it looks like the game's.
        let line = &collapsed(line);
        if line.is_empty() {
            return;
        }
        // 'hello and :smiles need no space.
        let short = line.chars().next().filter(|mark| "'\":?".contains(*mark));
        let (word, rest) = match short {
            Some(mark) => line.split_at(mark.len_utf8()),
            None => first(line),
        };
        let may = self.permissions(who);
        if !commands::ESSENTIAL.contains(&normalized(line).as_str()) && self.try_exit(who, line) {
            return;
        }
        let command = commands::find(self.unaliased(word), &may);
        if let Some(command) = command {
            return (command.run)(self, who, rest.trim());
        }
        let text = match commands::meant(word) {
            Some(meant) => format!("There is no {word}. Did you mean {}?", exit(meant)),
            None => format!("There is no {word} here. {} lists what there is.", exit("help")),
        };
        self.tell(who, text);
    }

    /// The command that a word stands for in this world.
    fn unaliased<'a>(&'a self, word: &'a str) -> &'a str {
        self.world.aliases.get(&normalized(word)).map_or(word, String::as_str)
    }

    /// A predicate for the commands that a player may use.
    fn permissions(&self, who: &str) -> impl Fn(&Command) -> bool + use<> {
        let roles = Role::ALL.map(|role| self.has_role(who, role));
        move |command: &Command| match command.role() {
            None => true,
            Some(role) => Role::ALL.iter().zip(roles).any(|(it, has)| *it == role && has),
        }
    }

    /// `help`
    pub(crate) fn help(&mut self, who: &str, rest: &str) {
        let may = self.permissions(who);
        let text = if rest.is_empty() {
            let aliases = self.world.aliases.iter();
            let aliases: Vec<String> =
                aliases.map(|(alias, to)| format!("{} ({to})", exit(alias))).collect();
            let mut text = commands::overview(may);
            if !aliases.is_empty() {
                text += &format!("\nAlso, in this world: {}", aliases.join(", "));
            }
            text
        } else if let Some(command) = commands::find(self.unaliased(first(rest).0), &may) {
            commands::page(command)
        } else {
            format!("There is no {rest}. {} lists what there is.", exit("help"))
        };
        self.tell(who, text);
    }

    /// `look`
    pub(crate) fn look(&mut self, who: &str, rest: &str) {
        let wanted = rest.strip_prefix("at ").unwrap_or(rest).trim();
        if wanted.is_empty() || matches!(wanted, "around" | "here") {
            return self.show_room(who, false);
        }
        let room = self.room_of(who);
        let ways = self.rooms.get(&room).map(|room| room.exits.clone()).unwrap_or_default();
        let way = ways.keys().find(|way| **way == direction(wanted));
        if let Some(way) = way {
            let there = self.rooms.get(&ways[way]).map_or("nothing", |room| &room.name);
            let text = format!("{} leads to {}.", exit(way), title(there));
            return self.tell(who, text);
        }
        let text = match self.find(who, wanted) {
            Some(Found::Thing(id)) => self.things[&id].text.clone(),
            Some(Found::Folk(at)) => {
                let folk = &self.world.folk[at];
                let way = exit(&format!("ask {} about ..", folk.id));
                format!("{}\n{way}", folk.text)
            }
            Some(Found::Person(other)) => self.describe_person(&other),
            None => match self.scenery(who, wanted) {
                Some(text) => format!("{text}\nThere is no more to see."),
                None => bad(&format!("There is no {wanted} here.")),
            },
        };
        self.tell(who, text);
    }

    /// What a player's room says about a noun of its text or its name.
    pub(super) fn scenery(&self, who: &str, wanted: &str) -> Option<String> {
        let room = self.rooms.get(&self.character(who)?.room)?;
        let whole = || mentions(&room.name, wanted).then(|| room.text.replace('\n', " "));
        sentences_about(&room.text, wanted).or_else(whole)
    }

    fn describe_person(&self, who: &str) -> String {
        let Some(it) = self.people.get(who) else {
            return String::new();
        };
        let character = &it.character;
        let (name, level) = (person(&self.name_of(who)), &self.level_of(who).name);
        let mut text = format!("{name}, {level}.");
        if !character.about.is_empty() {
            text += &format!(" {}", talk(&collapsed(&character.about)));
        }
        text += &format!("\n{}", self.goods_of(who));
        let carried = self.carried(who);
        if !carried.is_empty() {
            text += &format!("\nWith {}.", list(&carried));
        }
        text
    }

    /// The names of a player's things.
    pub(super) fn carried(&self, who: &str) -> Vec<String> {
        let things = self.things.at(&Place::Person(who.to_owned()));
        let worn = self.character(who).map(|it| &it.worn);
        let name = |(id, it): (&String, &crate::world::Thing)| {
            let is_worn = worn.is_some_and(|worn| worn.contains(kind_of(id)));
            format!("{}{}", thing(&it.name), if is_worn { " (worn)" } else { "" })
        };
        things.map(name).collect()
    }

    /// Resolves typed words: first among carried things, then in the room.
    pub(super) fn find(&self, who: &str, wanted: &str) -> Option<Found> {
        if matches!(wanted, "me" | "myself") {
            return Some(Found::Person(who.to_owned()));
        }
        if let Some(id) = self.find_thing(wanted, &Place::Person(who.to_owned())) {
            return Some(Found::Thing(id));
        }
        let room = self.room_of(who);
        // Before players, whose names could otherwise hide an NPC.
        if let Some(at) = self.folk_named(wanted, &room) {
            return Some(Found::Folk(at));
        }
        if let Some(other) = self.find_person(wanted, Some(&room)) {
            return Some(Found::Person(other));
        }
        if let Some(id) = self.find_thing(wanted, &Place::Room(room.clone())) {
            return Some(Found::Thing(id));
        }
        self.find_folk(wanted, &room).map(Found::Folk)
    }

    /// A thing at a place.
    pub(super) fn find_thing(&self, wanted: &str, place: &Place) -> Option<String> {
        let mut things = self.things.at(place);
        let found = things.find(|(_, thing)| means(&thing.name, wanted));
        found.map(|(id, _)| id.clone())
    }

    /// A player who is online, in one room or anywhere; see [`Self::pick`].
    pub(super) fn find_person(&self, wanted: &str, room: Option<&str>) -> Option<String> {
        match room {
            _ if wanted.is_empty() => None,
            Some(room) => self.pick(wanted, self.inside.get(room)?.iter()),
            None => self.pick(wanted, self.inside.values().flatten()),
        }
    }

    /// Shows the room on arrival.
    pub(super) fn look_around(&mut self, who: &str) {
        let brief = self.character(who).is_some_and(|it| it.settings.brief);
        self.show_room(who, brief);
    }

    fn show_room(&mut self, who: &str, brief: bool) {
        let id = self.room_of(who);
        let Some(room) = self.rooms.get(&id) else {
            return;
        };
        let mut text = title(&room.name);
        if !brief {
            text += &format!("\n{}", room.text.replace('\n', " "));
        }
        if room.shop {
            text += &format!("\n{}: {}.", self.world.phrases.sold_here, exit("shop"));
        }
        let ways: Vec<String> = room.exits.keys().map(|way| exit(way)).collect();
        let ways = if ways.is_empty() { "none".to_owned() } else { list(&ways) };
        text += &format!("\nExits: {ways}.");
        let things = self.things.at(&Place::Room(id.clone()));
        let things: Vec<String> = things.map(|(_, it)| thing(&it.name)).collect();
        if !things.is_empty() {
            text += &format!("\nYou see {}.", list(&things));
        }
        let folk = self.folk_in(&id);
        let mut others: Vec<String> = folk.map(|(_, folk)| person(&folk.name)).collect();
        let (named, more) = self.others_in(who, &id);
        others.extend(named);
        if more > 0 {
            others.push(unnamed(more));
        }
        if !others.is_empty() {
            let verb = if others.len() == 1 { "is" } else { "are" };
            let text_of_others = list(&others);
            text += &format!("\n{} {verb} here.", capital(&text_of_others));
        }
        self.tell(who, text);
    }

    /// The other players in a room: some by name, and the number of the rest.
    fn others_in(&self, who: &str, room: &str) -> (Vec<String>, u64) {
        let people = self.inside.get(room);
        let count = people.map_or(0, BTreeSet::len);
        let people = people.into_iter().flatten();
        let others = people.filter(|name| *name != who).take(NAMED_MAX);
        let more = count.saturating_sub(NAMED_MAX + 1);
        let others = others.filter_map(|name| {
            let it = self.people.get(name)?;
            let lost = it.presence.as_ref().is_some_and(|presence| presence.lost);
            let mark = if lost { " (link lost)" } else { "" };
            Some(format!("{}{mark}", person(&self.name_of(name))))
        });
        (others.collect(), more as u64)
    }

    /// `exits`
    pub(crate) fn exits(&mut self, who: &str, _: &str) {
        let id = self.room_of(who);
        let mut text = title("Exits");
        let ways = self.rooms.get(&id).map(|room| &room.exits).into_iter().flatten();
        for (way, to) in ways {
            let name = self.rooms.get(to).map_or("nowhere", |room| &room.name);
            let note = self.locked(who, way).map_or("", |_| " (locked)");
            write!(text, "\n{}: {name}{note}", exit(way)).expect("a string takes everything");
        }
        self.tell(who, text);
    }

    /// `who`
    pub(crate) fn who(&mut self, who: &str, _: &str) {
        let mut text = title("Here now");
        let mut regions: Vec<&String> = self.regions.keys().collect();
        regions.insert(0, &self.region);
        for region in regions {
            let is_in = |(_, it): &(&String, &crate::game::Person)| {
                it.presence.as_ref().is_some_and(|it| it.region == *region)
            };
            let people: Vec<_> = self.people.iter().filter(is_in).collect();
            if *region != self.region {
                let heard = self
                    .regions
                    .get(region)
                    .map_or(core::time::Duration::ZERO, |at| self.now.since(*at));
                let note = if heard > core::time::Duration::from_secs(20) {
                    format!("not heard for {}: this may be old", span(heard))
                } else {
                    format!("heard {} ago", span(heard))
                };
                write!(text, "\nIn the region {region} ({note}):")
                    .expect("a string takes everything");
            }
            if people.is_empty() {
                text += "\nNobody.";
            }
            for (id, it) in people.iter().take(LISTED_MAX) {
                let place = self.rooms.get(&it.character.room).map_or("", |room| &room.name);
                let lost = it.presence.as_ref().filter(|presence| presence.lost);
                let note = lost.map_or_else(String::new, |presence| {
                    let since = self.now_ms().saturating_sub(presence.since_ms);
                    format!(", link lost {} ago", span(core::time::Duration::from_millis(since)))
                });
                let (name, level) = (person(&self.name_of(id)), &self.level_of(id).name);
                write!(text, "\n{name}, {level}, {place}{note}")
                    .expect("a string takes everything");
            }
            if people.len() > LISTED_MAX {
                let more = unnamed((people.len() - LISTED_MAX) as u64);
                write!(text, "\nAnd {more}.").expect("a string takes everything");
            }
        }
        self.tell(who, text);
    }

    /// `stats`
    pub(crate) fn stats(&mut self, who: &str, _: &str) {
        let Some(it) = self.people.get(who) else {
            return;
        };
        let (level, phrases) = (self.level_of(who), &self.world.phrases);
        let mut text = format!("{}, {}", title(&self.name_of(who)), level.name);
        text += &format!("\nYou have {}.\n", coins(it.coins));
        text += &fill(&phrases.power, &[&coins(self.power_of(who))]);
        text += &match level.steps {
            Some(steps) => {
                let (left, steps) = (number(it.problem_left), number(steps));
                format!("\n{}: {left} of {steps} steps are left.", phrases.problem)
            }
            None => format!("\n{}", phrases.finished),
        };
        text.extend(self.work_status(who).map(|status| format!("\n{status}")));
        self.tell(who, text);
    }

    /// Sends a player's client the status and the scene, if they have changed.
    pub(super) fn update(&mut self, who: &str) {
        let Some((id, it)) = self.people.get(who).and_then(|it| Some((it.session?, it))) else {
            return;
        };
        let (level, maps) = (self.level_of(who), self.maps);
        let steps = level.steps.unwrap_or(0);
        let vitals = Vitals {
            name: self.name_of(who),
            level: level.name.clone(),
            coins: it.coins,
            power: self.power_of(who),
            left: it.problem_left.min(steps),
            steps,
        };
        let Some(it) = self.people.get_mut(who) else {
            return;
        };
        let is_new = it.shown.1.as_ref() != Some(&vitals);
        if is_new {
            it.shown.1 = Some(vitals.clone());
        }
        let shown = it.shown.0.as_ref();
        let moved = shown.is_none_or(|(room, known)| *room != it.character.room || *known != maps);
        if moved {
            it.shown.0 = Some((it.character.room.clone(), maps));
        }
        if is_new {
            self.show(id, Shown::Vitals(vitals));
        }
        if moved && let Some(scene) = self.scene(who, id) {
            self.show(id, Shown::Scene(scene));
        }
    }
}

/// Describes the players left out of a list.
fn unnamed(count: u64) -> String {
    match count {
        1 => "1 other".to_owned(),
        _ => format!("{} others", number(count)),
    }
}

/// Capitalizes the first letter, skipping style markers.
pub(super) fn capital(text: &str) -> String {
    let at = text.char_indices().find(|(at, letter)| {
        // The character after a colour mark is its style code.
        let before = text[..*at].chars().next_back();
        letter.is_alphabetic() && !before.is_some_and(char::is_control)
    });
    match at {
        Some((at, letter)) => {
            let upper: String = letter.to_uppercase().collect();
            format!("{}{upper}{}", &text[..at], &text[at + letter.len_utf8()..])
        }
        None => text.to_owned(),
    }
}
