//! A query actor's full replica.

use core::ops::Bound;
use std::collections::VecDeque;
use std::sync::Arc;
use std::vec;

use bytes::Bytes;
use stdx::Instant;

use crate::change::{Change, Entry, Key, Space};
use crate::codec::Reader;
use crate::counter::CounterPart;
use crate::message::{Down, Session};
use crate::meta::has_transactions;
use crate::moment::Correction;
use crate::planted::planted;
use crate::share::{Horizon, LOST_WRITERS_MAX, LostWrites, Share, SharedTable};
use crate::stamp::{Clock, Origin, Stamp, Time};
use crate::table::{
    Adoption, Applied, Classes, Classify, Row, Staged, TOGETHER, Table, WriteBuffer,
};
use crate::vector::Vector;

mod account;
mod census;
mod idempotency;
mod load;
mod own;
mod time;

pub use account::{AccountError, Balance};
pub(crate) use account::{Parts, account_of};
pub use census::{CensusRules, Lifespan, Lifespans};
pub(crate) use idempotency::is_idempotency_record;
pub use idempotency::{IDEMPOTENCY_KEY_BYTES_MAX, KeyReused};
pub(crate) use own::is_own;

/// Comparing this many rows with a shared segment takes about as long as merging one change.
const ROWS_PER_CHANGE: usize = 8;

/// The owner of a replica.
#[derive(Clone, Debug)]
pub struct Identity {
    /// The region.
    pub region: Box<str>,
    /// The origin of its changes.
    pub origin: Origin,
    /// The ID of its part of every counter. It survives a restart, unless the region's data may be
    /// a copy.
    pub writer: u64,
    /// This actor owns the region's accounts.
    pub has_accounts: bool,
    /// A secret seed for its hash tables.
    pub seed: u64,
    /// A planted bug.
    #[cfg(feature = "planted")]
    pub planted: Option<crate::PlantedBug>,
}

impl Identity {
    /// An actor of a region. `writer` identifies its part of every counter, and survives a restart
    /// unless the region's data may be a copy. `seed` is a secret seed for hash tables.
    #[must_use]
    pub fn new(region: &str, origin: Origin, writer: u64, seed: u64) -> Self {
        Self {
            region: region.into(),
            origin,
            writer,
            has_accounts: true,
            seed,
            #[cfg(feature = "planted")]
            planted: None,
        }
    }
}

/// A full replica, the clock that stamps its writes, and the updates that it has not merged yet.
///
/// A write is stamped first ([`write`](Self::write)) and takes effect once it is durable
/// ([`commit`](Self::commit)), so that no client reads what a power loss could undo.
#[derive(Debug)]
pub struct Replica {
    identity: Identity,
    table: Table,
    clock: Clock,
    known: Arc<Vector>,
    /// Writes that will never arrive, so sessions do not wait for them.
    lost: Vector,
    /// Messages from the region that are not merged yet, and the changes merged of the first.
    coming: VecDeque<Update>,
    merged: usize,
    taken: u64,
    is_ready: bool,
    /// See [`set_watched`](Self::set_watched).
    is_watched: bool,
    /// As the region has sent it, and the offset that applied at the last `on_time`.
    correction: Correction,
    correction_ms: i64,
    /// The monotonic clock and the write clock at the last `on_time`.
    timed: Option<(Instant, u64)>,
    horizons: [Option<Horizon>; 3],
    confirmed: bool,
    accounts: account::Accounts,
    overruled: own::Overruled,
    census: Option<Box<census::Census>>,
    /// The number of censuses that have begun.
    censuses: u64,
}

/// The unmerged part of a message from the region.
#[derive(Debug)]
struct Update {
    down: Down,
    correction: Correction,
    horizons: [Option<Horizon>; 3],
    table: Option<Box<SharedTable>>,
    changes: vec::IntoIter<Change>,
    adoption: Option<Adoption>,
}

impl Replica {
    /// The number of keys that are [prefetched](Self::fetch) together.
    pub const TOGETHER: usize = TOGETHER;

    /// An empty replica, which is not ready until its first update.
    #[must_use]
    pub fn new(identity: Identity) -> Self {
        Self {
            table: Table::new(identity.seed),
            accounts: account::Accounts::default(),
            overruled: own::Overruled::default(),
            census: None,
            censuses: 0,
            identity,
            clock: Clock::default(),
            known: Arc::default(),
            lost: Vector::default(),
            coming: VecDeque::new(),
            merged: 0,
            taken: 0,
            is_ready: false,
            is_watched: true,
            correction: Correction::default(),
            correction_ms: 0,
            timed: None,
            horizons: Default::default(),
            confirmed: false,
        }
    }

    /// An empty replica of the same owner.
    #[must_use]
    pub fn blank(&self) -> Self {
        Self::new(self.identity.clone())
    }

    /// A copy of its keys and clocks, for writes that are tried and then discarded.
    #[must_use]
    pub fn fork(&self) -> Self {
        let (table, clock) = (self.table.clone(), Clock::after(self.clock.last()));
        Self { table, clock, correction_ms: self.correction_ms, ..self.blank() }
    }

    /// Whether it has everything that its region had when it started.
    #[must_use]
    pub const fn is_ready(&self) -> bool {
        self.is_ready
    }

    /// Whether it may spend: it is ready, and has what its peers knew of its region.
    #[must_use]
    pub const fn is_confirmed(&self) -> bool {
        self.confirmed
    }

    /// The row of a key that clients have written.
    #[must_use]
    #[inline]
    pub fn row(&self, name: &[u8]) -> Option<Row<'_>> {
        self.table.row(Space::Value, name)
    }

    /// As [`row`](Self::row), but unpacks the key's segment: see [`Table`].
    #[must_use]
    pub fn get(&self, name: &[u8]) -> Option<&Entry> {
        self.table.get(Space::Value, name)
    }

    /// Prefetches the values of up to [`TOGETHER`](Self::TOGETHER) keys, so that their cache misses
    /// overlap.
    pub fn fetch<'a>(&self, names: impl Iterator<Item = &'a [u8]>) {
        self.table.fetch(names.map(|name| (Space::Value, name)));
    }

    /// Its table.
    #[must_use]
    pub const fn table(&self) -> &Table {
        &self.table
    }

    /// Counts the elements of the set or hash whose rows have a prefix. For a large one, the table
    /// then keeps the counts current, so `classify` must always be the same function.
    pub fn tally(&mut self, space: Space, prefix: &[u8], classify: Classify) -> Classes {
        self.table.tally(space, prefix, classify)
    }

    /// Stamps a write. `after` is the latest time that the client's session has seen.
    pub fn write(&mut self, wall_ms: u64, key: Key, value: Option<Bytes>, after: Time) -> Change {
        let (stamp, seen) = self.stamp(wall_ms, key.space, &key.name, after);
        Change::new(key, Entry { stamp, seen, value })
    }

    /// As [`write`](Self::write), for a value of a client without a session. The change is appended
    /// to `buffer`. Returns its [size](Change::bytes).
    pub fn put(
        &mut self,
        wall_ms: u64,
        name: &[u8],
        value: &[u8],
        buffer: &mut WriteBuffer,
    ) -> usize {
        let stamped = self.stamp(wall_ms, Space::Value, name, Time::ZERO);
        let row = Row::borrowed((Space::Value, name), stamped, Some(value));
        buffer.copy(&row);
        row.bytes()
    }

    /// As [`put`](Self::put), for any register. The change joins the current batch.
    pub fn stage(
        &mut self,
        wall_ms: u64,
        (space, name): (Space, &[u8]),
        value: Option<&[u8]>,
        staged: &mut Staged,
    ) -> usize {
        let before = self.table.row(space, name);
        let is_live = before.is_some_and(|row| row.value.is_some());
        let stamped = self.tick(wall_ms, before.map_or(Time::ZERO, |row| row.stamp.time));
        let row = Row::borrowed((space, name), stamped, value);
        staged.copy(&self.table, &row, is_live);
        row.bytes()
    }

    /// The stamp of a write, and the time that it has seen.
    fn stamp(&mut self, wall_ms: u64, space: Space, name: &[u8], after: Time) -> (Stamp, Time) {
        let after = if self.can_follow(wall_ms, after) { after } else { Time::ZERO };
        let before = self.table.row(space, name);
        self.tick(wall_ms, before.map_or(after, |row| row.stamp.time.max(after)))
    }

    #[inline]
    fn tick(&mut self, wall_ms: u64, seen: Time) -> (Stamp, Time) {
        if !planted!(self.identity, WallClockOnly) {
            self.clock.observe(seen);
        }
        let time = self.clock.tick(self.reference_ms(wall_ms));
        (Stamp { time, origin: self.identity.origin }, seen)
    }

    /// Applies a durable write.
    pub fn commit(&mut self, change: Change) -> Applied {
        self.clock.observe(change.row().stamp.time);
        self.touch(&change.row());
        if self.overruled.is_empty() {
            return self.table.apply(change, 0);
        }
        let key = change.row().to_key();
        let applied = self.table.apply(change, 0);
        self.overruled.settle(&key, !matches!(applied, Applied::Lost(_)));
        applied
    }

    /// As [`commit`](Self::commit), without copying the replaced value for the result.
    pub fn commit_blind(&mut self, change: Change) {
        self.commit_all(&[change]);
    }

    /// As [`commit_blind`](Self::commit_blind), for several writes in their order.
    pub fn commit_all(&mut self, changes: &[Change]) {
        for change in changes {
            if self.overruled.is_empty() {
                let row = change.row();
                self.clock.observe(row.stamp.time);
                self.touch(&row);
                let _has_lost = self.table.merge(&row, 0, |_| ()).is_err();
            } else {
                self.commit(change.clone());
            }
        }
    }

    /// Queues an update from the hub, to be merged in steps.
    pub fn take(&mut self, down: Down) {
        self.update(down, Share::default());
    }

    /// As [`take`](Self::take), for a message from [`poll_update`](crate::Region::poll_update).
    pub fn update(&mut self, mut down: Down, share: Share) {
        self.confirmed &= down.confirmed;
        self.coming.push_back(Update {
            changes: core::mem::take(&mut down.changes).into_iter(),
            correction: Correction { ms: down.correction_ms, base_ms: share.clock_base_ms },
            horizons: *share.horizons,
            down,
            table: share.table,
            adoption: share.segments.map(Adoption::from),
        });
    }

    /// Sets whether [`merge`](Self::merge) must report the changes of values and members, as it
    /// does by default. If not, the replica shares a burst of them with the hub instead of copying
    /// each.
    pub const fn set_watched(&mut self, is_watched: bool) {
        self.is_watched = is_watched;
    }

    /// Merges up to `count` changes, and passes each that took effect to `seen`. Of the initial
    /// table, it passes only the requests for coins. True if more remain.
    pub fn merge(&mut self, mut count: usize, mut seen: impl FnMut(&Key, &Entry)) -> bool {
        while count > 0 {
            count -= 1;
            let Some(Update { down, table, changes, adoption, .. }) = self.coming.front_mut()
            else {
                return false;
            };
            if let Some(table) = table.take() {
                load::take_table(self, *table, &mut seen);
                self.census.take_if(|_| !self.table.is_plain());
                continue;
            }
            if self.merged.is_multiple_of(TOGETHER) {
                self.table.fetch_changes(changes.as_slice());
            }
            if let Some(change) = changes.next() {
                self.merged += 1;
                self.touch(&change.row());
                if change.row().is_data() && !planted!(self.identity, WallClockOnly) {
                    self.clock.observe(change.entry.stamp.time);
                }
                let own_part = |before: Option<Row<'_>>| {
                    let before = before.filter(|_| self.identity.owns(&change.key));
                    before.map(|row| row.to_change())
                };
                if let Ok(before) = self.table.merge(&change.row(), 0, own_part) {
                    // Until confirmation, peers may have newer parts of this region.
                    if let Some(before) = before
                        && self.confirmed
                    {
                        self.overruled.note(&before, &change);
                    }
                    seen(&change.key, &change.entry);
                }
                continue;
            }
            for (key, stamp) in core::mem::take(&mut down.drops) {
                self.table.drop_deleted(&key, stamp);
            }
            if let Some(rows) = adoption.as_mut().and_then(|it| self.table.adopt(it)) {
                count = count.saturating_sub(rows / ROWS_PER_CHANGE);
                continue;
            }
            self.merged = 0;
            if let Some(update) = self.coming.pop_front() {
                (self.correction, self.correction_ms) = (update.correction, update.correction.ms);
                self.horizons = update.horizons;
                // A later part of the update may have newer parts of this region's accounts.
                let is_all = update.down.known.is_some();
                if let Some(known) = update.down.known {
                    self.known = known;
                    self.is_ready = true;
                }
                self.confirmed |= update.down.confirmed && is_all;
                self.taken = update.down.number;
            }
        }
        !self.coming.is_empty()
    }

    /// Whether it may hold a part of another region's transaction until it merges more.
    #[must_use]
    pub fn may_be_torn(&self) -> bool {
        self.coming.front().is_some_and(|it| it.changes.len() > 0) && has_transactions(&self.table)
    }

    /// False, except with the planted bug that erases what has expired of a key that is recreated.
    #[must_use]
    pub fn erases_expired_keys(&self) -> bool {
        planted!(self.identity, ExpiredKeysErased)
    }

    /// The number of the last fully merged update from the hub.
    #[must_use]
    pub const fn taken(&self) -> u64 {
        self.taken
    }

    /// Whether this replica has every write that a session has seen.
    #[must_use]
    pub fn covers(&self, session: &Session) -> bool {
        self.missing(session).next().is_none()
    }

    /// The writes that a session has seen and this replica is waiting for.
    pub fn missing(&self, session: &Session) -> impl Iterator<Item = (Origin, Time)> {
        session.seen.iter().filter(|&(origin, time)| {
            let mine = origin == self.identity.origin && time <= self.clock.last();
            !(mine || self.known.time(origin) >= time || self.lost.time(origin) >= time)
        })
    }

    /// Stops waiting for lost writes. Has no effect until those that survived have been merged.
    pub fn write_off(&mut self, lost: &LostWrites) {
        if self.lost.iter().len() > LOST_WRITERS_MAX {
            self.lost = Vector::default();
        }
        if self.known.dominates(&lost.survived) {
            self.lost.join(&lost.seen);
        }
    }

    /// The low-water mark: all future writes are stamped later.
    #[must_use]
    pub const fn clear(&self) -> Time {
        self.clock.last()
    }

    /// As [`clear`](Self::clear), given the own writes in flight in the order of their stamping.
    #[must_use]
    pub fn clear_before<'a>(&self, writes: impl IntoIterator<Item = &'a Change>) -> Time {
        let mut first = self.clock.last().next();
        for stamp in writes.into_iter().map(|write| write.row().stamp) {
            first = first.min(stamp.time);
            // The reclaimer's writes have other origins, and are not in stamp order.
            if stamp.origin == self.identity.origin {
                break;
            }
        }
        Time::from_raw(first.raw().saturating_sub(1))
    }

    /// The origin of its changes.
    #[must_use]
    pub const fn origin(&self) -> Origin {
        self.identity.origin
    }

    /// The ID of this replica's part of every counter.
    #[must_use]
    pub const fn writer(&self) -> u64 {
        self.identity.writer
    }

    /// Discards uncommitted writes: accounts revert to the table's values.
    pub fn recount(&mut self) {
        self.accounts = account::Accounts::default();
        self.overruled.write_again();
    }

    /// The sum of all writers' parts of a counter, including those that have expired.
    #[must_use]
    pub fn count(&self, counter: &[u8]) -> i64 {
        let sum = counter_sum(&self.table, counter);
        // Several regions can pass the limit together, though none does alone.
        i64::try_from(sum).unwrap_or(if sum > 0 { i64::MAX } else { i64::MIN })
    }

    /// The distinct names of the counters, sets or accounts in a space that follow `after`. The
    /// order is stable, but not lexicographic.
    pub fn names(&self, space: Space, after: Option<&[u8]>) -> impl Iterator<Item = Bytes> {
        let start = after.map(|name| joined(name, b""));
        let mut last = after.map(Bytes::copy_from_slice);
        let parts = self.table.rows(space, b"", start.as_deref());
        let live = parts.filter(|part| part.value.is_some());
        live.filter_map(move |part| {
            let (name, _) = set_of(&part.to_name())?;
            (last.replace(name.clone()).as_ref() != Some(&name)).then_some(name)
        })
    }

    /// The members of a set that follow `after`, in order, with their rows.
    pub fn member_rows<'a>(
        &'a self,
        set: &[u8],
        after: Option<&[u8]>,
    ) -> impl Iterator<Item = (&'a [u8], Row<'a>)> + use<'a> {
        let rows = self.member_rows_with_tombstones(set, after);
        rows.filter(|(_, row)| row.value.is_some())
    }

    /// As [`member_rows`](Self::member_rows), including the removed members.
    pub fn member_rows_with_tombstones<'a>(
        &'a self,
        set: &[u8],
        after: Option<&[u8]>,
    ) -> impl Iterator<Item = (&'a [u8], Row<'a>)> + use<'a> {
        let prefix = joined(set, b"");
        let after = after.map(|after| joined(set, after));
        let start = after.as_deref().map_or(Bound::Included(&prefix[..]), Bound::Excluded);
        let rows = self.table.starting_at(Space::Member, start);
        rows.map_while(move |row| Some((row.name.strip_prefix(&prefix[..])?, row)))
    }
}

fn counter_sum(table: &Table, counter: &[u8]) -> i128 {
    let prefix = joined(counter, b"");
    let rows = table.rows(Space::Count, &prefix, None);
    let keys = rows.filter_map(|it| Some((&it.name[prefix.len()..], it.stamp.time, it.value?)));
    let parts = CounterPart::collect(keys);
    let amounts = parts.iter().filter_map(CounterPart::amount);
    amounts.map(i128::from).sum()
}

/// The key of a set's member.
#[must_use]
pub fn member(set: &[u8], member: &[u8]) -> Key {
    Key { space: Space::Member, name: joined(set, member) }
}

/// Splits a member's key into the set's name and the member.
#[must_use]
pub fn set_of(name: &Bytes) -> Option<(Bytes, Bytes)> {
    let mut reader = Reader::plain(name);
    let set = reader.bytes(usize::MAX, "a set").ok()?;
    Some((set, name.slice(name.len() - reader.rest().len()..)))
}

/// Concatenates two names unambiguously.
pub(crate) fn joined(first: &[u8], second: &[u8]) -> Bytes {
    prefixed_name(b"", first, second)
}

/// A prefix and the name of a [`member`], in one allocation.
#[must_use]
pub fn prefixed_name(prefix: &[u8], first: &[u8], second: &[u8]) -> Bytes {
    // `Bytes` allocates again if there is spare capacity.
    let mut length = prefix.len() + first.len() + second.len();
    stdx::leb128::write(first.len() as u64, |_| length += 1);
    let mut name = Vec::with_capacity(length);
    name.extend_from_slice(prefix);
    stdx::leb128::write(first.len() as u64, |byte| name.push(byte));
    name.extend_from_slice(first);
    name.extend_from_slice(second);
    name.into()
}
