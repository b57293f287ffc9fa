//! Operations on one element, in a single descent.
//!
//! A descent records where it leaves each node, so the edit changes one entry per level without
//! searching or counting again. It must leave exactly the bytes that [`Tree::splice_range`] would:
//! scripts and slot migration replicate pages, so all replicas need the same ones. Whatever a path
//! cannot do that way is left to that function. The only difference is [`APPENDED_TO_MIN`].
//!
//! In a large tree, a run rarely meets the same page twice. A descent therefore copies none, and a
//! simple edit buffers only the bytes that it changes. A page is copied when it is used again.

use smallvec::SmallVec;

use super::{Element, Tree};
use crate::collections::buffer::{Buffer, Id};
use crate::collections::failure::{Done, Failure};
use crate::collections::long::is_long;
use crate::collections::lookahead::Route;
use crate::collections::node::{Child, Cut, EntryPosition, Node, NodeRef, Size, Varints};
use crate::collections::pages::Page;

/// A leaf with this many elements owns the gap after its last one.
pub(in crate::collections) const APPENDED_TO_MIN: usize = 4;

/// The path from the root to an element, or to the gap before one.
#[derive(Default)]
pub(in crate::collections) struct Path {
    steps: SmallVec<[Step; 4]>,
    /// The element, or an empty spot for a gap.
    leaf: EntryPosition,
    /// Every step takes the last child, and the gap is after the last element.
    is_at_end: bool,
}

/// An entry of an inner node, the size of its child, and the frame that holds the child, if any.
#[derive(Clone, Copy)]
struct Step {
    spot: EntryPosition,
    child: Child,
    size: Size,
    frame: Option<usize>,
}

/// An edit at the end of a path.
struct Edit<'e> {
    leaf: EntryPosition,
    element: Element<'e>,
    /// The change in the number of elements.
    growth: i64,
    cut: Cut,
}

/// The effect of an edit on a node.
#[derive(Clone, Copy)]
struct Outcome {
    is_changed: bool,
    has_new_first: bool,
}

impl Path {
    pub(in crate::collections) const fn exists(&self) -> bool {
        !self.leaf.is_empty()
    }

    const fn is_behind_leaf(&self, leaf: &Step) -> bool {
        leaf.child.len == self.leaf.position as u64
    }

    /// Follows the hints of a route while they hold. Returns the next entry to descend into, or
    /// `None` at the leaf. `first` is the key's place in the root, which has this level.
    #[inline]
    fn follow(
        &mut self,
        route: Route<'_>,
        (buffer, id): (&Buffer, &Id),
        level: u8,
        first: (EntryPosition, Child),
    ) -> Option<(EntryPosition, Child, u8)> {
        let (mut spot, mut child) = first;
        for level in (0..level).rev() {
            let Some(hint) = route.at(level) else {
                return Some((spot, child, level));
            };
            let len = match hint.frame.map(|at| buffer.node(at)) {
                None if buffer.position(id, child.page).is_none() => hint.child.len,
                Some(Some(node)) if node.is_marked() => node.view().len_in(hint.spot),
                _ => return Some((spot, child, level)),
            };
            self.steps.push(Step { spot, child, size: hint.size, frame: hint.frame });
            (spot, child) = (hint.spot, Child { len, ..hint.child });
        }
        self.leaf = spot;
        None
    }

    /// Such a path cannot be edited.
    pub(super) fn ends_in_long_leaf(&self) -> bool {
        self.steps.last().is_some_and(|leaf| is_long(leaf.child.page))
    }

    /// Returns true if removing the element leaves no page empty.
    pub(in crate::collections) fn leaves_siblings(&self) -> bool {
        self.steps.iter().all(|step| step.child.len > 1)
    }
}

impl Step {
    #[inline]
    fn new(spot: EntryPosition, child: Child, node: &Page<'_>) -> Self {
        Self {
            spot,
            child,
            size: node.view().size(),
            frame: match node {
                Page::Buffered(frame, _) => *frame,
                Page::Stored(_) => None,
            },
        }
    }
}

impl Tree<'_, '_> {
    /// Passes the value of a key to `found`, and returns true if there is one.
    pub(in crate::collections) fn get(
        &mut self,
        key: &[u8],
        found: &mut dyn FnMut(&[u8]),
    ) -> Result<bool, Failure> {
        let Some((_, root)) = self.head.maps.get(self.map) else {
            return Ok(false);
        };
        let (id, mut bytes) = (self.id(), root.view().0.into());
        loop {
            let node = NodeRef(std::borrow::Cow::as_ref(&bytes));
            let Some(level) = node.level().checked_sub(1) else {
                let entry = node.entry_at(node.find(key));
                return Ok(entry.map(|(_, value)| found(value)).is_some());
            };
            let Some((_, child)) = node.find_child(key) else {
                return Ok(self.search(key, found)?.1);
            };
            bytes = self.pages.read(id.as_ref().map_err(Clone::clone)?, child.page, level)?;
        }
    }

    /// Loads the path to a key or to its gap. Returns false if only a search by rank can find it:
    /// a truncated separator does not decide, the leaf is long, or the gap belongs to a leaf with
    /// another parent.
    pub(in crate::collections) fn seek(
        &mut self,
        key: &[u8],
        path: &mut Path,
    ) -> Result<bool, Failure> {
        let Some((_, root)) = self.head.maps.get(self.map) else {
            return Ok(false);
        };
        let (id, top) = (self.head.id.as_ref(), root.view().level());
        let route = self.lookahead.as_mut().map(|it| it.take(id, self.map, key));
        let Some(below) = top.checked_sub(1) else {
            path.leaf = root.view().find(key);
            path.is_at_end = path.leaf.position == root.view().count();
            return Ok(true);
        };
        let (id, route) = (id.ok_or(Failure::CORRUPT)?, route.unwrap_or_default());
        // A marked page may have become the root since the hints were made.
        let is_current = root.is_marked() && route.at(top.saturating_add(1)).is_none();
        let mut next = if let Some(hint) = route.at(top).filter(|_| is_current) {
            let len = root.view().len_in(hint.spot);
            let first = (hint.spot, Child { len, ..hint.child });
            path.follow(route, (&self.pages.buffer, id), top, first)
        } else if let Some((spot, child)) = root.view().find_child(key) {
            Some((spot, child, below))
        } else {
            return Ok(false);
        };
        while let Some((spot, child, level)) = next.take() {
            if is_long(child.page) {
                return Ok(false);
            }
            let node = self.pages.visit((id, child.page), level, false)?;
            path.steps.push(Step::new(spot, child, &node));
            if level == 0 {
                path.leaf = node.view().find(key);
            } else if let Some((spot, child)) = node.view().find_child(key) {
                next = Some((spot, child, level - 1));
            } else {
                return Ok(false);
            }
        }
        if !(path.steps.last()).is_some_and(|leaf| path.is_behind_leaf(leaf)) {
            return Ok(true);
        }
        let mut count = root.view().count();
        path.is_at_end = path
            .steps
            .iter()
            .all(|step| step.spot.position + 1 == core::mem::replace(&mut count, step.size.count));
        // In the next leaf, an insertion would change separators. A leaf of few, large elements
        // still passes it on, or descending insertions would each be split off into a page.
        let stays = count >= APPENDED_TO_MIN && self.pages.records.rules().fills_earlier_leaf();
        match path.is_at_end || stays {
            true => Ok(true),
            false => self.enter_next_leaf(path),
        }
    }

    /// Moves a path from the gap at the end of a leaf to the same gap in the next leaf. Returns
    /// false if that is long, or has another parent.
    fn enter_next_leaf(&mut self, path: &mut Path) -> Result<bool, Failure> {
        let id = self.id()?;
        let (parent, leaf) = match &mut path.steps[..] {
            [.., parent, leaf] => (self.pages.visit((&id, parent.child.page), 1, false)?, leaf),
            [leaf] => (Page::Buffered(None, &self.head.maps[self.map].1), leaf),
            [] => return Ok(false),
        };
        let Some(spot) = parent.view().spot_after(leaf.spot) else {
            return Ok(false);
        };
        let child = parent.view().child_in(spot).ok_or(Failure::CORRUPT)?;
        if is_long(child.page) {
            return Ok(false);
        }
        let node = self.pages.visit((&id, child.page), 0, false)?;
        (*leaf, path.leaf) = (Step::new(spot, child, &node), node.view().spot(0).gap());
        Ok(true)
    }

    /// Loads the path to the element at a rank, or to the gap before it. For a gap, it ends above
    /// a long leaf.
    pub(in crate::collections) fn seek_rank(
        &mut self,
        rank: u64,
        is_gap: bool,
        path: &mut Path,
    ) -> Done {
        let len = self.head.maps.get(self.map).map_or(0, |(len, _)| *len);
        let from_end = len.saturating_sub(rank);
        let is_at_an_end = rank == 0 || from_end <= 1;
        let (_, root) = self.head.maps.get(self.map).ok_or(Failure::CORRUPT)?;
        let (mut node, mut rank, mut is_last) = (Page::Buffered(None, root), rank, true);
        while let Some(level) = node.view().level().checked_sub(1) {
            let found = match (&node, from_end) {
                // Queues and logs work at the end, which takes a scan of the whole node to reach.
                (Page::Buffered(_, node), ..=1) => node.last_child().and_then(|(spot, child)| {
                    Some((spot, child, child.len.checked_sub(from_end)?))
                }),
                _ if rank == 0 => node
                    .view()
                    .child_after(EntryPosition::FIRST)
                    .map(|(spot, child)| (spot, child, 0)),
                _ => node.view().child_at(rank),
            };
            let (spot, child, within) = found.ok_or(Failure::CORRUPT)?;
            if is_gap && is_long(child.page) {
                path.steps.push(Step { spot, child, size: Size::default(), frame: None });
                return Ok(());
            }
            is_last &= spot.position + 1 == node.view().count();
            let id = self.head.id.as_ref().ok_or(Failure::CORRUPT)?;
            // At an end, the next command is likely to take the same path.
            (node, rank) = (self.pages.visit((id, child.page), level, is_at_an_end)?, within);
            path.steps.push(Step::new(spot, child, &node));
        }
        let spot = node.view().spot(super::position(rank));
        path.leaf = if is_gap { spot.gap() } else { spot };
        path.is_at_end = is_last && spot.position == node.view().count();
        (path.exists() != is_gap).then_some(()).ok_or(Failure::CORRUPT)
    }

    /// Passes the key and value at the end of a path to `read`. The path must lead to an element.
    pub(in crate::collections) fn element<T>(
        &mut self,
        path: &Path,
        read: impl FnOnce(&[u8], &[u8]) -> T,
    ) -> Result<T, Failure> {
        let leaf = match (path.steps.last(), &self.head.id) {
            (Some(step), Some(id)) => self.pages.visit((id, step.child.page), 0, false)?,
            _ => Page::Buffered(None, &self.head.maps[self.map].1),
        };
        let (key, value) = leaf.view().entry_at(path.leaf).ok_or(Failure::CORRUPT)?;
        Ok(read(key, value))
    }

    /// Replaces the element or the gap at the end of a path by at most one element. A removal needs
    /// [`Path::leaves_siblings`].
    pub(in crate::collections) fn edit(&mut self, path: &Path, element: Element<'_>) -> Done {
        let mut edit = Edit {
            leaf: path.leaf,
            element,
            growth: i64::from(element.is_some()) - i64::from(path.exists()),
            cut: Cut::Middle,
        };
        if self.edit_simply(&path.steps, &edit) {
            return Ok(());
        }
        let is_at_front = || path.steps.iter().all(|step| step.spot.position == 0);
        if path.is_at_end {
            edit.cut = Cut::Back;
        } else if !path.exists() && path.leaf.position == 0 && is_at_front() {
            edit.cut = Cut::Front;
        }
        let (len, root) = &mut self.head.maps[self.map];
        let (len, mut root) = (edit.len_after(*len), root.take());
        self.edit_node(&mut root, &path.steps, &edit)?;
        self.head.maps[self.map] = (len, self.fit_root(root, edit.cut)?);
        Ok(())
    }

    /// Edits a subtree, whose own root may be left underfull or overfull.
    fn edit_node(
        &mut self,
        node: &mut Node,
        steps: &[Step],
        edit: &Edit<'_>,
    ) -> Result<Outcome, Failure> {
        let [Step { spot, child, frame, .. }, lower @ ..] = steps else {
            let was_keyless = node.view().begins_keyless();
            node.replace(edit.leaf, edit.element);
            let is_list = was_keyless && node.view().begins_keyless();
            return Ok(Outcome {
                is_changed: true,
                has_new_first: edit.leaf.position == 0 && !is_list,
            });
        };
        let (at, page, len) = (spot.position, child.page, edit.len_after(child.len));
        let frame = match *frame {
            Some(frame) => frame,
            None => self.pages.load(&self.id()?, page, node.view().level() - 1)?.0,
        };
        let taken = self.pages.buffer.frame(frame).node.take();
        let mut below = taken.ok_or(Failure::CORRUPT)?;
        let outcome = self.edit_node(&mut below, lower, edit)?;
        let (view, level) = (below.view(), below.view().level());
        let is_underfull = edit.element.is_none() && view.is_underfull();
        let is_overfull = view.is_overfull();
        if is_overfull {
            self.place(node, at..at + 1, (page, below), edit.cut)?;
        } else {
            if outcome.has_new_first && !node.replace_separator(*spot, view) {
                node.set_child(*spot, Child { page, len }, view);
            } else if edit.carries(child.len) {
                node.recount(*spot, Child { page, len });
            } else {
                node.set_byte(spot.lowest_digit(len));
            }
            let frame = self.pages.buffer.frame(frame);
            frame.node = Some(below);
            frame.is_dirty |= outcome.is_changed;
        }
        if is_underfull {
            self.rebalance(node, at, level)?;
        }
        Ok(Outcome {
            is_changed: is_overfull || outcome.has_new_first || len != child.len,
            has_new_first: outcome.has_new_first && at == 0,
        })
    }

    /// Makes an edit that changes only the leaf and one byte in each node above it, without copying
    /// a page. Returns false for any other.
    #[inline]
    fn edit_simply(&mut self, steps: &[Step], edit: &Edit<'_>) -> bool {
        let (Some((leaf, inner)), Some(id)) = (steps.split_last(), &self.head.id) else {
            return false;
        };
        // A new first key changes separators, unless the keys are empty, as in a list.
        let is_keyless =
            |at| self.pages.buffer.node(at).is_some_and(|it| edit.keeps_keyless(it.view()));
        if edit.leaf.position == 0 && !leaf.frame.is_some_and(is_keyless) {
            return false;
        }
        let (key, value) = edit.element.unwrap_or_default();
        let lengths = Varints::of([key.len() as u64, value.len() as u64]);
        let added = edit.element.map_or(0, |_| lengths.bytes().len() + key.len() + value.len());
        let size = Size {
            bytes: leaf.size.bytes + added - edit.leaf.range().len(),
            count: super::position(edit.len_after(leaf.size.count as u64)),
        };
        let stays = |size: Size| {
            let is_merged = edit.element.is_none() && size.is_underfull();
            !size.is_overfull() && !is_merged
        };
        let (len, root) = &mut self.head.maps[self.map];
        let mut is_simple = stays(size) && root.view().count() > 1 && !root.view().is_overfull();
        for step in inner {
            is_simple &= stays(step.size) && !edit.carries(step.child.len);
        }
        if !is_simple || edit.carries(leaf.child.len) {
            return false;
        }
        let buffer = &mut self.pages.buffer;
        if edit.growth != 0 {
            *len = edit.len_after(*len);
            let change = |step: &Step| step.spot.lowest_digit(edit.len_after(step.child.len));
            root.set_byte(change(&steps[0]));
            let mut level = root.view().level();
            for (step, below) in inner.iter().zip(&steps[1..]) {
                let (offset, byte) = change(below);
                level -= 1;
                if let Some(node) = step.frame.and_then(|at| buffer.write(at)) {
                    node.set_byte((offset, byte));
                } else {
                    let (page, front) = ((id, step.child.page), step.size.front(level));
                    buffer.splice(page, front, offset..offset + 1, |bytes| bytes.push(byte));
                }
            }
        }
        if let Some(node) = leaf.frame.and_then(|at| buffer.write(at)) {
            node.replace(edit.leaf, edit.element);
            return true;
        }
        let (page, range) = ((id, leaf.child.page), edit.leaf.range());
        buffer.splice(page, size.front(0), range, |bytes| {
            if edit.element.is_some() {
                bytes.extend_from_slice(lengths.bytes());
                bytes.extend_from_slice(key);
                bytes.extend_from_slice(value);
            }
        });
        true
    }
}

impl Edit<'_> {
    /// Returns true if a leaf's first key is empty both before and after this edit of its front.
    fn keeps_keyless(&self, leaf: NodeRef<'_>) -> bool {
        let first = || (self.element.map(|(key, _)| key)).or_else(|| leaf.key_after(self.leaf));
        leaf.begins_keyless() && first().is_some_and(<[u8]>::is_empty)
    }

    /// Returns true if it changes more than the lowest digit of a length in LEB128.
    const fn carries(&self, len: u64) -> bool {
        len.wrapping_add_signed(self.growth) ^ len >= 0x80
    }

    const fn len_after(&self, len: u64) -> u64 {
        len.saturating_add_signed(self.growth)
    }
}
