//! A write barrier across all groups. `Settle` drains a group's cross-shard transactions, `Stand`
//! blocks its writes, and `Resume` lifts the barrier.
//!
//! ```text
//! group 1   Settle ..........  Stand --+        +-- Resume
//! group 2            Settle .  Stand --+ moment +-- Resume
//! group 3              Settle  Stand --+        +-- Resume
//! ```
//!
//! Cross-shard transactions lock groups in a fixed order, so they are drained in the same order:
//! one that has started in a group finds the later groups open, and finishes. Then none is in
//! flight, and writes wait for two rounds. If every group confirms at the end that its barrier
//! held, there was an instant at which all did.

use core::time::Duration;
use std::collections::BTreeMap;

use kv_core::shards::{Part, PartStep, Shift, ShiftStep};
use kv_core::{Batch, Command, Reply, ReplyError};
use stdx::GroupId;

use crate::error::ExecuteError;
use crate::ids::HOME_GROUP;
use crate::shards::backoff::Backoff;
use crate::shards::client::GroupClient;

/// The longest time for which cross-shard transactions wait if the barrier's requester fails.
const SETTLED_MAX: Duration = Duration::from_secs(15);

/// Groups are drained one after another, so that time is at least this much for each of them.
const SETTLED_PER_GROUP_MS: u64 = 50;

/// The longest time for which writes are blocked.
const WRITES_BLOCKED_MAX: Duration = Duration::from_secs(2);

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

fn push(batch: &mut Batch, id: &[u8], step: PartStep<'_>) {
    batch.push(&Command::Part(Box::new(Part { id, step })));
}

/// Adds a command that initializes a group as a shard, unless it is one already. An uninitialized
/// group assumes that it owns all slots.
pub(super) fn found(batch: &mut Batch, group: GroupId) {
    if group != HOME_GROUP {
        let (id, step) = (0, ShiftStep::Found);
        batch.push(&Command::Shift(Box::new(Shift { id, step })));
    }
}

impl GroupClient {
    /// Sets a barrier in these groups at one instant, with no cross-shard transaction half done.
    /// Returns false if it did not hold.
    pub(super) async fn run_barrier(
        &self,
        id: &[u8],
        groups: &[GroupId],
    ) -> Result<bool, ExecuteError> {
        let was_set = match self.settle(id, groups).await {
            Ok(()) => {
                let for_ms = millis(WRITES_BLOCKED_MAX);
                self.all_do(id, groups, &PartStep::Stand { for_ms }).await
            }
            Err(error) => Err(error),
        };
        // Even after a failure, because writes may be waiting.
        let held = self.resume(id, groups).await;
        Ok(was_set? && held?)
    }

    /// Drains cross-shard transactions, and keeps new ones from starting.
    pub(crate) async fn settle(&self, id: &[u8], groups: &[GroupId]) -> Result<(), ExecuteError> {
        // The groups before that of a staged transaction would refuse others until it has ended.
        let mut backoff = Backoff::new(self.node.config().leader_wait);
        while self.is_staging() && backoff.wait().await {
            backoff.prolong_if(|| true);
        }
        let for_ms = millis(SETTLED_MAX).max(SETTLED_PER_GROUP_MS * groups.len() as u64);
        for group in groups {
            let mut backoff = Backoff::new(self.node.config().leader_wait);
            loop {
                let mut batch = Batch::new();
                found(&mut batch, *group);
                push(&mut batch, id, PartStep::Settle { for_ms });
                let asked = self.ask(*group, batch).await;
                backoff.prolong_if(|| self.is_staging());
                match asked.map(|mut replies| replies.pop()) {
                    // No transaction can be in flight during a restore.
                    Ok(Some(Reply::Integer(0) | Reply::Error(ReplyError::Restoring))) => break,
                    _ if backoff.wait().await => {}
                    Err(error) => return Err(error),
                    Ok(_) => return Err(ExecuteError::Overloaded),
                }
            }
        }
        Ok(())
    }

    /// Ends a barrier. Returns true if it held in all groups until then.
    pub(crate) async fn resume(&self, id: &[u8], groups: &[GroupId]) -> Result<bool, ExecuteError> {
        self.all_do(id, groups, &PartStep::Resume).await
    }

    /// Runs a step in all groups, and returns whether it succeeded in all.
    async fn all_do(
        &self,
        id: &[u8],
        groups: &[GroupId],
        step: &PartStep<'_>,
    ) -> Result<bool, ExecuteError> {
        let mut batches = BTreeMap::new();
        for group in groups {
            let mut batch = Batch::new();
            // Any step would make an uninitialized group claim all slots.
            found(&mut batch, *group);
            push(&mut batch, id, step.clone());
            batches.insert(*group, (batch, Vec::new()));
        }
        let mut did = true;
        for (_, outcome) in self.ask_all(batches).await {
            did &= outcome?.last() == Some(&Reply::Ok);
        }
        Ok(did)
    }
}
