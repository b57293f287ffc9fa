//! Where NPCs are, and their movement along routes.

use core::time::Duration;

use crate::game::looking::capital;
use crate::game::{Game, Wake};
use crate::paint::person;
use crate::records::Audience;
use crate::words::{means, spells};
use crate::world::Folk;

impl Game {
    /// The NPCs in a room, with their indexes.
    pub(super) fn folk_in(&self, room: &str) -> impl Iterator<Item = (usize, &Folk)> {
        let folk = self.world.folk.iter().enumerate();
        folk.filter(move |(_, it)| it.room_at(self.now_ms()) == room)
    }

    /// An NPC in a room, by whole words of its name or id.
    pub(super) fn folk_named(&self, wanted: &str, room: &str) -> Option<usize> {
        let mut folk = self.folk_in(room);
        let found = folk.find(|(_, it)| spells(&it.name, wanted) || spells(&it.id, wanted));
        found.map(|(at, _)| at)
    }

    /// An NPC in a room, by whole words or by prefixes.
    pub(super) fn find_folk(&self, wanted: &str, room: &str) -> Option<usize> {
        let by_prefix = || self.folk_in(room).find(|(_, it)| means(&it.name, wanted));
        self.folk_named(wanted, room).or_else(|| Some(by_prefix()?.0))
    }

    pub(super) fn plan_stroll(&mut self, at: usize) {
        if let Some(period) = self.world.folk[at].period_ms() {
            let wait = Duration::from_millis(period - self.now_ms() % period);
            self.wake_after(wait, Wake::Folk(at));
        }
    }

    /// Tells both rooms that an NPC has moved.
    pub(super) fn stroll(&mut self, at: usize) {
        let (folk, now_ms) = (&self.world.folk[at], self.now_ms());
        let before_ms = now_ms.saturating_sub(folk.period_ms().unwrap_or(0));
        let [from, to] = [before_ms, now_ms].map(|at_ms| folk.room_at(at_ms).to_owned());
        if from != to {
            let name = capital(&person(&folk.name));
            let text = format!("{name} leaves for {}.", self.room_name(&to));
            self.deliver("", &Audience::Room(from), &text);
            self.deliver("", &Audience::Room(to), &format!("{name} comes in."));
        }
        self.plan_stroll(at);
    }
}
