//! The interface between a command and [direct insertions](super::insertion).

use core::ops::Range;

use crate::limits::PEEKED_PAGES_MAX;
use crate::value::Kind;

/// The size of the largest element. Its lengths must each take one byte in LEB128.
const SHORT_BYTES_MAX: usize = 0x7f;

/// The name, the key, and an element in two parts.
pub(super) const ARGUMENTS_MAX: usize = 4;

/// A sorted set has its order and its index.
pub(super) const MAPS_MAX: usize = 2;

type Encode = fn(&[u8], &[&[u8]], &mut [Entries; MAPS_MAX]) -> Option<()>;

/// Describes a command that can insert a single element. It must reply 1 if that is new and 0
/// otherwise, and its keyspace event must have the command's name.
#[derive(Debug)]
pub(super) struct Insertion {
    pub(super) kind: Kind,
    /// The class of its keyspace event.
    pub(super) class: u8,
    /// It writes to this many maps, from map 0 upwards. All others must be empty.
    pub(super) maps: usize,
    pub(super) if_present: IfPresent,
    /// Given the collection's header, adds one entry for each map. Returns `None` if the command
    /// may do anything else.
    pub(super) entries: Encode,
}

/// The treatment of an element that exists already.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum IfPresent {
    Keep,
    Replace,
    RunBuffered,
}

/// The elements of a batch for one map, encoded as the entries of a leaf.
#[derive(Default)]
pub(super) struct Entries {
    bytes: Vec<u8>,
    ranges: Vec<Range<usize>>,
}

impl Entries {
    /// Adds an element whose key consists of `prefix` and `name`, unless it is too large.
    #[inline]
    pub(super) fn push<const N: usize>(
        &mut self,
        prefix: [u8; N],
        name: &[u8],
        value: &[u8],
    ) -> Option<()> {
        if N + name.len() + value.len() > SHORT_BYTES_MAX {
            return None;
        }
        let (start, lengths) = (self.bytes.len(), [N + name.len(), value.len()]);
        self.bytes.extend_from_slice(&lengths.map(|len| len.to_le_bytes()[0]));
        self.bytes.extend_from_slice(&prefix);
        self.bytes.extend_from_slice(name);
        if !value.is_empty() {
            self.bytes.extend_from_slice(value);
        }
        self.ranges.push(start..self.bytes.len());
        Some(())
    }

    pub(super) fn clear(&mut self) {
        self.bytes.clear();
        self.ranges.clear();
        self.bytes.reserve(PEEKED_PAGES_MAX * SHORT_BYTES_MAX / 2);
        self.ranges.reserve(PEEKED_PAGES_MAX);
    }

    #[inline]
    pub(super) fn iter(&self) -> impl ExactSizeIterator<Item = &[u8]> {
        self.ranges.iter().map(|it| &self.bytes[it.clone()])
    }
}
