//! Reconciles stored state with a world file that has changed since the last run.

use std::collections::BTreeSet;

use crate::game::{Game, moving, placement};
use crate::records::decode;
use crate::world::{Place, Room, Thing};

/// Moves players and things out of rooms that no longer exist, and updates the exits of rooms
/// that builders have edited.
pub(super) fn reconcile(game: &mut Game) {
    follow_file(game);
    let keys = game.edits.values().flat_map(|edit| &edit.keys);
    let edited = keys.filter_map(|(key, ..)| key.strip_prefix("room/"));
    let edited: BTreeSet<String> = edited.map(str::to_owned).collect();
    for id in edited {
        if let Some(room) = game.rooms.get(&id).cloned() {
            let room = with_file_exits(game, &id, room);
            game.rooms.insert(id, room);
        }
    }
    let is_gone = |room: &&String| !game.rooms.contains_key(*room);
    let occupied: Vec<String> = game.inside.keys().filter(is_gone).cloned().collect();
    return_strays(game);
    for room in occupied {
        moving::evacuate(game, &room);
    }
}

/// Moves things out of rooms that no longer exist.
pub(super) fn return_strays(game: &mut Game) {
    let is_stray =
        |place: &Place| matches!(place, Place::Room(room) if !game.rooms.contains_key(room));
    let strays = game.things.iter().filter(|(_, it)| is_stray(&it.place));
    for id in strays.map(|(id, _)| id.clone()).collect::<Vec<_>>() {
        let room = game.world.thing(&id).and_then(|it| it.room.as_ref());
        placement::put(game, &id, Place::Room(room.unwrap_or(&game.world.start).clone()));
    }
}

/// A thing is stored whole when it moves, and a room when an edit is undone. Only a builder's
/// edit that still stands takes precedence over the file.
fn follow_file(game: &mut Game) {
    let keys = |undone: bool| -> BTreeSet<String> {
        let edits = game.edits.values().filter(|edit| edit.undone == undone);
        edits.flat_map(|edit| &edit.keys).map(|it| it.0.clone()).collect()
    };
    let (undone, standing) = (keys(true), keys(false));
    let mut rooms = game.world.rooms();
    for id in undone.difference(&standing).filter_map(|key| key.strip_prefix("room/")) {
        match rooms.remove(id) {
            Some(_) => moving::set_room(game, id, None),
            None => drop(game.rooms.remove(id)),
        }
    }
    let unedited = game.things.iter().filter(|(id, _)| !standing.contains(&format!("thing/{id}")));
    let current = unedited.filter_map(|(id, stored)| {
        let thing = Thing {
            place: stored.place.clone(),
            respawn_ms: stored.respawn_ms,
            ..game.world.thing(id)?.spawn()
        };
        (thing != *stored).then(|| (id.clone(), thing))
    });
    for (id, thing) in current.collect::<Vec<_>>() {
        game.things.insert(&id, thing);
    }
}

/// A stored room replaces the file's as a whole. This adds the exits that the file has gained,
/// unless a builder removed them, and redirects those whose room is gone.
pub(super) fn with_file_exits(game: &Game, id: &str, mut room: Room) -> Room {
    for (way, to) in game.world.exits_of(id).into_iter().flatten() {
        let is_outdated = match room.exits.get(way) {
            Some(stored) => !game.rooms.contains_key(stored),
            None => !was_unlinked(game, id, way),
        };
        if is_outdated {
            room.exits.insert(way.clone(), to.clone());
        }
    }
    room
}

fn was_unlinked(game: &Game, id: &str, way: &str) -> bool {
    let has = |record: &Option<String>| {
        let room: Option<Room> = decode(record.as_deref().map(str::as_bytes));
        room.is_some_and(|room| room.exits.contains_key(way))
    };
    let edits = game.edits.values().filter(|edit| !edit.undone);
    edits.flat_map(|edit| &edit.keys).any(|(key, before, after)| {
        key.strip_prefix("room/") == Some(id) && has(before) && !has(after)
    })
}
