//! Writes to the Redis keyspace. They are stamped here; the actor logs and commits them.

use core::mem::swap;

use geo_core::{Change, Kind, Replica, Space, Staged, Time, text_suffix, transactions_key};

use crate::generation::Generation;
use crate::name::{concat, member_name};
use crate::scan::Cursors;
use crate::view::{Counter, View};

/// After writing this much, a pipeline continues in the next log record.
const BATCH_BYTES_MAX: usize = 4 << 20;

/// The limit on the writes of a transaction or script, which share a log record.
const TRANSACTION_BYTES_MAX: usize = 64 << 20;

/// The limits on the elements that [`Keyspace::witness`] remembers, and on each with its key.
const WITNESSES_MAX: usize = 4_096;
const WITNESS_BYTES_MAX: usize = 2_048;

/// A replica for the duration of one batch, and the writes of that batch.
#[derive(Debug)]
pub struct Keyspace<'a> {
    pub(crate) replica: &'a mut Replica,
    pub(crate) cursors: &'a mut Cursors,
    staged: &'a mut Staged,
    wall_ms: u64,
    bytes: usize,
    bytes_max: usize,
    is_in_transaction: bool,
    is_catching_up: bool,
    pub(crate) is_out_of_memory: bool,
}

/// A keyspace that owns its data, so that it can move to another thread.
#[derive(Debug)]
pub struct OwnedKeyspace {
    replica: Replica,
    cursors: Cursors,
    staged: Staged,
    wall_ms: u64,
    bytes: usize,
    bytes_max: usize,
    is_in_transaction: bool,
    is_out_of_memory: bool,
}

impl OwnedKeyspace {
    fn new(replica: Replica, keys: &Keyspace<'_>) -> Self {
        Self {
            replica,
            cursors: Cursors::default(),
            staged: Staged::new(),
            wall_ms: keys.wall_ms,
            bytes: 0,
            bytes_max: BATCH_BYTES_MAX,
            is_in_transaction: false,
            is_out_of_memory: keys.is_out_of_memory,
        }
    }

    /// Runs a function on it.
    pub fn with<T>(&mut self, run: impl FnOnce(&mut Keyspace<'_>) -> T) -> T {
        let mut keys = Keyspace {
            bytes: self.bytes,
            bytes_max: self.bytes_max,
            is_in_transaction: self.is_in_transaction,
            is_out_of_memory: self.is_out_of_memory,
            ..Keyspace::new(&mut self.replica, &mut self.staged, &mut self.cursors, self.wall_ms)
        };
        let result = run(&mut keys);
        self.bytes = keys.bytes;
        result
    }
}

/// The state at the start of a transaction or script.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Savepoint {
    /// The number of the last staged write.
    last: u64,
    bytes: usize,
    pub(crate) is_nested: bool,
}

/// The batch is full, and a large set has been deleted only in part.
#[derive(Debug)]
pub(crate) struct BatchFull;

impl<'a> Keyspace<'a> {
    /// Reads see `staged` over the replica, and writes are added to it.
    pub fn new(
        replica: &'a mut Replica,
        staged: &'a mut Staged,
        cursors: &'a mut Cursors,
        wall_ms: u64,
    ) -> Self {
        if staged.has_more_than_values() {
            staged.index(replica.table());
        }
        Self {
            replica,
            cursors,
            staged,
            wall_ms,
            bytes: 0,
            bytes_max: BATCH_BYTES_MAX,
            is_in_transaction: false,
            is_catching_up: false,
            is_out_of_memory: false,
        }
    }

    /// See [`is_catching_up`](Self::is_catching_up).
    pub const fn set_catching_up(&mut self, is_catching_up: bool) {
        self.is_catching_up = is_catching_up;
    }

    /// Refuses the commands that may need more memory.
    pub const fn set_out_of_memory(&mut self, is_out_of_memory: bool) {
        self.is_out_of_memory = is_out_of_memory;
    }

    /// A copy of the durable keys, on which a [slow script](crate::Pipeline::rehearse) can run.
    #[must_use]
    pub fn fork(&self) -> OwnedKeyspace {
        OwnedKeyspace::new(self.replica.fork(), self)
    }

    /// An empty keyspace to [swap](Self::swap) with.
    #[must_use]
    pub fn blank(&self) -> OwnedKeyspace {
        OwnedKeyspace::new(self.replica.blank(), self)
    }

    /// Exchanges all data with another keyspace, without copying any key.
    pub const fn swap(&mut self, other: &mut OwnedKeyspace) {
        swap(self.replica, &mut other.replica);
        swap(self.cursors, &mut other.cursors);
        swap(self.staged, &mut other.staged);
        swap(&mut self.wall_ms, &mut other.wall_ms);
        swap(&mut self.bytes, &mut other.bytes);
        swap(&mut self.bytes_max, &mut other.bytes_max);
        swap(&mut self.is_in_transaction, &mut other.is_in_transaction);
        swap(&mut self.is_out_of_memory, &mut other.is_out_of_memory);
    }

    /// Starts writes that take effect together or not at all. They may be nested.
    pub(crate) fn begin(&mut self, may_write: bool) -> Savepoint {
        let marker = may_write.then(transactions_key);
        let missing = marker.filter(|it| self.view().get(it.space, &it.name).is_none());
        let is_nested = core::mem::replace(&mut self.is_in_transaction, true);
        let savepoint = Savepoint { last: self.staged.last(), bytes: self.bytes, is_nested };
        if !is_nested {
            self.bytes_max = self.bytes + TRANSACTION_BYTES_MAX;
        }
        if let Some(marker) = missing {
            self.write(marker.space, &marker.name, Some(b""));
        }
        savepoint
    }

    /// Keeps or discards the writes since a savepoint.
    pub(crate) fn end(&mut self, savepoint: Savepoint, is_kept: bool) {
        if !is_kept {
            self.staged.roll_back(savepoint.last);
            self.staged.index(self.replica.table());
            self.bytes = savepoint.bytes;
        }
        if !savepoint.is_nested {
            (self.is_in_transaction, self.bytes_max) = (false, BATCH_BYTES_MAX);
        }
    }

    /// Makes writes that must not be spread over several batches, within the limit of a
    /// transaction.
    pub(crate) fn all_or_none<T>(
        &mut self,
        write: impl FnOnce(&mut Self) -> Result<T, BatchFull>,
    ) -> Option<T> {
        let savepoint = self.begin(false);
        let result = write(self).ok().filter(|_| !self.is_full());
        self.end(savepoint, result.is_some());
        result
    }

    /// The writes of this batch, in order.
    #[must_use]
    pub fn into_changes(self) -> Vec<Change> {
        self.staged.end_batch()
    }

    /// Read access, including all staged writes.
    #[inline]
    pub fn view(&mut self) -> View<'_> {
        self.staged.index(self.replica.table());
        self.view_without_values()
    }

    /// As [`view`](Self::view), but staged values may be missing. They are indexed only once a
    /// command reads, so a pipeline of `SET`s skips that cost.
    #[inline]
    pub(crate) fn view_without_values(&self) -> View<'_> {
        View {
            replica: self.replica,
            staged: self.staged,
            now_ms: self.replica.expiry_ms(self.wall_ms).cast_signed(),
        }
    }

    /// As [`View::exists`], with the shortcut of [`witness`](Self::witness).
    pub(crate) fn exists(&mut self, key: &[u8]) -> bool {
        self.view().string(key).is_some() || self.witness(key).is_some()
    }

    /// The generation of an unexpired field or member. The search resumes at the last one found, so
    /// repeated calls do not pass the removed ones again.
    pub(crate) fn witness(&mut self, key: &[u8]) -> Option<Generation> {
        let view = self.view();
        if !view.may_have(Space::Member, key) && !view.may_have(Space::Wish, key) {
            return None;
        }
        let (view, last) = (self.view_without_values(), self.cursors.witnesses.get(key));
        let check = |name: &[u8]| view.member(key, name).or_else(|| Some(view.field(key, name)?.1));
        if let Some(generation) = last.and_then(|it| check(it)) {
            return Some(generation);
        }
        let find = |after: Option<&[u8]>| {
            view.visible_elements(key, after).next().map(|(name, it)| (name.to_vec(), it))
        };
        let (found, generation) = last.and_then(|it| find(Some(it))).or_else(|| find(None))?;
        self.resume_at(key, found);
        Some(generation)
    }

    /// Remembers the element at which the next search of a collection begins.
    pub(crate) fn resume_at(&mut self, key: &[u8], found: Vec<u8>) {
        if self.cursors.witnesses.len() == WITNESSES_MAX {
            self.cursors.witnesses.clear();
        }
        if key.len() + found.len() <= WITNESS_BYTES_MAX {
            self.cursors.witnesses.insert(key.to_vec(), found);
        }
    }

    /// The write clock, from which a relative expiry counts.
    pub(crate) const fn write_ms(&self) -> i64 {
        self.replica.reference_ms(self.wall_ms).cast_signed()
    }

    pub(crate) fn next_time(&self) -> Time {
        self.replica.next_time(self.wall_ms)
    }

    /// The system clock, by which keys expire.
    pub(crate) fn now_ms(&self) -> i64 {
        self.view_without_values().now_ms
    }

    pub(crate) const fn is_full(&self) -> bool {
        self.bytes >= self.bytes_max
    }

    /// Whether the region has restarted and not caught up yet.
    #[must_use]
    pub const fn is_catching_up(&self) -> bool {
        self.is_catching_up
    }

    /// Replaces a key of any type with a string.
    pub(crate) fn set(
        &mut self,
        key: &[u8],
        value: &[u8],
        deadline_ms: Option<i64>,
    ) -> Result<(), BatchFull> {
        self.clear_collections(key)?;
        let has_record = self.view_without_values().has(Kind::Expiry);
        let stored_ms =
            deadline_ms.or_else(|| has_record.then(|| self.view().deadline_to_store(key))?);
        self.put(key, value, stored_ms);
        Ok(())
    }

    /// Writes a value register.
    pub(crate) fn put(&mut self, key: &[u8], text: &[u8], stored_ms: Option<i64>) {
        match text_suffix(text, stored_ms) {
            Some(suffix) => self.write(Space::Value, key, Some(&concat(text, &suffix))),
            None => self.write(Space::Value, key, Some(text)),
        }
    }

    /// Deletes a key. The tombstone also beats earlier strings that have not arrived yet.
    ///
    /// The deadlines stay for concurrent increments and members, which survive, until they are
    /// reclaimed.
    pub(crate) fn delete(&mut self, key: &[u8]) -> Result<(), BatchFull> {
        self.delete_all_but_string(key)?;
        self.write(Space::Value, key, None);
        Ok(())
    }

    pub(crate) fn delete_all_but_string(&mut self, key: &[u8]) -> Result<(), BatchFull> {
        self.clear_collections(key)?;
        if self.view_without_values().get_expiry(key).is_some() {
            match self.view().zero_deadline(key) {
                Some(deadline_ms) => self.claim(key, deadline_ms, true),
                None => self.drop_expiry(key),
            }
        }
        Ok(())
    }

    /// Adds a member to a generation, or removes it.
    pub(crate) fn set_member(&mut self, key: &[u8], name: &[u8], generation: Option<Generation>) {
        let name = member_name(key, name);
        if let Some(generation) = generation {
            self.link_to_replaced(key, (Space::Member, &name), generation);
        }
        self.write(Space::Member, &name, generation.map(|it| it.after(b"")).as_deref());
    }

    /// Removes the increments, members and fields that this replica has seen, visible or not. On an
    /// error, at least one member or field is left, and nothing else has changed.
    pub(crate) fn clear_collections(&mut self, key: &[u8]) -> Result<(), BatchFull> {
        let view = self.view_without_values();
        let (has_counters, has_hashes) =
            (view.has_any(Space::Count), view.may_have(Space::Wish, key));
        if view.may_have(Space::Member, key) {
            let (mut names, mut bytes, mut is_all) = (Vec::new(), self.bytes, true);
            for cell in view.elements(Space::Member, key, None) {
                if bytes >= self.bytes_max {
                    is_all = false;
                    break;
                }
                names.push(cell.name.to_vec());
                bytes += key.len() + cell.name.len() + size_of::<Time>();
            }
            for name in names {
                self.set_member(key, &name, None);
            }
            is_all.then_some(()).ok_or(BatchFull)?;
        }
        if has_hashes {
            self.clear_fields(key)?;
        }
        if has_counters {
            self.reset(&Counter::of(key));
        }
        Ok(())
    }

    pub(crate) fn write(&mut self, space: Space, name: &[u8], value: Option<&[u8]>) {
        self.bytes += self.replica.stage(self.wall_ms, (space, name), value, self.staged);
    }

    /// Adds a write that has its stamp already.
    pub(crate) fn stage(&mut self, change: Change) {
        self.bytes += change.bytes();
        self.staged.append(change);
        self.staged.index(self.replica.table());
    }
}
