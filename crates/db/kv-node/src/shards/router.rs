//! Drives [`shard_core::route`] on a node.
//!
//! The larger futures are [`Boxed`]. Otherwise every write would carry their state, and every crate
//! that awaits a write would compile the router again.

use core::sync::atomic::AtomicBool;
use std::sync::Arc;

use engine::{EngineError, slot_of_cursor};
use group_core::Outcome;
use kv_core::pinned::{no_op, parts_of};
use kv_core::{Batch, Command, Reply, ReplyError};
use listen::Boxed;
use shard_core::{Order, Router as _, route, route_after_sharing, safe_to_retry};
use stdx::GroupId;

use crate::error::{ExecuteError, ReadError};
use crate::levels::Feature;
use crate::replica::handle::{ReplicaHandle, execute_error};
use crate::replica::reads::answer_batch;
use crate::replica::state::Replica;
use crate::shards::client::GroupClient;
use crate::shards::controller::Controller;
use crate::shards::handle::NodeHandle;

/// Routes requests by slot, and coordinates those that span groups: transactions, backups and
/// restores.
#[derive(Clone, Debug)]
pub(crate) struct Router {
    pub(super) controller: Controller,
    /// The replica whose time dates the transactions.
    pub(super) clock: Arc<Replica>,
    /// In a shared transaction's router: set when a group answers that keys are locked or reserved.
    pub(super) has_conflict: Option<Arc<AtomicBool>>,
    /// Reads that are too large for a view run again in the log, which pins their replies. A read
    /// in a pipeline that writes needs that, because it cannot run again after a later write.
    pub(crate) logs_large_reads: bool,
}

impl Router {
    pub(crate) fn new(node: &NodeHandle) -> Self {
        Self::for_group(node, &node.home)
    }

    /// A router that dates its transactions by a group's time.
    pub(super) fn for_group(node: &NodeHandle, group: &ReplicaHandle) -> Self {
        Self {
            controller: Controller::new(node),
            clock: Arc::clone(&group.replica),
            has_conflict: None,
            logs_large_reads: false,
        }
    }

    pub(crate) fn logging_large_reads(self) -> Self {
        Self { logs_large_reads: true, ..self }
    }

    /// See [`Self::logs_large_reads`]. All of the reads run again, so that they keep their order.
    pub(super) fn ask_reads(&self, group: GroupId, mut reads: Batch) -> Boxed<'_, Outcome> {
        Box::pin(async move {
            let replies = self.groups().ask(group, reads.clone()).await?;
            let too_large = Reply::Error(ReplyError::AnswerTooLarge);
            if !replies.iter().any(|it| parts_of(it).contains(&too_large)) {
                return Ok(replies);
            }
            // The share of a cross-shard read has no key, and only a view answers it.
            let Some(key) = reads.each().find_map(|it| it.0.first_key().map(<[u8]>::to_vec)) else {
                return Ok(replies);
            };
            reads.push(&no_op(&key));
            let mut replies = self.groups().ask(group, reads).await?;
            replies.pop();
            Ok(replies)
        })
    }

    pub(crate) const fn groups(&self) -> &GroupClient {
        &self.controller.groups
    }

    pub(super) fn node(&self) -> &NodeHandle {
        self.controller.node()
    }

    /// Waits until requests can be routed. A single group needs no configuration.
    pub(crate) async fn wait_for_configuration(&self) -> Result<(), ExecuteError> {
        if self.node().shards.is_sharded() {
            self.controller.wait_for_configuration().await?;
        }
        Ok(())
    }

    /// Runs a batch in a sharded cluster, or in a single group with locked keys.
    pub(crate) fn execute_anywhere(&self, batch: Batch, order: Order) -> Boxed<'_, Outcome> {
        Box::pin(async move {
            self.wait_for_configuration().await?;
            if let Some(outcome) = self.execute_shared(&batch, order).await {
                return route_after_sharing(self, &batch, order, outcome).await;
            }
            route(self, &batch, order).await
        })
    }

    /// Reroutes the commands that the home group refused because this node had not heard of the
    /// sharding or of a lock yet, as far as that keeps the order.
    pub(crate) fn execute_moved<'a>(
        &'a self,
        batch: &'a Batch,
        mut replies: Vec<Reply>,
        order: Order,
    ) -> Boxed<'a, Outcome> {
        Box::pin(async move {
            let places = safe_to_retry(batch, &replies, order);
            let commands: Vec<_> = batch.each().collect();
            let mut again = Batch::new();
            for nth in &places {
                again.push_encoded(commands[*nth].1);
            }
            // After this, the node's configuration is at least as new as the refusing group's.
            let caught_up = match replies.contains(&Reply::Error(ReplyError::Elsewhere)) {
                true => self.controller.certain_shards().await.map(drop),
                false => Ok(()),
            };
            let outcome = match caught_up {
                Ok(()) => self.execute_anywhere(again, order).await,
                Err(error) => Err(error),
            };
            let answers = match outcome {
                Ok(answers) => answers,
                Err(error) if places.len() == replies.len() => return Err(error),
                Err(ExecuteError::Unknown) => {
                    vec![Reply::Error(ReplyError::Undecided); places.len()]
                }
                Err(error) => vec![Reply::Error(Self::refusal(&error)); places.len()],
            };
            for (nth, reply) in places.into_iter().zip(answers) {
                replies[nth] = reply;
            }
            Ok(replies)
        })
    }

    /// Routes one command.
    pub(super) async fn execute_widely(
        &self,
        command: &Command<'_>,
    ) -> Result<Reply, ExecuteError> {
        let mut batch = Batch::new();
        batch.push(command);
        let mut replies = self.execute_anywhere(batch, Order::PerKey).await?;
        replies.pop().ok_or(ExecuteError::Unknown)
    }
}

impl shard_core::Router for Router {
    fn slot_of_cursor(&self, cursor: u64) -> u16 {
        slot_of_cursor(cursor).unwrap_or(0)
    }

    fn refusal(error: &ExecuteError) -> ReplyError {
        match error {
            ExecuteError::DiskFull => ReplyError::DiskFull,
            _ => ReplyError::NotReached,
        }
    }

    fn observe(&self, command: &Command<'_>) {
        self.node().shards.requests.seen(command);
    }

    fn may_chain(&self) -> bool {
        self.node().shared().features.supports(Feature::Level13)
    }

    fn logs_large_reads(&self) -> bool {
        self.logs_large_reads
    }

    async fn share(&self, writes: &Batch) -> Option<Outcome> {
        self.execute_shared(writes, Order::Strict).await
    }
}

impl NodeHandle {
    /// Whether a node that may be behind can send a batch to the home group unrouted. The group
    /// refuses keys that have moved, but cannot tell that a keyspace-wide command misses some.
    pub(crate) async fn is_all_at_home(&self, batch: &Batch) -> Result<bool, ReadError> {
        if batch.each().any(|(command, _)| command.is_keyspace_wide()) {
            self.home.read_barrier().await?;
            let known = self.shards.known();
            if known.is_some_and(|known| !known.is_at_rest()) {
                return Ok(false);
            }
        }
        Ok(!self.is_sharded())
    }

    /// Answers read-only commands from a group's replica.
    pub(crate) fn answer<'a>(
        &'a self,
        handle: &'a ReplicaHandle,
        batch: &'a Batch,
    ) -> Boxed<'a, Outcome> {
        Box::pin(async move {
            let failed = |error: EngineError| {
                tracing::error!("could not read: {error}");
                ExecuteError::NoLeader { leader: None }
            };
            let prepared = handle.prepare(batch).await;
            let _prepared = prepared.map_err(failed)?;
            let replies = answer_batch(handle, batch).await.map_err(execute_error)?;
            let replies = replies.map_err(failed)?;
            if !replies.is_finished() {
                self.release_read_locks(handle, batch);
            }
            let replies = handle.finish(replies).await.map_err(failed)?;
            if replies.len() < batch.len() {
                // A batch ends at a command that does not decode, and so may have passed for reads.
                tracing::error!("a request of this node cannot be decoded, and was not executed");
                return Err(ExecuteError::NoLeader { leader: None });
            }
            Ok(replies)
        })
    }
}
