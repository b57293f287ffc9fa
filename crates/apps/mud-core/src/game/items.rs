//! Using, opening, wearing and selling things, and their respawn.

use core::time::Duration;

use crate::directions::direction;
use crate::game::looking::Found;
use crate::game::triggers::{Cause, Target};
use crate::game::{Game, Wake};
use crate::paint::{bad, exit, thing};
use crate::records::Audience;
use crate::things::kind_of;
use crate::words::{around, keywords, without_particle};
use crate::world::{Event, Place, Thing};

const NOTHING: &str = "Nothing happens.";

impl Game {
    /// `use`
    pub(crate) fn use_thing(&mut self, who: &str, rest: &str) {
        // The preposition may be part of a name: `a ladder on rails`.
        let parts = split(rest, &["on", "with", "in"]);
        let parts = parts.filter(|_| self.near_thing(who, rest).is_none());
        let what = parts.map_or(rest, |(what, _)| what);
        match parts.zip(self.near_thing(who, what)) {
            Some(((_, target), id)) => self.apply(who, &id, target, false),
            None => self.handle_thing(who, what, Event::Use, NOTHING),
        }
    }

    /// `put`
    pub(crate) fn put_thing(&mut self, who: &str, rest: &str) {
        if let Some(what) = without_particle(rest, "down") {
            return self.put_down(who, what);
        }
        if let Some(what) = without_particle(rest, "on") {
            return self.wear(who, what);
        }
        let Some((what, target)) = split(rest, &["in", "into", "on", "onto"]) else {
            let ways = ["put .. in ..", "put on ..", "put down .."].map(exit);
            return self.tell(who, format!("What, and where? {}", ways.join(", ")));
        };
        if matches!(&keywords(target)[..], [word] if word == "floor" || word == "ground") {
            return self.put_down(who, what);
        }
        if let Some((id, _)) = self.own_thing(who, what) {
            self.apply(who, &id, target, true);
        }
    }

    /// Uses a thing on what `wanted` names, or puts it there.
    fn apply(&mut self, who: &str, id: &str, wanted: &str, is_put: bool) {
        let folk;
        let found = self.find(who, wanted);
        let target = match &found {
            Some(Found::Thing(id)) => Target::Thing(kind_of(id)),
            Some(Found::Folk(at)) => {
                folk = self.world.folk[*at].id.clone();
                Target::Folk(&folk)
            }
            Some(Found::Person(_)) => Target::Player,
            None if self.has_exit(who, wanted) || self.scenery(who, wanted).is_some() => {
                Target::Scenery
            }
            None => return self.tell(who, bad(&format!("There is no {wanted} here."))),
        };
        let (cause, idle) = match is_put {
            true => (Cause::Put(id, target), "It does not belong there, so you keep it."),
            false => (Cause::UseOn(id, target), NOTHING),
        };
        if !self.trigger(who, cause) {
            self.tell(who, idle);
        }
    }

    fn has_exit(&self, who: &str, wanted: &str) -> bool {
        let room = self.rooms.get(&self.room_of(who));
        room.is_some_and(|room| room.exits.contains_key(&direction(wanted)))
    }

    /// A thing that a player carries, or else one in their room.
    fn near_thing(&self, who: &str, wanted: &str) -> Option<String> {
        let carried = self.find_thing(wanted, &Place::Person(who.to_owned()));
        carried.or_else(|| self.find_thing(wanted, &Place::Room(self.room_of(who))))
    }

    /// `open`
    pub(crate) fn open_thing(&mut self, who: &str, rest: &str) {
        if self.has_exit(who, rest) {
            let way = direction(rest);
            let open = || format!("The way is open to you: {}.", exit(&way));
            return self.tell(who, self.locked(who, &way).unwrap_or_else(open));
        }
        self.handle_thing(who, rest, Event::Open, "You find nothing to open there.");
    }

    fn handle_thing(&mut self, who: &str, wanted: &str, event: Event, idle: &str) {
        match self.near_thing(who, wanted) {
            Some(id) if self.trigger(who, Cause::Handle(event, &id)) => {}
            Some(_) => self.tell(who, idle),
            None if self.scenery(who, wanted).is_some() => self.tell(who, idle),
            None if wanted.is_empty() => self.tell(who, "What?"),
            None => self.tell(who, bad(&format!("There is no {wanted} here."))),
        }
    }

    /// Finds a carried thing and its painted name, or tells the player that there is none.
    fn own_thing(&mut self, who: &str, wanted: &str) -> Option<(String, String)> {
        let found = self.find_thing(wanted, &Place::Person(who.to_owned()));
        match &found {
            Some(_) => {}
            None if wanted.is_empty() => self.tell(who, "What?"),
            None => self.tell(who, bad(&format!("You have no {wanted}."))),
        }
        found.map(|id| (id.clone(), thing(&self.things[&id].name)))
    }

    /// `wear`
    pub(crate) fn wear(&mut self, who: &str, rest: &str) {
        let Some((id, name)) = self.own_thing(who, rest) else {
            return;
        };
        let kind = kind_of(&id);
        if !self.world.thing(kind).is_some_and(|it| it.wear) {
            return self.tell(who, format!("You can't wear {name}."));
        }
        if !self.character_mut(who).is_some_and(|it| it.worn.insert(kind.to_owned())) {
            return self.tell(who, "You are wearing it already.");
        }
        self.save(who);
        self.tell(who, format!("You put on {name}."));
        self.act(who, &format!("puts on {name}."));
        self.trigger(who, Cause::Handle(Event::Wear, &id));
    }

    /// `remove`
    pub(crate) fn take_off(&mut self, who: &str, rest: &str) {
        let Some((id, name)) = self.own_thing(who, rest) else {
            return;
        };
        if !self.character_mut(who).is_some_and(|it| it.worn.remove(kind_of(&id))) {
            return self.tell(who, "You are not wearing it.");
        }
        self.save(who);
        self.tell(who, format!("You take off {name}."));
    }

    /// `sell`
    pub(crate) fn sell(&mut self, who: &str, rest: &str) {
        let Some((id, name)) = self.own_thing(who, rest) else {
            return;
        };
        // Looked up by id, not by kind: personal copies are unlimited, so they have no value.
        let value = self.world.thing(&id).map_or(0, |it| it.value);
        if value == 0 {
            return self.tell(who, format!("No shop wants {name}."));
        }
        if !self.sells(who) {
            return self.tell(who, format!("You can sell it in {}.", self.shop_name()));
        }
        let serial = self.things[&id].respawn_ms;
        self.consume(&id);
        self.tell(who, format!("You sell {name}."));
        self.reward(who, (&format!("sale/{id}"), serial), value, "That");
    }

    /// Takes a thing out of play, until it respawns if it does.
    pub(super) fn consume(&mut self, id: &str) {
        let minutes = self.world.thing(id).map_or(0, |it| it.respawn_minutes);
        if minutes > 0 {
            let gone = Thing {
                place: Place::Gone,
                respawn_ms: self.now_ms() + minutes * 60_000,
                ..self.things[id].clone()
            };
            self.set_thing(id, Some(gone));
        }
        self.put(id, Place::Gone);
    }

    /// A player who leaves the world may never return. The single things that quests ask for
    /// respawn for the others.
    pub(super) fn release_quest_things(&mut self, who: &str) {
        for id in self.all_at(&Place::Person(who.to_owned())) {
            let respawns = self.world.thing(&id).is_some_and(|it| it.respawn_minutes > 0);
            if respawns && self.world.is_asked_for(&id) {
                let name = self.things[&id].name.clone();
                self.consume(&id);
                self.lost_thing(who, &name, "other players need it for a quest");
            }
        }
    }

    pub(super) fn plan_respawn(&mut self, id: &str, it: &Thing) {
        if it.place == Place::Gone && it.respawn_ms > 0 {
            let wait = Duration::from_millis(it.respawn_ms.saturating_sub(self.now_ms()));
            self.wake_after(wait, Wake::Respawn(id.to_owned()));
        }
    }

    /// Every region derives a respawn from the stored time. Writing it could overwrite the record
    /// of a player who has just taken the thing elsewhere.
    pub(super) fn respawn(&mut self, id: &str) {
        let is_due =
            |it: &Thing| it.place == Place::Gone && (1..=self.now_ms()).contains(&it.respawn_ms);
        if self.things.get(id).is_some_and(is_due)
            && let Some(room) = self.world.thing(id).and_then(|it| it.room.clone())
        {
            self.things.put(id, Place::Room(room.clone()));
            let text = format!("You notice {}.", thing(&self.things[id].name));
            self.deliver("", &Audience::Room(room), &text);
        }
    }
}

/// Splits a text at the first of these prepositions that it has.
fn split<'a>(text: &'a str, prepositions: &[&str]) -> Option<(&'a str, &'a str)> {
    prepositions.iter().find_map(|word| around(text, word))
}
