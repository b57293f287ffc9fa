//! An array with an element per hash slot, allocated in pages on first write.
//!
//! One of a thousand groups has 16 slots. Flat arrays of tables and counts would cost it 640 KiB.

use kv_core::SLOT_COUNT;

const PAGE_SLOTS: usize = 64;
const PAGE_COUNT: usize = SLOT_COUNT as usize / PAGE_SLOTS;

/// The page table is inline, so a look-up follows one pointer, as in a vector.
#[derive(Debug)]
pub(crate) struct PerSlot<T> {
    pages: [Option<Box<[T; PAGE_SLOTS]>>; PAGE_COUNT],
}

impl<T: Default> PerSlot<T> {
    /// `None` stands for the default value, also for a slot that does not exist.
    #[inline]
    pub(crate) fn get(&self, slot: u16) -> Option<&T> {
        let page = self.pages.get(usize::from(slot) / PAGE_SLOTS)?.as_ref()?;
        Some(&page[usize::from(slot) % PAGE_SLOTS])
    }

    #[inline]
    pub(crate) fn get_mut(&mut self, slot: u16) -> &mut T {
        let page = self.pages[usize::from(slot) / PAGE_SLOTS].get_or_insert_with(new_page);
        &mut page[usize::from(slot) % PAGE_SLOTS]
    }

    /// The allocated elements, in the order of their slots.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (u16, &T)> {
        let pages = (0_u16..).step_by(PAGE_SLOTS).zip(&self.pages);
        let pages = pages.filter_map(|(first, page)| Some((first, page.as_ref()?)));
        pages.flat_map(|(first, page)| (first..).zip(page.iter()))
    }
}

impl<T> Default for PerSlot<T> {
    fn default() -> Self {
        Self { pages: [const { None }; PAGE_COUNT] }
    }
}

#[cold]
fn new_page<T: Default>() -> Box<[T; PAGE_SLOTS]> {
    Box::new(core::array::from_fn(|_| T::default()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_written_pages_exist() {
        let mut counts = PerSlot::<u8>::default();
        (*counts.get_mut(65), *counts.get_mut(SLOT_COUNT - 1)) = (1, 2);
        let read = [0, 64, 65, SLOT_COUNT].map(|slot| counts.get(slot).copied());
        assert_eq!(read, [None, Some(0), Some(1), None]);
        assert_eq!(counts.iter().count(), 2 * PAGE_SLOTS);
        let written: Vec<_> = counts.iter().filter(|(_, count)| **count > 0).collect();
        assert_eq!(written, [(65, &1), (SLOT_COUNT - 1, &2)]);
    }
}
