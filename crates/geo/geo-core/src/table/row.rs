//! A borrowed view of a key and its entry, packed or not.

use core::fmt;

use bytes::Bytes;

use crate::change::{Change, Entry, Key, Space, Write};
use crate::stamp::{Stamp, Time};
use crate::table::delta::{Delta, Slot};
use crate::table::segment::Segment;

/// A key and its entry, borrowed from a [`Table`](crate::Table) or a [`Change`].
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
    /// A change with an allocation of its own.
    Change(&'a Change),
    /// A change in a block.
    Block(&'a Change),
    /// A segment's record, by its ordinal.
    Packed(&'a Segment, u16),
    Delta(&'a Delta, &'a Slot),
    /// The row is about to be copied, and is never unpacked.
    Borrowed,
}

impl<'a> Row<'a> {
    /// A row that is being written.
    #[inline]
    pub(crate) const fn borrowed(
        (space, name): (Space, &'a [u8]),
        (stamp, seen): (Stamp, Time),
        value: Option<&'a [u8]>,
    ) -> Self {
        Self { space, name, stamp, seen, value, source: Source::Borrowed }
    }

    /// The row of a change that has an allocation of its own.
    #[inline]
    pub(crate) fn of_write(write: &'a Write, change: &'a Change) -> Self {
        Self {
            space: write.key.space,
            name: &write.key.name,
            stamp: write.entry.stamp,
            seen: write.entry.seen,
            value: write.entry.value.as_deref(),
            source: Source::Change(change),
        }
    }

    /// The name, shared if possible and copied otherwise.
    #[must_use]
    pub fn to_name(&self) -> Bytes {
        match self.source {
            Source::Change(change) => change.key.name.clone(),
            // A slice would keep the whole segment in memory.
            _ => Bytes::copy_from_slice(self.name),
        }
    }

    /// The value, shared if possible and copied otherwise.
    #[must_use]
    #[inline]
    pub fn to_value(&self) -> Option<Bytes> {
        match self.source {
            Source::Change(change) => change.entry.value.clone(),
            _ => self.value.map(Bytes::copy_from_slice),
        }
    }

    /// An owned key.
    #[must_use]
    pub fn to_key(&self) -> Key {
        Key { space: self.space, name: self.to_name() }
    }

    /// An owned entry.
    #[must_use]
    pub fn to_entry(&self) -> Entry {
        Entry { stamp: self.stamp, seen: self.seen, value: self.to_value() }
    }

    /// An owned change.
    #[must_use]
    pub fn to_change(&self) -> Change {
        match self.source {
            Source::Change(change) => change.clone(),
            _ => Change::new(self.to_key(), self.to_entry()),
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
            Source::Change(change) | Source::Block(change) => change,
            Source::Packed(segment, ordinal) => segment.unpack(ordinal),
            Source::Delta(_, slot) => slot.change.get_or_init(|| Box::new(self.to_change())),
            Source::Borrowed => unreachable!("no table has such a row"),
        }
    }

    /// Whether it is a tombstone with the stamp of the expired write that it has replaced. Version
    /// vectors do not tell the two apart.
    pub(crate) fn is_eviction(&self) -> bool {
        self.value.is_none() && self.seen == self.stamp.time && self.space != Space::Region
    }

    /// Whether it is not the store's metadata. A hub stamps that before it has compared its clock
    /// with any other, so those stamps must not advance the clocks that stamp data.
    #[inline]
    pub(crate) fn is_data(&self) -> bool {
        self.space != Space::Region
    }

    pub(crate) fn has_entry_of(&self, other: &Self) -> bool {
        // Large values are shared, and need no comparison.
        let is_shared = self.value.zip(other.value).is_some_and(|(a, b)| core::ptr::eq(a, b));
        (self.stamp, self.seen) == (other.stamp, other.seen)
            && (is_shared || self.value == other.value)
    }
}

impl<'a> From<&'a Change> for Row<'a> {
    #[inline]
    fn from(change: &'a Change) -> Self {
        change.row()
    }
}

impl<'a> Source<'a> {
    #[inline]
    pub(super) fn row(self) -> Row<'a> {
        match self {
            Self::Change(change) | Self::Block(change) => change.row(),
            Self::Packed(segment, ordinal) => segment.row(ordinal),
            Self::Delta(delta, slot) => delta.row(slot),
            Self::Borrowed => unreachable!("no table has such a row"),
        }
    }

    /// Prefetches a table's record.
    #[inline]
    pub(super) fn prefetch(self) {
        match self {
            Self::Packed(segment, ordinal) => segment.prefetch(ordinal),
            Self::Delta(delta, slot) => delta.prefetch(slot),
            Self::Change(_) | Self::Block(_) | Self::Borrowed => {}
        }
    }
}

impl fmt::Debug for Source<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Change(_) => "unpacked",
            Self::Block(_) => "block",
            Self::Packed(..) => "packed",
            Self::Delta(..) => "delta",
            Self::Borrowed => "borrowed",
        })
    }
}
