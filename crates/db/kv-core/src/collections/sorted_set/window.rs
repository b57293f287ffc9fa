//! The header of a sorted set, which lets a pop leave the index unchanged.
//!
//! ```text
//! sweep cursor, 4 bytes | length of the floor u8 | floor | ceiling
//! ```
//!
//! The *window* is the open interval between two keys of the order: the *floor*, which was last
//! popped from the front, and the *ceiling*, last popped from the back. An empty one is no bound.
//! An index entry outside the window is stale, unless it has a [`MARK`] after its score because it
//! was written there. The window only shrinks, and only over removed members, so a member has the
//! mark exactly if it is outside.

use core::cmp::Ordering;

use smallvec::SmallVec;

use crate::collections::Direction;
use crate::collections::cursor::prefixed;

/// Longer members leave the index at once, so that stale entries and the header stay small. With
/// its hash, a member of this length is shorter than a separator, which the sweep relies on.
const MEMBER_BYTES_MAX: usize = 59;

const SCORE_BYTES: usize = 8;
const MARK: u8 = 1;
const FIXED_BYTES: usize = 5;

#[derive(Clone, Copy, Default)]
pub(super) struct Window<'h> {
    /// The hash at which the sweep of the index continues.
    pub(super) cursor: [u8; 4],
    floor: &'h [u8],
    ceiling: &'h [u8],
}

impl<'h> Window<'h> {
    /// An empty header has no bounds.
    #[inline]
    pub(super) fn decode(header: &'h [u8]) -> Self {
        let decode = || {
            let ([cursor @ .., len], bounds) = header.split_first_chunk::<FIXED_BYTES>()?;
            let (floor, ceiling) = bounds.split_at_checked(usize::from(*len))?;
            Some(Self { cursor: *cursor, floor, ceiling })
        };
        decode().unwrap_or_default()
    }

    #[inline]
    pub(super) fn encode(self) -> SmallVec<[u8; 64]> {
        let ([a, b, c, d], [len, ..]) = (self.cursor, self.floor.len().to_le_bytes());
        let header = prefixed(&[a, b, c, d, len], self.floor);
        match self.ceiling {
            [] => header,
            ceiling => prefixed(&header, ceiling),
        }
    }

    /// Returns true if a key of the order may become a bound.
    #[inline]
    pub(super) fn admits(self, key: &[u8]) -> bool {
        let parts = key.split_first_chunk();
        parts.is_some_and(|(score, it)| it.len() <= MEMBER_BYTES_MAX && self.contains(*score, it))
    }

    /// The window after the members up to a key were removed from an end.
    pub(super) const fn narrowed(mut self, end: Direction, key: &'h [u8]) -> Self {
        match end {
            Direction::Forward => self.floor = key,
            Direction::Backward => self.ceiling = key,
        }
        self
    }

    /// The value of a member in the index.
    #[inline]
    pub(super) fn value(self, score: [u8; SCORE_BYTES], member: &[u8]) -> SmallVec<[u8; 16]> {
        let mut value = [MARK; 16];
        value[..SCORE_BYTES].copy_from_slice(&score);
        let is_marked = !self.contains(score, member);
        SmallVec::from_buf_and_len(value, SCORE_BYTES + usize::from(is_marked))
    }

    /// Returns true for the index entry of a popped member.
    #[inline]
    pub(super) fn is_stale(self, member: &[u8], value: &[u8]) -> bool {
        value.try_into().is_ok_and(|score| !self.contains(score, member))
    }

    #[inline]
    fn contains(self, score: [u8; SCORE_BYTES], member: &[u8]) -> bool {
        let is = |side, bound: &[u8]| {
            bound.split_first_chunk().is_none_or(|(other, name)| {
                (u64::from_be_bytes(score), member).cmp(&(u64::from_be_bytes(*other), name)) == side
            })
        };
        is(Ordering::Greater, self.floor) && is(Ordering::Less, self.ceiling)
    }
}
