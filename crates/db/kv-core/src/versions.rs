//! Key versions that never repeat.
//!
//! A key's version counts its writes, from 1. A deleted and recreated key must not reuse a version,
//! or a stale compare-and-set could succeed (the ABA problem). A tombstone per key would use memory
//! forever, so each hash slot keeps one *version floor*: the highest version at which one of its
//! keys was deleted. New keys in the slot count on from there.

use bytes::{BufMut, BytesMut};

use crate::slot::SLOT_COUNT;
use crate::wire::{DecodeError, put_number, take_number};

/// What is remembered of the versions of removed keys.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub(crate) struct Versions {
    /// The highest version that any key ever had.
    peak: u64,
    /// What all slots count on from at least: the peak when everything was removed.
    base: u64,
    /// The highest removed version of each slot; the slots behind the last have none.
    removed: Vec<u64>,
}

impl Versions {
    /// What is known when the highest version of all existing keys is `peak`.
    pub(crate) fn since(peak: u64) -> Self {
        Self {
            peak,
            ..Self::default()
        }
    }

    /// The version with which a new key of a slot begins.
    #[inline]
    pub(crate) fn first(&self, slot: u16) -> u64 {
        let removed = self.removed.get(usize::from(slot)).copied().unwrap_or(0);
        removed.max(self.base) + 1
    }

    /// The highest version with which a key of a slot may have been removed.
    pub(crate) fn floor(&self, slot: u16) -> u64 {
        self.first(slot) - 1
    }

    /// The sum of all slots' floors: it rises whenever one of them does.
    pub(crate) fn floors(&self) -> u64 {
        let above = self.removed.iter().map(|it| it.saturating_sub(self.base));
        above.fold(self.base.wrapping_mul(SLOT_COUNT.into()), u64::wrapping_add)
    }

    /// Notes a version that a key has now.
    #[inline]
    pub(crate) fn reached(&mut self, version: u64) {
        self.peak = self.peak.max(version);
    }

    /// Notes that a key of a slot was removed.
    pub(crate) fn removed(&mut self, slot: u16, version: u64) {
        let slot = usize::from(slot);
        if self.removed.len() <= slot {
            self.removed.resize(slot + 1, 0);
        }
        self.removed[slot] = self.removed[slot].max(version);
    }

    /// Notes that all keys were removed.
    pub(crate) fn cleared(&mut self) {
        self.base = self.peak;
        self.removed = Vec::new();
    }

    /// The highest version that is known of.
    pub(crate) fn highest(&self) -> u64 {
        let removed = self.removed.iter().copied().max().unwrap_or(0);
        self.peak.max(self.base).max(removed)
    }

    /// What is known when all records are those of a backup, which knew `backup`. Their versions
    /// were raised by `above`, and reach up to `peak`.
    pub(crate) fn restored(self, backup: Option<Self>, above: u64, peak: u64) -> Self {
        let mut restored = backup.unwrap_or_default();
        restored.base += above;
        restored.peak = (restored.peak + above).max(peak).max(self.peak);
        for version in &mut restored.removed {
            *version += if *version == 0 { 0 } else { above };
        }
        // Keys of the backup may have expired since it began to be restored.
        for (slot, version) in self.removed.into_iter().enumerate() {
            let slot = u16::try_from(slot).expect("slots are below SLOT_COUNT");
            restored.removed(slot, version);
        }
        restored
    }

    /// Appends the binary form: peak, base, a count, and slot and version of each that has one.
    pub(crate) fn encode(&self, buf: &mut BytesMut) {
        put_number(buf, self.peak);
        put_number(buf, self.base);
        let known = || self.removed.iter().enumerate().filter(|(_, it)| **it > 0);
        put_number(buf, known().count() as u64);
        for (slot, version) in known() {
            buf.put_u16_le(u16::try_from(slot).expect("slots are below SLOT_COUNT"));
            put_number(buf, *version);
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
