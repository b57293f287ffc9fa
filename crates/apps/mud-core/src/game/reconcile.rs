//! Reconciles stored state with a world file that has changed since the last run.

use std::collections::BTreeSet;

use crate::game::Game;
use crate::records::decode;
use crate::world::{Place, Room, Thing};

impl Game {
    /// Moves players and things out of rooms that no longer exist, and updates the exits of rooms
    /// that builders have edited.
    pub(super) fn reconcile(&mut self) {
        self.follow_file();
        let keys = self.edits.values().flat_map(|edit| &edit.keys);
        let edited = keys.filter_map(|(key, ..)| key.strip_prefix("room/"));
        let edited: BTreeSet<String> = edited.map(str::to_owned).collect();
        for id in edited {
            if let Some(room) = self.rooms.get(&id).cloned() {
                let room = self.with_file_exits(&id, room);
                self.rooms.insert(id, room);
            }
        }
        let is_gone = |room: &&String| !self.rooms.contains_key(*room);
        let occupied: Vec<String> = self.inside.keys().filter(is_gone).cloned().collect();
        self.return_strays();
        for room in occupied {
            self.evacuate(&room);
        }
    }

    /// Moves things out of rooms that no longer exist.
    pub(super) fn return_strays(&mut self) {
        let is_stray =
            |place: &Place| matches!(place, Place::Room(room) if !self.rooms.contains_key(room));
        let strays = self.things.iter().filter(|(_, it)| is_stray(&it.place));
        for id in strays.map(|(id, _)| id.clone()).collect::<Vec<_>>() {
            let room = self.world.thing(&id).and_then(|it| it.room.as_ref());
            self.put(&id, Place::Room(room.unwrap_or(&self.world.start).clone()));
        }
    }

    /// A thing is stored whole when it moves, and a room when an edit is undone. Only a builder's
    /// edit that still stands takes precedence over the file.
    fn follow_file(&mut self) {
        let keys = |undone: bool| -> BTreeSet<String> {
            let edits = self.edits.values().filter(|edit| edit.undone == undone);
            edits.flat_map(|edit| &edit.keys).map(|it| it.0.clone()).collect()
        };
        let (undone, standing) = (keys(true), keys(false));
        let mut rooms = self.world.rooms();
        for id in undone.difference(&standing).filter_map(|key| key.strip_prefix("room/")) {
            match rooms.remove(id) {
                Some(_) => self.set_room(id, None),
                None => drop(self.rooms.remove(id)),
            }
        }
        let unedited =
            self.things.iter().filter(|(id, _)| !standing.contains(&format!("thing/{id}")));
        let current = unedited.filter_map(|(id, stored)| {
            let thing = Thing {
                place: stored.place.clone(),
                respawn_ms: stored.respawn_ms,
                ..self.world.thing(id)?.spawn()
            };
            (thing != *stored).then(|| (id.clone(), thing))
        });
        for (id, thing) in current.collect::<Vec<_>>() {
            self.things.insert(&id, thing);
        }
    }

    /// A stored room replaces the file's as a whole. This adds the exits that the file has gained,
    /// unless a builder removed them, and redirects those whose room is gone.
    pub(super) fn with_file_exits(&self, id: &str, mut room: Room) -> Room {
        for (way, to) in self.world.exits_of(id).into_iter().flatten() {
            let is_outdated = match room.exits.get(way) {
                Some(stored) => !self.rooms.contains_key(stored),
                None => !self.was_unlinked(id, way),
            };
            if is_outdated {
                room.exits.insert(way.clone(), to.clone());
            }
        }
        room
    }

    fn was_unlinked(&self, id: &str, way: &str) -> bool {
        let has = |record: &Option<String>| {
            let room: Option<Room> = decode(record.as_deref().map(str::as_bytes));
            room.is_some_and(|room| room.exits.contains_key(way))
        };
        let edits = self.edits.values().filter(|edit| !edit.undone);
        edits.flat_map(|edit| &edit.keys).any(|(key, before, after)| {
            key.strip_prefix("room/") == Some(id) && has(before) && !has(after)
        })
    }
}
