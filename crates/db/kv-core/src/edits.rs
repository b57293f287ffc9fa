//! Writes that change a part of a record.

use core::ops::Range;

/// Changes to some bytes of a string.
#[derive(Clone, Copy, Debug)]
pub struct Patch<'a> {
    /// The new length, which is at least the old one. The string is padded with zeros.
    pub length: usize,
    /// Offsets, and the bytes to write there. They lie within `length`.
    pub parts: &'a [(usize, &'a [u8])],
}

impl Patch<'_> {
    /// Writes the parts into a string that has the new length.
    pub fn write(&self, value: &mut [u8]) {
        for (offset, bytes) in self.parts {
            value[*offset..][..bytes.len()].copy_from_slice(bytes);
        }
    }

    /// A patched copy of a string.
    #[must_use]
    pub fn applied_to(&self, old: &[u8]) -> Vec<u8> {
        let mut value = Vec::with_capacity(self.length);
        value.extend_from_slice(old);
        value.resize(self.length, 0);
        self.write(&mut value);
        value
    }
}

/// An edit of a collection's page.
#[derive(Clone, Debug)]
pub struct Splice<'a> {
    /// The new first bytes.
    pub front: [u8; 2],
    /// The bytes that are removed. They lie within the page, after `front`.
    pub range: Range<usize>,
    /// The bytes that replace them.
    pub bytes: &'a [u8],
}

impl Splice<'_> {
    /// Edits the page that begins at `offset` and ends with the buffer. If that must grow, it gets
    /// no spare capacity.
    #[inline]
    pub fn apply(&self, buffer: &mut Vec<u8>, offset: usize) {
        let (start, old_end) = (offset + self.range.start, offset + self.range.end);
        let (end, old_len) = (start + self.bytes.len(), buffer.len());
        if end != old_end {
            let len = old_len - old_end + end;
            buffer.reserve_exact(len.saturating_sub(old_len));
            buffer.resize(len.max(old_len), 0);
            buffer.copy_within(old_end..old_len, end);
            buffer.truncate(len);
        }
        buffer[start..end].copy_from_slice(self.bytes);
        buffer[offset..][..self.front.len()].copy_from_slice(&self.front);
    }

    /// An edited copy of a page.
    #[must_use]
    pub fn applied_to(&self, old: &[u8]) -> Vec<u8> {
        let mut page = Vec::with_capacity(old.len() + self.bytes.len());
        page.extend_from_slice(old);
        self.apply(&mut page, 0);
        page
    }
}
