//! Builds a tree from its leaves up, with full nodes.

use super::Tree;
use crate::collections::failure::{Done, Failure};
use crate::collections::node::{Child, Node};

/// The nodes of one level, from left to right.
pub(in crate::collections) struct Level {
    full: Vec<Node>,
    last: Node,
}

impl Level {
    pub(in crate::collections) fn new(level: u8) -> Self {
        Self { full: Vec::new(), last: Node::with_room(level) }
    }

    /// Appends an entry, in a new node if the last one has no room for it.
    #[inline]
    pub(in crate::collections) fn push(&mut self, key: &[u8], value: &[u8]) {
        if !self.last.push(key, value) {
            let next = Node::with_room(self.last.view().level());
            self.full.push(core::mem::replace(&mut self.last, next));
            self.last.push(key, value);
        }
    }
}

impl Tree<'_, '_> {
    /// Gives an empty map these leaves.
    pub(in crate::collections) fn build(&mut self, mut nodes: Level) -> Done {
        while !nodes.full.is_empty() || nodes.last.view().is_overfull() {
            if self.head.id.is_none() {
                self.head.id = Some(self.pages.fresh_id(self.key)?);
            }
            let above = nodes.last.view().level().checked_add(1).ok_or(Failure::CORRUPT)?;
            let (id, mut parents) = (self.id()?, Level::new(above));
            for node in nodes.full.into_iter().chain([nodes.last]) {
                let page = self.allocate_long(node.view()).unwrap_or_else(|| self.allocate());
                let child = Child { page, len: node.view().len() };
                parents.push(node.view().separator(), child.encode().bytes());
                self.pages.write(&id, page, node);
            }
            nodes = parents;
        }
        while self.head.maps.len() <= self.map {
            self.head.maps.push((0, Node::empty(0)));
        }
        self.head.maps[self.map] = (nodes.last.view().len(), nodes.last);
        Ok(())
    }
}
