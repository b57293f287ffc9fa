//! Key versions that never repeat.
//!
//! A key's version counts its writes, from 1. A deleted and recreated key must not reuse a version,
//! or a stale compare-and-set could succeed (the ABA problem). A tombstone per key would use memory
//! forever, so each hash slot keeps one *version floor*: the highest version at which one of its
//! keys was deleted. New keys in the slot count on from there.
//!
//! A missing key has no version. The recent [`removals`] tell whether it has existed in between.

mod clear;
mod floors;
mod removals;

use bytes::BytesMut;

use self::floors::Floors;
use self::removals::Removals;
use crate::remap::Remap;
use crate::slot::hash_slot;
use crate::slot_set::SlotSet;
use crate::wire::{DecodeError, put_number, take_number};

/// The version floors, which summarize the versions of removed keys.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub(crate) struct Versions {
    /// The highest version that any key ever had.
    peak: u64,
    /// The highest removed version of each slot, or the peak when the keyspace was last cleared.
    floors: Floors,
    /// `None` until the first entry that follows [`crate::batch::Rules::RecentRemovals`].
    removals: Option<Box<Removals>>,
    /// The versions that mark the records of flushed or swapped databases.
    pub(crate) remap: Option<Box<Remap>>,
}

/// The recent removals in some slots, which migrate with them.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct SlotRemovals(Box<Removals>);

impl Versions {
    /// The initial state, given that the highest version of all existing keys is `peak`.
    pub(crate) fn since(peak: u64) -> Self {
        Self { peak, ..Self::default() }
    }

    /// The version with which a new key of a slot begins.
    #[inline]
    pub(crate) fn first(&self, slot: u16) -> u64 {
        self.floors.of(slot) + 1
    }

    /// The highest version with which a key of a slot may have been removed.
    pub(crate) fn floor(&self, slot: u16) -> u64 {
        self.floors.of(slot)
    }

    /// The sum of all slots' floors: it rises whenever one of them does.
    pub(crate) fn floors(&self) -> u64 {
        self.floors.sum()
    }

    /// The floor of a missing key's slot, unless the key may have been removed with a version above
    /// `since`.
    pub(crate) fn floor_if_missing_since(&self, key: &[u8], since: u64) -> Option<u64> {
        let slot = hash_slot(key);
        let (floor, removals) = (self.floor(slot), self.removals.as_ref());
        (floor <= since || removals.is_some_and(|it| it.bound(key, slot) <= since)).then_some(floor)
    }

    /// Notes a version that a key has now.
    #[inline]
    pub(crate) fn reached(&mut self, version: u64) {
        self.peak = self.peak.max(version);
    }

    /// Notes that a key was removed. Hidden records have version 0, and do not count.
    pub(crate) fn removed(&mut self, key: &[u8], slot: u16, version: u64) {
        self.floors.raise(slot, version);
        if let Some(removals) = self.removals.as_mut().filter(|_| version > 0) {
            removals.note(key, slot, version);
        }
    }

    /// Notes that any key of a slot may have been removed with this version.
    pub(crate) fn raise_floor(&mut self, slot: u16, version: u64) {
        self.floors.raise(slot, version);
        if let Some(removals) = &mut self.removals {
            removals.forgotten.raise(slot, version);
        }
    }

    /// Notes that a key was created and removed again outside the log.
    pub(crate) fn came_and_went(&mut self, key: &[u8], slot: u16) {
        if self.has_removals() {
            let version = self.first(slot);
            self.reached(version);
            self.removed(key, slot, version);
        }
    }

    /// Begins an entry. Once removals are remembered they stay so, because a new leader may not know
    /// yet that it can write the newer rules.
    pub(crate) fn begin_entry(&mut self, now_ms: u64, remembers_removals: bool) {
        if remembers_removals && !self.has_removals() {
            self.removals = Some(Box::new(Removals::after(self.floors.clone())));
        }
        if let Some(removals) = &mut self.removals {
            removals.advance(now_ms);
        }
    }

    pub(crate) const fn has_removals(&self) -> bool {
        self.removals.is_some()
    }

    /// The remap in progress.
    #[inline]
    pub(crate) fn remap(versions: Option<&Self>) -> Option<&Remap> {
        versions?.remap.as_deref()
    }

    /// Raises all floors, so that no new record can be taken for an old one. If an earlier swap
    /// `has_moves` left, any key may come and go without a removal of its record.
    pub(crate) fn begin_remap(&mut self, remap: Box<Remap>, has_moves: bool) {
        self.peak = remap.version();
        (self.floors, self.remap) = (Floors::flat(self.peak), Some(remap));
        if let Some(removals) = self.removals.as_mut().filter(|_| has_moves) {
            **removals = Removals::after(self.floors.clone());
        }
    }

    /// Notes that all keys were removed, after [`Self::before_clear`].
    pub(crate) fn cleared(&mut self) {
        (self.floors, self.remap) = (Floors::flat(self.peak), None);
    }

    /// The same for the keys of some slots.
    pub(crate) fn cleared_slots(&mut self, slots: &SlotSet) {
        let highest = self.highest();
        self.remap = None;
        slots.iter().for_each(|slot| self.floors.raise(slot, highest));
    }

    /// The recent removals in some slots, if they are remembered.
    pub(crate) fn removals_in(&self, slots: &SlotSet) -> Option<SlotRemovals> {
        Some(SlotRemovals(Box::new(self.removals.as_ref()?.of_slots(slots))))
    }

    /// Takes the floors of migrating slots, and the removals that raised them if those are known.
    pub(crate) fn take_in(&mut self, floors: &[(u16, u64)], incoming: Option<&SlotRemovals>) {
        if let (Some(removals), Some(incoming)) = (&mut self.removals, incoming) {
            removals.absorb(&incoming.0);
            floors.iter().for_each(|(slot, version)| self.floors.raise(*slot, *version));
        } else {
            floors.iter().for_each(|(slot, version)| self.raise_floor(*slot, *version));
        }
    }

    /// The highest known version.
    pub(crate) fn highest(&self) -> u64 {
        self.peak.max(self.floors.highest())
    }

    /// The part that a restore keeps of a backup's versions.
    pub(crate) fn without_removals(self) -> Self {
        Self { removals: None, ..self }
    }

    /// The state after restoring a backup whose own state was `backup`. The restored versions were
    /// raised by `above`, and reach up to `peak`.
    pub(crate) fn restored(self, backup: Option<Self>, above: u64, peak: u64) -> Self {
        let mut restored = backup.unwrap_or_default();
        restored.peak = (restored.peak + above).max(peak).max(self.peak);
        restored.floors.lift(above);
        // Keys of the backup may have expired since it began to be restored.
        for (slot, version) in self.floors.known() {
            restored.floors.raise(slot, version);
        }
        let removals = self.has_removals().then(|| Removals::after(restored.floors.clone()));
        Self { removals: removals.map(Box::new), ..restored }
    }

    /// Appends the binary form: the peak, the floors and, if it [has any](Self::has_removals), the
    /// removals.
    pub(crate) fn encode(&self, buf: &mut BytesMut) {
        put_number(buf, self.peak);
        self.floors.encode(buf);
        if let Some(removals) = &self.removals {
            removals.encode(buf);
        }
    }

    /// Reads what [`Self::encode`] wrote.
    pub(crate) fn decode(input: &mut &[u8], has_removals: bool) -> Result<Self, DecodeError> {
        Ok(Self {
            peak: take_number(input, "a version")?,
            floors: Floors::decode(input)?,
            removals: has_removals.then(|| Removals::decode(input)).transpose()?.map(Box::new),
            remap: None,
        })
    }
}

impl SlotRemovals {
    pub(crate) fn encode(&self, buf: &mut BytesMut) {
        self.0.encode(buf);
    }

    pub(crate) fn decode(input: &mut &[u8]) -> Result<Self, DecodeError> {
        Ok(Self(Box::new(Removals::decode(input)?)))
    }
}
