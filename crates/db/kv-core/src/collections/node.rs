//! A node of a tree, in the form in which it is stored.
//!
//! ```text
//! node    level u8 | count u8 | entries
//! entry   key length | value length | key | value
//! ```
//!
//! A leaf has level 0, and its entries are elements. The entry of an inner node is a [`Child`].
//! Nodes are small, so they are searched linearly and need no offset table.

use core::ops::Range;

use smallvec::SmallVec;

use crate::layout::{put_varint, split_varint};

/// A node with more bytes or entries is split. Only a single element can exceed the bytes.
pub(super) const NODE_BYTES_MAX: usize = 1_024;
const NODE_ENTRIES_MAX: usize = 64;

/// An inner node keeps only so many bytes of a child's first key, so that long keys do not reduce
/// the fan-out. A search that they cannot decide reads the key from its leaf.
pub(super) const SEPARATOR_BYTES_MAX: usize = 64;

const FRONT: usize = 2;

/// Spare capacity of a copied node, so that a typical insertion does not reallocate.
const SPARE_BYTES: usize = 64;

/// A borrowed node. Malformed entries end it early.
#[derive(Clone, Copy, Debug)]
pub(super) struct NodeRef<'n>(pub(super) &'n [u8]);

/// An owned node.
#[derive(Clone, Debug)]
pub(super) struct Node(Vec<u8>);

/// A subtree as its parent describes it.
#[derive(Clone, Copy, Debug)]
pub(super) struct Child {
    pub(super) page: u64,
    /// The number of its elements.
    pub(super) len: u64,
}

/// The place at which an overfull node is split.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Cut {
    Middle,
    /// Behind the first entry or before the last, so that a queue or a log fills its nodes.
    Front,
    Back,
}

#[inline]
fn take_entry<'n>(rest: &mut &'n [u8]) -> Option<(&'n [u8], &'n [u8])> {
    let (key_len, tail) = split_varint(rest)?;
    let (value_len, tail) = split_varint(tail)?;
    let (key, tail) = tail.split_at_checked(usize::try_from(key_len).ok()?)?;
    let (value, tail) = tail.split_at_checked(usize::try_from(value_len).ok()?)?;
    *rest = tail;
    Some((key, value))
}

impl<'n> NodeRef<'n> {
    pub(super) fn level(self) -> u8 {
        self.0.first().copied().unwrap_or(0)
    }

    pub(super) fn count(self) -> usize {
        self.0.get(1).copied().map_or(0, usize::from)
    }

    fn body(self) -> &'n [u8] {
        self.0.get(FRONT..).unwrap_or_default()
    }

    pub(super) fn entries(self) -> impl Iterator<Item = (&'n [u8], &'n [u8])> {
        let mut rest = self.body();
        core::iter::from_fn(move || take_entry(&mut rest))
    }

    /// The separators and children of an inner node; nothing for a leaf.
    pub(super) fn children(self) -> impl Iterator<Item = (&'n [u8], Child)> {
        let mut rest = if self.level() == 0 { &[] } else { self.body() };
        core::iter::from_fn(move || {
            let (separator, value) = take_entry(&mut rest)?;
            let (page, value) = split_varint(value)?;
            let (len, _) = split_varint(value)?;
            Some((separator, Child { page, len }))
        })
    }

    /// The number of elements in its subtree.
    pub(super) fn len(self) -> u64 {
        match self.level() {
            0 => self.count() as u64,
            _ => (self.children()).fold(0, |sum, (_, child)| sum.saturating_add(child.len)),
        }
    }

    pub(super) fn is_overfull(self) -> bool {
        self.0.len() > NODE_BYTES_MAX || self.count() > NODE_ENTRIES_MAX
    }

    pub(super) fn is_underfull(self) -> bool {
        self.0.len() < NODE_BYTES_MAX / 4 && self.count() < NODE_ENTRIES_MAX / 4
    }

    pub(super) fn fits_with(self, other: NodeRef<'_>) -> bool {
        self.0.len() + other.body().len() <= NODE_BYTES_MAX
            && self.count() + other.count() <= NODE_ENTRIES_MAX
    }

    /// The offset of the entry that is `entries` behind the one at `offset`.
    fn skip(self, offset: usize, entries: usize) -> usize {
        let mut rest = &self.0[offset..];
        for _ in 0..entries {
            take_entry(&mut rest);
        }
        self.0.len() - rest.len()
    }
}

impl Node {
    pub(super) fn empty(level: u8) -> Self {
        Self::copy_of(NodeRef(&[level, 0]))
    }

    pub(super) fn copy_of(node: NodeRef<'_>) -> Self {
        let mut bytes = Vec::with_capacity(node.0.len() + SPARE_BYTES);
        bytes.extend_from_slice(node.0);
        bytes.resize(bytes.len().max(FRONT), 0);
        Self(bytes)
    }

    /// Moves the node out. The caller must replace what is left.
    pub(super) fn take(&mut self) -> Self {
        Self(core::mem::take(&mut self.0))
    }

    pub(super) fn view(&self) -> NodeRef<'_> {
        NodeRef(&self.0)
    }

    /// Replaces the entries at some positions by at most one.
    pub(super) fn splice(&mut self, positions: Range<usize>, entry: Option<(&[u8], &[u8])>) {
        let (node, old_len) = (self.view(), self.0.len());
        let count = node.count();
        let (first, last) = (positions.start.min(count), positions.end.min(count));
        let start = match first == count {
            true => old_len,
            false => node.skip(FRONT, first),
        };
        let removed = last.saturating_sub(first);
        let end = node.skip(start, removed);
        let mut lengths = [0; 20];
        let mut free = &mut lengths[..];
        if let Some((key, value)) = entry {
            put_varint(&mut free, key.len() as u64);
            put_varint(&mut free, value.len() as u64);
        }
        let used = 20 - free.len();
        let (key, value) = entry.unwrap_or_default();
        let new_end = start + used + key.len() + value.len();
        let new_len = new_end + old_len - end;
        self.0.resize(new_len.max(old_len), 0);
        self.0.copy_within(end..old_len, new_end);
        self.0.truncate(new_len);
        let mut at = start;
        for part in [&lengths[..used], key, value] {
            self.0[at..at + part.len()].copy_from_slice(part);
            at += part.len();
        }
        self.set_count(count - removed + usize::from(entry.is_some()));
    }

    /// Replaces the entries at some positions by one for a child.
    pub(super) fn set_child(&mut self, positions: Range<usize>, child: Child, node: NodeRef<'_>) {
        let first = node.entries().next().map_or(&[][..], |(key, _)| key);
        let mut value = [0; 20];
        let mut free = &mut value[..];
        put_varint(&mut free, child.page);
        put_varint(&mut free, child.len);
        let used = 20 - free.len();
        let separator = &first[..first.len().min(SEPARATOR_BYTES_MAX)];
        self.splice(positions, Some((separator, &value[..used])));
    }

    pub(super) fn append(&mut self, other: NodeRef<'_>) {
        self.0.extend_from_slice(other.body());
        self.set_count(self.view().count() + other.count());
    }

    /// Splits it into nodes that are not overfull or have a single entry.
    pub(super) fn split(self, cut: Cut, pieces: &mut SmallVec<[Self; 2]>) {
        let (node, count) = (self.view(), self.view().count());
        if !node.is_overfull() || count < 2 {
            return pieces.push(self);
        }
        let at = match cut {
            Cut::Front => 1,
            Cut::Back => count - 1,
            Cut::Middle => count / 2,
        };
        let offset = node.skip(FRONT, at);
        let mut right = Self::empty(node.level());
        right.0.extend_from_slice(&self.0[offset..]);
        right.set_count(count - at);
        let mut left = self;
        left.0.truncate(offset);
        left.set_count(at);
        left.split(cut, pieces);
        right.split(cut, pieces);
    }

    fn set_count(&mut self, count: usize) {
        self.0[1] = u8::try_from(count).unwrap_or(u8::MAX);
    }
}
