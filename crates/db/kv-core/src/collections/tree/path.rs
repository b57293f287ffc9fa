//! Operations on one element, in a single descent.
//!
//! A descent records where it leaves each node, so the edit changes one entry per level without
//! searching or counting again. It must leave exactly the bytes that [`Tree::splice_range`] would:
//! scripts and slot migration replicate pages, so all replicas need the same ones. Whatever a path
//! cannot do that way is left to that function.
//!
//! In a large tree, a run rarely meets the same page of the two lowest levels twice. A descent
//! therefore does not copy those, and a simple edit buffers only the bytes that it changes.

use smallvec::SmallVec;

use super::{Element, Tree};
use crate::collections::failure::{Done, Failure};
use crate::collections::node::{Child, Cut, Node, NodeRef, Size, Spot, Varints};
use crate::collections::pages::Page;

/// The way from the root to an element, or to the gap before one.
#[derive(Default)]
pub(in crate::collections) struct Path {
    steps: SmallVec<[Step; 4]>,
    /// The element, or an empty spot for a gap.
    leaf: Spot,
    /// Every step takes the last child, and the gap is behind the last element.
    is_at_end: bool,
}

/// The highest level whose pages a descent does not copy.
const UNCOPIED_LEVEL_MAX: u8 = 1;

/// An entry of an inner node, the size of its child, and the frame that holds the child, if any.
#[derive(Clone, Copy)]
struct Step {
    spot: Spot,
    child: Child,
    size: Size,
    frame: Option<usize>,
}

/// What an edit does at the end of its path.
struct Edit<'e> {
    leaf: Spot,
    element: Element<'e>,
    cut: Cut,
}

/// What an edit did to a node.
#[derive(Clone, Copy)]
struct Outcome {
    is_changed: bool,
    has_new_first: bool,
}

impl Path {
    pub(in crate::collections) const fn exists(&self) -> bool {
        !self.leaf.is_empty()
    }

    /// Returns true if removing the element leaves no page empty.
    pub(in crate::collections) fn leaves_siblings(&self) -> bool {
        self.steps.iter().all(|step| step.child.len > 1)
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
    /// a truncated separator does not decide, or the gap belongs to the next leaf.
    pub(in crate::collections) fn seek(
        &mut self,
        key: &[u8],
        path: &mut Path,
    ) -> Result<bool, Failure> {
        let inner = |node: &Page<'_>| node.view().find_child(key);
        let is_complete = self.descend(path, false, inner, |leaf| leaf.find(key))?;
        let last = path.steps.last();
        let is_behind_leaf = last.is_some_and(|it| it.child.len == path.leaf.position as u64);
        Ok(is_complete && (path.is_at_end || !is_behind_leaf))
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
        let rank = core::cell::Cell::new(rank);
        let inner = |node: &Page<'_>| {
            // Queues and logs work at the end, which takes a scan of the whole node to reach.
            if let (Page::Buffered(_, node), ..=1) = (node, from_end) {
                let (spot, child) = node.last_child()?;
                rank.set(child.len.checked_sub(from_end)?);
                return Some((spot, child));
            }
            let (spot, child, within) = node.view().child_at(rank.get())?;
            rank.set(within);
            Some((spot, child))
        };
        let leaf = |node: NodeRef<'_>| {
            let spot = node.spot(super::position(rank.get()));
            if is_gap { spot.gap() } else { spot }
        };
        let is_complete = self.descend(path, is_at_an_end, inner, leaf)?;
        let is_found = is_complete && path.exists() != is_gap;
        is_found.then_some(()).ok_or(Failure::CORRUPT)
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

    /// Returns false if `inner` chooses no child. `is_hot` means that the next command is likely to
    /// take the same path.
    #[inline]
    fn descend(
        &mut self,
        path: &mut Path,
        is_hot: bool,
        inner: impl Fn(&Page<'_>) -> Option<(Spot, Child)>,
        leaf: impl Fn(NodeRef<'_>) -> Spot,
    ) -> Result<bool, Failure> {
        let Some((_, root)) = self.head.maps.get(self.map) else {
            return Ok(false);
        };
        let (mut node, mut is_last) = (Page::Buffered(None, root), true);
        while let Some(level) = node.view().level().checked_sub(1) {
            let Some((spot, child)) = inner(&node) else {
                return Ok(false);
            };
            is_last &= spot.position + 1 == node.view().count();
            let id = self.head.id.as_ref().ok_or(Failure::CORRUPT)?;
            let copies = is_hot || level > UNCOPIED_LEVEL_MAX;
            node = self.pages.visit((id, child.page), level, copies)?;
            path.steps.push(Step {
                spot,
                child,
                size: node.view().size(),
                frame: match node {
                    Page::Buffered(frame, _) => frame,
                    Page::Stored(_) => None,
                },
            });
        }
        path.leaf = leaf(node.view());
        path.is_at_end = is_last && path.leaf.position == node.view().count();
        Ok(true)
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
            None if self.splice_stored(steps, edit) => {
                node.recount(*spot, Child { page, len });
                return Ok(Outcome {
                    is_changed: len != child.len,
                    has_new_first: false,
                });
            }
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

    /// Edits the pages of the last one or two steps without copying them. Returns false if one has
    /// a frame, or if the edit changes more than an element and the number that counts it.
    fn splice_stored(&mut self, steps: &[Step], edit: &Edit<'_>) -> bool {
        let (Some((leaf, parents @ ([] | [_]))), Some(id)) = (steps.split_last(), &self.head.id)
        else {
            return false;
        };
        let (key, value) = edit.element.unwrap_or_default();
        let lengths = Varints::of([key.len() as u64, value.len() as u64]);
        let entry = [lengths.bytes(), key, value];
        let entry = edit.element.map_or(&[][..], |_| &entry);
        let added: usize = entry.iter().map(|part| part.len()).sum();
        let len = edit.len_after(leaf.child.len);
        let size = Size {
            bytes: leaf.size.bytes + added - edit.leaf.range().len(),
            count: super::position(edit.len_after(leaf.size.count as u64)),
        };
        let stays = |step: &Step, size: Size| {
            let is_merged = edit.element.is_none() && size.is_underfull();
            step.frame.is_none() && !size.is_overfull() && !is_merged
        };
        if edit.leaf.position == 0 || !stays(leaf, size) {
            return false;
        }
        let buffer = &mut self.pages.buffer;
        if let [parent] = parents {
            // The count is the last byte of the leaf's entry.
            let (Ok(count @ ..0x80), ..0x80) = (u8::try_from(len), leaf.child.len) else {
                return false;
            };
            if !stays(parent, parent.size) {
                return false;
            }
            if len != leaf.child.len {
                let (end, front) = (leaf.spot.range().end, parent.size.front(1));
                buffer.splice((id, parent.child.page), front, end - 1..end, &[&[count]]);
            }
        }
        buffer.splice(
            (id, leaf.child.page),
            size.front(0),
            edit.leaf.range(),
            entry,
        );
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
