//! An immutable sorted set of keys: an array of leaves, which versions of the set share.

use std::sync::Arc;

use kv_core::ListQuery;

use super::leaf::Leaf;
use super::log::{Change, KeyLog};
use crate::error::EngineError;
use crate::spill::Spill;

#[derive(Debug)]
pub(super) struct Tree {
    /// In key order, and at least one. The first also holds the keys below its start.
    leaves: Vec<Arc<Leaf>>,
}

impl Default for Tree {
    fn default() -> Self {
        Self { leaves: vec![Arc::default()] }
    }
}

impl Tree {
    /// The set after some changes, oldest first.
    pub(super) fn with<'k>(
        &self,
        changes: impl Iterator<Item = Change<'k>>,
        spill: &Arc<Spill>,
    ) -> Result<Self, EngineError> {
        let mut by_leaf = vec![KeyLog::default(); self.leaves.len()];
        for (key, expires_ms) in changes {
            by_leaf[self.position(key)].push(key, expires_ms);
        }
        let mut leaves = Vec::with_capacity(self.leaves.len());
        for (leaf, newer) in self.leaves.iter().zip(by_leaf) {
            if newer.len() == 0 {
                leaves.push(Arc::clone(leaf));
            } else {
                leaf.update(&newer, spill, &mut leaves)?;
            }
        }
        Ok(if leaves.is_empty() { Self::default() } else { Self { leaves } })
    }

    /// Visits the keys that `query` wants, with `newer` changes applied, until `visit` returns
    /// false. The query must want the keys of all those changes.
    pub(super) fn for_each(
        &self,
        query: &ListQuery<'_>,
        mut newer: Vec<Change<'_>>,
        visit: &mut dyn FnMut(&[u8], u64) -> bool,
    ) -> Result<(), EngineError> {
        newer.sort_by_key(|&(key, _)| key);
        let mut newer = &newer[..];
        let start = query.after.unwrap_or_default().max(query.prefix);
        let mut filter = |key: &[u8], expires_ms: u64| match query.wants(key) {
            true => visit(key, expires_ms),
            false => key <= start,
        };
        for at in self.position(start)..self.leaves.len() {
            let count = self
                .leaves
                .get(at + 1)
                .map_or(newer.len(), |next| newer.partition_point(|&(key, _)| *key < *next.start));
            let in_leaf;
            (in_leaf, newer) = newer.split_at(count);
            if !self.leaves[at].for_each(in_leaf.iter().copied(), &mut filter)? {
                break;
            }
        }
        Ok(())
    }

    /// Its memory without the bytes of the leaves' blocks.
    pub(super) fn memory_bytes(&self) -> usize {
        self.leaves.iter().map(|leaf| leaf.memory_bytes()).sum()
    }

    /// The leaf whose range contains a key.
    fn position(&self, key: &[u8]) -> usize {
        self.leaves[1..].partition_point(|leaf| *leaf.start <= *key)
    }

    #[cfg(test)]
    pub(super) fn leaf_count(&self) -> usize {
        self.leaves.len()
    }
}
