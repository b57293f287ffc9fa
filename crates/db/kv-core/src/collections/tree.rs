//! A counted B+tree.
//!
//! An inner node has, for each child, its number of elements and the beginning of its first key.
//! Both follow from the children alone, so the general mutation, [`Tree::splice_range`], works by
//! rank and serves sorted maps and lists alike. All leaves have the same depth.

mod build;
mod filter;
mod path;
#[cfg(test)]
mod tests;

use core::cmp::Ordering;
use core::ops::Range;

use smallvec::SmallVec;

pub(super) use self::build::Level;
pub(super) use self::path::{APPENDED_TO_MIN, Path};
use super::failure::{Done, Failure};
use super::head::Head;
use super::keyspace::Direction;
use super::long::{self, is_long};
use super::lookahead::Lookahead;
use super::node::{
    Child, Cut, EntryPosition, NODE_ENTRIES_MAX, Node, NodeRef, SEPARATOR_BYTES_MAX, compare,
};
use super::pages::{Id, Pages};

type Element<'e> = Option<(&'e [u8], &'e [u8])>;
type Visit<'v> = &'v mut dyn FnMut(&[u8], &[u8]) -> bool;

/// Pages, each with the rank of its first element or with a range of its own ranks.
type Candidates = SmallVec<[(u64, u64); 4]>;
type Overlaps = SmallVec<[(usize, Child, Range<u64>); 4]>;

/// One map of a collection.
pub(super) struct Tree<'t, 'k> {
    pages: &'t mut Pages<'k>,
    lookahead: Option<&'t mut Lookahead>,
    key: &'t [u8],
    head: &'t mut Head,
    map: usize,
}

/// The outcome of a search within one node.
enum Step {
    /// The rank in a leaf, and whether the key is there.
    Found(u64, bool),
    /// The level of the children, and those that may hold the key. The first is the last one that
    /// certainly does not begin above the key.
    Descend(u8, Candidates),
}

impl<'t, 'k> Tree<'t, 'k> {
    pub(super) fn new(
        pages: &'t mut Pages<'k>,
        lookahead: Option<&'t mut Lookahead>,
        key: &'t [u8],
        head: &'t mut Head,
        map: u8,
    ) -> Self {
        let map = usize::from(map);
        Self { pages, lookahead, key, head, map }
    }

    /// The number of smaller keys, and whether `key` is present. If so, `found` gets its value.
    pub(super) fn search(
        &mut self,
        key: &[u8],
        found: &mut dyn FnMut(&[u8]),
    ) -> Result<(u64, bool), Failure> {
        let Some((_, root)) = self.head.maps.get(self.map) else {
            return Ok((0, false));
        };
        let (mut step, mut base) = (search_node(root.view(), key, found), 0);
        loop {
            let (level, candidates) = match step {
                Step::Found(rank, exists) => return Ok((base + rank, exists)),
                Step::Descend(level, candidates) => (level, candidates),
            };
            let id = self.id()?;
            let (mut low, mut high) = (0, candidates.len());
            while high - low > 1 {
                let middle = low.midpoint(high);
                match self.begins_above(candidates[middle].0, level, key)? {
                    true => high = middle,
                    false => low = middle,
                }
            }
            let &(page, first) = candidates.get(low).ok_or(Failure::CORRUPT)?;
            base += first;
            step = search_node(NodeRef(&self.pages.read(&id, page, level)?), key, found);
        }
    }

    /// Returns true if the first key of a subtree is greater than `key`.
    fn begins_above(&mut self, mut page: u64, mut level: u8, key: &[u8]) -> Result<bool, Failure> {
        let id = self.id()?;
        loop {
            let bytes = self.pages.read(&id, page, level)?;
            let node = NodeRef(&bytes);
            let Some((_, first)) = node.children().next() else {
                return Ok(node.entries().next().is_some_and(|(first, _)| first > key));
            };
            (page, level) = (first.page, level - 1);
        }
    }

    pub(super) fn scan(
        &mut self,
        ranks: Range<u64>,
        direction: Direction,
        visit: Visit<'_>,
    ) -> Done {
        let Some((_, root)) = self.head.maps.get(self.map) else {
            return Ok(());
        };
        // A stack of the remaining subtrees, with the next one on top.
        let mut left = SmallVec::new();
        let mut goes_on = scan_node(root.view(), &ranks, direction, visit, &mut left);
        while goes_on && let Some((page, level, ranks)) = left.pop() {
            let id = self.id()?;
            let bytes = self.pages.read(&id, page, level)?;
            goes_on = scan_node(NodeRef(&bytes), &ranks, direction, visit, &mut left);
        }
        Ok(())
    }

    /// Inserts an element. One with its key is kept unless `replaces`. Returns true if it is new.
    pub(super) fn put(
        &mut self,
        key: &[u8],
        value: &[u8],
        replaces: bool,
    ) -> Result<bool, Failure> {
        let (mut path, element) = (Path::default(), Some((key, value)));
        if self.seek(key, &mut path)? {
            if replaces || !path.exists() {
                self.edit(&path, element)?;
            }
            return Ok(!path.exists());
        }
        let (rank, exists) = self.search(key, &mut |_| {})?;
        if replaces || !exists {
            self.splice(rank..rank + u64::from(exists), element)?;
        }
        Ok(!exists)
    }

    /// Removes the element with a key. Returns true if it existed.
    pub(super) fn remove(&mut self, key: &[u8]) -> Result<bool, Failure> {
        let mut path = Path::default();
        if self.seek(key, &mut path)? && path.leaves_siblings() {
            if path.exists() {
                self.edit(&path, None)?;
            }
            return Ok(path.exists());
        }
        let (rank, exists) = self.search(key, &mut |_| {})?;
        if exists {
            self.splice_range(rank..rank + 1, None)?;
        }
        Ok(exists)
    }

    /// Replaces a range of ranks, which may be empty or exceed the map, by at most one element.
    pub(super) fn splice(&mut self, ranks: Range<u64>, element: Element<'_>) -> Done {
        let len = self.head.maps.get(self.map).map_or(0, |(len, _)| *len);
        let start = ranks.start.min(len);
        let count = ranks.end.clamp(start, len) - start;
        if len > 0 && count <= 1 {
            let mut path = Path::default();
            self.seek_rank(start, count == 0, &mut path)?;
            let is_simple = element.is_some() || (path.exists() && path.leaves_siblings());
            if is_simple && !path.ends_in_long_leaf() {
                return self.edit(&path, element);
            }
        }
        self.splice_range(ranks, element)
    }

    /// [`Self::splice`] for any number of ranks.
    pub(super) fn splice_range(&mut self, ranks: Range<u64>, element: Element<'_>) -> Done {
        while self.head.maps.len() <= self.map {
            self.head.maps.push((0, Node::empty(0)));
        }
        let (len, root) = &mut self.head.maps[self.map];
        let (len, mut root) = (*len, root.take());
        let start = ranks.start.min(len);
        let ranks = start..ranks.end.clamp(start, len);
        let cut = match (ranks.start, ranks.end) {
            (start, _) if start == len => Cut::Back,
            (_, 0) => Cut::Front,
            _ => Cut::Middle,
        };
        let len = len - (ranks.end - ranks.start) + u64::from(element.is_some());
        self.splice_node(&mut root, ranks, element, cut)?;
        self.head.maps[self.map] = (len, self.fit_root(root, cut)?);
        Ok(())
    }

    /// Adds a level above an overfull root, or removes the levels that have a single child.
    fn fit_root(&mut self, mut root: Node, cut: Cut) -> Result<Node, Failure> {
        if root.view().is_overfull() {
            if self.head.id.is_none() {
                self.head.id = Some(self.pages.fresh_id(self.key)?);
            }
            let mut parent = Node::empty(root.view().level().saturating_add(1));
            let page = self.allocate();
            self.place(&mut parent, 0..0, (page, root), cut)?;
            return Ok(parent);
        }
        while root.view().count() == 1 {
            let Some((_, only)) = root.view().children().next() else {
                break;
            };
            let (id, level) = (self.id()?, root.view().level() - 1);
            if is_long(only.page) || NodeRef(&self.pages.read(&id, only.page, level)?).is_overfull()
            {
                break;
            }
            root = self.pages.take(&id, only.page, level)?;
            self.pages.remove(&id, only.page);
        }
        Ok(match root.view().count() {
            0 => Node::empty(0),
            _ => root,
        })
    }

    /// Splices a subtree, whose own root may be left empty, underfull or overfull.
    fn splice_node(
        &mut self,
        node: &mut Node,
        ranks: Range<u64>,
        element: Element<'_>,
        cut: Cut,
    ) -> Done {
        let Some(level) = node.view().level().checked_sub(1) else {
            let gap = node.remove(position(ranks.start)..position(ranks.end));
            node.replace(gap, element);
            return Ok(());
        };
        let id = self.id()?;
        let overlaps = overlaps(node.view(), &ranks);
        let first = overlaps.first().ok_or(Failure::CORRUPT)?.0;
        let mut is_underfull = false;
        // From the back, so that the positions of the others stay valid.
        for (at, child, ranks) in overlaps.into_iter().rev() {
            let element = element.filter(|_| at == first);
            if element.is_none() && ranks == (0..child.len) {
                self.pages.discard(&id, child, level)?;
                node.remove(at..at + 1);
                continue;
            }
            if is_long(child.page) {
                self.splice_beside(node, (at, child.page), ranks, element)?;
                continue;
            }
            let mut below = self.pages.take(&id, child.page, level)?;
            self.splice_node(&mut below, ranks, element, cut)?;
            is_underfull |= element.is_none() && below.view().is_underfull();
            self.place(node, at..at + 1, (child.page, below), cut)?;
        }
        if is_underfull {
            self.rebalance(node, first, level)?;
        }
        Ok(())
    }

    /// Puts an element before, after or in place of the long leaf at a position, without reading
    /// that.
    #[cold]
    fn splice_beside(
        &mut self,
        parent: &mut Node,
        (at, long_page): (usize, u64),
        ranks: Range<u64>,
        element: Element<'_>,
    ) -> Done {
        if element.is_none() {
            return Ok(());
        }
        if !ranks.is_empty() {
            self.pages.remove(&self.id()?, long_page);
        }
        let (mut leaf, page) = (Node::empty(0), self.allocate());
        leaf.replace(EntryPosition::FIRST, element);
        let start = at + position(ranks.start);
        self.place(parent, start..at + position(ranks.end), (page, leaf), Cut::Middle)?;
        // Ascending insertions before a long leaf would otherwise get a page each.
        if start > 0 {
            self.merge(parent, start - 1, 0)?;
        }
        Ok(())
    }

    /// Merges the child at a position with a neighbor, if they fit one node.
    fn rebalance(&mut self, parent: &mut Node, at: usize, level: u8) -> Done {
        if !self.merge(parent, at, level)? && at > 0 {
            self.merge(parent, at - 1, level)?;
        }
        Ok(())
    }

    /// Writes a child, split if it is overfull, and enters it at some positions of its parent.
    fn place(
        &mut self,
        parent: &mut Node,
        mut positions: Range<usize>,
        (page, node): (u64, Node),
        cut: Cut,
    ) -> Done {
        let (id, mut pieces, mut page) = (self.id()?, SmallVec::new(), Some(page));
        let (at, level) = (positions.start, node.view().level());
        node.split(cut, &mut pieces);
        // A gap between leaves belongs to the right one. If that holds a large element, ascending
        // insertions before it would each be split off into a page of their own.
        let joins_left = matches!(&pieces[..], [first, _] if level == 0 && at > 0 && first.view().count() == 1)
            && self.pages.records.rules().joins_lone_elements();
        for piece in pieces {
            let long_page = self.allocate_long(piece.view());
            let page = long_page.or_else(|| page.take()).unwrap_or_else(|| self.allocate());
            let len = piece.view().len();
            let gap = parent.remove(positions.clone());
            parent.set_child(gap, Child { page, len }, piece.view());
            positions = positions.start + 1..positions.start + 1;
            self.pages.write(&id, page, piece);
        }
        if let Some(unused) = page {
            self.pages.remove(&id, unused);
        }
        if joins_left {
            self.merge(parent, at - 1, level)?;
        }
        Ok(())
    }

    /// Merges the child at a position with the next one. Returns false if they do not fit one node.
    fn merge(&mut self, parent: &mut Node, at: usize, level: u8) -> Result<bool, Failure> {
        let mut children = parent.view().children().skip(at);
        let (Some((_, left)), Some((_, right))) = (children.next(), children.next()) else {
            return Ok(false);
        };
        drop(children);
        let has_many = level == 0 && left.len.saturating_add(right.len) > NODE_ENTRIES_MAX as u64;
        if has_many || is_long(left.page) || is_long(right.page) {
            return Ok(false);
        }
        let (id, left, right) = (self.id()?, left.page, right.page);
        let bytes = self.pages.read(&id, left, level)?;
        let size = (bytes.len(), NodeRef(&bytes).count());
        if !NodeRef(&self.pages.read(&id, right, level)?).fits_with(size) {
            return Ok(false);
        }
        let mut merged = self.pages.take(&id, left, level)?;
        merged.append(NodeRef(&self.pages.read(&id, right, level)?));
        self.pages.remove(&id, right);
        self.place(parent, at..at + 2, (left, merged), Cut::Middle)?;
        Ok(true)
    }

    fn id(&self) -> Result<Id, Failure> {
        self.head.id.ok_or(Failure::CORRUPT)
    }

    const fn allocate(&mut self) -> u64 {
        self.head.next_page += 1;
        self.head.next_page - 1
    }

    /// The page of a node that needs several records.
    fn allocate_long(&mut self, node: NodeRef<'_>) -> Option<u64> {
        let page = long::number(self.head.next_page, node.0.len())?;
        self.head.next_page = long::records_of(page).end;
        Some(page)
    }
}

fn position(rank: u64) -> usize {
    usize::try_from(rank).unwrap_or(usize::MAX)
}

fn search_node(node: NodeRef<'_>, key: &[u8], found: &mut dyn FnMut(&[u8])) -> Step {
    let mut rank = 0;
    let Some(level) = node.level().checked_sub(1) else {
        for (other, value) in node.entries() {
            match compare(other, key) {
                Ordering::Less => rank += 1,
                Ordering::Equal => {
                    found(value);
                    return Step::Found(rank, true);
                }
                Ordering::Greater => break,
            }
        }
        return Step::Found(rank, false);
    };
    let mut candidates = Candidates::new();
    for (separator, child) in node.children() {
        if separator.len() < SEPARATOR_BYTES_MAX || !key.starts_with(separator) {
            if !candidates.is_empty() && compare(separator, key).is_gt() {
                break;
            }
            candidates.clear();
        }
        candidates.push((child.page, rank));
        rank += child.len;
    }
    Step::Descend(level, candidates)
}

/// The children that a range of ranks touches, each with its position and its share of the range.
/// An empty range touches the child that would take an element at that rank.
fn overlaps(node: NodeRef<'_>, ranks: &Range<u64>) -> Overlaps {
    let (mut overlaps, mut base) = (Overlaps::new(), 0);
    for (at, (_, child)) in node.children().enumerate() {
        let end = base + child.len;
        let is_last = at + 1 == node.count();
        if ranks.start < end || (ranks.is_empty() && is_last) {
            let share = ranks.start.saturating_sub(base)..ranks.end.min(end).saturating_sub(base);
            overlaps.push((at, child, share));
            if ranks.end <= end {
                break;
            }
        }
        base = end;
    }
    overlaps
}

/// Visits the elements of a leaf, or adds the children of an inner node to `left`. Returns false if
/// the scan is over.
fn scan_node(
    node: NodeRef<'_>,
    ranks: &Range<u64>,
    direction: Direction,
    visit: Visit<'_>,
    left: &mut SmallVec<[(u64, u8, Range<u64>); 4]>,
) -> bool {
    if ranks.is_empty() {
        return false;
    }
    if let Some(level) = node.level().checked_sub(1) {
        let count = ranks.end - ranks.start;
        if let Some((_, child, start)) = node.child_at(ranks.start)
            && start.saturating_add(count) <= child.len
        {
            left.push((child.page, level, start..start + count));
            return true;
        }
        let children = overlaps(node, ranks).into_iter();
        let children = children.map(|(_, child, ranks)| (child.page, level, ranks));
        match direction {
            Direction::Forward => left.extend(children.rev()),
            Direction::Backward => left.extend(children),
        }
        return true;
    }
    let entries = node.entries_from(position(ranks.start));
    let mut entries = entries.take(position(ranks.end - ranks.start));
    match direction {
        Direction::Forward => entries.all(|(key, value)| visit(key, value)),
        Direction::Backward => {
            let entries: SmallVec<[_; 16]> = entries.collect();
            entries.iter().rev().all(|(key, value)| visit(key, value))
        }
    }
}
