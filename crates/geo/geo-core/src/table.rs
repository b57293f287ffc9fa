//! All keys of one replica.
//!
//! Each space is partitioned by key range. A partition is an immutable, packed segment, which the
//! replicas of a process share, and a delta of the changes made since it was packed. Deltas are
//! private, or shared copy-on-write.

mod block;
mod cow;
mod delta;
mod feed;
mod index;
mod kind;
mod listing;
mod packing;
mod partition;
mod prefetch;
mod record;
mod row;
mod segment;
mod staged;
mod tally;
#[cfg(test)]
mod tests;

use core::ops::{Bound, Range};

use bytes::Bytes;
use foldhash::fast::FixedState;

use crate::change::{Change, Entry, Key, Space, Write};
use crate::old_data::Shift;
use crate::stamp::{Stamp, Time};

pub use block::WriteBuffer;
pub(crate) use block::{Block, Position};
use cow::CowPartition;
pub use kind::Kind;
pub use listing::TableRows;
pub(crate) use packing::{Adoption, Segments};
use partition::Partition;
pub(crate) use prefetch::prefetch;
pub use row::Row;
pub use staged::{Overlay, Staged};
use tally::Tallies;
pub use tally::{Classes, Classify, reclassify};

/// Keys that are prefetched together: somewhat more than the cache misses that a CPU overlaps.
pub(crate) const TOGETHER: usize = 32;

/// The approximate size of a packed row with its index entry, without its name and value.
const ROW_BYTES: usize = 50;

/// Keys and their entries, found by hash and listed in order. Tombstones stay until they are
/// [dropped](Table::drop_deleted).
///
/// [`row`](Self::row) and [`rows`](Self::rows) read in place. The methods that return a reference
/// to an [`Entry`] or a [`Change`] unpack the segments that they touch, which triples their size.
/// A clone shares all packed keys.
#[derive(Clone, Debug)]
pub struct Table {
    seed: u64,
    hasher: FixedState,
    spaces: [Keys; Space::ALL.len()],
    /// The latest position in the change feed.
    position: u64,
    /// Incremented whenever a partition is packed.
    generation: u64,
    /// Changes whenever a name may have left the table.
    removals: u64,
}

/// The keys of one space.
#[derive(Clone, Debug)]
struct Keys {
    /// In key order. The first starts at the empty name.
    partitions: Vec<CowPartition>,
    /// The [`fence`] of each partition's start, which decides most searches without a cache miss.
    fences: Vec<u128>,
    /// The fences of what follows those 16 bytes, for names that have a long common prefix.
    second_fences: Vec<u128>,
    count: usize,
    deleted: usize,
    /// The length of the names of the tombstones.
    deleted_bytes: usize,
    /// The number of rows of each [`Kind`].
    kinds: [usize; Kind::COUNT],
    tallies: Tallies,
}

/// The effect of a change.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Applied {
    /// The change was applied. Holds the change that it replaced, if any.
    Won(Option<Change>),
    /// The key holds something newer, so this change had no effect.
    Lost(Change),
    /// The key held it already.
    Same,
}

impl Table {
    /// An empty table. `seed` must be secret if keys come from untrusted clients.
    #[must_use]
    pub fn new(seed: u64) -> Self {
        Self {
            seed,
            hasher: FixedState::with_seed(seed),
            spaces: Space::ALL.map(Keys::new),
            position: 0,
            generation: 0,
            removals: 0,
        }
    }

    /// A key's row, which may be a tombstone.
    #[must_use]
    #[inline]
    pub fn row(&self, space: Space, name: &[u8]) -> Option<Row<'_>> {
        let partition = self.spaces[space.number()].partition(name);
        partition.row(self.hash(space, name), name)
    }

    /// Visits the rows of a family, in any order, including tombstones.
    #[inline]
    pub fn visit_family<'a>(&'a self, space: Space, prefix: &[u8], mut visit: impl FnMut(Row<'a>)) {
        let (keys, hash) = (&self.spaces[space.number()], self.hash(space, prefix));
        let (first, later) = keys.partitions[keys.locate(prefix)..].split_at(1);
        let later = later.iter().take_while(|it| it.segment.start.starts_with(prefix));
        for partition in first.iter().chain(later) {
            partition.visit(hash, |row| {
                if row.name.starts_with(prefix) {
                    visit(row);
                }
            });
        }
    }

    /// As [`row`](Self::row), but unpacks the key's segment.
    #[must_use]
    pub fn get(&self, space: Space, name: &[u8]) -> Option<&Entry> {
        self.row(space, name).map(|row| &row.unpack().entry)
    }

    /// Prefetches up to 32 keys. A lookup is a chain of dependent cache misses; taking
    /// each step for all keys before the next lets the CPU overlap them.
    pub fn fetch<'a>(&self, keys: impl Iterator<Item = (Space, &'a [u8])>) {
        let (mut places, mut count) = ([None; TOGETHER], 0);
        for (place, (space, name)) in places.iter_mut().zip(keys) {
            let (partition, hash) =
                (self.spaces[space.number()].partition(name), self.hash(space, name));
            partition.prefetch_indexes(hash);
            (*place, count) = (Some((partition, hash)), count + 1);
        }
        let mut found = [None; TOGETHER];
        for (source, (partition, hash)) in found.iter_mut().zip(places[..count].iter().flatten()) {
            *source = partition.probe(*hash);
        }
        (found[..count].iter().flatten()).for_each(|source| source.prefetch());
    }

    /// Prefetches the keys of the first changes, and the changes that follow them.
    pub(crate) fn fetch_changes(&self, changes: &[Change]) {
        let mut later = changes.iter().skip(TOGETHER);
        self.fetch(changes.iter().map(|change| {
            if let Some(later) = later.next() {
                later.prefetch();
            }
            let row = change.row();
            (row.space, row.name)
        }));
    }

    /// Applies a change if it is newer than the key's entry. `mark` is its position in the change
    /// feed, or 0 for none.
    pub fn apply(&mut self, change: Change, mark: u64) -> Applied {
        match self.merge(&change.row(), mark, |before| before.map(|row| row.to_change())) {
            Ok(before) => Applied::Won(before),
            Err(winner) if winner == change.row().stamp => Applied::Same,
            Err(_) => Applied::Lost(change),
        }
    }

    /// As [`apply`](Self::apply), without copying the replaced row. If `row` wins, returns the
    /// result of `inspect` for the replaced row, and otherwise the stamp of the key's entry.
    #[inline]
    pub(crate) fn merge<T>(
        &mut self,
        row: &Row<'_>,
        mark: u64,
        inspect: impl FnOnce(Option<Row<'_>>) -> T,
    ) -> Result<T, Stamp> {
        if self.spaces[row.space.number()].tallies.is_empty() {
            self.store(row, mark, inspect)
        } else {
            self.merge_tallied(row, mark, inspect)
        }
    }

    #[inline]
    fn store<T>(
        &mut self,
        row: &Row<'_>,
        mark: u64,
        inspect: impl FnOnce(Option<Row<'_>>) -> T,
    ) -> Result<T, Stamp> {
        let hash = self.hash(row.space, row.name);
        let keys = &mut self.spaces[row.space.number()];
        let at = keys.locate(row.name);
        keys.partitions[at].to_mut().store(hash, row, (mark, false), |before| {
            keys.count += usize::from(before.is_none());
            let was_deleted = usize::from(before.is_some_and(|row| row.value.is_none()));
            let is_deleted = usize::from(row.value.is_none());
            keys.deleted = keys.deleted + is_deleted - was_deleted;
            keys.deleted_bytes += is_deleted * row.name.len();
            keys.deleted_bytes -= was_deleted * row.name.len();
            if let Some(kind) = before.as_ref().and_then(Kind::of) {
                keys.kinds[kind as usize] -= 1;
            }
            if let Some(kind) = Kind::of(row) {
                keys.kinds[kind as usize] += 1;
            }
            self.position = self.position.max(mark);
            inspect(before)
        })
    }

    /// Corrects timestamps. Returns the latest time in the table.
    pub(crate) fn shift(&mut self, shift: &Shift) -> Time {
        let (mut moved, mut latest) = (Vec::new(), Time::ZERO);
        for row in self.all() {
            let mut stamp = row.stamp;
            if shift.stamp(stamp) != stamp {
                let mut change = row.to_change();
                change.correct(|entry| shift.apply(entry));
                stamp = change.entry.stamp;
                moved.push(change);
            }
            latest = latest.max(stamp.time);
        }
        for change in &moved {
            self.put(change, 0);
        }
        latest
    }

    /// Stores a change whatever its timestamp, and leaves the counts as they are.
    fn put(&mut self, change: &Change, mark: u64) {
        let row = change.row();
        let hash = self.hash(row.space, row.name);
        let keys = &mut self.spaces[row.space.number()];
        let at = keys.locate(row.name);
        let stored = keys.partitions[at].to_mut().store(hash, &row, (mark, true), |_| ());
        stored.expect("a forced change is always stored");
    }

    /// Drops a tombstone, if it still has this stamp.
    pub fn drop_deleted(&mut self, key: &Key, stamp: Stamp) -> bool {
        let row = self.row(key.space, &key.name);
        if !row.is_some_and(|row| row.stamp == stamp && row.value.is_none()) {
            return false;
        }
        let hash = self.hash(key.space, &key.name);
        let keys = &mut self.spaces[key.space.number()];
        let at = keys.locate(&key.name);
        keys.partitions[at].to_mut().remove(hash, &key.name);
        keys.count -= 1;
        keys.deleted -= 1;
        keys.deleted_bytes -= key.name.len();
        self.removals += 1;
        self.untally(key.space, &key.name);
        true
    }

    /// The rows of a space whose names begin with `prefix` and follow `after`, in order, including
    /// tombstones.
    #[must_use]
    pub fn rows(&self, space: Space, prefix: &[u8], after: Option<&[u8]>) -> TableRows<'_> {
        self.listing(space, prefix, start_of(prefix, after))
    }

    /// The rows of a space from a bound on, in order, including tombstones.
    #[must_use]
    pub fn starting_at(&self, space: Space, start: Bound<&[u8]>) -> TableRows<'_> {
        self.listing(space, b"", start)
    }

    /// As [`rows`](Self::rows), but unpacks their segments.
    pub fn range<'table, 'bounds>(
        &'table self,
        space: Space,
        prefix: &'bounds [u8],
        after: Option<&'bounds [u8]>,
    ) -> impl Iterator<Item = (&'table Bytes, &'table Entry)> + use<'table, 'bounds> {
        let changes = self.changes(space, prefix, after);
        changes.map(|change| (&change.key.name, &change.entry))
    }

    /// As [`range`](Self::range), as changes.
    pub fn changes<'table, 'bounds>(
        &'table self,
        space: Space,
        prefix: &'bounds [u8],
        after: Option<&'bounds [u8]>,
    ) -> impl Iterator<Item = &'table Change> + use<'table, 'bounds> {
        self.rows(space, prefix, after).map(Row::unpack)
    }

    /// The rows of all spaces, in order.
    pub fn all(&self) -> impl Iterator<Item = Row<'_>> {
        let spaces = Space::ALL.into_iter();
        spaces.flat_map(|space| self.rows(space, b"", None))
    }

    /// As [`all`](Self::all), but unpacks every segment.
    pub fn iter(&self) -> impl Iterator<Item = (Space, &Bytes, &Entry)> {
        let changes = self.all().map(Row::unpack);
        changes.map(|change| (change.key.space, &change.key.name, &change.entry))
    }

    /// The number of keys in a space that have a value.
    #[must_use]
    pub fn live(&self, space: Space) -> usize {
        let keys = &self.spaces[space.number()];
        keys.count - keys.deleted
    }

    /// Whether it has a live row of a kind.
    #[must_use]
    #[inline]
    pub const fn has(&self, kind: Kind) -> bool {
        self.spaces[kind.space().number()].kinds[kind as usize] > 0
    }

    /// Whether its Redis keys are all strings without an expiry or increments.
    #[inline]
    pub(crate) fn is_plain(&self) -> bool {
        !self.has(Kind::Timed)
            && self.live(Space::Count) + self.live(Space::Member) == 0
            && self.spaces[Space::Wish.number()].kinds == [0; Kind::COUNT]
    }

    /// A number that changes whenever a name may have left the table.
    const fn removals(&self) -> u64 {
        self.removals
    }

    /// Takes the place of another table, whose names it may lack.
    pub(crate) const fn succeed(&mut self, former: &Self) {
        self.removals = former.removals + 1;
    }

    /// The number of tombstones in all spaces.
    #[must_use]
    pub fn deleted(&self) -> usize {
        self.spaces.iter().map(|keys| keys.deleted).sum()
    }

    /// The approximate memory that a region needs for these tombstones.
    #[must_use]
    pub fn deleted_bytes(&self) -> usize {
        let names: usize = self.spaces.iter().map(|keys| keys.deleted_bytes).sum();
        // Each is a row, and also a change in the hub's queue for collection.
        2 * names + self.deleted() * (ROW_BYTES + size_of::<Change>() + size_of::<Write>())
    }

    /// The number of keys in all spaces, including tombstones.
    #[must_use]
    pub fn len(&self) -> usize {
        self.spaces.iter().map(|keys| keys.count).sum()
    }

    /// Whether there is no key and no tombstone.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    #[inline]
    fn hash(&self, space: Space, name: &[u8]) -> u32 {
        index::hash(&self.hasher, space, name)
    }

    fn partitions(&self) -> impl Iterator<Item = &Partition> {
        let partitions = self.spaces.iter().flat_map(|keys| &keys.partitions);
        partitions.map(|partition| &**partition)
    }
}

impl Keys {
    fn new(space: Space) -> Self {
        Self {
            partitions: vec![Partition::empty(space).into()],
            fences: vec![0],
            second_fences: vec![0],
            count: 0,
            deleted: 0,
            deleted_bytes: 0,
            kinds: [0; Kind::COUNT],
            tallies: Tallies::new(),
        }
    }

    /// The index of the partition whose range contains a name.
    #[inline]
    fn locate(&self, name: &[u8]) -> usize {
        if self.fences.len() == 1 {
            return 0;
        }
        let wanted = fence(name);
        let end = count_up_to(&self.fences, wanted);
        if self.fences[end - 1] < wanted {
            return end - 1;
        }
        let first = wanted.checked_sub(1).map_or(0, |it| count_up_to(&self.fences[..end], it));
        let (seconds, wanted) = (&self.second_fences[first..end], second_fence(name));
        let count = count_up_to(seconds, wanted);
        if count == 0 || seconds[count - 1] < wanted {
            return first + count - 1;
        }
        let (first, end) = (first + seconds.partition_point(|it| *it < wanted), first + count);
        let tied = &self.partitions[first..end];
        first + tied.partition_point(|partition| *partition.segment.start <= *name) - 1
    }

    #[inline]
    fn partition(&self, name: &[u8]) -> &Partition {
        &self.partitions[self.locate(name)]
    }

    /// Replaces some partitions with others that cover the same key range.
    fn replace(&mut self, range: Range<usize>, partitions: Vec<Partition>) {
        let fences = partitions.iter().map(|it| fence(&it.segment.start));
        self.fences.splice(range.clone(), fences);
        let seconds = partitions.iter().map(|it| second_fence(&it.segment.start));
        self.second_fences.splice(range.clone(), seconds);
        self.partitions.splice(range, partitions.into_iter().map(Into::into));
    }
}

/// The number of sorted fences that are at most `wanted`. A binary search of 128-bit numbers
/// compiles to branches, which random keys mispredict; this four-way search only adds.
#[inline]
fn count_up_to(fences: &[u128], wanted: u128) -> usize {
    let counts = |at: usize| usize::from(fences[at] <= wanted);
    let (mut first, mut length) = (0, fences.len());
    while length >= 4 {
        let step = length / 4;
        first += step * (1..4).map(|it| counts(first + it * step)).sum::<usize>();
        length -= 3 * step;
    }
    first + (first..first + length).map(counts).sum::<usize>()
}

/// The first 16 bytes of a name, as a number. A smaller fence implies a smaller name.
#[inline]
fn fence(name: &[u8]) -> u128 {
    u128::from_be_bytes(name.first_chunk().copied().unwrap_or_else(|| {
        let mut padded = [0; 16];
        padded[..name.len()].copy_from_slice(name);
        padded
    }))
}

#[inline]
fn second_fence(name: &[u8]) -> u128 {
    fence(name.get(size_of::<u128>()..).unwrap_or_default())
}

/// Where the names that have a prefix and follow `after` begin.
#[inline]
fn start_of<'a>(prefix: &'a [u8], after: Option<&'a [u8]>) -> Bound<&'a [u8]> {
    after.filter(|after| *after >= prefix).map_or(Bound::Included(prefix), Bound::Excluded)
}
