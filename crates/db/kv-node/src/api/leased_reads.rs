//! Single-key reads in a sharded cluster, straight from this node's replicas.

use std::sync::Arc;

use engine::{KeyHash, ReadView};
use group_core::{Basis, Freshness, ReadSet};
use kv_core::hash_slot;
use shard_core::Known;

use crate::api::Database;
use crate::replica::cold::is_cold;
use crate::replica::state::Replica;

/// A batch of local reads, each under a lease of its key's group.
///
/// A lease is checked once for all reads of its group, so every request must have arrived before
/// the batch began.
///
/// Read with [`Self::read`], and reply only if [`Self::confirm`] then returns true.
#[derive(Debug)]
pub struct LeasedReads<'a> {
    database: &'a Database,
    known: Arc<Known>,
    replicas: Vec<(Arc<Replica>, Option<Basis>)>,
    /// Reads are declined unless they are in the group of the first one.
    is_confined: bool,
    /// The position of that group in `replicas`.
    first: Option<usize>,
}

impl Database {
    /// Starts a series of reads. `None` until this node has a shard configuration.
    #[must_use]
    pub(crate) fn leased_reads(&self) -> Option<LeasedReads<'_>> {
        Some(LeasedReads {
            database: self,
            known: self.node.shards.routing()?,
            replicas: Vec::new(),
            is_confined: false,
            first: None,
        })
    }
}

impl LeasedReads<'_> {
    /// See [`crate::api::PipelineGuard::confine`].
    pub(super) const fn confine(&mut self) {
        self.is_confined = true;
    }

    /// Prefetches the keys of the reads that follow: see [`ReadView::prefetch`].
    pub fn prefetch(&mut self, keys: &[KeyHash]) {
        let replicas = keys.iter().map(|key| self.position_of(key.slot()));
        let replicas: Vec<_> = replicas.collect();
        let leased = self.replicas.iter().enumerate().filter(|(_, (_, basis))| basis.is_some());
        for (at, (replica, _)) in leased {
            let own = keys.iter().zip(&replicas).filter(|it| *it.1 == Some(at));
            if let Some(view) = replica.data.try_view() {
                view.prefetch(own.map(|(key, _)| *key));
            }
        }
    }

    /// Reads one key from a view. `None` if that needs another node or a slow disk, or if the key is
    /// locked or migrating: use [`Database::execute`].
    #[inline]
    pub fn read<T>(&mut self, key: &[u8], read: impl FnOnce(&ReadView<'_>) -> T) -> Option<T> {
        let (slot, database) = (hash_slot(key), self.database);
        let at = self.position_of(slot)?;
        if self.is_confined && *self.first.get_or_insert(at) != at {
            return None;
        }
        let (replica, Some(basis)) = &self.replicas[at] else { return None };
        // One view at a time: holding those of several groups could deadlock with their writers.
        let view = replica.data.try_view()?;
        if is_cold(replica) && !view.is_in_memory(key) {
            return None;
        }
        // The view knows the applied steps of migrations and transactions. While one is undecided,
        // neither an inherited lease nor a read lease covers any key.
        if !view.machine().serves(slot, key) || !replica.covers(basis, &view, || ReadSet::Key(key))
        {
            return None;
        }
        let found = read(&view);
        drop(view);
        database.node.shards.requests.seen_in(slot);
        Some(found)
    }

    /// Whether everything that was read is linearizable.
    #[must_use]
    pub fn confirm(&self) -> bool {
        self.replicas.iter().all(|(replica, basis)| basis.iter().all(|it| it.confirm(&**replica)))
    }

    /// The position in `replicas` of a slot's replica, if this node has one.
    #[inline]
    fn position_of(&mut self, slot: u16) -> Option<usize> {
        let group = self.known.configuration.holder(slot);
        if let Some(at) = self.replicas.iter().position(|it| it.0.group == group) {
            return Some(at);
        }
        let replica = self.database.node.shared().replicas.get(group)?;
        let basis = replica.basis(Freshness::Linearizable);
        self.replicas.push((replica, basis));
        Some(self.replicas.len() - 1)
    }
}
