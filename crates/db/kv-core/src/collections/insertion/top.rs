//! The root of a map and its children, which many insertions of a run pass through.
//!
//! Each is copied and indexed on first use, and stored together with the head. Their entries must
//! not move meanwhile, so the parents of leaves are not among them.

use core::ops::Range;

use crate::collections::node::{Child, EntryPosition, NODE_BYTES_MAX, NodeRef, prefix_of};
use crate::collections::pages::{Id, hidden, page_key};
use crate::table::Table;

pub(super) struct Top {
    id: Id,
    /// The nodes, one after the other.
    bytes: Vec<u8>,
    /// For each of their entries, the prefix of its separator and its offset in its node.
    entries: Vec<(u64, usize)>,
    root: Copied,
    /// By position in the root; empty if the root's children are the parents of leaves.
    children: Vec<Option<(u64, Copied)>>,
}

/// The parts of a [`Top`] that belong to one node.
#[derive(Clone, Default)]
struct Copied {
    bytes: Range<usize>,
    entries: Range<usize>,
}

/// A node of a [`Top`].
#[derive(Clone, Copy)]
pub(super) struct Indexed<'t> {
    pub(super) node: NodeRef<'t>,
    /// Its offset in [`Top::bytes_mut`].
    pub(super) offset: usize,
    entries: &'t [(u64, usize)],
}

impl Top {
    pub(super) fn new(id: Id, root: NodeRef<'_>) -> Self {
        let children = if root.level() > 2 { root.count() } else { 0 };
        let bytes = (1 + children) * NODE_BYTES_MAX;
        let mut top = Self {
            id,
            bytes: Vec::with_capacity(bytes),
            entries: Vec::with_capacity(bytes / 32),
            root: Copied::default(),
            children: vec![None; children],
        };
        top.root = top.copy(root);
        top
    }

    pub(super) const fn id(&self) -> &Id {
        &self.id
    }

    /// The number of its own levels: one or two.
    #[inline]
    pub(super) fn levels(&self) -> u8 {
        1 + u8::from(!self.children.is_empty())
    }

    #[inline]
    pub(super) fn root(&self) -> Indexed<'_> {
        self.view(&self.root)
    }

    /// The root's child at a position, if it belongs here and is in memory.
    #[inline]
    pub(super) fn child<T: Table>(
        &mut self,
        table: &T,
        at: usize,
        page: u64,
    ) -> Option<Indexed<'_>> {
        if self.children.get(at)?.is_none() {
            let (key, level) = (page_key(&self.id, page), self.root().node.level() - 1);
            table.peek_pages(&[table.key(&key)], |bytes| {
                let node = bytes.map(NodeRef).filter(|node| node.level() == level);
                self.children[at] = node.map(|node| (page, self.copy(node)));
            });
        }
        Some(self.view(&self.children[at].as_ref()?.1))
    }

    #[inline]
    pub(super) fn bytes_mut(&mut self) -> &mut [u8] {
        &mut self.bytes
    }

    /// Stores those of the root's children that have changed.
    pub(super) fn store<T: Table>(&self, table: &mut T) -> Result<(), T::Error> {
        for (page, copied) in self.children.iter().flatten() {
            let (key, node) = (page_key(&self.id, *page), self.view(copied).node);
            let key = table.key(&key);
            if table.get(key)?.is_some_and(|stored| stored.value != node.0) {
                table.put(key, hidden(0), node.0)?;
            }
        }
        Ok(())
    }

    #[inline]
    fn view(&self, copied: &Copied) -> Indexed<'_> {
        Indexed {
            node: NodeRef(&self.bytes[copied.bytes.clone()]),
            offset: copied.bytes.start,
            entries: &self.entries[copied.entries.clone()],
        }
    }

    fn copy(&mut self, node: NodeRef<'_>) -> Copied {
        let (bytes, entries) = (self.bytes.len(), self.entries.len());
        self.bytes.extend_from_slice(node.0);
        node.for_each_key(|key, offset| self.entries.push((prefix_of(key), offset)));
        Copied { bytes: bytes..self.bytes.len(), entries: entries..self.entries.len() }
    }
}

impl Indexed<'_> {
    /// [`NodeRef::find_child`], by binary search.
    #[expect(clippy::inline_always, reason = "its result is large")]
    #[inline(always)]
    pub(super) fn find_child(self, key: &[u8]) -> Option<(EntryPosition, Child)> {
        let (wanted, later) = (prefix_of(key), self.entries.get(1..)?);
        let position = later.partition_point(|(prefix, _)| *prefix < wanted);
        let gap = EntryPosition::gap_at(position, self.entries[position].1);
        match later.get(position) {
            Some((prefix, _)) if *prefix == wanted => self.node.find_child_from(gap, key),
            _ => self.node.child_after(gap),
        }
    }
}
