//! All things, indexed by id and by location: thousands of players carry thousands of copies.

use core::ops::Index;
use std::collections::{BTreeMap, BTreeSet};

use crate::words::means;
use crate::world::{Place, Thing};

/// The limit on things that a player carries.
pub(crate) const CARRIED_MAX: usize = 50;

/// Things by their ids.
#[derive(Debug, Default)]
pub(crate) struct Things {
    all: BTreeMap<String, Thing>,
    /// The ids at each location; consistent with the things' own locations.
    places: BTreeMap<Place, BTreeSet<String>>,
}

impl Things {
    /// Inserts or replaces a thing.
    pub(crate) fn insert(&mut self, id: &str, thing: Thing) {
        self.remove(id);
        let place = self.places.entry(thing.place.clone()).or_default();
        place.insert(id.to_owned());
        self.all.insert(id.to_owned(), thing);
    }

    pub(crate) fn remove(&mut self, id: &str) {
        if let Some(thing) = self.all.remove(id) {
            self.leave(&thing.place, id);
        }
    }

    /// Moves a thing, and returns its new state.
    pub(crate) fn put(&mut self, id: &str, place: Place) -> Option<&Thing> {
        let thing = self.all.get_mut(id)?;
        let before = core::mem::replace(&mut thing.place, place.clone());
        self.leave(&before, id);
        self.places.entry(place).or_default().insert(id.to_owned());
        self.get(id)
    }

    fn leave(&mut self, place: &Place, id: &str) {
        if let Some(ids) = self.places.get_mut(place) {
            ids.remove(id);
            if ids.is_empty() {
                self.places.remove(place);
            }
        }
    }

    pub(crate) fn get(&self, id: &str) -> Option<&Thing> {
        self.all.get(id)
    }

    pub(crate) fn contains(&self, id: &str) -> bool {
        self.all.contains_key(id)
    }

    /// The things at a location, ordered by id.
    pub(crate) fn at<'a>(
        &'a self,
        place: &Place,
    ) -> impl Iterator<Item = (&'a String, &'a Thing)> + use<'a> {
        let ids = self.places.get(place).into_iter().flatten();
        ids.map(|id| (id, &self[id]))
    }

    pub(crate) fn can_carry(&self, who: &str, more: usize) -> bool {
        more == 0 || self.at(&Place::Person(who.to_owned())).count() + more <= CARRIED_MAX
    }

    pub(crate) fn ids_at(&self, place: &Place) -> Vec<String> {
        let things = self.at(place);
        things.map(|(id, _)| id.clone()).collect()
    }

    /// An id for a player's next copy of a thing. Copies that they gave away stay with their new
    /// owners, and the ids of those that are gone are used again, so records do not pile up.
    pub(crate) fn free_copy_id(&self, who: &str, kind: &str) -> String {
        let mut ids = (1_u64..).map(|number| match number {
            1 => format!("{kind}~{who}"),
            _ => format!("{kind}~{who}~{number}"),
        });
        let is_free = |id: &String| self.get(id).is_none_or(|it| it.place == Place::Gone);
        ids.find(is_free).expect("there are fewer things than numbers")
    }

    /// The id of a carried thing of a kind.
    pub(crate) fn carried_of_kind(&self, who: &str, kind: &str) -> Option<String> {
        let mut carried = self.at(&Place::Person(who.to_owned()));
        carried.find(|(id, _)| kind_of(id) == kind).map(|(id, _)| id.clone())
    }

    /// Whether a player carries a copy of a thing of which everybody can take one.
    pub(crate) fn has_copy(&self, who: &str, id: &str) -> bool {
        self[id].many && self.carried_of_kind(who, id).is_some()
    }

    /// A thing at a place.
    pub(crate) fn find(&self, wanted: &str, place: &Place) -> Option<String> {
        let mut things = self.at(place);
        let found = things.find(|(_, thing)| means(&thing.name, wanted));
        found.map(|(id, _)| id.clone())
    }

    /// Iterates over all things.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (&String, &Thing)> {
        self.all.iter()
    }
}

/// The id in the world file of a thing or of a personal copy of it (`cup~ann`).
pub(crate) fn kind_of(id: &str) -> &str {
    id.split_once('~').map_or(id, |(kind, _)| kind)
}

impl FromIterator<(String, Thing)> for Things {
    fn from_iter<I: IntoIterator<Item = (String, Thing)>>(things: I) -> Self {
        let mut all = Self::default();
        for (id, thing) in things {
            all.insert(&id, thing);
        }
        all
    }
}

/// Panics on an unknown id.
impl<Id: AsRef<str> + ?Sized> Index<&Id> for Things {
    type Output = Thing;

    fn index(&self, id: &Id) -> &Thing {
        &self.all[id.as_ref()]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_thing_is_at_one_place() {
        let room = |id: &str| Place::Room(id.to_owned());
        let lamp = Thing {
            name: "a lamp".to_owned(),
            text: String::new(),
            place: room("hall"),
            fixed: false,
            many: false,
            respawn_ms: 0,
        };
        let mut things = Things::from_iter([("lamp".to_owned(), lamp.clone())]);
        let ids = |things: &Things, place: &Place| -> Vec<String> {
            things.at(place).map(|(id, _)| id.clone()).collect()
        };
        things.insert("cup", lamp.clone());
        assert_eq!(ids(&things, &room("hall")), ["cup", "lamp"]);
        let ann = Place::Person("ann".to_owned());
        assert_eq!(things.put("lamp", ann.clone()).unwrap().place, ann);
        assert_eq!(things.put("robot", ann.clone()), None);
        assert_eq!(ids(&things, &room("hall")), ["cup"]);
        things.insert("lamp", lamp);
        assert_eq!(ids(&things, &ann), [""; 0]);
        things.remove("cup");
        assert_eq!(ids(&things, &room("hall")), ["lamp"]);
        assert_eq!(things.places.len(), 1);
    }
}
