//! Long leaves: those whose only element exceeds a record.
//!
//! ```text
//! page number    count of pieces << 48 | page number of the first piece
//! piece          an empty leaf | the next bytes of the long one
//! ```
//!
//! The pieces are ordinary pages with consecutive numbers, so whatever copies, moves or frees pages
//! need not know them. The parent's entry names them all, so a leaf is freed without being read. A
//! long leaf is never edited: it is written once, and its neighbours get leaves of their own.

use core::ops::Range;

use crate::limits::VALUE_BYTES_MAX;

const COUNT_SHIFT: u32 = 48;

/// A piece is one step of a staged commit.
const PIECE_BYTES: usize = 1 << 20;

/// The start of every piece.
const EMPTY_LEAF: [u8; 2] = [0, 0];

#[inline]
pub(super) const fn is_long(page: u64) -> bool {
    page >> COUNT_SHIFT != 0
}

/// The numbers of the records that store a page.
pub(super) fn records_of(page: u64) -> Range<u64> {
    let first = page & ((1 << COUNT_SHIFT) - 1);
    first..first + (page >> COUNT_SHIFT).max(1)
}

/// The page number for a node of this length, if it is long.
pub(super) fn number(first: u64, node_bytes: usize) -> Option<u64> {
    let count = node_bytes.div_ceil(PIECE_BYTES) as u64;
    (node_bytes > VALUE_BYTES_MAX).then_some(count << COUNT_SHIFT | first)
}

/// The values of the records that store a long leaf.
pub(super) fn pieces(leaf: &[u8]) -> impl Iterator<Item = Vec<u8>> {
    leaf.chunks(PIECE_BYTES).map(|bytes| [&EMPTY_LEAF, bytes].concat())
}

/// The bytes of a long leaf in one of its records.
pub(super) fn content(piece: &[u8]) -> Option<&[u8]> {
    piece.strip_prefix(&EMPTY_LEAF)
}
