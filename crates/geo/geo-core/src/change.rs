//! Last-writer-wins registers: keys, entries and the merge order.

use core::fmt;
use core::ops::Deref;
use std::sync::Arc;

use bytes::Bytes;

use crate::stamp::{Stamp, Time};
use crate::table::{Block, Position, Row, prefetch};

/// The longest key, in bytes.
pub const KEY_BYTES_MAX: usize = 64 << 10;
/// The longest value, in bytes.
pub const VALUE_BYTES_MAX: usize = 1 << 20;

/// A namespace of keys: the counter `x` is unrelated to the value `x`.
#[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub enum Space {
    /// Plain values.
    Value,
    /// One writer's part of a counter.
    Count,
    /// A member of a set.
    Member,
    /// One region's part of an account.
    Account,
    /// A region's request for coins, and other auxiliary records.
    Wish,
    /// A region's address, and other metadata of the store.
    Region,
}

impl Space {
    /// Every space, in the order of their numbers.
    pub const ALL: [Self; 6] =
        [Self::Value, Self::Count, Self::Member, Self::Account, Self::Wish, Self::Region];

    /// Its number, in memory and on the wire.
    #[must_use]
    pub const fn number(self) -> usize {
        self as usize
    }
}

/// A name in a space.
#[derive(Clone, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub struct Key {
    /// The space.
    pub space: Space,
    /// The key.
    pub name: Bytes,
}

/// The state of a last-writer-wins register.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Entry {
    /// The stamp of the write that produced it.
    pub stamp: Stamp,
    /// The time of the entry that the writer replaced. Beating a later entry than that is a
    /// conflict.
    pub seen: Time,
    /// The value; `None` once it was deleted.
    pub value: Option<Bytes>,
}

impl Entry {
    /// Whether it wins against `other` in a merge.
    ///
    /// The later stamp wins. Equal stamps normally have equal values; to make the order total, a
    /// tombstone wins then, and otherwise the larger value.
    #[must_use]
    pub fn beats(&self, other: &Self) -> bool {
        let order = self
            .stamp
            .cmp(&other.stamp)
            .then_with(|| self.value.is_none().cmp(&other.value.is_none()))
            .then_with(|| self.value.cmp(&other.value));
        order.is_gt()
    }

    /// Whether the two writes were concurrent and have different values.
    #[must_use]
    pub fn conflicts(&self, loser: &Self) -> bool {
        self.seen < loser.stamp.time
            && self.stamp.origin != loser.stamp.origin
            && self.value != loser.value
    }
}

/// A key and its entry. Clones share one allocation, so a process holds each write once, however
/// many actors have it.
#[derive(Clone)]
pub struct Change(Storage);

#[derive(Clone)]
enum Storage {
    Own(Arc<Write>),
    /// See [`WriteBuffer`](crate::WriteBuffer).
    Block(Arc<Block>, Position),
}

/// The contents of a [`Change`].
#[derive(Debug, Eq, PartialEq)]
pub struct Write {
    /// The key.
    pub key: Key,
    /// Its entry.
    pub entry: Entry,
}

impl Change {
    /// Pairs a key with its entry.
    #[must_use]
    pub fn new(key: Key, entry: Entry) -> Self {
        Self(Storage::Own(Arc::new(Write { key, entry })))
    }

    pub(crate) const fn in_block(block: Arc<Block>, position: Position) -> Self {
        Self(Storage::Block(block, position))
    }

    /// Its key and entry. Unlike dereferencing, this never allocates.
    #[must_use]
    #[inline(always)]
    pub fn row(&self) -> Row<'_> {
        match &self.0 {
            Storage::Own(write) => Row::of_write(write, self),
            Storage::Block(block, position) => block.row_of(*position, self),
        }
    }

    /// Prefetches it into the CPU cache.
    #[inline]
    pub(crate) fn prefetch(&self) {
        match &self.0 {
            Storage::Own(write) => prefetch(Arc::as_ptr(write)),
            Storage::Block(block, position) => block.prefetch(*position),
        }
    }

    /// Applies a correction to a copy of the entry, and keeps the copy if it returns true.
    pub(crate) fn correct(&mut self, correction: impl FnOnce(&mut Entry) -> bool) -> bool {
        let mut entry = self.row().to_entry();
        let was_wrong = correction(&mut entry);
        if was_wrong {
            *self = Self::new(self.row().to_key(), entry);
        }
        was_wrong
    }

    /// Its approximate encoded size.
    #[must_use]
    #[inline]
    pub fn bytes(&self) -> usize {
        self.row().bytes()
    }
}

impl Deref for Change {
    type Target = Write;

    #[inline]
    fn deref(&self) -> &Write {
        match &self.0 {
            Storage::Own(write) => write,
            Storage::Block(block, position) => block.unpack(*position),
        }
    }
}

impl PartialEq for Change {
    fn eq(&self, other: &Self) -> bool {
        let (left, right) = (self.row(), other.row());
        (left.space, left.name) == (right.space, right.name) && left.has_entry_of(&right)
    }
}

impl Eq for Change {}

impl fmt::Debug for Change {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Change").field(&**self).finish()
    }
}
