//! Using, opening, wearing and selling things, and their respawn.

use core::time::Duration;

use crate::directions::direction;
use crate::game::triggers::Cause;
use crate::game::{Game, Wake};
use crate::paint::{bad, exit, thing};
use crate::records::Audience;
use crate::things::kind_of;
use crate::world::{Event, Place, Thing};

impl Game {
    /// `use`
    pub(crate) fn use_thing(&mut self, who: &str, rest: &str) {
        // In `use key on door` the room decides what the key does.
        let wanted = crate::words::around(rest, "on").map_or(rest, |(what, _)| what);
        self.handle_thing(who, wanted, Event::Use, "Nothing happens.");
    }

    /// `open`
    pub(crate) fn open_thing(&mut self, who: &str, rest: &str) {
        let way = direction(rest);
        let room = self.rooms.get(&self.room_of(who));
        if room.is_some_and(|room| room.exits.contains_key(&way)) {
            let open = || format!("The way is open to you: {}.", exit(&way));
            return self.tell(who, self.locked(who, &way).unwrap_or_else(open));
        }
        self.handle_thing(who, rest, Event::Open, "You find nothing to open there.");
    }

    fn handle_thing(&mut self, who: &str, wanted: &str, event: Event, idle: &str) {
        let carried = self.find_thing(wanted, &Place::Person(who.to_owned()));
        match carried.or_else(|| self.find_thing(wanted, &Place::Room(self.room_of(who)))) {
            Some(id) if self.trigger(who, Cause::Handle(event, &id)) => {}
            Some(_) => self.tell(who, idle),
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
