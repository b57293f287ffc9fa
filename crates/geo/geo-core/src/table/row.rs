//! A borrowed view of a key and its entry, packed or not.

use core::fmt;

use bytes::Bytes;

use crate::change::{Change, Entry, Key, Space};
use crate::stamp::{Stamp, Time};
use crate::table::delta::{Delta, Slot};
use crate::table::segment::{Location, Segment};

/// A key and its entry, borrowed from a [`Table`](crate::Table).
#[derive(Clone, Copy, Debug)]
pub struct Row<'a> {
    /// The key's space.
    pub space: Space,
    /// The key's name.
    pub name: &'a [u8],
    /// See [`Entry::stamp`].
    pub stamp: Stamp,
    /// See [`Entry::seen`].
    pub seen: Time,
    /// The value; `None` for a tombstone.
    pub value: Option<&'a [u8]>,
    pub(super) source: Source<'a>,
}

/// The location of a row.
#[derive(Clone, Copy)]
pub(super) enum Source<'a> {
    Change(&'a Change),
    Packed(&'a Segment, Location),
    Delta(&'a Delta, &'a Slot),
}

impl<'a> Row<'a> {
    /// The name, shared if possible and copied otherwise.
    #[must_use]
    pub fn to_name(&self) -> Bytes {
        match self.source {
            Source::Change(change) => change.key.name.clone(),
            // A slice would keep the whole segment in memory.
            Source::Packed(..) | Source::Delta(..) => Bytes::copy_from_slice(self.name),
        }
    }

    /// The value, shared if possible and copied otherwise.
    #[must_use]
    #[inline]
    pub fn to_value(&self) -> Option<Bytes> {
        match self.source {
            Source::Change(change) => change.entry.value.clone(),
            Source::Packed(..) | Source::Delta(..) => self.value.map(Bytes::copy_from_slice),
        }
    }

    /// An owned key.
    #[must_use]
    pub fn to_key(&self) -> Key {
        Key {
            space: self.space,
            name: self.to_name(),
        }
    }

    /// An owned entry.
    #[must_use]
    pub fn to_entry(&self) -> Entry {
        Entry {
            stamp: self.stamp,
            seen: self.seen,
            value: self.to_value(),
        }
    }

    /// An owned change.
    #[must_use]
    pub fn to_change(&self) -> Change {
        match self.source {
            Source::Change(change) => change.clone(),
            Source::Packed(..) | Source::Delta(..) => Change::new(self.to_key(), self.to_entry()),
        }
    }

    /// As [`Change::bytes`].
    #[must_use]
    #[inline]
    pub fn bytes(&self) -> usize {
        self.name.len() + self.value.map_or(0, <[u8]>::len) + 16
    }

    /// The change, which stays in memory as long as its segment, or its row in the delta.
    pub(crate) fn unpack(self) -> &'a Change {
        match self.source {
            Source::Change(change) => change,
            Source::Packed(segment, location) => segment.unpack(location),
            Source::Delta(_, slot) => slot.change.get_or_init(|| self.to_change()),
        }
    }

    pub(crate) fn has_entry_of(&self, other: &Self) -> bool {
        // Large values are shared, and need no comparison.
        let is_shared = (self.value.zip(other.value)).is_some_and(|(a, b)| core::ptr::eq(a, b));
        (self.stamp, self.seen) == (other.stamp, other.seen)
            && (is_shared || self.value == other.value)
    }
}

impl<'a> From<&'a Change> for Row<'a> {
    #[inline]
    fn from(change: &'a Change) -> Self {
        Self {
            space: change.key.space,
            name: &change.key.name,
            stamp: change.entry.stamp,
            seen: change.entry.seen,
            value: change.entry.value.as_deref(),
            source: Source::Change(change),
        }
    }
}

impl<'a> Source<'a> {
    #[inline]
    pub(super) fn row(self) -> Row<'a> {
        match self {
            Self::Change(change) => change.into(),
            Self::Packed(segment, location) => segment.row(location),
            Self::Delta(delta, slot) => delta.row(slot),
        }
    }

    /// Reads enough of the row to bring it into the cache.
    #[inline]
    pub(super) fn touch(self) -> u64 {
        match self {
            Self::Change(change) => {
                let first = change.key.name.first().copied().unwrap_or_default();
                u64::from(first) ^ change.entry.stamp.time.raw()
            }
            Self::Packed(segment, location) => segment.touch(location),
            Self::Delta(delta, slot) => delta.touch(slot),
        }
    }
}

impl fmt::Debug for Source<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Change(_) => "unpacked",
            Self::Packed(..) => "packed",
            Self::Delta(..) => "delta",
        })
    }
}
