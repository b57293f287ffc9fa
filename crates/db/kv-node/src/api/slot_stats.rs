//! The number of keys in each slot, for `CLUSTER SLOT-STATS`.

use core::ops::RangeInclusive;
use std::collections::BTreeMap;

use engine::EngineError;
use shard_core::CONTROLLER;

use super::Monitor;
use crate::replica::blocking_permits::run_blocking;

impl Monitor {
    /// The number of keys in those of some slots that have a replica on this node.
    ///
    /// # Errors
    ///
    /// When the storage cannot be read.
    pub async fn keys_by_slot(
        &self,
        slots: RangeInclusive<u16>,
    ) -> Result<BTreeMap<u16, u64>, EngineError> {
        let mut replicas = self.node.shared().replicas.all();
        replicas.retain(|it| it.group != CONTROLLER && !it.is_retired());
        let count = move || {
            let mut counts = BTreeMap::new();
            for replica in replicas {
                let served = replica.data.blocking_view().slots().cloned();
                for slot in slots.clone() {
                    if served.as_ref().is_none_or(|it| it.contains(slot)) {
                        // A view for each slot, because a count during a flush visits its keys.
                        counts.insert(slot, replica.data.blocking_view().count_in_slot(slot)?);
                    }
                }
            }
            Ok(counts)
        };
        run_blocking(&self.node.home.replica.blocking_permits.bulk_reads, count).await
    }
}
