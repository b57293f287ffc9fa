//! A node of a tree, in the form in which it is stored.
//!
//! ```text
//! node    level u8 | count u8 | entries
//! entry   key length | value length | key | value
//! ```
//!
//! A leaf has level 0, and its entries are elements. The entry of an inner node is a [`Child`].
//! Nodes are small, so they are searched linearly and need no offset table.

mod search;

use core::cell::Cell;
use core::cmp::Ordering;
use core::ops::Range;

use smallvec::SmallVec;

use crate::edits::Splice;
use crate::layout::split_varint;

/// A node with more bytes or entries is split. Only a single element can exceed the bytes.
pub(super) const NODE_BYTES_MAX: usize = 1_024;
pub(super) const NODE_ENTRIES_MAX: usize = 64;

/// An inner node keeps only this many bytes of a child's first key, so that long keys do not reduce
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
pub(super) struct Node(Vec<u8>, Cell<Layout>);

/// Cached offsets of a node's entries, reset whenever the entries may move.
#[derive(Clone, Copy, Debug, Default)]
struct Layout {
    /// The offset of the last entry, or 0.
    last: u32,
    is_marked: bool,
}

/// A subtree as its parent describes it.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Child {
    pub(super) page: u64,
    /// The number of its elements.
    pub(super) len: u64,
}

/// An entry's position in its node, and its bytes there. A gap between entries has no bytes.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct EntryPosition {
    pub(super) position: usize,
    start: usize,
    end: usize,
}

/// The bytes and entries of a node.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Size {
    pub(super) bytes: usize,
    pub(super) count: usize,
}

impl Size {
    #[inline]
    pub(super) const fn is_overfull(self) -> bool {
        self.bytes > NODE_BYTES_MAX || self.count > NODE_ENTRIES_MAX
    }

    pub(super) const fn is_underfull(self) -> bool {
        self.bytes < NODE_BYTES_MAX / 4 && self.count < NODE_ENTRIES_MAX / 4
    }

    /// The first bytes of a node of this size.
    #[inline]
    pub(super) fn front(self, level: u8) -> [u8; FRONT] {
        [level, u8::try_from(self.count).unwrap_or(u8::MAX)]
    }
}

/// The place at which an overfull node is split.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Cut {
    Middle,
    /// After the first entry or before the last, so that a queue or a log fills its nodes.
    Front,
    Back,
}

impl EntryPosition {
    /// The gap before the first entry.
    pub(super) const FIRST: Self = Self::gap_at(0, FRONT);

    pub(super) const fn gap_at(position: usize, offset: usize) -> Self {
        Self { position, start: offset, end: offset }
    }

    pub(super) const fn is_empty(self) -> bool {
        self.start == self.end
    }

    pub(super) const fn range(self) -> Range<usize> {
        self.start..self.end
    }

    /// The offset and value of the lowest digit of a child's length, in its entry.
    #[inline]
    pub(super) fn lowest_digit(self, len: u64) -> (usize, u8) {
        let byte = len.to_le_bytes()[0];
        match len {
            ..0x80 => (self.end - 1, byte),
            0x80..0x4000 => (self.end - 2, byte | 0x80),
            _ => (self.end - 1 - len.ilog2() as usize / 7, byte | 0x80),
        }
    }

    /// The gap before the entry.
    pub(super) const fn gap(self) -> Self {
        let end = self.start;
        Self { end, ..self }
    }
}

impl Child {
    #[inline]
    fn decode(value: &[u8]) -> Option<Self> {
        let (page, value) = split_varint(value)?;
        let (len, _) = split_varint(value)?;
        Some(Self { page, len })
    }

    /// Decodes only the number of elements, from the back. The lengths of page numbers vary within
    /// a node, so skipping them would mispredict a branch per entry.
    #[inline]
    fn decode_len(value: &[u8]) -> u64 {
        match *value {
            [.., 0..0x80, high] => return high.into(),
            [.., 0..0x80, low, high] => return u64::from(high) << 7 | u64::from(low & 0x7f),
            _ => {}
        }
        let mut bytes = value.iter().rev();
        let high = bytes.next().map_or(0, |byte| u64::from(*byte));
        let low = bytes.take_while(|byte| **byte >= 0x80);
        low.fold(high, |len, byte| len << 7 | u64::from(byte & 0x7f))
    }

    pub(super) fn encode(self) -> Varints {
        Varints::of([self.page, self.len])
    }
}

/// The bytes that [`write_varint`] may overwrite.
pub(super) const VARINT_ROOM: usize = size_of::<u128>();

/// Writes a number in LEB128 with a single store, and returns its length.
#[expect(clippy::inline_always, reason = "a call costs more than a short number")]
#[inline(always)]
pub(super) fn write_varint(target: &mut [u8], number: u64) -> usize {
    let Ok(number @ ..0x4000) = u16::try_from(number) else {
        return write_long_varint(target, number);
    };
    let is_long = number >= 0x80;
    let bits = number & 0x7f | u16::from(is_long) << 7 | number >> 7 << 8;
    target[..2].copy_from_slice(&bits.to_le_bytes());
    1 + usize::from(is_long)
}

#[inline(never)]
fn write_long_varint(target: &mut [u8], mut number: u64) -> usize {
    let (mut bits, mut len) = (0, 0);
    while number >= 0x80 {
        bits |= u128::from(number & 0x7f | 0x80) << (8 * len);
        (number, len) = (number >> 7, len + 1);
    }
    bits |= u128::from(number) << (8 * len);
    target[..VARINT_ROOM].copy_from_slice(&bits.to_le_bytes());
    len + 1
}

/// Numbers in LEB128, on the stack.
pub(super) struct Varints {
    bytes: [u8; 10 + VARINT_ROOM],
    len: usize,
}

impl Varints {
    /// At most two numbers.
    #[expect(clippy::inline_always, reason = "to move the result would stall on its stores")]
    #[inline(always)]
    pub(super) fn of<const N: usize>(numbers: [u64; N]) -> Self {
        let (mut bytes, mut len) = ([0; 10 + VARINT_ROOM], 0);
        for number in numbers {
            len += write_varint(&mut bytes[len..], number);
        }
        Self { bytes, len }
    }

    #[inline]
    pub(super) fn bytes(&self) -> &[u8] {
        &self.bytes[..self.len]
    }
}

/// Compares byte strings. Most differ in their first eight bytes, which needs no call of `memcmp`.
#[inline]
pub(super) fn compare(left: &[u8], right: &[u8]) -> Ordering {
    match (left.first_chunk(), right.first_chunk()) {
        (Some(a), Some(b)) if a != b => u64::from_be_bytes(*a).cmp(&u64::from_be_bytes(*b)),
        _ => left.cmp(right),
    }
}

#[expect(clippy::inline_always, reason = "the body of every search loop")]
#[inline(always)]
fn take_entry<'n>(rest: &mut &'n [u8]) -> Option<(&'n [u8], &'n [u8])> {
    let (key_len, value_len, tail) = match *rest {
        [key, value, tail @ ..] if (key | value) < 0x80 => ((*key).into(), (*value).into(), tail),
        long => split_lengths(long)?,
    };
    let (entry, tail) = tail.split_at_checked(key_len.wrapping_add(value_len))?;
    *rest = tail;
    entry.split_at_checked(key_len)
}

/// The first eight bytes of a key, padded with zeros. Keys with different prefixes sort as those do.
#[inline]
pub(super) fn prefix_of(key: &[u8]) -> u64 {
    match key.first_chunk() {
        Some(prefix) => u64::from_be_bytes(*prefix),
        None => key.iter().rev().fold(0, |low, byte| low >> 8 | u64::from(*byte) << 56),
    }
}

#[inline(never)]
fn split_lengths(entry: &[u8]) -> Option<(usize, usize, &[u8])> {
    let (key_len, tail) = split_varint(entry)?;
    let (value_len, tail) = split_varint(tail)?;
    let length = |len| usize::try_from(u32::try_from(len).ok()?).ok();
    Some((length(key_len)?, length(value_len)?, tail))
}

impl<'n> NodeRef<'n> {
    #[inline]
    pub(super) fn level(self) -> u8 {
        self.0.first().copied().unwrap_or(0)
    }

    #[inline]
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

    pub(super) fn entries_from(
        self,
        position: usize,
    ) -> impl Iterator<Item = (&'n [u8], &'n [u8])> {
        let mut rest = &self.0[self.skip(FRONT, position.min(self.count()))..];
        core::iter::from_fn(move || take_entry(&mut rest))
    }

    /// The separators and children of an inner node; nothing for a leaf.
    pub(super) fn children(self) -> impl Iterator<Item = (&'n [u8], Child)> {
        let mut rest = if self.level() == 0 { &[] } else { self.body() };
        core::iter::from_fn(move || {
            let (separator, value) = take_entry(&mut rest)?;
            Some((separator, Child::decode(value)?))
        })
    }

    /// The entry at a position, or the gap at the end.
    pub(super) fn spot(self, position: usize) -> EntryPosition {
        let position = position.min(self.count());
        let start = match position == self.count() {
            true => self.0.len(),
            false => self.skip(FRONT, position),
        };
        let end = self.skip(start, 1);
        EntryPosition { position, start, end }
    }

    /// The key and value of an entry; `None` for a gap.
    pub(super) fn entry_at(self, spot: EntryPosition) -> Option<(&'n [u8], &'n [u8])> {
        take_entry(&mut self.0.get(spot.start..spot.end)?)
    }

    /// The child in an entry of an inner node.
    #[inline]
    pub(super) fn child_in(self, spot: EntryPosition) -> Option<Child> {
        Child::decode(self.entry_at(spot)?.1)
    }

    /// The entry that follows another, if any.
    pub(super) fn spot_after(self, spot: EntryPosition) -> Option<EntryPosition> {
        let before = self.0.get(spot.end..)?;
        let mut rest = before;
        take_entry(&mut rest)?;
        Some(self.spot_between(spot.position + 1, before, rest))
    }

    /// The key of its entry in its parent.
    #[inline]
    pub(super) fn separator(self) -> &'n [u8] {
        let first = self.key_after(EntryPosition::FIRST).unwrap_or_default();
        &first[..first.len().min(SEPARATOR_BYTES_MAX)]
    }

    /// Returns true if it has a first entry, and the key of that is empty.
    pub(super) fn begins_keyless(self) -> bool {
        self.0.get(FRONT) == Some(&0)
    }

    /// The key of the entry that follows another, if any.
    #[inline]
    pub(super) fn key_after(self, spot: EntryPosition) -> Option<&'n [u8]> {
        Some(take_entry(&mut self.0.get(spot.end..)?)?.0)
    }

    /// The number of elements below an entry of an inner node.
    #[inline]
    pub(super) fn len_in(self, spot: EntryPosition) -> u64 {
        Child::decode_len(&self.0[..spot.end])
    }

    #[expect(clippy::inline_always, reason = "a call costs as much as its body")]
    #[inline(always)]
    pub(super) fn child_after(self, gap: EntryPosition) -> Option<(EntryPosition, Child)> {
        let mut rest = self.0.get(gap.start..)?;
        let child = Child::decode(take_entry(&mut rest)?.1)?;
        let end = self.0.len() - rest.len();
        Some((EntryPosition { end, ..gap }, child))
    }

    /// Visits the key and the offset of each entry.
    #[inline]
    pub(super) fn for_each_key(self, mut visit: impl FnMut(&[u8], usize)) {
        let (mut rest, mut offset) = (self.body(), FRONT);
        while let Some((key, _)) = take_entry(&mut rest) {
            visit(key, offset);
            offset = self.0.len() - rest.len();
        }
    }

    /// The child that has a rank, or else the last, and the rank within that child.
    pub(super) fn child_at(self, mut rank: u64) -> Option<(EntryPosition, Child, u64)> {
        let (mut rest, mut position) = (self.body(), 0);
        loop {
            let before = rest;
            let (_, value) = take_entry(&mut rest)?;
            let len = Child::decode_len(value);
            if rank < len || rest.is_empty() {
                let spot = self.spot_between(position, before, rest);
                return Some((spot, Child::decode(value)?, rank));
            }
            (rank, position) = (rank - len, position + 1);
        }
    }

    /// The spot from one suffix of the node to another.
    const fn spot_between(self, position: usize, from: &[u8], to: &[u8]) -> EntryPosition {
        EntryPosition { position, start: self.0.len() - from.len(), end: self.0.len() - to.len() }
    }

    /// The number of elements in its subtree.
    pub(super) fn len(self) -> u64 {
        match self.level() {
            0 => self.count() as u64,
            _ => self.children().fold(0, |sum, (_, child)| sum.saturating_add(child.len)),
        }
    }

    #[inline]
    pub(super) fn size(self) -> Size {
        let (bytes, count) = (self.0.len(), self.count());
        Size { bytes, count }
    }

    #[inline]
    pub(super) fn is_overfull(self) -> bool {
        self.size().is_overfull()
    }

    pub(super) fn is_underfull(self) -> bool {
        self.size().is_underfull()
    }

    /// Returns true if one node can hold its entries and those of a node of this size.
    pub(super) fn fits_with(self, (bytes, count): (usize, usize)) -> bool {
        self.body().len() + bytes <= NODE_BYTES_MAX && self.count() + count <= NODE_ENTRIES_MAX
    }

    /// The offset of the entry that is `entries` after the one at `offset`.
    fn skip(self, offset: usize, entries: usize) -> usize {
        let mut rest = self.0.get(offset..).unwrap_or_default();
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

    /// An empty node that is going to be filled.
    pub(super) fn with_room(level: u8) -> Self {
        let mut bytes = Vec::with_capacity(NODE_BYTES_MAX);
        bytes.extend([level, 0]);
        Self(bytes, Cell::default())
    }

    /// Appends an entry. Returns false instead if it has others, and would be overfull.
    #[inline]
    pub(super) fn push(&mut self, key: &[u8], value: &[u8]) -> bool {
        let lengths = Varints::of([key.len() as u64, value.len() as u64]);
        let bytes = self.0.len() + lengths.len + key.len() + value.len();
        let size = Size { bytes, count: self.view().count() + 1 };
        let fits = size.count == 1 || !size.is_overfull();
        if fits {
            [lengths.bytes(), key, value].iter().for_each(|it| self.0.extend_from_slice(it));
            self.set_count(size.count);
        }
        fits
    }

    pub(super) fn copy_of(node: NodeRef<'_>) -> Self {
        let mut bytes = Vec::with_capacity(node.0.len() + SPARE_BYTES);
        bytes.extend_from_slice(node.0);
        bytes.resize(bytes.len().max(FRONT), 0);
        Self(bytes, Cell::default())
    }

    /// Moves the node out. The caller must replace what is left.
    pub(super) fn take(&mut self) -> Self {
        Self(core::mem::take(&mut self.0), self.1.take().into())
    }

    #[inline]
    pub(super) fn view(&self) -> NodeRef<'_> {
        NodeRef(&self.0)
    }

    /// Sets a mark that stays as long as every search gives the same entry at the same offset.
    #[inline]
    pub(super) fn mark(&self) -> NodeRef<'_> {
        let is_marked = true;
        self.1.update(|layout| Layout { is_marked, ..layout });
        self.view()
    }

    #[inline]
    pub(super) const fn is_marked(&self) -> bool {
        self.1.get().is_marked
    }

    /// Applies a result of [`EntryPosition::lowest_digit`].
    #[inline]
    pub(super) fn set_byte(&mut self, (offset, byte): (usize, u8)) {
        self.0[offset] = byte;
    }

    /// The last entry of an inner node.
    pub(super) fn last_child(&self) -> Option<(EntryPosition, Child)> {
        let (node, position) = (self.view(), self.view().count().checked_sub(1)?);
        let mut layout = self.1.get();
        if layout.last == 0 {
            layout.last = u32::try_from(node.skip(FRONT, position)).ok()?;
            self.1.set(layout);
        }
        let before = self.0.get(layout.last as usize..)?;
        let mut rest = before;
        let child = Child::decode(take_entry(&mut rest)?.1)?;
        Some((node.spot_between(position, before, rest), child))
    }

    /// Removes the entries at some positions, and returns the gap that they leave.
    pub(super) fn remove(&mut self, positions: Range<usize>) -> EntryPosition {
        let (node, gap) = (self.view(), self.view().spot(positions.start).gap());
        let count = node.count();
        let removed = positions.end.min(count).saturating_sub(gap.position);
        self.0.drain(gap.start..node.skip(gap.start, removed));
        self.set_count(count - removed);
        gap
    }

    /// Removes the entries that `keep` rejects.
    #[inline]
    pub(super) fn retain(&mut self, mut keep: impl FnMut(&[u8], &[u8]) -> bool) {
        let (mut from, mut to, mut count) = (FRONT, FRONT, 0);
        loop {
            let mut rest = &self.0[from..];
            let Some((key, value)) = take_entry(&mut rest) else {
                break;
            };
            let (is_kept, end) = (usize::from(keep(key, value)), self.0.len() - rest.len());
            // Copying every entry is faster than a branch that cannot be predicted.
            self.0.copy_within(from..end, to);
            (from, to, count) = (end, to + is_kept * (end - from), count + is_kept);
        }
        self.0.truncate(to);
        self.set_count(count);
    }

    /// Replaces an entry or a gap by at most one entry.
    pub(super) fn replace(&mut self, spot: EntryPosition, entry: Option<(&[u8], &[u8])>) {
        let count = self.view().count() + usize::from(entry.is_some());
        self.set_count(count.saturating_sub(usize::from(!spot.is_empty())));
        let Some((key, value)) = entry else {
            self.0.drain(spot.start..spot.end);
            return;
        };
        let lengths = Varints::of([key.len() as u64, value.len() as u64]);
        let (old_len, end) = (self.0.len(), spot.start + lengths.len + key.len() + value.len());
        if end != spot.end {
            let new_len = end + old_len - spot.end;
            self.0.resize(new_len.max(old_len), 0);
            self.0.copy_within(spot.end..old_len, end);
            self.0.truncate(new_len);
        }
        let (front, rest) = self.0[spot.start..end].split_at_mut(lengths.len);
        copy_short(front, lengths.bytes());
        rest[..key.len()].copy_from_slice(key);
        rest[key.len()..].copy_from_slice(value);
    }

    /// Replaces an entry or a gap by the entry for a child.
    pub(super) fn set_child(&mut self, spot: EntryPosition, child: Child, node: NodeRef<'_>) {
        self.replace(spot, Some((node.separator(), child.encode().bytes())));
    }

    /// Updates the separator of a child in place. Returns false if its length has changed.
    #[inline]
    pub(super) fn replace_separator(&mut self, spot: EntryPosition, child: NodeRef<'_>) -> bool {
        let new = child.separator();
        let old = match &mut self.0[spot.range()] {
            [len, 0..0x80, rest @ ..] if usize::from(*len) == new.len() => &mut rest[..new.len()],
            _ => return false,
        };
        // The first separator decides no search.
        self.1.get_mut().is_marked &= spot.position == 0 || old == new;
        old.copy_from_slice(new);
        true
    }

    /// Updates the entry of a child whose first key is unchanged.
    pub(super) fn recount(&mut self, spot: EntryPosition, child: Child) {
        let value = child.encode();
        let (separator, old) = take_entry(&mut &self.0[spot.start..spot.end]).unwrap_or_default();
        if old.len() == value.len {
            copy_short(&mut self.0[spot.end - value.len..spot.end], value.bytes());
        } else {
            let separator = separator.to_vec();
            self.replace(spot, Some((&separator, value.bytes())));
        }
    }

    pub(super) fn splice(&mut self, splice: &Splice<'_>) {
        splice.apply(&mut self.0, 0);
        self.1.take();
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

    /// Also resets the cached layout.
    fn set_count(&mut self, count: usize) {
        self.1.take();
        self.0[1] = u8::try_from(count).unwrap_or(u8::MAX);
    }
}

/// Copies a few bytes, without a call of `memcpy` if they are two to four.
#[inline]
fn copy_short(target: &mut [u8], source: &[u8]) {
    match (target, source) {
        ([a, b], [w, x]) => [*a, *b] = [*w, *x],
        ([a, b, c], [w, x, y]) => [*a, *b, *c] = [*w, *x, *y],
        ([a, b, c, d], [w, x, y, z]) => [*a, *b, *c, *d] = [*w, *x, *y, *z],
        (target, _) => target.copy_from_slice(source),
    }
}
