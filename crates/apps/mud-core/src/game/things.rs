//! Taking, dropping and giving things.

use crate::game::state::Pending;
use crate::game::triggers::Cause;
use crate::game::{Deal, Game};
use crate::paint::{bad, coins, exit, list, person, thing};
use crate::records::{encode, key};
use crate::words::{around, is_all, without_particle};
use crate::world::{Event, Place, Thing};

/// The limit on things that a player carries.
const CARRIED_MAX: usize = 50;

impl Game {
    /// Moves a thing, and stores that.
    pub(super) fn put(&mut self, id: &str, place: Place) {
        if let Some(thing) = self.things.put(id, place) {
            let record = encode(thing);
            self.keep(key("thing", id), Some(record));
        }
    }

    pub(super) fn can_carry(&self, who: &str, more: usize) -> bool {
        more == 0 || self.things.at(&Place::Person(who.to_owned())).count() + more <= CARRIED_MAX
    }

    pub(super) fn all_at(&self, place: &Place) -> Vec<String> {
        let things = self.things.at(place);
        things.map(|(id, _)| id.clone()).collect()
    }

    /// Moves the things of a removed room to the starting room.
    pub(super) fn clear_out(&mut self, room: &str) {
        for id in self.all_at(&Place::Room(room.to_owned())) {
            self.put(&id, Place::Room(self.world.start.clone()));
        }
    }

    /// `get`
    pub(crate) fn get(&mut self, who: &str, rest: &str) {
        if let Some(what) = without_particle(rest, "off") {
            return self.take_off(who, what);
        }
        let rest = without_particle(rest, "up").unwrap_or(rest);
        let here = Place::Room(self.room_of(who));
        if is_all(rest) {
            let all = self.all_at(&here).into_iter();
            let loose = all.filter(|id| !self.things[id].fixed && !self.has_copy(who, id));
            let loose: Vec<String> = loose.collect();
            if loose.is_empty() {
                return self.tell(who, "There is nothing to take.");
            }
            for id in loose {
                // A trigger may have moved the player.
                if here == Place::Room(self.room_of(who)) {
                    self.take_thing(who, &id);
                }
            }
            return;
        }
        if rest.is_empty() {
            return self.tell(who, format!("What? {} takes everything.", exit("get all")));
        }
        match self.find_thing(rest, &here) {
            Some(id) => self.take_thing(who, &id),
            None if self.find_thing(rest, &Place::Person(who.to_owned())).is_some() => {
                self.tell(who, "You have it already.");
            }
            None if self.is_scenery(who, rest) => self.tell(who, "You can't take that."),
            None => self.tell(who, bad(&format!("There is no {rest} here."))),
        }
    }

    /// Whether the room's text mentions something that is not a thing which has been taken away.
    fn is_scenery(&self, who: &str, wanted: &str) -> bool {
        self.scenery(who, wanted).is_some() && !self.world.belongs_in(&self.room_of(who), wanted)
    }

    /// Whether a player carries a copy of a thing of which everybody can take one.
    fn has_copy(&self, who: &str, id: &str) -> bool {
        self.things[id].many && self.carried_of_kind(who, id).is_some()
    }

    /// An id for a player's next copy of a thing. Copies that they gave away stay with their new
    /// owners, and the ids of those that are gone are used again, so records do not pile up.
    fn free_copy_id(&self, who: &str, kind: &str) -> String {
        let mut ids = (1_u64..).map(|number| match number {
            1 => format!("{kind}~{who}"),
            _ => format!("{kind}~{who}~{number}"),
        });
        let is_free = |id: &String| self.things.get(id).is_none_or(|it| it.place == Place::Gone);
        ids.find(is_free).expect("there are fewer things than numbers")
    }

    fn take_thing(&mut self, who: &str, id: &str) {
        let Some(it) = self.things.get(id).cloned() else {
            return;
        };
        let name = thing(&it.name);
        if it.fixed {
            return self.tell(who, format!("You can't take {name}."));
        }
        if !self.can_carry(who, 1) {
            return self.tell(who, bad("You can't carry more."));
        }
        if it.many {
            if self.has_copy(who, id) {
                return self.tell(who, format!("You have {name}. Leave some for the others."));
            }
            let own = self.free_copy_id(who, id);
            let copy = Thing { many: false, place: Place::Person(who.to_owned()), ..it };
            self.things.insert(&own, copy);
            self.put(&own, Place::Person(who.to_owned()));
        } else {
            self.put(id, Place::Person(who.to_owned()));
        }
        self.tell(who, format!("You take {name}."));
        self.act(who, &format!("takes {name}."));
        self.trigger(who, Cause::Handle(Event::Take, id));
    }

    /// The carried things that a player means. Tells the player if there are none.
    fn named_belongings(&mut self, who: &str, what: &str) -> Vec<String> {
        let mine = Place::Person(who.to_owned());
        let (ids, refusal) = match what {
            "" => (Vec::new(), "What?".to_owned()),
            _ if is_all(what) => (self.all_at(&mine), "You carry nothing.".to_owned()),
            _ => {
                (Vec::from_iter(self.find_thing(what, &mine)), bad(&format!("You have no {what}.")))
            }
        };
        if ids.is_empty() {
            self.tell(who, refusal);
        }
        ids
    }

    /// `drop`
    pub(crate) fn put_down(&mut self, who: &str, rest: &str) {
        for id in self.named_belongings(who, rest) {
            let name = thing(&self.things[&id].name);
            // Dropped personal copies would pile up.
            if id.contains('~') {
                self.put(&id, Place::Gone);
                self.tell(who, format!("You get rid of {name}."));
            } else {
                self.put(&id, Place::Room(self.room_of(who)));
                self.tell(who, format!("You drop {name}."));
                self.act(who, &format!("drops {name}."));
            }
        }
    }

    /// `give`
    pub(crate) fn give(&mut self, who: &str, rest: &str) {
        let Some((what, whom)) = around(rest, "to") else {
            let text = format!(
                "What, and to whom? {} or {}",
                exit("give paint to ann"),
                exit("give 5 to ann")
            );
            return self.tell(who, text);
        };
        let amount = what.trim_end_matches("coins").trim_end_matches("coin").trim();
        if let Ok(amount) = amount.replace(',', "").parse::<u64>() {
            return self.pay(who, whom, amount);
        }
        let (mine, room) = (Place::Person(who.to_owned()), self.room_of(who));
        for id in self.named_belongings(who, what) {
            // A trigger may have moved the player or taken the thing.
            let is_at_hand = self.things[&id].place == mine && self.room_of(who) == room;
            if is_at_hand && let Err(refusal) = self.give_thing(who, &id, whom) {
                return self.tell(who, refusal);
            }
        }
    }

    /// Fails with the answer to the player if the recipient can take nothing.
    fn give_thing(&mut self, who: &str, id: &str, whom: &str) -> Result<(), String> {
        let name = thing(&self.things[id].name);
        let room = self.room_of(who);
        let player = self.find_person(whom, Some(&room));
        // A player never intercepts what an NPC collects, whatever their name.
        let is_meant = |at: &usize| player.is_none() || self.collects(*at, id);
        let folk = self.folk_named(whom, &room);
        if let Some(at) = folk.or_else(|| self.find_folk(whom, &room).filter(is_meant)) {
            self.bring(who, id, at);
            return Ok(());
        }
        let other = player.ok_or_else(|| bad(&format!("There is no {whom} here.")))?;
        let shown = person(&self.name_of(&other));
        if other == who {
            Err("You have it already.".to_owned())
        } else if self.can_carry(&other, 1) && !self.ignores(&other, who) {
            self.put(id, Place::Person(other));
            self.tell(who, format!("You give {name} to {shown}."));
            self.act(who, &format!("gives {name} to {shown}."));
            Ok(())
        } else {
            Err(format!("{shown} can't carry more."))
        }
    }

    /// Transfers coins to another player, in any room or region.
    fn pay(&mut self, who: &str, whom: &str, amount: u64) {
        let Some(to) = self.find_person(whom, None) else {
            return self.tell(who, bad(&format!("{whom} is not here at the moment.")));
        };
        if to == who || amount == 0 {
            return self.tell(who, "That changes nothing.");
        }
        self.hold(who);
        let from = who.to_owned();
        let deal = Deal::Move { from: from.clone(), to: to.clone(), amount };
        self.ask(Pending::Paid { from, to, amount }, deal, Vec::new());
    }

    /// `inventory`
    pub(crate) fn inventory(&mut self, who: &str, _: &str) {
        let Some(it) = self.people.get(who) else {
            return;
        };
        let mut text = format!("You have {}.\n{}", coins(it.coins), self.goods_of(who));
        let carried = self.carried(who);
        if !carried.is_empty() {
            text += &format!("\nYou carry {}.", list(&carried));
        }
        self.tell(who, text);
    }
}
