//! Key versions that never repeat.
//!
//! A key's version counts its writes, from 1. A deleted and recreated key must not reuse a version,
//! or a stale compare-and-set could succeed (the ABA problem). A tombstone per key would use memory
//! forever, so each hash slot keeps one *version floor*: the highest version at which one of its
//! keys was deleted. New keys in the slot count on from there.

use bytes::{BufMut, BytesMut};

use crate::slot::SLOT_COUNT;
use crate::wire::{DecodeError, put_number, take_number};

/// Floors are allocated for this many slots at a time. One of a thousand groups has 16 slots, and a
/// flat array would cost it up to 128 KiB.
const PAGE_SLOTS: u16 = 64;

type Page = [u64; PAGE_SLOTS as usize];

/// The version floors, which summarize the versions of removed keys.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub(crate) struct Versions {
    /// The highest version that any key ever had.
    peak: u64,
    /// The floor that all slots share: the peak when the keyspace was last cleared.
    base: u64,
    /// The highest removed version of each slot. A page exists only if it has one above 0.
    removed: Vec<Option<Box<Page>>>,
}

impl Versions {
    /// The initial state, given that the highest version of all existing keys is `peak`.
    pub(crate) fn since(peak: u64) -> Self {
        Self { peak, ..Self::default() }
    }

    /// The version with which a new key of a slot begins.
    #[inline]
    pub(crate) fn first(&self, slot: u16) -> u64 {
        let page = self.removed.get(usize::from(slot / PAGE_SLOTS));
        let page = page.and_then(Option::as_ref);
        let removed = page.map_or(0, |page| page[usize::from(slot % PAGE_SLOTS)]);
        removed.max(self.base) + 1
    }

    /// The highest version with which a key of a slot may have been removed.
    pub(crate) fn floor(&self, slot: u16) -> u64 {
        self.first(slot) - 1
    }

    /// The sum of all slots' floors: it rises whenever one of them does.
    pub(crate) fn floors(&self) -> u64 {
        let above = self.known().map(|(_, it)| it.saturating_sub(self.base));
        above.fold(self.base.wrapping_mul(SLOT_COUNT.into()), u64::wrapping_add)
    }

    /// Notes a version that a key has now.
    #[inline]
    pub(crate) fn reached(&mut self, version: u64) {
        self.peak = self.peak.max(version);
    }

    /// Notes that a key of a slot was removed.
    pub(crate) fn removed(&mut self, slot: u16, version: u64) {
        if version == 0 {
            return;
        }
        let nth = usize::from(slot / PAGE_SLOTS);
        if self.removed.len() <= nth {
            self.removed.resize(nth + 1, None);
        }
        let page = self.removed[nth].get_or_insert_with(|| Box::new([0; _]));
        let highest = &mut page[usize::from(slot % PAGE_SLOTS)];
        *highest = version.max(*highest);
    }

    /// The slots from which keys were removed, in order, each with its highest removed version.
    fn known(&self) -> impl Iterator<Item = (u16, u64)> {
        let pages = (0..SLOT_COUNT).step_by(PAGE_SLOTS.into()).zip(&self.removed);
        let pages = pages.filter_map(|(first, page)| Some((first, page.as_deref()?)));
        let slots = pages.flat_map(|(first, page)| (first..).zip(page.iter().copied()));
        slots.filter(|(_, version)| *version > 0)
    }

    /// Notes that all keys were removed.
    pub(crate) fn cleared(&mut self) {
        self.base = self.peak;
        self.removed = Vec::new();
    }

    /// The highest known version.
    pub(crate) fn highest(&self) -> u64 {
        let removed = self.known().map(|(_, version)| version).max().unwrap_or(0);
        self.peak.max(self.base).max(removed)
    }

    /// The state after restoring a backup whose own state was `backup`. The restored versions were
    /// raised by `above`, and reach up to `peak`.
    pub(crate) fn restored(self, backup: Option<Self>, above: u64, peak: u64) -> Self {
        let mut restored = backup.unwrap_or_default();
        restored.base += above;
        restored.peak = (restored.peak + above).max(peak).max(self.peak);
        for version in restored.removed.iter_mut().flatten().flat_map(|it| &mut **it) {
            *version += if *version == 0 { 0 } else { above };
        }
        // Keys of the backup may have expired since it began to be restored.
        for (slot, version) in self.known() {
            restored.removed(slot, version);
        }
        restored
    }

    /// Appends the binary form: peak, base, a count, and slot and version of each that has one.
    pub(crate) fn encode(&self, buf: &mut BytesMut) {
        put_number(buf, self.peak);
        put_number(buf, self.base);
        put_number(buf, self.known().count() as u64);
        for (slot, version) in self.known() {
            buf.put_u16_le(slot);
            put_number(buf, version);
        }
    }

    /// Reads what [`Self::encode`] wrote.
    pub(crate) fn decode(input: &mut &[u8]) -> Result<Self, DecodeError> {
        let mut versions = Self {
            peak: take_number(input, "a version")?,
            base: take_number(input, "a version")?,
            removed: Vec::new(),
        };
        for _ in 0..take_number(input, "slots")? {
            let Some((slot, rest)) = input.split_first_chunk::<2>() else {
                return Err(DecodeError::Truncated { what: "a slot" });
            };
            *input = rest;
            let slot = u16::from_le_bytes(*slot);
            if slot >= SLOT_COUNT {
                let (what, value) = ("slot", u64::from(slot));
                return Err(DecodeError::Unknown { what, value });
            }
            versions.removed(slot, take_number(input, "a version")?);
        }
        Ok(versions)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_pages_with_a_floor_are_allocated() {
        let mut versions = Versions::default();
        for (slot, version) in [(SLOT_COUNT - 1, 7), (64, 3), (64, 2), (200, 0)] {
            versions.removed(slot, version);
        }
        assert_eq!(versions.removed.iter().flatten().count(), 2);
        let floors = [0, 63, 64, 65, 200, SLOT_COUNT - 1].map(|slot| versions.floor(slot));
        assert_eq!(floors, [0, 0, 3, 0, 0, 7]);
        assert_eq!((versions.floors(), versions.highest()), (10, 7));
        let mut bytes = BytesMut::new();
        versions.encode(&mut bytes);
        assert_eq!(bytes[..], [0, 0, 2, 64, 0, 3, 0xff, 0x3f, 7]);
        assert_eq!(Versions::decode(&mut &bytes[..]).unwrap(), versions);
    }
}
