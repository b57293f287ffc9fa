//! Operations on one element, in a single descent.
//!
//! A descent records where it leaves each node, so the edit changes one entry per level without
//! searching or counting again. It must leave exactly the bytes that [`Tree::splice_range`] would:
//! scripts and slot migration replicate pages, so all replicas need the same ones. Whatever a path
//! cannot do that way is left to that function.
//!
//! In a large tree, a run rarely meets the same page twice. A descent therefore copies none, and a
//! simple edit buffers only the bytes that it changes. A page is copied when it is used again.

use smallvec::SmallVec;

use super::{Element, Tree};
use crate::collections::failure::{Done, Failure};
use crate::collections::lookahead::ROOT;
use crate::collections::node::{Child, Cut, Node, NodeRef, Size, Spot, Varints};
use crate::collections::pages::Page;

/// The path from the root to an element, or to the gap before one.
#[derive(Default)]
pub(in crate::collections) struct Path {
    steps: SmallVec<[Step; 4]>,
    /// The element, or an empty spot for a gap.
    leaf: Spot,
    /// Every step takes the last child, and the gap is after the last element.
    is_at_end: bool,
}

/// An entry of an inner node, the size of its child, and the frame that holds the child, if any.
#[derive(Clone, Copy)]
struct Step {
    spot: Spot,
    child: Child,
    size: Size,
    frame: Option<usize>,
}

/// An edit at the end of a path.
struct Edit<'e> {
    leaf: Spot,
    element: Element<'e>,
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

    /// Returns true if removing the element leaves no page empty.
    pub(in crate::collections) fn leaves_siblings(&self) -> bool {
        self.steps.iter().all(|step| step.child.len > 1)
    }
}

impl Step {
    #[inline]
    fn new(spot: Spot, child: Child, node: &Page<'_>) -> Self {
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
            bytes = (self.pages).read(id.as_ref().map_err(Clone::clone)?, child.page, level)?;
        }
    }

    /// Loads the path to a key or to its gap. Returns false if only a search by rank can find it:
    /// a truncated separator does not decide, or the gap belongs to a leaf with another parent.
    pub(in crate::collections) fn seek(
        &mut self,
        key: &[u8],
        path: &mut Path,
    ) -> Result<bool, Failure> {
        let Some((_, root)) = self.head.maps.get(self.map) else {
            return Ok(false);
        };
        let id = self.head.id.as_ref();
        let hints = (self.lookahead.as_mut()).map_or(&[][..], |it| it.take(id, self.map, key));
        let hint_for = |page, level: u8| {
            let hint = hints.get(usize::from(level))?.as_ref();
            hint.filter(|hint| hint.page == page)
        };
        let (mut level, mut size, mut is_last) = (root.view().level(), root.view().size(), true);
        // A stored page is not read if it has a hint.
        let mut node = Some(Page::Buffered(None, root));
        let mut hint = hint_for(ROOT, level).filter(|_| root.is_marked());
        while let Some(below) = level.checked_sub(1) {
            let found = match (&node, hint) {
                (Some(node), Some(hint)) => {
                    node.view().child_in(hint.spot).map(|it| (hint.spot, it))
                }
                (Some(node), None) => node.view().find_child(key),
                (None, hint) => hint.map(|hint| (hint.spot, hint.child)),
            };
            let Some((spot, child)) = found else {
                return Ok(false);
            };
            is_last &= spot.position + 1 == size.count;
            let id = id.ok_or(Failure::CORRUPT)?;
            let frame = self.pages.buffer.position(id, child.page);
            (level, hint) = (below, hint_for(child.page, below));
            (size, node) = match (frame, hint) {
                (Some(frame), _) => {
                    let node = self.pages.buffered(frame, level)?;
                    hint = hint.filter(|_| node.is_marked());
                    (node.view().size(), Some(Page::Buffered(Some(frame), node)))
                }
                (None, Some(hint)) => (hint.size, None),
                (None, None) => {
                    let bytes = self.pages.stored(id, child.page, level)?;
                    (NodeRef(&bytes).size(), Some(Page::Stored(bytes)))
                }
            };
            path.steps.push(Step {
                spot,
                child,
                size,
                frame,
            });
        }
        let searched = || node.map(|node| node.view().find(key));
        path.leaf = (hint.map(|it| it.spot).or_else(searched)).ok_or(Failure::CORRUPT)?;
        path.is_at_end = is_last && path.leaf.position == size.count;
        match path.steps.last() {
            Some(leaf) if path.is_behind_leaf(leaf) && !path.is_at_end => {
                self.enter_next_leaf(path)
            }
            _ => Ok(true),
        }
    }

    /// Moves a path from the gap at the end of a leaf to the same gap in the next leaf. Returns
    /// false if that has another parent.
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
        let node = self.pages.visit((&id, child.page), 0, false)?;
        (*leaf, path.leaf) = (Step::new(spot, child, &node), node.view().spot(0).gap());
        Ok(true)
    }

    /// Loads the path to the element at a rank, or to the gap before it.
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
                (Page::Buffered(_, node), ..=1) => (node.last_child()).and_then(|(spot, child)| {
                    Some((spot, child, child.len.checked_sub(from_end)?))
                }),
                _ => node.view().child_at(rank),
            };
            let (spot, child, within) = found.ok_or(Failure::CORRUPT)?;
            is_last &= spot.position + 1 == node.view().count();
            let id = self.head.id.as_ref().ok_or(Failure::CORRUPT)?;
            // At an end, the next command is likely to take the same path.
            (node, rank) = (
                self.pages.visit((id, child.page), level, is_at_an_end)?,
                within,
            );
            path.steps.push(Step::new(spot, child, &node));
        }
        let spot = node.view().spot(super::position(rank));
        path.leaf = if is_gap { spot.gap() } else { spot };
        path.is_at_end = is_last && spot.position == node.view().count();
        (path.exists() != is_gap)
            .then_some(())
            .ok_or(Failure::CORRUPT)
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
        let is_at_front = || path.steps.iter().all(|step| step.spot.position == 0);
        let cut = if path.is_at_end {
            Cut::Back
        } else if !path.exists() && path.leaf.position == 0 && is_at_front() {
            Cut::Front
        } else {
            Cut::Middle
        };
        let leaf = path.leaf;
        let edit = Edit { leaf, element, cut };
        if self.edit_simply(&path.steps, &edit) {
            return Ok(());
        }
        let (len, root) = &mut self.head.maps[self.map];
        let (len, mut root) = (edit.len_after(*len), root.take());
        self.edit_node(&mut root, &path.steps, &edit)?;
        self.head.maps[self.map] = (len, self.fit_root(root, cut)?);
        Ok(())
    }

    /// Edits a subtree, whose own root may be left underfull or overfull.
    fn edit_node(
        &mut self,
        node: &mut Node,
        steps: &[Step],
        edit: &Edit<'_>,
    ) -> Result<Outcome, Failure> {
        let [
            Step {
                spot, child, frame, ..
            },
            lower @ ..,
        ] = steps
        else {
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
            None => {
                self.pages
                    .load(&self.id()?, page, node.view().level() - 1)?
                    .0
            }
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
            if outcome.has_new_first {
                node.set_child(*spot, Child { page, len }, view);
            } else if len != child.len {
                node.recount(*spot, Child { page, len });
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
        if edit.leaf.position == 0 {
            return false;
        }
        let (key, value) = edit.element.unwrap_or_default();
        let lengths = Varints::of([key.len() as u64, value.len() as u64]);
        let entry = [lengths.bytes(), key, value];
        let entry = edit.element.map_or(&[][..], |_| &entry);
        let added: usize = entry.iter().map(|part| part.len()).sum();
        let size = Size {
            bytes: leaf.size.bytes + added - edit.leaf.range().len(),
            count: super::position(edit.len_after(leaf.size.count as u64)),
        };
        let stays = |size: Size| {
            let is_merged = edit.element.is_none() && size.is_underfull();
            !size.is_overfull() && !is_merged
        };
        let recount =
            |step: &Step| (step.spot).recount(step.child.len, edit.len_after(step.child.len));
        let (len, root) = &mut self.head.maps[self.map];
        let is_simple = stays(size)
            && root.view().count() > 1
            && !root.view().is_overfull()
            && inner.iter().all(|step| stays(step.size))
            && steps.iter().all(|step| recount(step).is_some());
        if !is_simple {
            return false;
        }
        let buffer = &mut self.pages.buffer;
        if edit.len_after(*len) != *len {
            *len = edit.len_after(*len);
            let mut changes = steps.iter().filter_map(recount);
            changes.next().into_iter().for_each(|it| root.set_byte(it));
            for ((level, step), (offset, byte)) in (1..=inner.len()).rev().zip(inner).zip(changes) {
                if let Some(node) = step.frame.and_then(|at| buffer.write(at)) {
                    node.set_byte((offset, byte));
                } else {
                    let front = step.size.front(u8::try_from(level).unwrap_or(u8::MAX));
                    buffer.splice((id, step.child.page), front, offset..offset + 1, &[&[byte]]);
                }
            }
        }
        match leaf.frame.and_then(|at| buffer.write(at)) {
            Some(node) => node.replace(edit.leaf, edit.element),
            None => buffer.splice(
                (id, leaf.child.page),
                size.front(0),
                edit.leaf.range(),
                entry,
            ),
        }
        true
    }
}

impl Edit<'_> {
    const fn len_after(&self, len: u64) -> u64 {
        match (self.leaf.is_empty(), self.element.is_some()) {
            (true, true) => len.saturating_add(1),
            (false, false) => len.saturating_sub(1),
            _ => len,
        }
    }
}
