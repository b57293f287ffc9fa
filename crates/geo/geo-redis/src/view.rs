//! Reads a replica, overlaid with writes that are not durable yet, as one Redis keyspace.

use core::iter;
use core::ops::Bound;
use std::collections::BTreeMap;

use bytes::Bytes;
pub(crate) use geo_core::EXPIRY_PREFIX;
use geo_core::{Change, Key, Replica, Row, Space, Time, member};
use resp::parse_i64;

use crate::generation::Generation;
use crate::hash::HASH_PREFIX;
use crate::lifetime::CLAIM_PREFIX;
use crate::renewal::RENEWAL_PREFIX;

static NOTHING_STAGED: Staged = Staged::new();

/// An actor's writes that are stamped but not durable yet.
#[derive(Debug, Default)]
pub struct Staged {
    by_name: [BTreeMap<Bytes, Change>; Space::ALL.len()],
    /// Values are indexed only once a command reads, so a pipeline of `SET`s skips that cost.
    unindexed: Vec<Change>,
    /// During a transaction: each indexed write's key, and the write that it replaced.
    pub(crate) undo: Option<Vec<(Key, Option<Change>)>>,
}

impl Staged {
    /// No writes.
    #[must_use]
    pub const fn new() -> Self {
        Self {
            by_name: [const { BTreeMap::new() }; Space::ALL.len()],
            unindexed: Vec::new(),
            undo: None,
        }
    }

    /// Whether there are no writes.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.unindexed.is_empty() && self.by_name.iter().all(BTreeMap::is_empty)
    }

    /// Adds a write. It replaces earlier ones to its key.
    pub fn push(&mut self, change: Change) {
        match change.row().space {
            Space::Value => self.unindexed.push(change),
            _ => self.insert(change),
        }
    }

    /// Forgets all writes.
    pub fn clear(&mut self) {
        self.unindexed.clear();
        self.by_name.iter_mut().for_each(BTreeMap::clear);
    }

    pub(crate) fn index(&mut self) {
        if !self.unindexed.is_empty() {
            core::mem::take(&mut self.unindexed).into_iter().for_each(|it| self.insert(it));
        }
    }

    fn insert(&mut self, change: Change) {
        let key = change.key.clone();
        let Some(undo) = &mut self.undo else {
            return drop(self.by_name[key.space.number()].insert(key.name, change));
        };
        let replaced = self.by_name[key.space.number()].insert(key.name.clone(), change);
        undo.push((key, replaced));
    }

    /// Takes back the writes since the undo log had this length.
    pub(crate) fn roll_back(&mut self, length: usize) {
        self.index();
        for (key, replaced) in self.undo.iter_mut().flat_map(|it| it.drain(length..).rev()) {
            let by_name = &mut self.by_name[key.space.number()];
            match replaced {
                Some(change) => by_name.insert(key.name, change),
                None => by_name.remove(&key.name),
            };
        }
    }
}

/// The registers of a counter: those of a space whose names continue a prefix.
#[derive(Debug, Eq, PartialEq)]
pub(crate) struct Counter {
    pub(crate) space: Space,
    pub(crate) prefix: Bytes,
}

impl Counter {
    /// The counter of a string.
    pub(crate) fn of(key: &[u8]) -> Self {
        Self { space: Space::Count, prefix: member(key, b"").name }
    }

    pub(crate) fn name(&self, suffix: &[u8]) -> Bytes {
        [&self.prefix[..], suffix].concat().into()
    }
}

/// One register. A tombstone has no value.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Cell<'a> {
    pub(crate) name: &'a [u8],
    pub(crate) time: Time,
    pub(crate) value: Option<&'a [u8]>,
}

/// The registers of a key that a single lookup finds.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Head<'a> {
    pub(crate) value: Option<Cell<'a>>,
    pub(crate) expiry: Option<Cell<'a>>,
}

/// The type and value of a Redis key.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Content<'a> {
    Missing,
    Text(&'a [u8]),
    /// A string that has been incremented.
    Number(i64),
    Hash,
    Set,
}

/// Read access to the keyspace at one moment.
#[derive(Clone, Copy, Debug)]
pub struct View<'a> {
    pub(crate) replica: &'a Replica,
    pub(crate) staged: &'a Staged,
    pub(crate) now_ms: i64,
    /// False only if there is no hash, which saves a seek for each key.
    pub(crate) has_hashes: bool,
    /// False only if no key was renewed, which saves a lookup for each key.
    pub(crate) has_renewals: bool,
}

impl<'a> View<'a> {
    /// The durable state of a replica.
    #[must_use]
    pub fn new(replica: &'a Replica, wall_ms: u64) -> Self {
        Self {
            replica,
            staged: &NOTHING_STAGED,
            now_ms: wall_ms.cast_signed(),
            has_hashes: true,
            has_renewals: true,
        }
    }

    /// Whether any key may have an expiry.
    #[must_use]
    pub fn has_expiries(self) -> bool {
        self.has_any(Space::Wish)
    }

    /// Whether the deadline of a key's generation zero has passed. Its registers remain until they are reclaimed.
    #[must_use]
    pub fn is_expired(self, key: &[u8]) -> bool {
        self.get_expiry(key).is_some() && self.has_expired(key, self.head(key))
    }

    #[inline]
    pub(crate) fn has_expired(self, key: &[u8], head: Head<'_>) -> bool {
        let has_passed = |deadline: &i64| *deadline < self.now_ms;
        let recorded = head.recorded_deadline().filter(has_passed);
        recorded.and_then(|_| self.deadline_of(key, head)).filter(has_passed).is_some()
    }

    /// The deadline of generation zero: the recorded one, extended by claims.
    pub(crate) fn deadline_of(self, key: &[u8], head: Head<'_>) -> Option<i64> {
        self.extend(key, head.recorded_deadline()?)
    }

    /// Whether generation zero has a deadline that is not the key's: it has expired, or was emptied.
    #[must_use]
    pub fn has_stale_deadline(self, key: &[u8]) -> bool {
        self.zero_deadline(key).is_some_and(|it| it < self.now_ms || !self.exists(key))
    }

    /// Whether a key has a deadline that generation zero, and so a native counter, lacks. Internal.
    #[doc(hidden)]
    #[must_use]
    pub fn has_deadline_beyond_zero(self, key: &[u8]) -> bool {
        self.has_expiries()
            && self.deadline(key).is_some_and(|it| Some(it) != self.zero_deadline(key))
    }

    /// The approximate memory of the region's tombstones. Internal.
    #[doc(hidden)]
    #[must_use]
    pub fn tombstone_bytes(self) -> usize {
        self.replica.table().deleted_bytes()
    }

    /// Whether a key's value register must not be shown: the key has expired, or was renewed.
    #[must_use]
    pub fn hides_value(self, key: &[u8]) -> bool {
        let head = self.head(key);
        head.value.is_none() || self.has_expired(key, head)
    }

    /// Whether a counter has increments that are neither deleted nor expired.
    #[must_use]
    pub fn has_counter(self, key: &[u8]) -> bool {
        self.number(key, self.head(key), 0).is_some()
    }

    /// Whether a set has members that have not expired.
    #[must_use]
    pub fn has_set(self, key: &[u8]) -> bool {
        self.members(key, None).next().is_some()
    }

    /// The deadline of a key's generation zero, in Unix milliseconds.
    pub(crate) fn zero_deadline(self, key: &[u8]) -> Option<i64> {
        self.get_expiry(key)?;
        self.deadline_of(key, self.head(key))
    }

    /// A key's value and expiry record, unless a renewal hides them.
    #[inline]
    pub(crate) fn head(self, key: &[u8]) -> Head<'a> {
        let (value, expiry) = (self.get(Space::Value, key), self.get_expiry(key));
        let renewal = value.or(expiry).and_then(|_| self.renewal(key));
        let is_shown = |cell: &Cell<'_>| renewal.is_none_or(|it| cell.time > it.head);
        Head { value: value.filter(is_shown), expiry: expiry.filter(is_shown) }
    }

    /// A key's expiry record, even if it is cancelled or hidden.
    #[inline]
    pub(crate) fn get_expiry(self, key: &[u8]) -> Option<Cell<'a>> {
        self.has_expiries().then(|| self.get(Space::Wish, &expiry_name(key)))?
    }

    /// A string hides a counter unless it is an integer, both hide a hash, and all hide a set.
    pub(crate) fn content(self, key: &[u8]) -> Content<'a> {
        match self.content_or_set(key) {
            Content::Set if self.members(key, None).next().is_none() => Content::Missing,
            content => content,
        }
    }

    /// As [`Self::content`], but a set may be empty. Finding a member means passing all removed ones.
    pub(crate) fn content_or_set(self, key: &[u8]) -> Content<'a> {
        let head = self.head(key);
        let value = head.value.filter(|_| !self.has_expired(key, head));
        let text = value.and_then(|cell| cell.value);
        if self.has_any(Space::Count)
            && let Some(base) = text.map_or(Some(0), parse_i64)
            && let Some(sum) = self.number(key, head, base)
        {
            return Content::Number(sum);
        }
        match text {
            Some(text) => Content::Text(text),
            None if self.has_hashes && self.fields(key, None).next().is_some() => Content::Hash,
            None => Content::Set,
        }
    }

    pub(crate) fn exists(self, key: &[u8]) -> bool {
        self.content(key) != Content::Missing
    }

    /// The number of live value registers.
    pub(crate) fn value_count(self) -> usize {
        let staged = &self.staged.by_name[Space::Value.number()];
        let added = staged.values().filter(|it| it.entry.value.is_some()).count();
        let was_live = |name: &&Bytes| self.replica.row(name).is_some_and(|it| it.value.is_some());
        durable_count(self, Space::Value) + added - staged.keys().filter(was_live).count()
    }

    /// The unexpired members of a set that follow `after`, even if a string hides it.
    pub(crate) fn members(
        self,
        key: &[u8],
        after: Option<&[u8]>,
    ) -> impl Iterator<Item = (&'a [u8], Generation)> + use<'a> {
        let mut cells = self.elements(Space::Member, key, after).peekable();
        let generations = cells.peek().map(|_| self.generations(key));
        cells.filter_map(move |cell| {
            Some((cell.name, generations.as_ref()?.show(cell.member_generation(), cell.time)?))
        })
    }

    /// The unexpired fields and then the unexpired members that follow `after`.
    pub(crate) fn visible_elements<'k>(
        self,
        key: &'k [u8],
        after: Option<&'k [u8]>,
    ) -> impl Iterator<Item = (&'a [u8], Generation)> + use<'a, 'k> {
        let fields = self.fields(key, after).map(|(name, (_, generation))| (name, generation));
        fields.chain(iter::once(()).flat_map(move |()| self.members(key, after)))
    }

    /// Whether a set has an unexpired member, even if a string hides the set.
    #[must_use]
    pub fn is_member(self, key: &[u8], name: &[u8]) -> bool {
        self.member(key, name).is_some()
    }

    /// The generation of an unexpired member.
    pub(crate) fn member(self, key: &[u8], name: &[u8]) -> Option<Generation> {
        let cell = self.get(Space::Member, &member(key, name).name)?;
        self.generations(key).show(cell.member_generation(), cell.time)
    }

    /// The live registers of a counter or set, named by what follows the key.
    pub(crate) fn elements(
        self,
        space: Space,
        key: &[u8],
        after: Option<&[u8]>,
    ) -> impl Iterator<Item = Cell<'a>> + use<'a> {
        let cells = self.has_any(space).then(|| {
            let prefix = member(key, b"").name;
            let length = prefix.len();
            let cells = self.range(space, prefix, after.map(|after| member(key, after).name));
            cells.map(move |cell| Cell { name: &cell.name[length..], ..cell })
        });
        cells.into_iter().flatten().filter(|cell| cell.value.is_some())
    }

    /// False only if a space has no live register. For [`Space::Value`], use [`get`](Self::get).
    pub(crate) fn has_any(self, space: Space) -> bool {
        durable_count(self, space) > 0 || !self.staged.by_name[space.number()].is_empty()
    }

    /// A register, unless it is absent or deleted.
    pub(crate) fn get(self, space: Space, name: &[u8]) -> Option<Cell<'a>> {
        let staged = self.staged.by_name[space.number()].get(name);
        let durable = || self.replica.table().row(space, name).map(Cell::of_row);
        let cell = staged.map(Cell::of).or_else(durable)?;
        cell.value.is_some().then_some(cell)
    }

    /// Whether a key's value register is a tombstone.
    pub(crate) fn is_deleted(self, key: &[u8]) -> bool {
        match self.staged.by_name[Space::Value.number()].get(key) {
            Some(change) => change.entry.value.is_none(),
            None => self.replica.row(key).is_some_and(|row| row.value.is_none()),
        }
    }

    /// As [`range`](Self::range), for the prefix of a family, which needs no seek in the table.
    pub(crate) fn family(self, space: Space, prefix: &[u8]) -> Vec<Cell<'a>> {
        let staged = &self.staged.by_name[space.number()];
        let staged = staged.range::<[u8], _>((Bound::Included(prefix), Bound::Unbounded));
        let staged = staged.take_while(|(name, _)| name.starts_with(prefix));
        let mut cells: Vec<_> = staged.map(|(_, change)| Cell::of(change)).collect();
        self.replica.table().visit_family(space, prefix, |row| cells.push(Cell::of_row(row)));
        // The sort is stable, so a staged register hides the durable one.
        cells.sort_by_key(|cell| cell.name);
        cells.dedup_by_key(|cell| cell.name);
        cells
    }

    /// The registers with a prefix that follow `after`, in order, including tombstones.
    pub(crate) fn range(
        self,
        space: Space,
        prefix: Bytes,
        after: Option<Bytes>,
    ) -> impl Iterator<Item = Cell<'a>> + use<'a> {
        let after = after.filter(|after| *after >= prefix);
        let start = after.as_deref().map_or(Bound::Included(&*prefix), Bound::Excluded);
        let staged = &self.staged.by_name[space.number()];
        let staged = staged.range::<[u8], _>((start, Bound::Unbounded));
        let mut staged = staged.map(|(_, change)| Cell::of(change)).peekable();
        let durable = self.replica.table().starting_at(space, start);
        let mut durable = durable.map(Cell::of_row).peekable();
        let merged = iter::from_fn(move || {
            let Some(first) = staged.peek().map(|cell| cell.name) else {
                return durable.next();
            };
            durable.next_if(|cell| cell.name < first).or_else(|| {
                durable.next_if(|cell| cell.name == first);
                staged.next()
            })
        });
        merged.take_while(move |cell| cell.name.starts_with(&prefix))
    }
}

impl Head<'_> {
    /// The deadline in the expiry record, which claims may extend. A later value cancels it.
    pub(crate) fn recorded_deadline(self) -> Option<i64> {
        let expiry = self.expiry?;
        if self.value.is_some_and(|value| value.time > expiry.time) {
            return None;
        }
        Some(i64::from_le_bytes(expiry.value?.try_into().ok()?))
    }
}

impl<'a> Cell<'a> {
    const fn of_row(row: Row<'a>) -> Self {
        Self { name: row.name, time: row.stamp.time, value: row.value }
    }

    fn of(change: &'a Change) -> Self {
        Self {
            name: &change.key.name,
            time: change.entry.stamp.time,
            value: change.entry.value.as_deref(),
        }
    }
}

/// Whether a register of [`Space::Wish`] holds an expiry or other state of a Redis key.
#[must_use]
pub fn is_expiry_record(key: &Key) -> bool {
    let prefixes = [EXPIRY_PREFIX, RENEWAL_PREFIX, CLAIM_PREFIX, HASH_PREFIX];
    key.space == Space::Wish && prefixes.iter().any(|it| key.name.starts_with(it))
}

pub(crate) fn expiry_name(key: &[u8]) -> Vec<u8> {
    [EXPIRY_PREFIX, key].concat()
}

fn durable_count(view: View<'_>, space: Space) -> usize {
    view.replica.table().live(space)
}

/// Whether the keyspace has no counter, set, hash or expiry.
pub(crate) fn has_only_values(view: View<'_>) -> bool {
    ![Space::Count, Space::Member].into_iter().any(|it| view.has_any(it))
        && [EXPIRY_PREFIX, RENEWAL_PREFIX, HASH_PREFIX]
            .into_iter()
            .all(|it| view.range(Space::Wish, it.into(), None).next().is_none())
}
