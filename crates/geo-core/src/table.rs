//! All keys of one replica.

use core::hash::{BuildHasher as _, Hasher as _};
use core::hint::black_box;
use core::ops::Bound;

use bytes::Bytes;
use foldhash::fast::FixedState;
use hashbrown::HashTable;
use hashbrown::hash_table::Entry as Slots;

use crate::change::{Change, Entry, Key, Space, Write};
use crate::names::Names;
use crate::shift::Shift;
use crate::stamp::{Stamp, Time};

/// Hash tables that the keys are spread over. Each grows by itself, so that nobody has to wait until a million keys
/// have found their new places. As many as a byte of a hash can tell apart.
const PARTS: usize = 1 << u8::BITS;

/// Keys that are fetched together: as many as a processor can wait for at the same time, and some more.
pub(crate) const TOGETHER: usize = 32;

/// Keys and what they hold, deleted ones too, until they are [dropped](Table::drop_deleted).
///
/// Found by hash, listed in order.
#[derive(Clone, Debug)]
pub struct Table {
    hasher: FixedState,
    parts: Vec<HashTable<Slot>>,
    kinds: [Kind; Space::ALL.len()],
}

/// The keys of one kind.
#[derive(Clone, Debug, Default)]
struct Kind {
    names: Names,
    count: usize,
    deleted: usize,
}

/// What a key holds, and what the table's owner notes beside it.
#[derive(Clone, Debug)]
pub(crate) struct Slot {
    pub(crate) change: Change,
    pub(crate) mark: u64,
}

/// Where a key is, in its own table: its hash there.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Place(u64);

/// What a change did.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Applied {
    /// The key holds it now, in the place of this.
    Won(Option<Change>),
    /// The key holds something newer, and this came to nothing.
    Lost(Change),
    /// The key held it already.
    Same,
}

impl Table {
    /// An empty table. `seed` is secret where keys come from strangers.
    #[must_use]
    pub fn new(seed: u64) -> Self {
        Self {
            hasher: FixedState::with_seed(seed),
            parts: vec![HashTable::new(); PARTS],
            kinds: core::array::from_fn(|_| Kind::default()),
        }
    }

    /// What a key holds, also if it was deleted.
    #[must_use]
    #[inline]
    pub fn get(&self, space: Space, name: &[u8]) -> Option<&Entry> {
        self.slot(space, name).map(|slot| &slot.change.entry)
    }

    pub(crate) fn slot(&self, space: Space, name: &[u8]) -> Option<&Slot> {
        let place = place(&self.hasher, space, name);
        let is_meant = |slot: &Slot| slot.is_of(space, name);
        self.parts[place.part()].find(place.0, is_meant)
    }

    /// Has the processor fetch what is at some places, up to [`TOGETHER`], before it is needed. A key is four pieces of
    /// memory, of which each says where the next one is. Looked up one after the other, keys would have all of that waited
    /// for, each by itself; here one doesn't depend on the other.
    pub(crate) fn fetch(&self, places: impl Iterator<Item = Place>) {
        let mut slots = [None; TOGETHER];
        for (slot, place) in slots.iter_mut().zip(places) {
            // Whether it is the key would have to be looked up there. Nearly always it is.
            *slot = self.parts[place.part()].find(place.0, |_| true);
        }
        let touched = slots.into_iter().flatten().map(|slot| {
            let Write { key, entry } = &*slot.change;
            u64::from(key.name.first().copied().unwrap_or_default()) ^ entry.stamp.time.raw()
        });
        black_box(touched.fold(0, |all, word| all ^ word));
    }

    /// The same for keys of one kind.
    pub(crate) fn fetch_names<'a>(&self, space: Space, names: impl Iterator<Item = &'a [u8]>) {
        self.fetch(names.map(|name| place(&self.hasher, space, name)));
    }

    /// The same for the first ones of some changes.
    pub(crate) fn fetch_changes(&self, changes: &[Change]) {
        self.fetch(changes.iter().map(|change| self.place(&change.key)));
    }

    /// Where a key is, or would be.
    pub(crate) fn place(&self, key: &Key) -> Place {
        place(&self.hasher, key.space, &key.name)
    }

    /// The key at a place, if this mark is beside it still.
    pub(crate) fn marked(&self, place: Place, mark: u64) -> Option<&Change> {
        let slot = self.parts[place.part()].find(place.0, |slot| slot.mark == mark);
        slot.map(|slot| &slot.change)
    }

    /// Lets the change take effect, if it is newer than what the key holds. `mark` is kept beside the entry.
    pub fn apply(&mut self, change: Change, mark: u64) -> Applied {
        let place = self.place(&change.key);
        self.apply_at(place, change, mark).0
    }

    /// The same for who knows the place, and says what is there now.
    pub(crate) fn apply_at(&mut self, at: Place, change: Change, mark: u64) -> (Applied, &Change) {
        let (hasher, kind) = (&self.hasher, &mut self.kinds[change.key.space.number()]);
        let is_deleted = usize::from(change.entry.value.is_none());
        let is_meant = |slot: &Slot| slot.is_of(change.key.space, &change.key.name);
        let hash = |slot: &Slot| place(hasher, slot.change.key.space, &slot.change.key.name).0;
        match self.parts[at.part()].entry(at.0, is_meant, hash) {
            Slots::Vacant(vacant) => {
                kind.names.insert(&change.key.name);
                kind.count += 1;
                kind.deleted += is_deleted;
                let slot = vacant.insert(Slot { change, mark }).into_mut();
                (Applied::Won(None), &slot.change)
            }
            Slots::Occupied(occupied) => {
                let slot = occupied.into_mut();
                if !change.entry.beats(&slot.change.entry) {
                    let applied = if change.entry.stamp == slot.change.entry.stamp {
                        Applied::Same
                    } else {
                        Applied::Lost(change)
                    };
                    return (applied, &slot.change);
                }
                let before = core::mem::replace(slot, Slot { change, mark }).change;
                kind.deleted += is_deleted;
                kind.deleted -= usize::from(before.entry.value.is_none());
                (Applied::Won(Some(before)), &slot.change)
            }
        }
    }

    /// Puts stamps right: which keys had wrong ones, and what these were. The latest stamp of all comes with it.
    pub(crate) fn shift(&mut self, shift: &Shift) -> (Vec<(Change, Stamp)>, Time) {
        let (mut moved, mut latest) = (Vec::new(), Time::ZERO);
        for mut change in self.all().cloned().collect::<Vec<_>>() {
            let before = change.entry.stamp;
            if change.mend(|entry| shift.apply(entry)) {
                let place = self.place(&change.key);
                let is_meant = |slot: &Slot| slot.is_of(change.key.space, &change.key.name);
                if let Some(slot) = self.parts[place.part()].find_mut(place.0, is_meant) {
                    slot.change = change.clone();
                }
                moved.push((change.clone(), before));
            }
            latest = latest.max(change.entry.stamp.time);
        }
        (moved, latest)
    }

    /// Notes something beside a key's entry.
    pub(crate) fn mark(&mut self, key: &Key, mark: u64) {
        let place = self.place(key);
        let is_meant = |slot: &Slot| slot.is_of(key.space, &key.name);
        if let Some(slot) = self.parts[place.part()].find_mut(place.0, is_meant) {
            slot.mark = mark;
        }
    }

    /// Forgets a deleted key, if it still is what it was.
    pub fn drop_deleted(&mut self, key: &Key, stamp: Stamp) -> bool {
        let place = self.place(key);
        let is_meant = |slot: &Slot| {
            let entry = &slot.change.entry;
            slot.is_of(key.space, &key.name) && entry.stamp == stamp && entry.value.is_none()
        };
        let Ok(slot) = self.parts[place.part()].find_entry(place.0, is_meant) else {
            return false;
        };
        slot.remove();
        let kind = &mut self.kinds[key.space.number()];
        kind.names.remove(&key.name);
        kind.count -= 1;
        kind.deleted -= 1;
        true
    }

    /// The keys of a kind that begin with `prefix` and come after `after`, in order, deleted ones too.
    pub fn range<'table, 'bounds>(
        &'table self,
        space: Space,
        prefix: &'bounds [u8],
        after: Option<&'bounds [u8]>,
    ) -> impl Iterator<Item = (&'table Bytes, &'table Entry)> + use<'table, 'bounds> {
        let changes = self.changes(space, prefix, after);
        changes.map(|change| (&change.key.name, &change.entry))
    }

    /// The same with all that is known of each key.
    #[expect(
        clippy::missing_panics_doc,
        reason = "each name that is listed has its place"
    )]
    pub fn changes<'table, 'bounds>(
        &'table self,
        space: Space,
        prefix: &'bounds [u8],
        after: Option<&'bounds [u8]>,
    ) -> impl Iterator<Item = &'table Change> + use<'table, 'bounds> {
        let start = match after {
            Some(after) if after >= prefix => Bound::Excluded(after),
            _ => Bound::Included(prefix),
        };
        let names = self.kinds[space.number()].names.listed(start);
        let names = names.take_while(move |name| name.starts_with(prefix));
        names.map(move |name| {
            let slot = self.slot(space, name);
            &slot.expect("what is listed has its place").change
        })
    }

    /// The keys of a kind that follow `after`, in order, including deleted ones.
    pub(crate) fn after<'a>(
        &'a self,
        space: Space,
        after: Option<&[u8]>,
    ) -> impl Iterator<Item = &'a Change> + use<'a> {
        let start = after.map_or(Bound::Unbounded, Bound::Excluded);
        let names = self.kinds[space.number()].names.listed(start);
        names.filter_map(move |name| Some(&self.slot(space, name)?.change))
    }

    /// The keys of a kind from a bound on, in order, including deleted ones.
    pub fn starting_at<'a>(
        &'a self,
        space: Space,
        start: Bound<&[u8]>,
    ) -> impl Iterator<Item = &'a Change> + use<'a> {
        let names = self.kinds[space.number()].names.listed(start);
        names.filter_map(move |name| Some(&self.slot(space, name)?.change))
    }

    /// Every key of every kind, in order.
    pub fn iter(&self) -> impl Iterator<Item = (Space, &Bytes, &Entry)> {
        self.all()
            .map(|change| (change.key.space, &change.key.name, &change.entry))
    }

    /// The same with all that is known of each key.
    pub(crate) fn all(&self) -> impl Iterator<Item = &Change> {
        let spaces = Space::ALL.into_iter();
        spaces.flat_map(|space| self.changes(space, b"", None))
    }

    /// Keys that hold something.
    #[must_use]
    pub fn live(&self, space: Space) -> usize {
        let kind = &self.kinds[space.number()];
        kind.count - kind.deleted
    }

    /// Keys of all kinds that were deleted, and are not yet forgotten.
    #[must_use]
    pub fn deleted(&self) -> usize {
        self.kinds.iter().map(|kind| kind.deleted).sum()
    }

    /// Keys of all kinds, deleted ones too.
    #[must_use]
    pub fn len(&self) -> usize {
        self.kinds.iter().map(|kind| kind.count).sum()
    }

    /// Whether there is nothing, not even something deleted.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }
}

impl Slot {
    fn is_of(&self, space: Space, name: &[u8]) -> bool {
        self.change.key.name == name && self.change.key.space == space
    }
}

impl Place {
    /// Which of the hash tables: other bits than those that it looks at itself.
    fn part(self) -> usize {
        usize::from(self.0.to_le_bytes()[5])
    }
}

fn place(hasher: &FixedState, space: Space, name: &[u8]) -> Place {
    let mut hasher = hasher.build_hasher();
    hasher.write(name);
    hasher.write_usize(space.number());
    Place(hasher.finish())
}
