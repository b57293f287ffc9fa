//! A node as the coordinator of cross-shard commands, and recovery of abandoned transactions.

use core::sync::atomic::Ordering;
use core::time::Duration;
use std::collections::BTreeSet;
use std::sync::Arc;

use kv_core::overlay::CONFLICT;
use kv_core::shards::{HeldPart, is_staged};
use kv_core::staging::StagingLimits;
use kv_core::{Batch, Command, Reply, ReplyError};
use shard_core::{Coordinator, HELD_MAX, Known, STAGED_IDLE_MAX, ask_slot, end_part, release_part};
use stdx::GroupId;
use tokio::task::JoinSet;
use tokio::time::sleep;

use crate::error::{ExecuteError, describe};
use crate::ids::HOME_GROUP;
use crate::replica::handle::ReplicaHandle;
use crate::shards::backoff::{Backoff, PERIOD};
use crate::shards::cleanup;
use crate::shards::handle::NodeHandle;
use crate::shards::router::Router;

/// The most abandoned parts that one group's leader resolves concurrently.
const ENDING_MAX: usize = 1_024;

impl Coordinator for Router {
    type Error = ExecuteError;
    type Patience = Backoff;

    const UNKNOWN: ExecuteError = ExecuteError::Unknown;

    fn holder(&self, slot: u16, attempt: usize) -> GroupId {
        let known = self.node().shards.known();
        known.map_or(HOME_GROUP, |known| known.at(attempt).holder(slot))
    }

    async fn ask(&self, group: GroupId, commands: Batch) -> Result<Vec<Reply>, ExecuteError> {
        let replies = match self.logs_large_reads && commands.is_read_only() {
            true => self.ask_reads(group, commands).await?,
            false => self.groups().ask(group, commands).await?,
        };
        if let Some(has_conflict) = &self.has_conflict
            && replies
                .last()
                .is_some_and(|it| [CONFLICT, Reply::Error(ReplyError::Held)].contains(it))
        {
            has_conflict.store(true, Ordering::Relaxed);
        }
        Ok(replies)
    }

    fn tell(&self, slot: u16, commands: Batch) {
        let router = self.clone();
        self.groups().node.transport().spawn(async move {
            if ask_slot(&router, slot, &commands).await.is_none() {
                tracing::debug!(
                    "could not notify slot {slot} that a cross-shard transaction has finished"
                );
            }
        });
    }

    fn tell_later(&self, slot: u16, command: Batch) {
        cleanup::defer(self, slot, command);
    }

    fn patience(&self) -> Backoff {
        Backoff::new(self.node().config().leader_wait)
    }

    async fn wait(&self, backoff: &mut Backoff) -> bool {
        backoff.wait().await
    }

    async fn wait_for_keys(&self, backoff: &mut Backoff) -> bool {
        backoff.prolong_if(|| self.groups().is_staging());
        backoff.wait().await
    }

    #[inline]
    fn staging_limits(&self) -> StagingLimits {
        *self.node().shards.staging_limits.get().unwrap_or(&StagingLimits::DEFAULT)
    }

    fn unique(&self) -> [u8; 16] {
        (u128::from(stdx::random_id()) << 64 | u128::from(stdx::random_id())).to_le_bytes()
    }

    fn date_ms(&self) -> u64 {
        self.clock.date_ms()
    }

    fn known(&self) -> Option<Arc<Known>> {
        self.node().shards.routing()
    }

    fn is_disk_full(error: &ExecuteError) -> bool {
        *error == ExecuteError::DiskFull
    }
}

impl NodeHandle {
    /// Releases this group's locks of the cross-shard reads in a batch, which have their snapshot
    /// of the keys: writers need not wait while `KEYS` is matched and sent. Such a read tolerates
    /// the loss of a lock at any time, as it must when the lock expires.
    pub(super) fn release_read_locks(&self, handle: &ReplicaHandle, batch: &Batch) {
        for (command, _) in batch.each() {
            if let Command::Read(read) = command
                && !read.holder.is_empty()
            {
                let (node, handle, holder) = (self.clone(), handle.clone(), read.holder.to_vec());
                self.transport().spawn(async move {
                    let parts = handle.replica.read(|view| view.parts_older_than(0)).await;
                    let (router, group) = (Router::for_group(&node, &handle), handle.replica.group);
                    if let Some(part) = parts.into_iter().find(|it| *it.id == *holder)
                        && let Err(error) = release_part(&router, group, &part).await
                    {
                        tracing::debug!("{group}: read unlock failed: {}", describe(&error));
                    }
                });
            }
        }
    }
}

/// Resolves transactions that have held their locks for long, while this node leads their group.
///
/// The slot that holds a transaction's decision may be in a group that is down, or frozen until
/// this very leader has migrated it. So no transaction waits for another, and migrations wait for
/// none.
pub(super) async fn end_abandoned(node: NodeHandle, handle: ReplicaHandle) {
    let mut leadership = handle.replica.published.watch_leadership();
    let (mut ending, mut names) = (JoinSet::new(), BTreeSet::new());
    let mut has_counted = false;
    loop {
        let role = *leadership.borrow_and_update();
        let leads = role.serves && node.was_sharded();
        let parts = match role.serves {
            true => handle.replica.read(|view| view.parts_older_than(0)).await,
            false => Vec::new(),
        };
        // A former leader resets the gauge once; the next leader reports it from then on.
        if core::mem::replace(&mut has_counted, leads) || leads {
            let group = handle.replica.group.get().to_string();
            let count = u32::try_from(parts.len()).unwrap_or(u32::MAX);
            metrics::gauge!("kontiki_transactions_unfinished", "group" => group).set(count);
        }
        // A quiesced group wakes up before it locks keys, so it needs no polling.
        let looks_again = role.serves && !(role.is_quiesced && parts.is_empty());
        // The tasks fail only when the runtime shuts down.
        while let Some(Ok(name)) = ending.try_join_next() {
            names.remove(&name);
        }
        // Not the time of the last entry: there may be no entry after the prepare.
        let now_ms = handle.now_ms();
        let held = |part: &HeldPart| Duration::from_millis(now_ms.saturating_sub(part.since_ms));
        let timeout =
            |part: &HeldPart| if is_staged(&part.id) { STAGED_IDLE_MAX } else { HELD_MAX };
        for part in parts.into_iter().filter(|part| held(part) >= timeout(part)) {
            if names.len() < ENDING_MAX && names.insert(part.id.clone()) {
                ending.spawn(end(node.clone(), handle.clone(), part));
            }
        }
        tokio::select! {
            _ = leadership.changed() => {}
            () = sleep(PERIOD), if looks_again => {}
        }
    }
}

/// Makes one attempt to resolve a part, and returns its name.
async fn end(node: NodeHandle, handle: ReplicaHandle, part: HeldPart) -> Box<[u8]> {
    let group = handle.replica.group;
    if let Err(error) = end_part(&Router::for_group(&node, &handle), group, &part).await {
        tracing::debug!(
            "{group} could not resolve a prepared transaction; its keys stay locked: {}",
            describe(&error)
        );
    }
    part.id
}
