//! The keys that a group has removed recently, for `WATCH` of a missing key.
//!
//! The client notes the version floor of the key's slot. If the key is then created, it gets a
//! higher version, so it has existed in between exactly if it was removed with a version above that
//! floor. The slot's present floor bounds that version, but every removal in the slot raises it,
//! and applications that use hash tags keep all their keys in one slot.
//!
//! So removals are remembered by a fingerprint of their key, in two generations. When a generation
//! is dropped, its removals raise a second set of floors. The bound for a key is never too low, and
//! is too high only if a watch outlives a whole generation or two fingerprints collide.

use bytes::{BufMut, BytesMut};
use xxhash_rust::xxh3::xxh3_64;

use super::floors::Floors;
use crate::limits::{REMOVALS_KEPT_MIN, REMOVALS_KEPT_MS};
use crate::slot_set::SlotSet;
use crate::wire::{DecodeError, put_number, take_number, take_slot};

/// A generation is divided by fingerprint, so that a search reads only a few kilobytes. A map would
/// cost every removal a lookup, and every checkpoint a sort.
const BUCKETS: u32 = 64;

#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub(super) struct Removals {
    /// Bounds on the removals that are in neither generation.
    pub(super) forgotten: Floors,
    old: Generation,
    young: Generation,
    /// The time at which the young generation ends; 0 until the entry after its beginning.
    ends_ms: u64,
}

#[derive(Clone, Debug, Default, Eq, PartialEq)]
struct Generation {
    /// Empty until the first removal.
    buckets: Vec<Vec<Removal>>,
    count: usize,
}

#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
struct Removal {
    slot: u16,
    fingerprint: u32,
    version: u64,
}

impl Removals {
    /// Begins to remember removals. `floors` bound the earlier ones.
    pub(super) fn after(floors: Floors) -> Self {
        Self { forgotten: floors, ..Self::default() }
    }

    #[inline]
    pub(super) fn note(&mut self, key: &[u8], slot: u16, version: u64) {
        self.push(Removal { slot, fingerprint: fingerprint(key), version });
    }

    /// An upper bound on the version with which a key was last removed.
    pub(super) fn bound(&self, key: &[u8], slot: u16) -> u64 {
        let fingerprint = fingerprint(key);
        let buckets = [&self.old, &self.young].map(|it| it.buckets.get(bucket(fingerprint)));
        let candidates = buckets.into_iter().flatten().flatten();
        let same = candidates.filter(|it| it.fingerprint == fingerprint && it.slot == slot);
        same.map(|it| it.version).fold(self.forgotten.of(slot), u64::max)
    }

    /// Ends a generation that has lasted long enough, so that checkpoints become small again.
    pub(super) fn advance(&mut self, now_ms: u64) {
        if (1..=now_ms).contains(&self.ends_ms) {
            self.rotate();
        }
        if self.ends_ms == 0 {
            self.ends_ms = now_ms.saturating_add(REMOVALS_KEPT_MS);
        }
    }

    /// What is known of some slots.
    pub(super) fn of_slots(&self, slots: &SlotSet) -> Self {
        let mut part = Self::default();
        slots.iter().for_each(|slot| part.forgotten.raise(slot, self.forgotten.of(slot)));
        for (from, to) in [(&self.old, &mut part.old), (&self.young, &mut part.young)] {
            from.iter().filter(|it| slots.contains(it.slot)).for_each(|it| to.push(it));
        }
        part
    }

    /// Adds the result of another group's [`Self::of_slots`].
    pub(super) fn absorb(&mut self, part: &Self) {
        // It includes what was known here when the slots left, which would double with each move.
        let mut known: Vec<_> = self.iter().collect();
        known.sort_unstable();
        part.forgotten.known().for_each(|(slot, version)| self.forgotten.raise(slot, version));
        part.iter().filter(|it| known.binary_search(it).is_err()).for_each(|it| self.push(it));
    }

    fn iter(&self) -> impl Iterator<Item = Removal> {
        self.old.iter().chain(self.young.iter())
    }

    #[inline]
    fn push(&mut self, removal: Removal) {
        if self.young.count >= REMOVALS_KEPT_MIN {
            self.rotate();
        }
        self.young.push(removal);
    }

    #[cold]
    fn rotate(&mut self) {
        let dropped = core::mem::replace(&mut self.old, core::mem::take(&mut self.young));
        dropped.iter().for_each(|it| self.forgotten.raise(it.slot, it.version));
        self.ends_ms = 0;
    }

    /// Appends the binary form: the floors, the end of the young generation, and for the old and the
    /// young one a count and then slot u16, fingerprint u32 and version of each removal.
    pub(super) fn encode(&self, buf: &mut BytesMut) {
        self.forgotten.encode(buf);
        put_number(buf, self.ends_ms);
        for generation in [&self.old, &self.young] {
            put_number(buf, generation.count as u64);
            for removal in generation.iter() {
                buf.put_u16_le(removal.slot);
                buf.put_u32_le(removal.fingerprint);
                put_number(buf, removal.version);
            }
        }
    }

    /// Reads what [`Self::encode`] wrote.
    pub(super) fn decode(input: &mut &[u8]) -> Result<Self, DecodeError> {
        let mut removals = Self::after(Floors::decode(input)?);
        removals.ends_ms = take_number(input, "a time")?;
        for generation in [&mut removals.old, &mut removals.young] {
            for _ in 0..take_number(input, "removals")? {
                let slot = take_slot(input)?;
                let truncated = DecodeError::Truncated { what: "a fingerprint" };
                let (fingerprint, rest) = input.split_first_chunk().ok_or(truncated)?;
                let fingerprint = u32::from_le_bytes(*fingerprint);
                *input = rest;
                let version = take_number(input, "a version")?;
                generation.push(Removal { slot, fingerprint, version });
            }
        }
        Ok(removals)
    }
}

impl Generation {
    #[inline]
    fn push(&mut self, removal: Removal) {
        if self.buckets.is_empty() {
            self.buckets.resize(BUCKETS as usize, Vec::new());
        }
        self.buckets[bucket(removal.fingerprint)].push(removal);
        self.count += 1;
    }

    fn iter(&self) -> impl Iterator<Item = Removal> {
        self.buckets.iter().flatten().copied()
    }
}

/// It is stored, so the hash function cannot change.
#[inline]
fn fingerprint(key: &[u8]) -> u32 {
    (xxh3_64(key) >> 32) as u32
}

const fn bucket(fingerprint: u32) -> usize {
    (fingerprint % BUCKETS) as usize
}
