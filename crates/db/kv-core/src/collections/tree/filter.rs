//! Removes scattered elements, one leaf at a time.

use super::{Tree, Visit};
use crate::collections::failure::Failure;
use crate::collections::node::{Child, Cut, Node, SEPARATOR_BYTES_MAX};

impl Tree<'_, '_> {
    /// Removes the elements that `keep` rejects from the leaf that has an existing rank. Returns the
    /// new rank of the first element that it has not visited.
    ///
    /// A key of [`SEPARATOR_BYTES_MAX`] or more must be kept. If it has a leaf of its own, which may
    /// be huge, `keep` gets only its separator and no value.
    pub(in crate::collections) fn filter_leaf(
        &mut self,
        rank: u64,
        keep: Visit<'_>,
    ) -> Result<u64, Failure> {
        let (len, root) = self.head.maps.get_mut(self.map).ok_or(Failure::CORRUPT)?;
        let (len, mut root) = (*len, root.take());
        let (end, removed) = self.filter_below(&mut root, rank, keep)?;
        let len = len.checked_sub(removed).ok_or(Failure::CORRUPT)?;
        self.head.maps[self.map] = (len, self.fit_root(root, Cut::Middle)?);
        Ok(end)
    }

    /// [`Self::filter_leaf`] in a subtree. Also returns the number of removed elements.
    fn filter_below(
        &mut self,
        node: &mut Node,
        rank: u64,
        keep: Visit<'_>,
    ) -> Result<(u64, u64), Failure> {
        let Some(level) = node.view().level().checked_sub(1) else {
            let before = node.view().len();
            node.retain(keep);
            let after = node.view().len();
            let removed = before.checked_sub(after).filter(|_| rank < before);
            return Ok((after, removed.ok_or(Failure::CORRUPT)?));
        };
        let (spot, Child { page, len }, within) =
            node.view().child_at(rank).ok_or(Failure::CORRUPT)?;
        let (separator, _) = node.view().entry_at(spot).ok_or(Failure::CORRUPT)?;
        if len == 1 && separator.len() >= SEPARATOR_BYTES_MAX {
            keep(separator, &[]);
            return Ok((rank + 1, 0));
        }
        let (id, at) = (self.id()?, spot.position);
        let (frame, _) = self.pages.load(&id, page, level)?;
        let taken = self.pages.buffer.frame(frame).node.take();
        let mut below = taken.ok_or(Failure::CORRUPT)?;
        let (end, removed) = self.filter_below(&mut below, within, keep)?;
        let (size, len) = (below.view().size(), len.saturating_sub(removed));
        if removed == 0 {
            self.pages.buffer.frame(frame).node = Some(below);
        } else if size.count == 0 {
            node.replace(spot, None);
            self.pages.remove(&id, page);
        } else if size.is_overfull() {
            self.place(node, at..at + 1, (page, below), Cut::Middle)?;
        } else {
            match node.replace_separator(spot, below.view()) {
                true => node.recount(spot, Child { page, len }),
                false => node.set_child(spot, Child { page, len }, below.view()),
            }
            self.pages.write(&id, page, below);
            // A sweep has filtered the previous sibling already, but not the next.
            if size.is_underfull() {
                self.merge(node, at.saturating_sub(1), level)?;
            }
        }
        Ok((rank - within + end, removed))
    }
}
