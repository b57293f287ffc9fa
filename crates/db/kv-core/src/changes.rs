//! Change capture for watches.
//!
//! [`Recorded`] wraps the state machine's table and records every change in order. Saved replies of
//! idempotent requests are not user data and are omitted.

use std::collections::{BTreeMap, BTreeSet};

use bytes::{Bytes, BytesMut};
use stdx::LogIndex;

use crate::database::Counts;
use crate::effects::{Effect, Effects};
use crate::events::{Event, EventFilter};
use crate::listing::{ListPage, ListQuery};
use crate::lock::Passed;
use crate::patched::{Chains, Deferred, PATCHED_BYTES_MIN, resolve};
use crate::slot::{SLOT_COUNT, hash_slot};
use crate::slot_set::SlotSet;
use crate::table::{Patch, Record, Splice, Table};
use crate::value::Meta;

/// One change.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Change<'a> {
    /// The key has this value now, or the same value and another deadline.
    Put {
        /// The key.
        key: &'a [u8],
        /// Its value; empty for a collection.
        value: &'a [u8],
        /// Its version.
        version: u64,
    },
    /// The key was deleted.
    Deleted {
        /// The key.
        key: &'a [u8],
        /// Its last version.
        version: u64,
    },
    /// The key has expired.
    Expired {
        /// The key.
        key: &'a [u8],
        /// Its last version.
        version: u64,
    },
    /// All keys were deleted.
    Cleared,
    /// Slots migrated to another group, which reports their later changes.
    Left {
        /// The migration's number.
        shift: u64,
    },
    /// Slots migrated from another group, which reported their changes up to its `Left`.
    Came {
        /// The migration's number.
        shift: u64,
    },
}

/// Recorded changes, concatenated in memory:
///
/// ```text
/// kind u8 | version u64 | key length u32 | value length u32 | key | value
/// ```
///
/// A keyspace event has the same form, with the filter as its version and its name as its value.
/// Watches of remote groups send these bytes between nodes, so the form is a wire format.
#[derive(Debug, Default)]
pub struct Recording {
    changes: Vec<u8>,
    /// The values that `changes` lacks.
    deferred: Vec<Deferred>,
    /// Their length, which a watch needs in memory at once.
    deferred_bytes: usize,
    chains: Chains,
    /// The unused rest of the current chunk. See [`CHUNK_BYTES`].
    chunk: BytesMut,
    /// The size of that chunk. It doubles, so that a group with few changes takes little memory.
    chunk_bytes: usize,
    events: EventFilter,
    /// The writes to slots that a migration is copying.
    touched: Option<Box<Touched>>,
    /// Lock grants.
    passed: Vec<Passed>,
    /// The changes of the served slots in this entry.
    slot_changes: Vec<(SlotSet, Option<Change<'static>>)>,
    /// The slots whose changes are reported; `None` for all.
    served: Option<Box<SlotSet>>,
    /// Keys that expired while their slots were migrating, and their versions. The group that ends
    /// up with the slots reports them.
    late: BTreeMap<Box<[u8]>, u64>,
    /// `late` may lack keys that expired before the recording began.
    is_unsure: bool,
    /// More changed than can be reported: see [`Effect::Reset`].
    is_lost: bool,
}

/// Once the changes of one entry exceed this, further values are left out and watches are reset. A
/// few bytes of commands, such as `EXPIRE` or `RENAME`, can record a large value many times.
const ENTRY_BYTES_MAX: usize = 256 << 20;

/// The same for patched strings, which take this much memory only while the history is read.
const DEFERRED_BYTES_MAX: usize = 2 << 30;

/// Beyond this many such keys, watches are reset instead.
const LATE_MAX: usize = 100_000;

/// The keys that were written in some slots, saved replies included.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Touched {
    slots: SlotSet,
    /// The keys.
    pub keys: BTreeSet<Box<[u8]>>,
    /// Too many keys were removed at once to list them.
    pub everything: bool,
}

const VALUE_LENGTH_AT: usize = 1 + 8 + 4;
const FRONT: usize = VALUE_LENGTH_AT + 4;

/// Entries with at most [`SHARED_BYTES_MAX`] of changes share memory chunks of up to this size.
const CHUNK_BYTES: usize = 64 << 10;
const SHARED_BYTES_MAX: usize = CHUNK_BYTES / 16;

/// A buffer up to this capacity is reused for the next entry.
const BUFFER_BYTES_MAX: usize = 1 << 20;

const PUT: u8 = 0;
const DELETED: u8 = 1;
const EXPIRED: u8 = 2;
const CLEARED: u8 = 3;
const LEFT: u8 = 4;
const CAME: u8 = 5;
const EVENT: u8 = 6;

impl Recording {
    /// Adds a change.
    ///
    /// # Panics
    ///
    /// When a key or a value has 4 GiB, which the limits forbid.
    #[inline]
    pub fn push(&mut self, change: Change<'_>) {
        let (kind, version, key, value) = match change {
            Change::Put { key, version, .. } if self.is_overfull() => {
                self.is_lost = true;
                (PUT, version, key, &[][..])
            }
            Change::Put {
                key,
                value,
                version,
            } => (PUT, version, key, value),
            Change::Deleted { key, version } => (DELETED, version, key, &[][..]),
            Change::Expired { key, version } => (EXPIRED, version, key, &[][..]),
            Change::Cleared => (CLEARED, 0, &[][..], &[][..]),
            Change::Left { shift } => (LEFT, shift, &[][..], &[][..]),
            Change::Came { shift } => (CAME, shift, &[][..], &[][..]),
        };
        self.append(kind, version, key, value);
    }

    #[inline]
    const fn is_overfull(&self) -> bool {
        self.changes.len() > ENTRY_BYTES_MAX || self.deferred_bytes > DEFERRED_BYTES_MAX
    }

    /// Adds the change of a string that `patch` has turned into `value`.
    fn push_patched(&mut self, key: &[u8], version: u64, patch: Patch<'_>, value: &[u8]) {
        if value.len() < PATCHED_BYTES_MIN || self.is_overfull() {
            return self.push(Change::Put {
                key,
                value,
                version,
            });
        }
        self.deferred_bytes += value.len();
        let length_at = self.changes.len() + VALUE_LENGTH_AT;
        self.append(PUT, version, key, &[]);
        self.deferred.push(Deferred {
            length_at,
            value_at: self.changes.len(),
            value: self.chains.extend((key, version), patch, value),
        });
    }

    /// Selects the keyspace events that are recorded from now on.
    pub const fn select_events(&mut self, filter: EventFilter) {
        self.events = filter;
    }

    #[inline]
    fn notify(&mut self, class: u8, name: &str, key: &[u8]) {
        if self.events.passes(class) {
            self.append(EVENT, self.events.bits().into(), key, name.as_bytes());
        }
    }

    #[inline]
    fn append(&mut self, kind: u8, version: u64, key: &[u8], value: &[u8]) {
        self.changes.reserve(FRONT + key.len() + value.len());
        // Appended in one piece, because this is on the path of every write.
        let mut front = [0; FRONT];
        front[0] = kind;
        front[1..9].copy_from_slice(&version.to_le_bytes());
        for (at, bytes) in [(9, key), (VALUE_LENGTH_AT, value)] {
            let length = u32::try_from(bytes.len()).expect("the limits are far below 4 GiB");
            front[at..at + 4].copy_from_slice(&length.to_le_bytes());
        }
        self.changes.extend_from_slice(&front);
        self.changes.extend_from_slice(key);
        self.changes.extend_from_slice(value);
    }

    fn emit(&mut self, effect: Effect<'_>) {
        match effect {
            Effect::Changed(change) => self.push(change),
            Effect::LockGranted(grant) => self.passed.push(grant.clone()),
            Effect::SlotsServed { slots, cause } => {
                if let Some(change) = cause {
                    self.push(change);
                }
                self.serve(slots);
                let cause = match cause {
                    Some(Change::Left { shift }) => Some(Change::Left { shift }),
                    Some(Change::Came { shift }) => Some(Change::Came { shift }),
                    _ => None,
                };
                self.slot_changes.push((slots.clone(), cause));
            }
            Effect::Reset => self.is_lost = true,
            Effect::Keyspace { class, name, key } => self.notify(class, name, key),
        }
    }

    /// Ends an entry and returns its effects. `restoring` tells whether a backup was being restored
    /// before and after it: a restore shows no changes, and ends with [`Effect::Reset`].
    pub fn finish(&mut self, index: LogIndex, restoring: (bool, bool)) -> Effects {
        let served = core::mem::take(&mut self.slot_changes);
        let shown = Some(self.take_unresolved()).filter(|_| restoring == (false, false));
        let (changes, deferred) = shown.unwrap_or_default();
        Effects {
            index,
            changes,
            deferred,
            grants: self.take_passed(),
            served,
            is_reset: self.take_lost() || restoring == (true, false),
        }
    }

    /// The changes since the last call, for [`Change::all`].
    pub fn take(&mut self) -> Bytes {
        let (changes, deferred) = self.take_unresolved();
        resolve(changes, &deferred)
    }

    fn take_unresolved(&mut self) -> (Bytes, Vec<Deferred>) {
        self.slot_changes.clear();
        self.deferred_bytes = 0;
        let deferred = core::mem::take(&mut self.deferred);
        // The history counts lengths, so what it retains must have little spare capacity.
        if self.changes.capacity() > BUFFER_BYTES_MAX {
            let changes = core::mem::take(&mut self.changes).into_boxed_slice();
            return (changes.into(), deferred);
        }
        let changes = if self.changes.len() > SHARED_BYTES_MAX {
            Bytes::copy_from_slice(&self.changes)
        } else {
            if self.chunk.capacity() < self.changes.len() {
                self.chunk_bytes = (2 * self.chunk_bytes).clamp(self.changes.len(), CHUNK_BYTES);
                self.chunk = BytesMut::with_capacity(self.chunk_bytes);
            }
            self.chunk.extend_from_slice(&self.changes);
            self.chunk.split().freeze()
        };
        self.changes.clear();
        (changes, deferred)
    }

    /// Starts from a state in which the group serves `slots` (`None`: all). `is_quiet` means that
    /// no slot is migrating.
    ///
    /// The changes that led to it are unknown, so a migration must copy its slots again.
    pub fn begin(&mut self, slots: Option<&SlotSet>, is_quiet: bool) {
        self.touch_all(&SlotSet::all());
        self.served = slots.map(|slots| Box::new(slots.clone()));
        self.is_unsure = !is_quiet;
        self.late = BTreeMap::new();
    }

    /// From now on, reports only the changes of these slots.
    fn serve(&mut self, slots: &SlotSet) {
        self.served = Some(Box::new(slots.clone()));
        self.is_lost |= core::mem::take(&mut self.is_unsure) || self.late.len() > LATE_MAX;
        for (key, version) in core::mem::take(&mut self.late) {
            if slots.contains(hash_slot(&key)) {
                self.push(Change::Expired { key: &key, version });
                self.notify(b'x', "expired", &key);
            } else {
                self.late.insert(key, version);
            }
        }
    }

    fn expire(&mut self, key: &[u8], slot: u16, version: u64) {
        self.touch(slot, key);
        // A hidden record has version 0.
        if version == 0 {
            return;
        }
        self.chains.forget(key);
        if self.tells(slot) {
            self.push(Change::Expired { key, version });
            self.notify(b'x', "expired", key);
        } else if self.late.len() <= LATE_MAX {
            self.late.insert(key.into(), version);
        }
    }

    /// The group that owns the key's slot has reported its outcome.
    #[inline]
    fn settle(&mut self, key: &[u8]) {
        if !self.late.is_empty() {
            self.late.remove(key);
        }
    }

    #[inline]
    fn tells(&self, slot: u16) -> bool {
        self.served
            .as_ref()
            .is_none_or(|served| served.contains(slot))
    }

    /// Whether more has changed since the last call than was reported.
    pub fn take_lost(&mut self) -> bool {
        core::mem::take(&mut self.is_lost)
    }

    /// Starts recording the written keys of some slots; an empty set stops it.
    pub fn track(&mut self, slots: SlotSet) {
        self.touched = (!slots.is_empty()).then(|| {
            Box::new(Touched {
                slots,
                ..Touched::default()
            })
        });
    }

    /// The last version of a key whose expiry is not reported yet, because its slot is migrating.
    #[must_use]
    pub fn unreported_expiry(&self, key: &[u8]) -> Option<u64> {
        self.late.get(key).copied()
    }

    /// The keys recorded since the last call.
    pub fn take_touched(&mut self) -> Touched {
        let Some(touched) = &mut self.touched else {
            return Touched::default();
        };
        let slots = touched.slots.clone();
        let next = Touched {
            slots,
            ..Touched::default()
        };
        core::mem::replace(&mut **touched, next)
    }

    #[inline]
    fn touch(&mut self, slot: u16, key: &[u8]) {
        if let Some(touched) = &mut self.touched
            && touched.slots.contains(slot)
        {
            touched.keys.insert(key.into());
        }
    }

    fn touch_all(&mut self, slots: &SlotSet) {
        self.chains.clear();
        if let Some(touched) = &mut self.touched {
            touched.everything |= !slots.is_disjoint(&touched.slots);
        }
    }

    /// The lock grants since the last call.
    pub fn take_passed(&mut self) -> Vec<Passed> {
        core::mem::take(&mut self.passed)
    }
}

impl<'a> Change<'a> {
    /// The changes in what [`Recording::take`] returned.
    pub fn all(changes: &'a [u8]) -> impl Iterator<Item = Self> {
        records(changes).filter_map(|(kind, version, key, value)| {
            Some(match kind {
                PUT => Self::Put {
                    key,
                    value,
                    version,
                },
                DELETED => Self::Deleted { key, version },
                EXPIRED => Self::Expired { key, version },
                LEFT => Self::Left { shift: version },
                CAME => Self::Came { shift: version },
                EVENT => return None,
                _ => Self::Cleared,
            })
        })
    }

    /// The key that changed; `None` if the change concerns all keys.
    #[must_use]
    pub const fn key(&self) -> Option<&'a [u8]> {
        match *self {
            Self::Put { key, .. } | Self::Deleted { key, .. } | Self::Expired { key, .. } => {
                Some(key)
            }
            Self::Cleared | Self::Left { .. } | Self::Came { .. } => None,
        }
    }
}

impl<'a> Event<'a> {
    /// The keyspace events among the changes that [`Recording::take`] returned.
    pub fn all(changes: &'a [u8]) -> impl Iterator<Item = Self> {
        records(changes).filter_map(|(kind, bits, key, name)| {
            let filter = EventFilter::from_bits(u32::try_from(bits).ok()?);
            (kind == EVENT).then_some(Self { filter, name, key })
        })
    }
}

/// The kind, version, key and value of each record of a [`Recording`].
fn records(mut input: &[u8]) -> impl Iterator<Item = (u8, u64, &[u8], &[u8])> {
    core::iter::from_fn(move || {
        let (&kind, rest) = input.split_first()?;
        let (&version, rest) = rest.split_first_chunk()?;
        let (&key_len, rest) = rest.split_first_chunk()?;
        let (&value_len, rest) = rest.split_first_chunk()?;
        let length = |bytes| usize::try_from(u32::from_le_bytes(bytes)).ok();
        let (key, rest) = rest.split_at_checked(length(key_len)?)?;
        let (value, rest) = rest.split_at_checked(length(value_len)?)?;
        input = rest;
        Some((kind, u64::from_le_bytes(version), key, value))
    })
}

/// A table whose changes are recorded.
#[derive(Debug)]
pub struct Recorded<'t, T> {
    /// The table.
    pub table: &'t mut T,
    /// The recording.
    pub changes: &'t mut Recording,
}

impl<T: Table> Recorded<'_, T> {
    /// Records the event `new` if a key is about to be created. A migrating key is not new.
    #[inline]
    fn notify_if_new(&mut self, key: T::Key<'_>) -> Result<(), T::Error> {
        if self.changes.events.passes(b'n')
            && self.changes.tells(T::slot(key))
            && self.table.get(key)?.is_none()
        {
            self.changes.notify(b'n', "new", T::bytes(key));
        }
        Ok(())
    }
}

impl<T: Table> Table for Recorded<'_, T> {
    type Key<'k> = T::Key<'k>;
    type Error = T::Error;

    #[inline]
    fn key<'k>(&self, key: &'k [u8]) -> Self::Key<'k> {
        self.table.key(key)
    }

    fn slot(key: Self::Key<'_>) -> u16 {
        T::slot(key)
    }

    fn bytes<'k>(key: Self::Key<'k>) -> &'k [u8] {
        T::bytes(key)
    }

    fn version_max(&self) -> Result<u64, Self::Error> {
        self.table.version_max()
    }

    fn get(&mut self, key: Self::Key<'_>) -> Result<Option<Record<'_>>, Self::Error> {
        self.table.get(key)
    }

    fn peek_all(&self, keys: &[&[u8]], visit: &mut dyn FnMut(Option<Record<'_>>)) {
        self.table.peek_all(keys, visit);
    }

    fn list(&mut self, query: &ListQuery<'_>) -> Result<ListPage, Self::Error> {
        self.table.list(query)
    }

    fn count(&self) -> u64 {
        self.table.count()
    }

    fn answers(&self) -> (u64, u64) {
        self.table.answers()
    }

    fn count_slots(&mut self, slots: &SlotSet) -> Result<u64, Self::Error> {
        self.table.count_slots(slots)
    }

    fn count_databases(&mut self, excluded: &SlotSet) -> Result<Counts, Self::Error> {
        self.table.count_databases(excluded)
    }

    fn answer_keys(&mut self) -> Result<Vec<Box<[u8]>>, Self::Error> {
        self.table.answer_keys()
    }

    fn put(&mut self, key: Self::Key<'_>, meta: Meta, value: &[u8]) -> Result<(), Self::Error> {
        if !meta.kind.is_hidden() {
            self.notify_if_new(key)?;
        }
        self.table.put(key, meta, value)?;
        self.changes.touch(T::slot(key), T::bytes(key));
        self.changes.settle(T::bytes(key));
        if !meta.kind.is_hidden() && self.changes.tells(T::slot(key)) {
            self.changes.push(Change::Put {
                key: T::bytes(key),
                value: meta.kind.visible(value),
                version: meta.version,
            });
        }
        Ok(())
    }

    fn patch(&mut self, key: Self::Key<'_>, meta: Meta, patch: Patch<'_>) -> Result<(), T::Error> {
        self.table.patch(key, meta, patch)?;
        self.changes.touch(T::slot(key), T::bytes(key));
        self.changes.settle(T::bytes(key));
        if self.changes.tells(T::slot(key)) {
            let record = self.table.get(key)?;
            let value = record.map_or(&[][..], |record| record.value);
            (self.changes).push_patched(T::bytes(key), meta.version, patch, value);
        }
        Ok(())
    }

    fn splice(&mut self, key: Self::Key<'_>, splice: &Splice<'_>) -> Result<(), T::Error> {
        self.changes.touch(T::slot(key), T::bytes(key));
        self.table.splice(key, splice)
    }

    #[inline]
    fn overwrite(
        &mut self,
        key: Self::Key<'_>,
        value: &[u8],
        first: impl FnOnce() -> u64,
    ) -> Result<u64, Self::Error> {
        self.notify_if_new(key)?;
        let version = self.table.overwrite(key, value, first)?;
        self.changes.touch(T::slot(key), T::bytes(key));
        self.changes.settle(T::bytes(key));
        if self.changes.tells(T::slot(key)) {
            self.changes.push(Change::Put {
                key: T::bytes(key),
                value,
                version,
            });
        }
        Ok(version)
    }

    fn remove(&mut self, key: Self::Key<'_>) -> Result<Option<u64>, Self::Error> {
        let removed = self.table.remove(key)?;
        self.changes.chains.forget(T::bytes(key));
        self.changes.touch(T::slot(key), T::bytes(key));
        self.changes.settle(T::bytes(key));
        // A hidden record has version 0.
        if let Some(version) = removed.filter(|&version| version > 0)
            && self.changes.tells(T::slot(key))
        {
            let key = T::bytes(key);
            self.changes.push(Change::Deleted { key, version });
        }
        Ok(removed)
    }

    fn prefetch(&self, keys: &[Self::Key<'_>]) {
        self.table.prefetch(keys);
    }

    /// Reports no per-key changes: the keys have migrated, or, if the slots are served, watches are
    /// reset.
    fn remove_slots(&mut self, slots: &SlotSet, count_max: usize) -> Result<usize, Self::Error> {
        self.changes.touch_all(slots);
        let served = self.changes.served.as_ref();
        self.changes.is_lost |= served.is_none_or(|served| !served.is_disjoint(slots));
        let late = &mut self.changes.late;
        late.retain(|key, _| !slots.contains(hash_slot(key)));
        self.table.remove_slots(slots, count_max)
    }

    fn clear(&mut self) -> Result<(), Self::Error> {
        let has_keys = self.table.count() > 0 || !self.changes.late.is_empty();
        self.table.clear()?;
        self.changes.touch_all(&SlotSet::all());
        let served = self.changes.served.as_ref();
        if served.is_none_or(|served| served.len() == usize::from(SLOT_COUNT)) {
            self.changes.push(Change::Cleared);
        } else if has_keys {
            // Other groups still have their keys, so report a gap instead of a clear.
            self.changes.is_lost = true;
        }
        Ok(())
    }

    #[inline]
    fn has_pages(&self) -> bool {
        self.table.has_pages()
    }

    fn first_due(&mut self, now_ms: u64) -> Result<Option<Box<[u8]>>, Self::Error> {
        self.table.first_due(now_ms)
    }

    fn expire_key(&mut self, key: Self::Key<'_>) -> Result<Option<u64>, Self::Error> {
        let removed = self.table.expire_key(key)?;
        if let Some(version) = removed {
            self.changes.expire(T::bytes(key), T::slot(key), version);
        }
        Ok(removed)
    }

    fn id_salt(&self) -> u64 {
        self.table.id_salt()
    }

    fn expire(
        &mut self,
        now_ms: u64,
        count_max: usize,
        removed: &mut dyn FnMut(&[u8], u16, u64),
    ) -> Result<usize, Self::Error> {
        let changes = &mut *self.changes;
        self.table
            .expire(now_ms, count_max, &mut |key, slot, version| {
                changes.expire(key, slot, version);
                removed(key, slot, version);
            })
    }

    #[inline]
    fn emit(&mut self, effect: Effect<'_>) {
        match effect {
            // Every `SET` comes through here, so the filter is checked inline.
            Effect::Keyspace { class, name, key } => self.changes.notify(class, name, key),
            _ => self.changes.emit(effect),
        }
        self.table.emit(effect);
    }

    fn lock_passed(&mut self, passed: Passed) {
        self.emit(Effect::LockGranted(&passed));
    }

    fn serves(&mut self, slots: &SlotSet, cause: Option<Change<'_>>) {
        self.emit(Effect::SlotsServed { slots, cause });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_entry_that_repeats_a_large_value_reports_its_keys_and_a_reset() {
        let (mut recording, value) = (Recording::default(), &vec![0; 8 << 20][..]);
        let put = |version| Change::Put {
            key: b"k",
            value,
            version,
        };
        (1..=1_000).for_each(|version| recording.push(put(version)));
        let effects = recording.finish(LogIndex::new(1), (false, false));
        assert!(effects.is_reset);
        assert!(effects.changes.len() < ENTRY_BYTES_MAX + 2 * value.len());
        assert_eq!(Change::all(&effects.changes).count(), 1_000);
        recording.push(put(1_001));
        assert!(!recording.finish(LogIndex::new(2), (false, false)).is_reset);
    }
}
