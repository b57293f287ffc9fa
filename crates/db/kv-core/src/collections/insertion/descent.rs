//! The searches and edits of a batch of insertions in one map.
//!
//! All keys descend together, level by level, so that their cache misses overlap. They are then
//! inserted in order, while their pages are still cached. An edit may split a leaf but no inner
//! node, so entries move only on the two lowest levels. A key whose leaf or parent has changed in
//! that way descends again.

use core::ops::Range;

use smallvec::SmallVec;

use super::top::Top;
use crate::collections::node::{Child, Cut, EntryPosition, Node, NodeRef, Size};
use crate::collections::pages::{PageKey, hidden, page_key};
use crate::collections::tree::APPENDED_TO_MIN;
use crate::edits::Splice;
use crate::table::Table;

/// Unused page keys of the collection.
type Scratch<'k> = &'k mut [PageKey];

pub(super) struct Descents<'k, T: Table> {
    top: &'k mut Top,
    descents: Vec<Descent<'k>>,
    /// The pages on all paths below the top.
    keys: Vec<T::Key<'k>>,
    /// For each that is an inner node, the offset of the chosen child's element counter.
    counters: Vec<usize>,
    /// The pages whose entries have moved.
    moved: Vec<u64>,
    /// The result of [`Self::prepare`] if the leaf overflows.
    split: Option<Box<Split>>,
}

/// The path of one key.
#[derive(Clone, Default)]
struct Descent<'k> {
    entry: &'k [u8],
    key: &'k [u8],
    /// The positions of its first page and of its leaf in [`Descents::keys`], and the step between.
    first: usize,
    last: usize,
    stride: usize,
    /// The offsets of its counters in the top.
    top_counters: [usize; 2],
    /// The last child that it chose, that child's entry, and the page of that entry.
    child: Child,
    in_parent: EntryPosition,
    parent: u64,
    in_leaf: EntryPosition,
    leaf_size: Size,
    /// Some step did not take the last child.
    has_later_leaf: bool,
    /// The batch might make one of its counters a byte longer.
    may_widen: bool,
    /// The number of nodes that it has searched.
    depth: u8,
    is_at_leaf: bool,
}

/// The pages after a leaf was split.
struct Split {
    parent: Node,
    left: Node,
    right: Node,
    right_page: u64,
}

impl<'k, T: Table> Descents<'k, T> {
    /// Searches for the keys of some entries.
    pub(super) fn new(
        table: &T,
        top: &'k mut Top,
        entries: impl ExactSizeIterator<Item = &'k [u8]>,
        scratch: &mut Scratch<'k>,
    ) -> Self {
        let count = entries.len();
        let pages = 2 * count * usize::from(top.root().node.level());
        let mut all = Self {
            top,
            descents: entries.map(Descent::new).collect(),
            keys: Vec::with_capacity(pages),
            counters: Vec::with_capacity(pages),
            moved: Vec::with_capacity(2 * count),
            split: None,
        };
        all.descend(table, 0..count, scratch);
        all
    }

    #[inline(never)]
    fn descend(&mut self, table: &T, which: Range<usize>, scratch: &mut Scratch<'k>) {
        let (count, descents) = (which.len(), &mut self.descents[which]);
        let root_level = self.top.root().node.level();
        let first_level = root_level - self.top.levels();
        let (start, inner_pages) = (self.keys.len(), count * usize::from(first_level));
        self.counters.resize(start + inner_pages, 0);
        for (at, descent) in (start..).zip(&mut *descents) {
            (descent.first, descent.last, descent.stride) = (at, at + inner_pages, count);
            let root = self.top.root();
            descent.top_counters[0] = descent.enter(root.node, root.find_child(descent.key));
        }
        for descent in descents.iter_mut().filter(|it| it.depth == 1) {
            let (position, page) = (descent.in_parent.position, descent.child.page);
            if let Some(child) = self.top.child(table, position, page) {
                let found = child.find_child(descent.key);
                descent.top_counters[1] = child.offset + descent.enter(child.node, found);
            }
        }
        for level in (0..=first_level).rev() {
            let (start, depth) = (self.keys.len(), root_level - level);
            let keys = scratch.split_off_mut(..count);
            let keys = keys.expect("no key descends more than twice");
            for (key, descent) in keys.iter_mut().zip(&*descents) {
                key.set_page(descent.child.page);
            }
            self.keys.extend(keys.iter().map(|key| table.key(key)));
            let mut descents = descents.iter_mut();
            let mut counters = self.counters[start..].iter_mut();
            table.peek_pages(&self.keys[start..], |page| {
                let node = page.map(NodeRef).filter(|node| node.level() == level);
                let descent = descents.next().filter(|it| it.depth == depth);
                match (descent, node, counters.next()) {
                    (Some(it), Some(node), Some(at)) => {
                        *at = it.enter(node, node.find_child(it.key));
                    }
                    (Some(it), Some(node), None) => it.search_leaf(node),
                    _ => {}
                }
            });
        }
    }

    /// Returns whether a key exists now, or `None` if the search did not reach its leaf.
    #[inline]
    pub(super) fn find(
        &mut self,
        table: &T,
        nth: usize,
        scratch: &mut Scratch<'k>,
    ) -> Option<bool> {
        let descent = &mut self.descents[nth];
        let is_on_path = |page: &u64| *page == descent.child.page || *page == descent.parent;
        if descent.may_widen || self.moved.iter().any(is_on_path) {
            *descent = Descent::new(descent.entry);
            self.descend(table, nth..nth + 1, scratch);
        }
        let descent = &self.descents[nth];
        descent.is_at_leaf.then(|| !descent.in_leaf.is_empty())
    }

    /// Returns true if the key that was just found can be written.
    #[inline]
    pub(super) fn prepare(&mut self, table: &T, nth: usize, next_page: &mut u64) -> bool {
        let descent = &self.descents[nth];
        let (position, count) = (descent.in_leaf.position, descent.leaf_size.count);
        let is_for_next_leaf =
            position == count && count < APPENDED_TO_MIN && descent.has_later_leaf;
        if descent.in_leaf.is_empty() && (position == 0 || is_for_next_leaf || descent.may_widen) {
            return false;
        }
        if !descent.new_size().is_overfull() {
            return true;
        }
        let mut nodes = SmallVec::new();
        let keys = [descent.last - descent.stride, descent.last].map(|at| self.keys[at]);
        table.peek_pages(&keys, |page| {
            nodes.extend(page.map(NodeRef).map(Node::copy_of));
        });
        self.split = descent.split(nodes, next_page);
        self.split.is_some()
    }

    /// Writes the key that was just prepared.
    #[inline]
    pub(super) fn write(&mut self, table: &mut T, nth: usize) -> Result<(), T::Error> {
        let descent = &self.descents[nth];
        if descent.in_leaf.is_empty() {
            for offset in &descent.top_counters[..self.top.levels().into()] {
                increment(&mut self.top.bytes_mut()[*offset..]);
            }
            let mut at = descent.first;
            while at < descent.last {
                let offset = self.counters[at];
                table.edit_page(self.keys[at], |page| increment(&mut page[offset..]))?;
                at += descent.stride;
            }
        }
        let leaf = self.keys[descent.last];
        self.moved.push(descent.child.page);
        let Some(split) = self.split.take() else {
            return table.splice(leaf, &descent.splice());
        };
        self.moved.push(descent.parent);
        let right = page_key(self.top.id(), split.right_page);
        table.put(leaf, hidden(0), split.left.view().0)?;
        table.put(table.key(&right), hidden(0), split.right.view().0)?;
        let parent = self.keys[descent.last - descent.stride];
        table.put(parent, hidden(0), split.parent.view().0)
    }
}

impl<'k> Descent<'k> {
    #[inline]
    fn new(entry: &'k [u8]) -> Self {
        Self { entry, key: &entry[2..][..entry[0].into()], ..Self::default() }
    }

    /// Moves to the child that was found in a node, and returns the offset of its counter.
    #[expect(clippy::inline_always, reason = "its argument is large")]
    #[inline(always)]
    fn enter(&mut self, node: NodeRef<'_>, found: Option<(EntryPosition, Child)>) -> usize {
        let Some((spot, child)) = found.filter(|_| !node.is_overfull()) else {
            return 0;
        };
        let (offset, _) = spot.lowest_digit(child.len);
        let len_max = child.len.saturating_add(self.stride as u64);
        // Only a new highest bit can need another byte.
        if len_max ^ child.len > child.len | 0x7f {
            self.may_widen |= spot.lowest_digit(len_max).0 != offset;
        }
        self.has_later_leaf |= spot.position + 1 != node.count();
        (self.parent, self.child, self.in_parent) = (self.child.page, child, spot);
        self.depth += 1;
        offset
    }

    #[inline]
    fn search_leaf(&mut self, node: NodeRef<'_>) {
        (self.in_leaf, self.leaf_size) = (node.find(self.key), node.size());
        self.is_at_leaf = self.child.len == node.count() as u64;
    }

    #[inline]
    fn new_size(&self) -> Size {
        Size {
            bytes: self.leaf_size.bytes + self.entry.len() - self.in_leaf.range().len(),
            count: self.leaf_size.count + usize::from(self.in_leaf.is_empty()),
        }
    }

    #[inline]
    fn splice(&self) -> Splice<'k> {
        Splice { front: self.new_size().front(0), range: self.in_leaf.range(), bytes: self.entry }
    }

    /// Edits copies of the parent and the leaf. Returns `None` if other nodes might change too.
    fn split(&self, nodes: SmallVec<[Node; 2]>, next_page: &mut u64) -> Option<Box<Split>> {
        let ([mut parent, mut leaf], mut pieces) = (nodes.into_inner().ok()?, SmallVec::new());
        let is_at_end = !self.has_later_leaf && self.in_leaf.position == self.leaf_size.count;
        leaf.splice(&self.splice());
        leaf.split(if is_at_end { Cut::Back } else { Cut::Middle }, &mut pieces);
        let ([left, right], right_page) = (pieces.into_inner().ok()?, *next_page);
        let spots = [self.in_parent, self.in_parent.gap()];
        let children = [(right_page, right.view()), (self.child.page, left.view())];
        for (spot, (page, node)) in spots.into_iter().zip(children) {
            let len = node.len();
            parent.set_child(spot, Child { page, len }, node);
        }
        // A first piece of one element may join the leaf before it.
        if left.view().count() == 1 || parent.view().is_overfull() {
            return None;
        }
        *next_page = right_page.checked_add(1)?;
        Some(Box::new(Split { parent, left, right, right_page }))
    }
}

/// Adds one to a number in LEB128 whose width must not change.
#[inline]
fn increment(digits: &mut [u8]) {
    for digit in digits {
        if *digit != u8::MAX {
            return *digit += 1;
        }
        *digit = 0x80;
    }
}
