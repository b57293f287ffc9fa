//! Stores where things are: moved, used up or respawned.

use core::time::Duration;

use crate::game::{Game, Wake};
use crate::paint::thing;
use crate::records::{Audience, encode, key};
use crate::world::{Place, Thing};

/// Tells a player that a thing was taken from them.
pub(super) fn lost_thing(game: &mut Game, who: &str, name: &str, why: &str) {
    let text = format!("{} is not with you any more: {why}.", thing(name));
    game.tell(who, crate::paint::capital(&text));
}

/// Takes a thing out of play, until it respawns if it does.
pub(super) fn consume(game: &mut Game, id: &str) {
    let minutes = game.world.thing(id).map_or(0, |it| it.respawn_minutes);
    if minutes > 0 {
        let gone = Thing {
            place: Place::Gone,
            respawn_ms: game.now_ms() + minutes * 60_000,
            ..game.things[id].clone()
        };
        set_thing(game, id, Some(gone));
    }
    put(game, id, Place::Gone);
}

/// A player who leaves the world may never return. The single things that quests ask for
/// respawn for the others.
pub(super) fn release_quest_things(game: &mut Game, who: &str) {
    for id in game.things.ids_at(&Place::Person(who.to_owned())) {
        let respawns = game.world.thing(&id).is_some_and(|it| it.respawn_minutes > 0);
        if respawns && game.world.is_asked_for(&id) {
            let name = game.things[&id].name.clone();
            consume(game, &id);
            lost_thing(game, who, &name, "other players need it for a quest");
        }
    }
}

fn plan_respawn(game: &mut Game, id: &str, it: &Thing) {
    if it.place == Place::Gone && it.respawn_ms > 0 {
        let wait = Duration::from_millis(it.respawn_ms.saturating_sub(game.now_ms()));
        game.wake_after(wait, Wake::Respawn(id.to_owned()));
    }
}

/// Every region derives a respawn from the stored time. Writing it could overwrite the record
/// of a player who has just taken the thing elsewhere.
pub(super) fn respawn(game: &mut Game, id: &str) {
    let is_due =
        |it: &Thing| it.place == Place::Gone && (1..=game.now_ms()).contains(&it.respawn_ms);
    if game.things.get(id).is_some_and(is_due)
        && let Some(room) = game.world.thing(id).and_then(|it| it.room.clone())
    {
        game.things.put(id, Place::Room(room.clone()));
        let text = format!("You notice {}.", thing(&game.things[id].name));
        game.deliver("", &Audience::Room(room), &text);
    }
}

pub(super) fn set_thing(game: &mut Game, id: &str, thing: Option<Thing>) {
    match thing.or_else(|| game.world.thing(id).map(crate::world::ThingEntry::spawn)) {
        Some(thing) => {
            plan_respawn(game, id, &thing);
            game.things.insert(id, thing);
        }
        None => game.things.remove(id),
    }
}

/// Moves a thing, and stores that.
pub(super) fn put(game: &mut Game, id: &str, place: Place) {
    if let Some(thing) = game.things.put(id, place) {
        let record = encode(thing);
        game.store(key("thing", id), Some(record));
    }
}

/// Moves the things of a removed room to the starting room.
pub(super) fn clear_out(game: &mut Game, room: &str) {
    for id in game.things.ids_at(&Place::Room(room.to_owned())) {
        put(game, &id, Place::Room(game.world.start.clone()));
    }
}
