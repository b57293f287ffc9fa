//! An actor's writes that are stamped but not durable yet, which its later commands must see.
//!
//! They form a queue, and are found through hash chains that run from newer to older writes. A chain
//! ends at the first write that has left the queue, so committing one costs no index update. Only
//! the names that the table lacks are also kept in order: a range takes the others from the table.

use core::iter;
use core::ops::Bound;
use std::collections::{BTreeSet, VecDeque};

use foldhash::fast::FixedState;

use crate::change::{Change, Space};
use crate::table::{Kind, Row, Table, TableRows, WriteBuffer, index, start_of};

const BUCKETS_MIN: usize = 256;

/// The capacity that an empty queue keeps.
const WRITES_KEPT: usize = 1 << 14;

/// An actor's writes that are stamped but not durable yet.
///
/// They are numbered from 1. Reads see only those that have been [indexed](Self::index).
#[derive(Debug)]
pub struct Staged {
    /// The number of the last write that has left the queue.
    released: u64,
    /// The writes of earlier batches, and those of the current one.
    earlier: VecDeque<Change>,
    current: WriteBuffer,
    /// One for each indexed write. Those come first.
    links: VecDeque<Link>,
    /// The number of the newest write of each chain. The length is 0 or a power of two.
    buckets: Vec<u64>,
    hasher: FixedState,
    /// By space: the indexed names that had no live row in the table.
    added: [BTreeSet<Box<[u8]>>; Space::ALL.len()],
    /// The table's [`removals`](Table::removals) for which `added` is complete.
    removals: u64,
    /// One bit for each space and each kind that has had a write since the queue was empty.
    spaces: u8,
    kinds: u8,
}

#[derive(Clone, Copy, Debug)]
struct Link {
    hash: u32,
    /// The number of the next older write in its chain.
    older: u64,
    /// No later write has its name. Only such writes are in a chain.
    is_latest: bool,
    /// Its name is in `added`.
    is_added: bool,
}

/// The rows of a table in order, with staged writes in their place.
#[derive(Debug, Default)]
pub struct Overlay<'a> {
    /// `None` if the space has no write.
    staged: Option<(&'a Staged, Space)>,
    durable: TableRows<'a>,
    /// A durable row that follows `added`.
    pending: Option<Row<'a>>,
    /// The next name that has no live row in the table.
    added: Option<&'a [u8]>,
    prefix_bytes: usize,
}

impl<'a> Iterator for Overlay<'a> {
    type Item = Row<'a>;

    #[inline]
    fn next(&mut self) -> Option<Row<'a>> {
        let Some((staged, space)) = self.staged else {
            return self.durable.next();
        };
        let row = self.pending.take().or_else(|| self.durable.next());
        let Some(name) = self.added.filter(|it| row.is_none_or(|row| *it <= row.name)) else {
            return staged.row(space, row?.name).or(row);
        };
        self.pending = row.filter(|it| it.name != name);
        self.added = staged.first_added(space, &name[..self.prefix_bytes], Bound::Excluded(name));
        staged.row(space, name)
    }
}

impl Default for Staged {
    fn default() -> Self {
        Self::new()
    }
}

impl Staged {
    /// No writes.
    #[must_use]
    pub const fn new() -> Self {
        Self {
            released: 0,
            earlier: VecDeque::new(),
            current: WriteBuffer::new(),
            links: VecDeque::new(),
            buckets: Vec::new(),
            hasher: FixedState::with_seed(0),
            added: [const { BTreeSet::new() }; Space::ALL.len()],
            removals: 0,
            spaces: 0,
            kinds: 0,
        }
    }

    /// Whether there are no writes.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Adds a write as a batch of its own. It replaces earlier ones to its key.
    pub fn push(&mut self, change: Change) {
        self.append(change);
        self.earlier.extend(self.current.take());
    }

    /// Forgets all writes.
    pub fn clear(&mut self) {
        self.earlier.extend(self.current.take());
        self.release(self.last());
    }

    /// Adds a write to the current batch.
    pub fn append(&mut self, change: Change) {
        self.note(&change.row());
        self.current.push(change);
    }

    /// As [`append`](Self::append), for a copy of a row. Unless it is a value, it is indexed at once.
    /// `is_live` says whether the table has a live row of its name.
    #[inline]
    pub(crate) fn copy(&mut self, table: &Table, row: &Row<'_>, is_live: bool) {
        self.note(row);
        self.current.copy(row);
        if row.space != Space::Value {
            self.index_rest(table, Some(is_live));
        }
    }

    /// Ends the current batch, and returns its writes. They stay staged.
    pub fn end_batch(&mut self) -> Vec<Change> {
        let changes = self.current.take();
        self.earlier.extend(changes.iter().cloned());
        changes
    }

    /// The number of the last write.
    #[must_use]
    pub fn last(&self) -> u64 {
        self.released + self.len() as u64
    }

    /// Forgets the ended batches' writes up to a number: they are committed, or have failed.
    pub fn release(&mut self, through: u64) {
        while self.released < through
            && let Some(change) = self.earlier.pop_front()
        {
            self.released += 1;
            if self.links.pop_front().is_some_and(|it| it.is_latest && it.is_added) {
                let row = change.row();
                self.added[row.space.number()].remove(row.name);
            }
        }
        if self.is_empty() {
            (self.spaces, self.kinds) = (0, 0);
            self.earlier.shrink_to(WRITES_KEPT);
            self.links.shrink_to(WRITES_KEPT);
            if self.buckets.len() > WRITES_KEPT {
                self.buckets = Vec::new();
            }
        }
    }

    /// Takes back the writes after a number. Those that remain must be indexed again.
    pub fn roll_back(&mut self, last: u64) {
        if let Some(count) = self.position(last + 1).filter(|count| *count < self.len()) {
            self.current.truncate(count.saturating_sub(self.earlier.len()));
            self.earlier.truncate(count);
            self.buckets.clear();
            self.drop_index();
        }
    }

    /// False only if a space has no write.
    #[must_use]
    #[inline]
    pub const fn has_space(&self, space: Space) -> bool {
        self.spaces >> space.number() & 1 == 1
    }

    /// False only if there is no write of a kind.
    #[must_use]
    #[inline]
    pub const fn has_kind(&self, kind: Kind) -> bool {
        self.kinds >> kind as u8 & 1 == 1
    }

    /// False only if all writes are values.
    #[must_use]
    pub const fn has_more_than_values(&self) -> bool {
        self.spaces & !(1 << Space::Value.number()) != 0
    }

    /// Makes all writes visible to reads over a table.
    #[inline]
    pub fn index(&mut self, table: &Table) {
        let is_stale = !self.links.is_empty() && self.removals != table.removals();
        if is_stale || self.links.len() < self.len() {
            self.index_rest(table, None);
        }
    }

    /// A key's latest write.
    #[must_use]
    #[inline]
    pub fn row(&self, space: Space, name: &[u8]) -> Option<Row<'_>> {
        if !self.has_space(space) {
            return None;
        }
        let mut rows = self.chain(index::hash(&self.hasher, space, name));
        rows.find(|row| row.space == space && row.name == name)
    }

    /// Visits the latest writes of a family, in any order.
    #[inline]
    pub fn visit_family<'a>(&'a self, space: Space, prefix: &[u8], visit: impl FnMut(Row<'a>)) {
        if self.has_space(space) {
            let rows = self.chain(index::hash(&self.hasher, space, prefix));
            rows.filter(|row| row.space == space && row.name.starts_with(prefix)).for_each(visit);
        }
    }

    /// The latest write of each key, in any order.
    pub fn latest(&self) -> impl Iterator<Item = Row<'_>> {
        let links = self.links.iter().enumerate();
        links.filter(|(_, link)| link.is_latest).map(|(at, _)| self.row_at(at))
    }

    /// As [`Table::rows`], with these writes in place of the table's rows.
    #[must_use]
    #[inline]
    pub fn rows<'a>(
        &'a self,
        table: &'a Table,
        space: Space,
        prefix: &[u8],
        after: Option<&[u8]>,
    ) -> Overlay<'a> {
        let start = start_of(prefix, after);
        Overlay {
            staged: self.has_space(space).then_some((self, space)),
            durable: table.listing(space, prefix, start),
            pending: None,
            added: self.first_added(space, prefix, start),
            prefix_bytes: prefix.len(),
        }
    }

    /// Whether a write with a prefix has no live row in the table.
    #[must_use]
    #[inline]
    pub fn has_added(&self, space: Space, prefix: &[u8]) -> bool {
        self.first_added(space, prefix, Bound::Included(prefix)).is_some()
    }

    #[inline]
    fn first_added(&self, space: Space, prefix: &[u8], start: Bound<&[u8]>) -> Option<&[u8]> {
        let added = Some(&self.added[space.number()]).filter(|it| !it.is_empty())?;
        let name = added.range::<[u8], _>((start, Bound::Unbounded)).next()?;
        name.starts_with(prefix).then_some(name)
    }

    fn len(&self) -> usize {
        self.earlier.len() + self.current.len()
    }

    #[inline]
    fn note(&mut self, row: &Row<'_>) {
        self.spaces |= 1 << row.space.number();
        self.kinds |= Kind::of(row).map_or(0, |kind| 1 << kind as u8);
    }

    /// The position of a write in the queue, unless it has left.
    #[inline]
    fn position(&self, number: u64) -> Option<usize> {
        usize::try_from(number.checked_sub(self.released + 1)?).ok()
    }

    #[inline]
    fn row_at(&self, at: usize) -> Row<'_> {
        match self.earlier.get(at) {
            Some(change) => change.row(),
            None => self.current.row(at - self.earlier.len()),
        }
    }

    #[inline]
    fn bucket(&self, hash: u32) -> usize {
        hash as usize & self.buckets.len().wrapping_sub(1)
    }

    /// The latest writes that have a hash.
    #[inline]
    fn chain(&self, hash: u32) -> impl Iterator<Item = Row<'_>> {
        let newest = self.buckets.get(self.bucket(hash)).and_then(|it| self.position(*it));
        let positions = iter::successors(newest, move |at| self.position(self.links[*at].older));
        positions.filter(move |at| self.links[*at].hash == hash).map(move |at| self.row_at(at))
    }

    fn drop_index(&mut self) {
        self.links.clear();
        self.added.iter_mut().for_each(BTreeSet::clear);
    }

    fn index_rest(&mut self, table: &Table, is_last_live: Option<bool>) {
        let removals = core::mem::replace(&mut self.removals, table.removals());
        if 2 * self.len() > self.buckets.len() || removals != self.removals {
            self.drop_index();
            self.hasher = table.hasher.clone();
            self.buckets.clear();
            self.buckets.resize((4 * self.len()).next_power_of_two().max(BUCKETS_MIN), 0);
        }
        for at in self.links.len()..self.len() {
            self.link(table, at, is_last_live.filter(|_| at + 1 == self.len()));
        }
    }

    /// Puts the first unindexed write at the head of its chain, and unlinks the one that it replaces.
    fn link(&mut self, table: &Table, at: usize, is_live: Option<bool>) {
        let row = self.row_at(at);
        let hash = index::hash(&self.hasher, row.space, row.name);
        let bucket = self.bucket(hash);
        let is_replaced = |at: usize| {
            let is_same = |old: Row<'_>| old.space == row.space && old.name == row.name;
            self.links[at].hash == hash && is_same(self.row_at(at))
        };
        let has_value = |row: Row<'_>| row.value.is_some();
        let (mut newer, mut found) = (None, self.position(self.buckets[bucket]));
        while let Some(other) = found.filter(|it| !is_replaced(*it)) {
            (newer, found) = (found, self.position(self.links[other].older));
        }
        let is_added = if let Some(replaced) = found {
            self.links[replaced].is_latest = false;
            let Link { older, is_added, .. } = self.links[replaced];
            *newer.map_or(&mut self.buckets[bucket], |it| &mut self.links[it].older) = older;
            is_added
        } else if is_live.unwrap_or_else(|| table.row(row.space, row.name).is_some_and(has_value)) {
            false
        } else {
            let (space, name) = (row.space, row.name.into());
            self.added[space.number()].insert(name)
        };
        let older = core::mem::replace(&mut self.buckets[bucket], self.released + at as u64 + 1);
        self.links.push_back(Link { hash, older, is_latest: true, is_added });
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use stdx::Prng;

    use super::*;
    use crate::change::{Entry, Key};
    use crate::replica::joined;
    use crate::stamp::{Origin, Stamp, Time};

    fn draw(prng: &mut Prng, time: u64) -> Change {
        let name = joined(&prng.below(40).to_be_bytes(), &prng.below(4).to_be_bytes());
        let stamp = Stamp { time: Time::from_raw(time), origin: Origin::from_raw(1) };
        let value = prng.chance(3, 4).then(|| "v".into());
        Change::new(Key { space: Space::Count, name }, Entry { stamp, seen: Time::ZERO, value })
    }

    /// Compares the reads with a map of the table's rows and the queue's.
    fn check(staged: &Staged, table: &Table, queue: &VecDeque<Change>, probe: &[u8]) {
        let pair = |row: Row<'_>| (row.name.to_vec(), row.stamp);
        let own: BTreeMap<_, _> = queue.iter().map(Change::row).map(pair).collect();
        let all: BTreeMap<_, _> = table.all().map(pair).chain(own.clone()).collect();
        let listed = staged.rows(table, Space::Count, b"", Some(probe)).map(pair);
        assert!(listed.eq(all.clone().into_iter().filter(|it| *it.0 > *probe)));
        let listed = staged.rows(table, Space::Count, &probe[..9], None).map(pair);
        assert!(listed.eq(all.into_iter().filter(|it| it.0.starts_with(&probe[..9]))));
        assert_eq!(staged.latest().map(pair).collect::<BTreeMap<_, _>>(), own);
        let (prefix, mut family) = (&probe[..9], Vec::new());
        staged.visit_family(Space::Count, prefix, |row| family.push(pair(row)));
        family.sort_unstable();
        assert!(family.into_iter().eq(own.into_iter().filter(|it| it.0.starts_with(prefix))));
    }

    #[test]
    fn reads_see_the_latest_writes_through_commits_rollbacks_and_collections() {
        let (mut prng, mut table) = (Prng::from_seed(1), Table::new(7));
        let (mut staged, mut queue) = (Staged::new(), VecDeque::new());
        for time in 1..3_000 {
            let change = draw(&mut prng, time);
            // The queue grows beyond its first index, and then drains.
            match prng.below(if time % 1_000 < 500 { 200 } else { 12 }) {
                0 => {
                    let count = prng.index(queue.len().min(5) + 1);
                    staged.roll_back(staged.last() - count as u64);
                    queue.truncate(queue.len() - count);
                }
                1 | 2 => {
                    staged.end_batch();
                    let count = prng.index(queue.len() + 1);
                    queue.drain(..count).for_each(|it| drop(table.apply(it, 0)));
                    staged.release(staged.last() - queue.len() as u64);
                }
                3 => {
                    // Another region's eviction is collected.
                    let row = table.row(Space::Count, &change.key.name).map(|it| it.to_entry());
                    if let Some(Entry { stamp, seen, .. }) = row {
                        let entry = Entry { stamp, seen, value: None };
                        table.apply(Change::new(change.key.clone(), entry), 0);
                        table.drop_deleted(&change.key, stamp);
                    }
                }
                _ => {
                    let row = table.row(Space::Count, &change.key.name);
                    staged.copy(&table, &change.row(), row.is_some_and(|it| it.value.is_some()));
                    queue.push_back(change.clone());
                }
            }
            staged.index(&table);
            check(&staged, &table, &queue, &change.key.name);
        }
    }
}
