//! Change capture for watches.
//!
//! [`Recorded`] wraps the state machine's table and records every change in order. Saved replies of
//! idempotent requests are not user data and are omitted.

mod recorded;

use std::collections::{BTreeMap, BTreeSet};

use bytes::{Bytes, BytesMut};
use stdx::LogIndex;

pub use self::recorded::Recorded;
use crate::effects::{Effect, Effects};
use crate::events::{Event, EventFilter};
use crate::lock::Passed;
use crate::patched::{Chains, Deferred, PATCHED_BYTES_MIN, resolve};
use crate::slot::hash_slot;
use crate::slot_set::SlotSet;
use crate::table::Patch;
use crate::value::Kind;

/// One change.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Change<'a> {
    /// The key has this value now, or the same value and another deadline.
    Put {
        /// The key.
        key: &'a [u8],
        /// Its value; empty unless it is a plain string.
        value: &'a [u8],
        /// Its type.
        kind: Kind,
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
/// A put of anything but a plain string follows an event without a key, whose version is
/// 2^63 plus the type. It is no valid filter, so a reader that expects none skips it.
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
    /// The keys of some slots were flushed. A watch cannot be told that, so it is a reset too.
    is_flushed: bool,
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

/// See [`Recording`].
const TYPE_MARK: u64 = 1 << 63;

impl Recording {
    /// Adds a change.
    ///
    /// # Panics
    ///
    /// When a key or a value has 4 GiB, which the limits forbid.
    #[inline]
    pub fn push(&mut self, change: Change<'_>) {
        if let Change::Put { kind, .. } = change
            && kind != Kind::String
        {
            // How a sorted set is stored depends on the batches that have built it.
            let kind = if kind == Kind::LazySortedSet { Kind::SortedSet } else { kind };
            self.append(EVENT, TYPE_MARK | kind as u64, &[], &[]);
        }
        let (kind, version, key, value) = match change {
            Change::Put { key, version, .. } if self.is_overfull() => {
                self.is_lost = true;
                (PUT, version, key, &[][..])
            }
            Change::Put { key, value, version, .. } => (PUT, version, key, value),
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
            return self.push(Change::Put { key, value, kind: Kind::String, version });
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

    #[inline]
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
        let is_only_flush = self.is_flushed && !self.is_lost && restoring == (false, false);
        if is_only_flush {
            self.push(Change::Cleared);
        }
        let shown = Some(self.take_unresolved()).filter(|_| restoring == (false, false));
        let (changes, deferred) = shown.unwrap_or_default();
        Effects {
            index,
            changes,
            deferred,
            grants: self.take_passed(),
            served,
            is_reset: self.take_lost() || restoring == (true, false),
            is_only_flush,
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
        self.served.as_ref().is_none_or(|served| served.contains(slot))
    }

    /// Whether more has changed since the last call than was reported.
    pub fn take_lost(&mut self) -> bool {
        core::mem::take(&mut self.is_lost) | core::mem::take(&mut self.is_flushed)
    }

    /// Starts recording the written keys of some slots; an empty set stops it.
    pub fn track(&mut self, slots: SlotSet) {
        self.touched =
            (!slots.is_empty()).then(|| Box::new(Touched { slots, ..Touched::default() }));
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
        let next = Touched { slots, ..Touched::default() };
        core::mem::replace(&mut **touched, next)
    }

    #[inline]
    fn touch(&mut self, slot: u16, key: &[u8]) {
        if self.touched.is_some() {
            self.touch_tracked(slot, key);
        }
    }

    #[cold]
    fn touch_tracked(&mut self, slot: u16, key: &[u8]) {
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
        let mut marked = None;
        records(changes).filter_map(move |(kind, version, key, value)| {
            Some(match kind {
                PUT => {
                    Self::Put { key, value, kind: marked.take().unwrap_or(Kind::String), version }
                }
                DELETED => Self::Deleted { key, version },
                EXPIRED => Self::Expired { key, version },
                LEFT => Self::Left { shift: version },
                CAME => Self::Came { shift: version },
                EVENT => {
                    marked = u8::try_from(version ^ TYPE_MARK).ok().and_then(Kind::from_u8);
                    return None;
                }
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_entry_that_repeats_a_large_value_reports_its_keys_and_a_reset() {
        let (mut recording, value) = (Recording::default(), &vec![0; 8 << 20][..]);
        let put = |version| Change::Put { key: b"k", value, kind: Kind::String, version };
        (1..=1_000).for_each(|version| recording.push(put(version)));
        let effects = recording.finish(LogIndex::new(1), (false, false));
        assert!(effects.is_reset);
        assert!(effects.changes.len() < ENTRY_BYTES_MAX + 2 * value.len());
        assert_eq!(Change::all(&effects.changes).count(), 1_000);
        recording.push(put(1_001));
        assert!(!recording.finish(LogIndex::new(2), (false, false)).is_reset);
    }
}
