//! Using, opening, wearing and selling things.

use crate::directions::direction;
use crate::game::looking::Found;
use crate::game::triggers::{Cause, Target};
use crate::game::{Game, looking, placement, rewards, status, things, triggers, working};
use crate::paint::{bad, exit, thing};
use crate::things::kind_of;
use crate::words::{around, keywords, without_particle};
use crate::world::{Event, Place};

const NOTHING: &str = "Nothing happens.";

/// `use`
pub(crate) fn use_thing(game: &mut Game, who: &str, rest: &str) {
    // The preposition may be part of a name: `a ladder on rails`.
    let parts = split(rest, &["on", "with", "in"]);
    let parts = parts.filter(|_| near_thing(game, who, rest).is_none());
    let what = parts.map_or(rest, |(what, _)| what);
    match parts.zip(near_thing(game, who, what)) {
        Some(((_, target), id)) => apply(game, who, &id, target, false),
        None => handle_thing(game, who, what, Event::Use, NOTHING),
    }
}

/// `put`
pub(crate) fn put_thing(game: &mut Game, who: &str, rest: &str) {
    if let Some(what) = without_particle(rest, "down") {
        return things::put_down(game, who, what);
    }
    if let Some(what) = without_particle(rest, "on") {
        return wear(game, who, what);
    }
    let Some((what, target)) = split(rest, &["in", "into", "on", "onto"]) else {
        let ways = ["put .. in ..", "put on ..", "put down .."].map(exit);
        return game.tell(who, format!("What, and where? {}", ways.join(", ")));
    };
    if matches!(&keywords(target)[..], [word] if word == "floor" || word == "ground") {
        return things::put_down(game, who, what);
    }
    if let Some((id, _)) = own_thing(game, who, what) {
        apply(game, who, &id, target, true);
    }
}

/// Uses a thing on what `wanted` names, or puts it there.
fn apply(game: &mut Game, who: &str, id: &str, wanted: &str, is_put: bool) {
    let folk;
    let found = looking::find(game, who, wanted);
    let target = match &found {
        Some(Found::Thing(id)) => Target::Thing(kind_of(id)),
        Some(Found::Folk(at)) => {
            folk = game.world.folk[*at].id.clone();
            Target::Folk(&folk)
        }
        Some(Found::Person(_)) => Target::Player,
        None if has_exit(game, who, wanted) || looking::scenery(game, who, wanted).is_some() => {
            Target::Scenery
        }
        None => return game.tell(who, bad(&format!("There is no {wanted} here."))),
    };
    let (cause, idle) = match is_put {
        true => (Cause::Put(id, target), "It does not belong there, so you keep it."),
        false => (Cause::UseOn(id, target), NOTHING),
    };
    if !triggers::trigger(game, who, cause) {
        game.tell(who, idle);
    }
}

fn has_exit(game: &Game, who: &str, wanted: &str) -> bool {
    let room = game.rooms.get(&game.room_of(who));
    room.is_some_and(|room| room.exits.contains_key(&direction(wanted)))
}

/// A thing that a player carries, or else one in their room.
fn near_thing(game: &Game, who: &str, wanted: &str) -> Option<String> {
    let carried = game.things.find(wanted, &Place::Person(who.to_owned()));
    carried.or_else(|| game.things.find(wanted, &Place::Room(game.room_of(who))))
}

/// `open`
pub(crate) fn open_thing(game: &mut Game, who: &str, rest: &str) {
    if has_exit(game, who, rest) {
        let way = direction(rest);
        let open = || format!("The way is open to you: {}.", exit(&way));
        return game.tell(who, status::locked(game, who, &way).unwrap_or_else(open));
    }
    handle_thing(game, who, rest, Event::Open, "You find nothing to open there.");
}

fn handle_thing(game: &mut Game, who: &str, wanted: &str, event: Event, idle: &str) {
    match near_thing(game, who, wanted) {
        Some(id) if triggers::trigger(game, who, Cause::Handle(event, &id)) => {}
        Some(_) => game.tell(who, idle),
        None if looking::scenery(game, who, wanted).is_some() => game.tell(who, idle),
        None if wanted.is_empty() => game.tell(who, "What?"),
        None => game.tell(who, bad(&format!("There is no {wanted} here."))),
    }
}

/// Finds a carried thing and its painted name, or tells the player that there is none.
fn own_thing(game: &mut Game, who: &str, wanted: &str) -> Option<(String, String)> {
    let found = game.things.find(wanted, &Place::Person(who.to_owned()));
    match &found {
        Some(_) => {}
        None if wanted.is_empty() => game.tell(who, "What?"),
        None => game.tell(who, bad(&format!("You have no {wanted}."))),
    }
    found.map(|id| (id.clone(), thing(&game.things[&id].name)))
}

/// `wear`
pub(crate) fn wear(game: &mut Game, who: &str, rest: &str) {
    let Some((id, name)) = own_thing(game, who, rest) else {
        return;
    };
    let kind = kind_of(&id);
    if !game.world.thing(kind).is_some_and(|it| it.wear) {
        return game.tell(who, format!("You can't wear {name}."));
    }
    if !game.character_mut(who).is_some_and(|it| it.worn.insert(kind.to_owned())) {
        return game.tell(who, "You are wearing it already.");
    }
    game.save(who);
    game.tell(who, format!("You put on {name}."));
    game.act(who, &format!("puts on {name}."));
    triggers::trigger(game, who, Cause::Handle(Event::Wear, &id));
}

/// `remove`
pub(crate) fn take_off(game: &mut Game, who: &str, rest: &str) {
    let Some((id, name)) = own_thing(game, who, rest) else {
        return;
    };
    if !game.character_mut(who).is_some_and(|it| it.worn.remove(kind_of(&id))) {
        return game.tell(who, "You are not wearing it.");
    }
    game.save(who);
    game.tell(who, format!("You take off {name}."));
}

/// `sell`
pub(crate) fn sell(game: &mut Game, who: &str, rest: &str) {
    let Some((id, name)) = own_thing(game, who, rest) else {
        return;
    };
    // Looked up by id, not by kind: personal copies are unlimited, so they have no value.
    let value = game.world.thing(&id).map_or(0, |it| it.value);
    if value == 0 {
        return game.tell(who, format!("No shop wants {name}."));
    }
    if !working::sells(game, who) {
        return game.tell(who, format!("You can sell it in {}.", working::shop_name(game)));
    }
    let serial = game.things[&id].respawn_ms;
    placement::consume(game, &id);
    game.tell(who, format!("You sell {name}."));
    rewards::reward(game, who, (&format!("sale/{id}"), serial), value, "That");
}

/// Splits a text at the first of these prepositions that it has.
fn split<'a>(text: &'a str, prepositions: &[&str]) -> Option<(&'a str, &'a str)> {
    prepositions.iter().find_map(|word| around(text, word))
}
