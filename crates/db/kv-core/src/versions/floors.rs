//! One version for each hash slot, which only rises.

use bytes::{BufMut, BytesMut};

use crate::slot::SLOT_COUNT;
use crate::wire::{DecodeError, put_number, take_number, take_slot};

/// Floors are allocated for this many slots at a time. One of a thousand groups has 16 slots, and a
/// flat array would cost it up to 128 KiB.
const PAGE_SLOTS: u16 = 64;

type Page = [u64; PAGE_SLOTS as usize];

#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub(super) struct Floors {
    /// The floor that all slots share.
    base: u64,
    /// Each slot's own floor. A page exists only if it has one above 0.
    pages: Vec<Option<Box<Page>>>,
}

impl Floors {
    /// The same floor for all slots.
    pub(super) const fn flat(base: u64) -> Self {
        Self { base, pages: Vec::new() }
    }

    #[inline]
    pub(super) fn of(&self, slot: u16) -> u64 {
        let page = self.pages.get(usize::from(slot / PAGE_SLOTS));
        let page = page.and_then(Option::as_ref);
        page.map_or(0, |page| page[usize::from(slot % PAGE_SLOTS)]).max(self.base)
    }

    /// The sum of all slots' floors, which wraps.
    pub(super) fn sum(&self) -> u64 {
        let above = self.known().map(|(_, it)| it.saturating_sub(self.base));
        above.fold(self.base.wrapping_mul(SLOT_COUNT.into()), u64::wrapping_add)
    }

    pub(super) fn highest(&self) -> u64 {
        self.known().map(|(_, version)| version).fold(self.base, u64::max)
    }

    /// Raises a slot's floor to at least `version`.
    pub(super) fn raise(&mut self, slot: u16, version: u64) {
        if version == 0 {
            return;
        }
        let nth = usize::from(slot / PAGE_SLOTS);
        if self.pages.len() <= nth {
            self.pages.resize(nth + 1, None);
        }
        let page = self.pages[nth].get_or_insert_with(|| Box::new([0; _]));
        let floor = &mut page[usize::from(slot % PAGE_SLOTS)];
        *floor = version.max(*floor);
    }

    /// Raises all floors by the same amount.
    pub(super) fn lift(&mut self, by: u64) {
        self.base += by;
        for version in self.pages.iter_mut().flatten().flat_map(|it| &mut **it) {
            *version += if *version == 0 { 0 } else { by };
        }
    }

    /// The slots that have a floor of their own, in order, each with that floor.
    pub(super) fn known(&self) -> impl Iterator<Item = (u16, u64)> {
        let pages = (0..SLOT_COUNT).step_by(PAGE_SLOTS.into()).zip(&self.pages);
        let pages = pages.filter_map(|(first, page)| Some((first, page.as_deref()?)));
        let slots = pages.flat_map(|(first, page)| (first..).zip(page.iter().copied()));
        slots.filter(|(_, version)| *version > 0)
    }

    /// Appends the binary form: base, a count, and slot and version of each that has one.
    pub(super) fn encode(&self, buf: &mut BytesMut) {
        put_number(buf, self.base);
        put_number(buf, self.known().count() as u64);
        for (slot, version) in self.known() {
            buf.put_u16_le(slot);
            put_number(buf, version);
        }
    }

    /// Reads what [`Self::encode`] wrote.
    pub(super) fn decode(input: &mut &[u8]) -> Result<Self, DecodeError> {
        let mut floors = Self::flat(take_number(input, "a version")?);
        for _ in 0..take_number(input, "slots")? {
            floors.raise(take_slot(input)?, take_number(input, "a version")?);
        }
        Ok(floors)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_pages_with_a_floor_are_allocated() {
        let mut floors = Floors::default();
        for (slot, version) in [(SLOT_COUNT - 1, 7), (64, 3), (64, 2), (200, 0)] {
            floors.raise(slot, version);
        }
        assert_eq!(floors.pages.iter().flatten().count(), 2);
        let found = [0, 63, 64, 65, 200, SLOT_COUNT - 1].map(|slot| floors.of(slot));
        assert_eq!(found, [0, 0, 3, 0, 0, 7]);
        assert_eq!((floors.sum(), floors.highest()), (10, 7));
        let mut bytes = BytesMut::new();
        floors.encode(&mut bytes);
        assert_eq!(bytes[..], [0, 2, 64, 0, 3, 0xff, 0x3f, 7]);
        assert_eq!(Floors::decode(&mut &bytes[..]).unwrap(), floors);
    }
}
