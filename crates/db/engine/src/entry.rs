//! A record in memory: one allocation.
//!
//! ```text
//! flags u8 | key length u16 | key | stored value (header and value, as on disk)
//! ```
//!
//! With a young record's four-byte header that is 7 bytes beside key and value.
//!
//! A page of a collection grows and shrinks by one element at a time, so it is *padded* to one of a
//! few sizes. The length of the padding, a u16, then precedes the stored value.

use core::ops::Range;

use kv_core::layout::{HEADER_VERSION, header_len, put_header, split_value};
use kv_core::{Kind, Meta, Patch, Splice};

use crate::slim_bytes::SlimBytes;

/// Changed since the last cut, in an epoch of even number; odd epochs use the next bit.
pub(crate) const DIRTY_EVEN: u8 = 1;
/// Changed since the last cut, in an epoch of odd number.
pub(crate) const DIRTY_ODD: u8 = 2;
/// The key was deleted, but the disk may still have it.
pub(crate) const TOMBSTONE: u8 = 4;
/// The disk has, or is about to have, a record for this key.
pub(crate) const ON_DISK: u8 = 8;

/// The entry has padding. Only this module sees the bit.
const PADDED: u8 = 0x80;
const PADDING_FIELD: usize = size_of::<u16>();

const DIRTY: u8 = DIRTY_EVEN | DIRTY_ODD;
/// The bytes before the key.
const FRONT: usize = 3;

/// The header of a page without a deadline.
const PAGE_HEADER: [u8; 4] = [HEADER_VERSION, Kind::Page as u8, 0, 0];

const CACHE_LINE_BYTES: usize = 64;
/// The cache lines of an ordinary page and its key.
const PAGE_LINES_MAX: usize = 17;

/// An entry's memory overhead: its bucket in a hash table that is half to seven eighths full, and
/// the allocator's rounding up to [`SMALL_BYTES_MAX`].
pub(crate) const ENTRY_OVERHEAD_BYTES: usize = 40;
const SMALL_BYTES_MAX: usize = 128;

/// The rounding of larger allocations is mostly pages that are never touched.
const ROUNDING_BYTES_MAX: usize = 8 << 10;

/// A record or tombstone.
#[derive(Clone, Debug)]
pub(crate) struct Entry(SlimBytes);

impl Entry {
    /// A record.
    #[inline]
    pub(crate) fn record(flags: u8, key: &[u8], meta: Meta, value: &[u8]) -> Self {
        let len = Self::len_of(key, meta, value);
        if meta.kind == Kind::Page
            && let Some(size) = padded_size(len)
        {
            return Self::padded(size, flags, key, |bytes| {
                put_header(bytes, meta);
                bytes.extend_from_slice(value);
            });
        }
        let mut bytes = Vec::with_capacity(len);
        put_front(&mut bytes, flags, key);
        put_header(&mut bytes, meta);
        bytes.extend_from_slice(value);
        Self(bytes.into())
    }

    /// A record of `size` bytes, whose stored value `put_stored` appends.
    fn padded(size: usize, flags: u8, key: &[u8], put_stored: impl FnOnce(&mut Vec<u8>)) -> Self {
        let mut bytes = Vec::with_capacity(size);
        put_front(&mut bytes, flags | PADDED, key);
        bytes.extend_from_slice(&[0; PADDING_FIELD]);
        put_stored(&mut bytes);
        let end = bytes.len();
        bytes.resize(size, 0);
        let mut entry = Self(bytes.into());
        entry.set_end(end);
        entry
    }

    /// Moves the end of a padded entry's stored value.
    #[inline]
    fn set_end(&mut self, end: usize) {
        let padding = u16::try_from(self.0.len() - end).expect("only small entries are padded");
        let at = FRONT + self.key_len();
        self.0[at..at + PADDING_FIELD].copy_from_slice(&padding.to_le_bytes());
    }

    /// A record whose stored value is given.
    pub(crate) fn stored(flags: u8, key: &[u8], stored: &[u8]) -> Self {
        let mut bytes = Vec::with_capacity(FRONT + key.len() + stored.len());
        put_front(&mut bytes, flags, key);
        bytes.extend_from_slice(stored);
        Self(bytes.into())
    }

    /// A tombstone.
    pub(crate) fn tombstone(flags: u8, key: &[u8]) -> Self {
        Self::stored(flags | TOMBSTONE, key, &[])
    }

    /// The length of a record's bytes.
    #[inline]
    fn len_of(key: &[u8], meta: Meta, value: &[u8]) -> usize {
        FRONT + key.len() + header_len(meta) + value.len()
    }

    /// Overwrites the record in place if the new version needs the same size.
    #[inline]
    pub(crate) fn replace_in_place(&mut self, flags: u8, meta: Meta, value: &[u8]) -> bool {
        let mut start = FRONT + self.key_len();
        let mut len = start + header_len(meta) + value.len();
        if self.is_padded() {
            if meta.kind != Kind::Page || padded_size(len) != Some(self.0.len()) {
                return false;
            }
            (start, len) = (start + PADDING_FIELD, len + PADDING_FIELD);
            self.set_end(len);
        } else if len != self.0.len() {
            return false;
        }
        self.set_flags(flags);
        let (front, back) = self.0[..len].split_at_mut(len - value.len());
        put_header(&mut &mut front[start..], meta);
        back.copy_from_slice(value);
        true
    }

    /// Changes some bytes of a string. Returns false if the header's length would change.
    pub(crate) fn patch(&mut self, meta: Meta, patch: Patch<'_>) -> bool {
        let old_len = self.value().map(|(old, _)| header_len(old));
        if old_len != Some(header_len(meta)) || self.is_padded() {
            return false;
        }
        let start = FRONT + self.key_len();
        self.resize(start + header_len(meta) + patch.length);
        let (header, value) = self.0[start..].split_at_mut(header_len(meta));
        put_header(&mut &mut *header, meta);
        patch.write(value);
        true
    }

    /// The value of a page without a deadline.
    #[inline]
    pub(crate) fn page(&self) -> Option<&[u8]> {
        self.stored_value().strip_prefix(&PAGE_HEADER)
    }

    #[inline]
    pub(crate) fn page_mut(&mut self) -> Option<&mut [u8]> {
        let stored = self.stored_range();
        let (header, page) = self.0[stored].split_first_chunk_mut()?;
        (*header == PAGE_HEADER).then_some(page)
    }

    /// Edits a [`Self::page`], and returns false for any other entry. It moves only if it outgrows
    /// its padding, or is left with more padding than data.
    #[inline]
    pub(crate) fn splice(&mut self, splice: &Splice<'_>) -> bool {
        let (stored, is_padded, bytes) = (self.stored_range(), self.is_padded(), &mut *self.0);
        let Some(old) = bytes[stored.clone()].strip_prefix(&PAGE_HEADER) else {
            return false;
        };
        let (old_len, start, size) = (old.len(), splice.range.start, bytes.len());
        let end = stored.end + splice.bytes.len() - splice.range.len();
        let page = &mut bytes[stored.end - old_len..];
        if end != stored.end {
            if !is_padded || !(size / 2..=size).contains(&end) {
                self.splice_into_copy(old_len, splice);
                return true;
            }
            page.copy_within(splice.range.end..old_len, start + splice.bytes.len());
        }
        page[start..][..splice.bytes.len()].copy_from_slice(splice.bytes);
        page[..splice.front.len()].copy_from_slice(&splice.front);
        if end != stored.end {
            self.set_end(end);
        }
        true
    }

    #[inline(never)]
    fn splice_into_copy(&mut self, value_len: usize, splice: &Splice<'_>) {
        let (key, stored) = (self.key(), self.stored_value());
        let (header, page) = stored.split_at(stored.len() - value_len);
        let before = &page[splice.front.len()..splice.range.start];
        let parts = [header, &splice.front, before, splice.bytes, &page[splice.range.end..]];
        let len = FRONT + key.len() + parts.iter().map(|part| part.len()).sum::<usize>();
        *self = match padded_size(len) {
            Some(size) => Self::padded(size, self.flags(), key, |bytes| {
                parts.iter().for_each(|part| bytes.extend_from_slice(part));
            }),
            None => Self::stored(self.flags(), key, &parts.concat()),
        };
    }

    /// Prefetches all cache lines of a page, so that the misses overlap.
    #[inline]
    pub(crate) fn prefetch_page(&self) {
        prefetch_lines(&self.0);
    }

    /// Prefetches the line with its key.
    #[inline]
    pub(crate) fn prefetch_front(&self) {
        prefetch(&self.0[0]);
    }

    /// Truncates the bytes or pads them with zeros.
    fn resize(&mut self, len: usize) {
        self.0.edit(|bytes| {
            bytes.reserve_exact(len.saturating_sub(bytes.len()));
            bytes.resize(len, 0);
        });
    }

    #[inline]
    pub(crate) fn flags(&self) -> u8 {
        self.0[0] & !PADDED
    }

    #[inline]
    fn is_padded(&self) -> bool {
        self.0[0] & PADDED != 0
    }

    /// Its total size.
    #[inline]
    pub(crate) fn len(&self) -> usize {
        self.0.len()
    }

    /// Reads the first and the last byte.
    #[inline]
    pub(crate) fn touch(&self) -> u8 {
        self.0[0].wrapping_add(self.0[self.0.len() - 1])
    }

    pub(crate) fn set_flags(&mut self, flags: u8) {
        self.0[0] = self.0[0] & PADDED | flags;
    }

    /// Whether it differs from what is on disk.
    pub(crate) fn is_dirty(&self) -> bool {
        self.flags() & DIRTY != 0
    }

    pub(crate) fn is_tombstone(&self) -> bool {
        self.flags() & TOMBSTONE != 0
    }

    #[inline]
    fn key_len(&self) -> usize {
        let front = &self.0[..FRONT];
        usize::from(u16::from_le_bytes([front[1], front[2]]))
    }

    #[inline]
    pub(crate) fn key(&self) -> &[u8] {
        &self.0[FRONT..FRONT + self.key_len()]
    }

    /// Header and value as on disk; empty for a tombstone.
    #[inline]
    pub(crate) fn stored_value(&self) -> &[u8] {
        &self.0[self.stored_range()]
    }

    #[expect(clippy::inline_always, reason = "its callers read the same fields")]
    #[inline(always)]
    fn stored_range(&self) -> Range<usize> {
        let (start, bytes) = (FRONT + self.key_len(), &*self.0);
        if bytes[0] & PADDED == 0 {
            return start..bytes.len();
        }
        let padding = &bytes[start..start + PADDING_FIELD];
        let padding = u16::from_le_bytes([padding[0], padding[1]]);
        start + PADDING_FIELD..bytes.len() - usize::from(padding)
    }

    /// The record; `None` for a tombstone.
    #[inline]
    pub(crate) fn value(&self) -> Option<(Meta, &[u8])> {
        if self.is_tombstone() {
            return None;
        }
        Some(split_value(self.stored_value()).expect("entries are made with a valid header"))
    }

    /// Its memory usage.
    pub(crate) fn memory_bytes(&self) -> u64 {
        (allocated_bytes(self.0.len()) + ENTRY_OVERHEAD_BYTES) as u64
    }
}

/// Rounds up to a size class of mimalloc, which has four for each power of two.
#[inline]
fn allocated_bytes(len: usize) -> usize {
    if len <= SMALL_BYTES_MAX {
        return len;
    }
    let mask = (len.next_power_of_two() / 8).min(ROUNDING_BYTES_MAX) - 1;
    (len + mask) & !mask
}

/// The size of a page's entry that would have `len` bytes without padding; `None` if it gets none.
///
/// These are size classes of the allocator. A page moves twice between two splits.
#[inline]
const fn padded_size(len: usize) -> Option<usize> {
    match len + PADDING_FIELD {
        len @ 129..=512 => Some(len.next_multiple_of(128)),
        len @ 513..=1_280 => Some(len.next_multiple_of(256)),
        _ => None,
    }
}

/// Prefetches as many bytes as an ordinary page has.
#[inline]
pub(crate) fn prefetch_lines(bytes: &[u8]) {
    let (lines, _) = bytes.as_chunks::<CACHE_LINE_BYTES>();
    for line in &lines[..lines.len().min(PAGE_LINES_MAX)] {
        prefetch(&line[CACHE_LINE_BYTES - 1]);
    }
    bytes.last().into_iter().for_each(prefetch);
}

/// Prefetches a cache line. Unlike a load, this does not stall later instructions.
#[inline]
fn prefetch(byte: &u8) {
    #[cfg(target_arch = "x86_64")]
    #[expect(unsafe_code, reason = "the instruction is only reachable through an intrinsic")]
    // SAFETY: every x86-64 CPU has SSE, and a prefetch has no effect on the program's state.
    unsafe {
        use core::arch::x86_64::{_MM_HINT_T0, _mm_prefetch};
        _mm_prefetch::<_MM_HINT_T0>(core::ptr::from_ref(byte).cast());
    }
    #[cfg(not(target_arch = "x86_64"))]
    std::hint::black_box(*byte);
}

fn put_front(bytes: &mut Vec<u8>, flags: u8, key: &[u8]) {
    let length = u16::try_from(key.len()).expect("KEY_BYTES_MAX is below 64 KiB");
    bytes.push(flags);
    bytes.extend_from_slice(&length.to_le_bytes());
    bytes.extend_from_slice(key);
}

#[cfg(test)]
mod tests {
    use stdx::Prng;

    use super::*;

    #[test]
    fn memory_is_counted_in_size_classes() {
        let lengths = [100, 129, 1_024, 1_025, 1_280, (1 << 20) + 1];
        assert_eq!(lengths.map(allocated_bytes), [100, 160, 1_024, 1_280, 1_280, 1_032 << 10]);
        assert!((0..200_000).map(allocated_bytes).is_sorted());
    }

    #[test]
    fn a_page_keeps_its_bytes_and_flags_through_every_size() {
        let (kind, version, expires_ms) = (Kind::Page, 0, 0);
        let meta = Meta { kind, version, expires_ms };
        for seed in 0..8 {
            let (mut prng, mut page) = (Prng::from_seed(seed), vec![0, 0]);
            let mut entry = Entry::record(ON_DISK, b"key", meta, &page);
            let mut moves = 0;
            for step in 0..600_u32 {
                let (added, removed) = if step / 150 % 2 == 0 { (40, 10) } else { (10, 40) };
                let start = 2 + prng.index(page.len() - 1);
                let range = start..page.len().min(start + prng.index(removed));
                let bytes = &vec![step.to_le_bytes()[0]; prng.index(added)];
                let splice = Splice { front: [1, step.to_le_bytes()[0]], range, bytes };
                let (old_len, old_size) = (page.len(), entry.len());
                page = splice.applied_to(&page);
                match prng.below(20) {
                    0 if entry.replace_in_place(ON_DISK, meta, &page) => {}
                    0 => entry = Entry::record(ON_DISK, b"key", meta, &page),
                    _ => assert!(entry.splice(&splice)),
                }
                entry.set_flags(entry.flags());
                assert_eq!((entry.key(), entry.flags()), (&b"key"[..], ON_DISK));
                assert_eq!(entry.value(), Some((meta, &page[..])), "seed {seed}");
                assert!(entry.len() <= 2 * (page.len() + 16));
                moves += u32::from(entry.len() != old_size && (150..1_200).contains(&old_len));
            }
            assert!(moves < 60, "seed {seed}: {moves}");
        }
    }
}
