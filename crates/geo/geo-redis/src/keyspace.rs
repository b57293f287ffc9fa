//! Writes to the Redis keyspace. They are stamped here; the actor logs and commits them.

use bytes::Bytes;
use geo_core::{Change, Key, Replica, Space, Time, WriteBuffer, member, transactions_key};

use crate::generation::Generation;
use crate::hash::HASH_PREFIX;
use crate::lifetime::{FOREVER, NO_CLAIM};
use crate::renewal::RENEWAL_PREFIX;
use crate::scan::Cursors;
use crate::view::{Content, Counter, Staged, View};

/// After writing this much, a pipeline continues in the next log record.
const BATCH_BYTES_MAX: usize = 4 << 20;

/// The limit on the writes of a transaction or script, which share a log record.
const TRANSACTION_BYTES_MAX: usize = 64 << 20;

/// The limits on the elements that [`Keyspace::witness`] remembers, and on each with its key.
const WITNESSES_MAX: usize = 4_096;
const WITNESS_BYTES_MAX: usize = 2_048;

/// A replica for the duration of one batch, and the writes of that batch.
#[derive(Debug)]
#[expect(clippy::struct_excessive_bools, reason = "independent facts about the batch")]
pub struct Keyspace<'a> {
    pub(crate) replica: &'a mut Replica,
    pub(crate) cursors: &'a mut Cursors,
    staged: &'a mut Staged,
    wall_ms: u64,
    changes: WriteBuffer,
    /// The changes that `staged` has. The others are values.
    staged_count: usize,
    bytes: usize,
    bytes_max: usize,
    is_catching_up: bool,
    pub(crate) is_out_of_memory: bool,
    /// See [`View::has_hashes`].
    pub(crate) has_hashes: bool,
    pub(crate) has_renewals: bool,
}

/// The state at the start of a transaction or script.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Savepoint {
    changes: usize,
    bytes: usize,
    /// The length of the undo log, if it is within a transaction.
    undo: Option<usize>,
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
        let view = View { staged, ..View::new(replica, wall_ms) };
        let has = |prefix: &'static [u8]| {
            view.has_expiries() && view.range(Space::Wish, prefix.into(), None).next().is_some()
        };
        Self {
            has_hashes: has(HASH_PREFIX),
            has_renewals: has(RENEWAL_PREFIX),
            replica,
            cursors,
            staged,
            wall_ms,
            changes: WriteBuffer::new(),
            staged_count: 0,
            bytes: 0,
            bytes_max: BATCH_BYTES_MAX,
            is_catching_up: false,
            is_out_of_memory: false,
        }
    }

    /// While a region catches up after a restart, a command that would renew a key is refused:
    /// another region may have extended its deadline. With generations, none does.
    pub const fn set_catching_up(&mut self, is_catching_up: bool) {
        self.is_catching_up = is_catching_up;
    }

    /// Refuses the commands that may need more memory. Internal.
    #[doc(hidden)]
    pub const fn set_out_of_memory(&mut self, is_out_of_memory: bool) {
        self.is_out_of_memory = is_out_of_memory;
    }

    /// Starts writes that take effect together or not at all. They may be nested.
    pub(crate) fn begin(&mut self, may_write: bool) -> Savepoint {
        let marker = transactions_key();
        let is_first = self.view().get(marker.space, &marker.name).is_none() && may_write;
        let undo = self.staged.undo.as_ref().map(Vec::len);
        let savepoint = Savepoint { changes: self.staged_count, bytes: self.bytes, undo };
        if undo.is_none() {
            self.staged.undo = Some(Vec::new());
            self.bytes_max = self.bytes + TRANSACTION_BYTES_MAX;
        }
        if is_first {
            self.write(marker.space, marker.name, Some(Bytes::new()));
        }
        savepoint
    }

    /// Keeps or discards the writes since a savepoint.
    pub(crate) fn end(&mut self, savepoint: Savepoint, is_kept: bool) {
        if !is_kept {
            self.stage_all();
            self.staged.roll_back(savepoint.undo.unwrap_or(0));
            let changes = core::mem::replace(&mut self.changes, WriteBuffer::new()).into_changes();
            changes.into_iter().take(savepoint.changes).for_each(|it| self.changes.push(it));
            (self.staged_count, self.bytes) = (savepoint.changes, savepoint.bytes);
        }
        if savepoint.undo.is_none() {
            (self.staged.undo, self.bytes_max) = (None, BATCH_BYTES_MAX);
        }
    }

    /// The writes of this batch, in order.
    #[must_use]
    pub fn into_changes(mut self) -> Vec<Change> {
        self.stage_all();
        self.changes.into_changes()
    }

    /// Read access, including all staged writes.
    pub fn view(&mut self) -> View<'_> {
        self.stage_all();
        self.staged.index();
        self.view_without_values()
    }

    /// As [`view`](Self::view), but staged values may be missing.
    pub(crate) fn view_without_values(&self) -> View<'_> {
        View {
            staged: self.staged,
            has_hashes: self.has_hashes,
            has_renewals: self.has_renewals,
            ..View::new(self.replica, self.wall_ms)
        }
    }

    /// As [`View::exists`], with the shortcut of [`witness`](Self::witness).
    pub(crate) fn exists(&mut self, key: &[u8]) -> bool {
        (View { has_hashes: false, ..self.view() }).content_or_set(key) != Content::Set
            || self.witness(key).is_some()
    }

    /// The generation of an unexpired field or member. The search resumes at the last one found, so
    /// repeated calls do not pass the removed ones again.
    pub(crate) fn witness(&mut self, key: &[u8]) -> Option<Generation> {
        self.view();
        let (view, last) = (self.view_without_values(), self.cursors.witnesses.get(key));
        let check = |name: &[u8]| view.member(key, name).or_else(|| Some(view.field(key, name)?.1));
        if let Some(generation) = last.and_then(|it| check(it)) {
            return Some(generation);
        }
        let find = |after: Option<&[u8]>| {
            view.visible_elements(key, after).next().map(|(name, it)| (name.to_vec(), it))
        };
        let (found, generation) = last.and_then(|it| find(Some(it))).or_else(|| find(None))?;
        if self.cursors.witnesses.len() == WITNESSES_MAX {
            self.cursors.witnesses.clear();
        }
        if key.len() + found.len() <= WITNESS_BYTES_MAX {
            self.cursors.witnesses.insert(key.to_vec(), found);
        }
        Some(generation)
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

    /// Whether the region has restarted and not caught up yet. Internal.
    #[doc(hidden)]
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
        let had_expiry = self.view_without_values().get_expiry(key).is_some();
        // No other region can be changing the expiry of a new key, which saves most claims.
        // Replacing one expiry with another always writes a claim, so that skips the lookups.
        let is_old = had_expiry != deadline_ms.is_some() && self.view().exists(key);
        self.clear_collections(key)?;
        // Before the value: a concurrent `SET .. EX` that beats the value then keeps its expiry.
        if had_expiry && deadline_ms.is_none() {
            self.record_expiry(key, None);
        }
        self.bytes += self.replica.put(self.wall_ms, key, value, &mut self.changes);
        if is_old || had_expiry {
            self.claim(key, deadline_ms.unwrap_or(if is_old { FOREVER } else { NO_CLAIM }), false);
        }
        if deadline_ms.is_some() {
            self.record_expiry(key, deadline_ms);
        }
        Ok(())
    }

    /// Deletes a key. The tombstone also beats earlier strings that have not arrived yet.
    ///
    /// The deadlines stay for concurrent increments and members, which survive, until they are
    /// reclaimed.
    pub(crate) fn delete(&mut self, key: &[u8]) -> Result<(), BatchFull> {
        self.clear_collections(key)?;
        if self.view_without_values().get_expiry(key).is_some() {
            match self.view().zero_deadline(key) {
                Some(deadline_ms) => self.claim(key, deadline_ms, true),
                None => self.drop_expiry(key),
            }
        }
        self.write(Space::Value, Bytes::copy_from_slice(key), None);
        Ok(())
    }

    /// Adds a member to a generation, or removes it.
    pub(crate) fn set_member(&mut self, key: &[u8], name: &[u8], generation: Option<Generation>) {
        self.write(Space::Member, member(key, name).name, generation.map(|it| it.after(b"")));
    }

    /// Removes the increments, members and fields that this replica has seen, visible or not. On an
    /// error, at least one member or field is left, and nothing else has changed.
    fn clear_collections(&mut self, key: &[u8]) -> Result<(), BatchFull> {
        let view = self.view_without_values();
        let has_counters = view.has_any(Space::Count);
        if view.has_any(Space::Member) {
            let (mut names, mut bytes, mut is_all) = (Vec::new(), self.bytes, true);
            for cell in view.elements(Space::Member, key, None) {
                if bytes >= self.bytes_max {
                    is_all = false;
                    break;
                }
                names.push(member(key, cell.name).name);
                bytes += key.len() + cell.name.len() + size_of::<Time>();
            }
            for name in names {
                self.write(Space::Member, name, None);
            }
            is_all.then_some(()).ok_or(BatchFull)?;
        }
        if self.has_hashes {
            self.clear_fields(key)?;
        }
        if has_counters {
            self.reset(&Counter::of(key));
        }
        Ok(())
    }

    pub(crate) fn write(&mut self, space: Space, name: Bytes, value: Option<Bytes>) {
        let change = self.replica.write(self.wall_ms, Key { space, name }, value, Time::ZERO);
        self.stage(change);
    }

    pub(crate) fn stage(&mut self, change: Change) {
        self.bytes += change.bytes();
        self.changes.push(change);
        self.stage_all();
    }

    #[inline]
    fn stage_all(&mut self) {
        for change in &self.changes.changes()[self.staged_count..] {
            self.staged.push(change.clone());
            self.staged_count += 1;
        }
    }
}
