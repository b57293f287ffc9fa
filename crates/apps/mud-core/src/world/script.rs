//! Conditions, locks and triggers: the behaviour that a world file defines as data.
//!
//! Their state is per player (flags and personal copies of things), so one player's progress never
//! blocks another's, and regions need no coordination.

use serde::Deserialize;

/// Requirements on a player. All of them must hold.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct Condition {
    /// Things carried.
    pub(crate) has: Vec<String>,
    /// Things not carried.
    pub(crate) lacks: Vec<String>,
    /// Things worn.
    pub(crate) wears: Vec<String>,
    /// Flags set.
    pub(crate) flags: Vec<String>,
    /// Flags not set.
    pub(crate) unless: Vec<String>,
    /// Quests finished.
    pub(crate) quests: Vec<String>,
    /// Lowest level.
    pub(crate) level: Option<String>,
}

/// An exit that only players who meet a condition can use.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Lock {
    pub(crate) room: String,
    pub(crate) exit: String,
    pub(crate) needs: Condition,
    /// Shown to a player who is refused.
    pub(crate) text: String,
}

/// A player's action that can fire a trigger.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Event {
    Use,
    Open,
    Take,
    Wear,
    Give,
    Enter,
    Say,
}

/// A reaction to an event. `thing`, `target`, `room`, `folk` and `words` select the events.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Trigger {
    pub(crate) on: Event,
    pub(crate) thing: Option<String>,
    /// The thing or NPC that `thing` is used on.
    pub(crate) target: Option<String>,
    pub(crate) room: Option<String>,
    /// The recipient of a gift; for other events, an NPC that must be in the room.
    pub(crate) folk: Option<String>,
    pub(crate) words: Option<String>,
    #[serde(default)]
    pub(crate) needs: Condition,
    /// Shown when it fires.
    pub(crate) text: String,
    /// Shown when the event matches and no trigger's condition holds.
    pub(crate) otherwise: Option<String>,
    /// A flag that the trigger sets, and that keeps it from firing again.
    pub(crate) once: Option<String>,
    #[serde(default)]
    pub(crate) set: Vec<String>,
    #[serde(default)]
    pub(crate) clear: Vec<String>,
    /// Things of which the player gets a personal copy.
    #[serde(default)]
    pub(crate) give: Vec<String>,
    /// Carried things that are used up.
    #[serde(default)]
    pub(crate) take: Vec<String>,
    #[serde(default)]
    pub(crate) coins: u64,
    /// A room to which the player is moved.
    pub(crate) teleport: Option<String>,
}

impl Trigger {
    /// Every flag that it sets.
    pub(crate) fn flags(&self) -> impl Iterator<Item = &String> {
        self.set.iter().chain(&self.once)
    }

    /// Checks that it has the fields that its event requires, and none that can never match.
    pub(super) fn validate(&self) -> Result<(), &'static str> {
        let has_thing = !matches!(self.on, Event::Enter | Event::Say);
        if has_thing != self.thing.is_some() {
            return Err("`enter` and `say` take no `thing`, and all other events need one");
        }
        if (self.on == Event::Say) != self.words.as_ref().is_some_and(|it| !it.is_empty()) {
            return Err("`say` needs `words`, and other events take none");
        }
        if self.on != Event::Use && self.target.is_some() {
            return Err("only `use` takes a `target`");
        }
        if self.on == Event::Give && self.folk.is_none() {
            return Err("`give` needs `folk`");
        }
        if self.coins > 0 && self.once.is_none() {
            return Err("`coins` needs `once`, or players could collect them without end");
        }
        Ok(())
    }
}
