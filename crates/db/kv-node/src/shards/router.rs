//! Drives [`shard_core::route`] on a node: finds each group's replica or members, and asks them.
//!
//! The larger futures are [`Boxed`]. Otherwise every write would carry their state, and every crate
//! that awaits a write would compile the router again.

use core::sync::atomic::Ordering;
use std::collections::BTreeMap;
use std::sync::Arc;

use engine::{EngineError, slot_of_cursor};
use kv_core::{Batch, Command, Reply, ReplyError};
use listen::Boxed;
use shard_core::{Group, Order, Router, merge, route, safe_to_retry};
use stdx::GroupId;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};

use super::Known;
use super::parts::Across;
use crate::error::{ExecuteError, ReadError};
use crate::node::handle::{ReplicaHandle, check_size, execute_error};
use crate::shards::backoff::Backoff;
use crate::shards::state::{RECORD, read};

/// The result of a batch.
type Outcome = Result<Vec<Reply>, ExecuteError>;

impl Router for Across<'_> {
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
        self.0.node().shards.requests.seen(command);
    }

    /// The result is valid only if no slot migrated meanwhile.
    async fn scatter(&self, command: &Command<'_>) -> Result<Reply, ExecuteError> {
        let before = self.0.certain_shards().await?;
        let is_read = command.is_read();
        if !is_read && !before.is_at_rest() {
            return Ok(Reply::Error(ReplyError::Elsewhere));
        }
        let mut batch = Batch::new();
        batch.push(command);
        let groups = before.configuration.held_ranges().into_keys();
        let batches = groups.map(|group| (group, (batch.clone(), Vec::new())));
        let scattered = async {
            let mut partials = Vec::new();
            for (_, outcome) in self.0.ask_all(batches.collect()).await {
                partials.push(outcome?.pop().ok_or(ExecuteError::Unknown)?);
            }
            let has_moved = self.0.certain_shards().await?.version != before.version;
            partials.extend(has_moved.then_some(Reply::Error(ReplyError::Elsewhere)));
            Ok(merge(command, partials))
        };
        match scattered.await {
            // Some groups may have been cleared.
            Ok(Reply::Error(_)) | Err(_) if !is_read => Err(ExecuteError::Unknown),
            outcome => outcome,
        }
    }
}

impl ReplicaHandle {
    pub(super) fn known_shards(&self) -> Result<Arc<Known>, ExecuteError> {
        let no_leader = ExecuteError::NoLeader { leader: None };
        self.node().shards.known().ok_or(no_leader)
    }

    /// Waits until this node knows a configuration, which a new node may not.
    pub(super) async fn hear_of_shards(&self) -> Result<(), ExecuteError> {
        if !self.node().shards.has_configuration() {
            self.certain_shards().await?;
        }
        Ok(())
    }

    /// Whether a node that may be behind can send a batch to the home group unrouted. The group
    /// refuses keys that have moved, but cannot tell that a keyspace-wide command misses some.
    pub(crate) async fn is_all_at_home(&self, batch: &Batch) -> Result<bool, ReadError> {
        if batch.each().any(|(command, _)| command.is_keyspace_wide()) {
            self.read_barrier().await?;
            let known = self.node().shards.known();
            if known.is_some_and(|known| !known.is_at_rest()) {
                return Ok(false);
            }
        }
        Ok(!self.is_sharded())
    }

    /// Runs a batch in a sharded cluster.
    pub(crate) fn execute_anywhere(&self, batch: Batch, order: Order) -> Boxed<'_, Outcome> {
        Box::pin(async move {
            self.hear_of_shards().await?;
            if let Some(outcome) = self.execute_shared(&batch).await {
                return outcome;
            }
            route(&Across(self), &batch, order).await
        })
    }

    /// Reroutes the commands that the home group refused because this node had not heard of the
    /// sharding yet, as far as that keeps the order.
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
            let outcome = match self.certain_shards().await {
                Ok(_) => self.execute_anywhere(again, order).await,
                Err(error) => Err(error),
            };
            let answers = match outcome {
                Ok(answers) => answers,
                Err(error) if places.len() == replies.len() => return Err(error),
                Err(ExecuteError::Unknown) => {
                    vec![Reply::Error(ReplyError::Undecided); places.len()]
                }
                Err(error) => vec![Reply::Error(Across::refusal(&error)); places.len()],
            };
            for (nth, reply) in places.into_iter().zip(answers) {
                replies[nth] = reply;
            }
            Ok(replies)
        })
    }

    /// Sends batches to several groups concurrently.
    pub(super) async fn ask_all(
        &self,
        mut batches: BTreeMap<GroupId, (Batch, Vec<usize>)>,
    ) -> Vec<(Vec<usize>, Outcome)> {
        if batches.len() <= 1 {
            let Some((group, (batch, members))) = batches.pop_first() else {
                return Vec::new();
            };
            return vec![(members, self.ask(group, batch).await)];
        }
        let mut asked = JoinSet::new();
        for (group, (batch, members)) in batches {
            let handle = self.clone();
            asked.spawn(async move { (members, handle.ask(group, batch).await) });
        }
        asked.join_all().await
    }

    /// Runs a batch in a group that owns its keys, at that group's leader. It is not routed again.
    pub(crate) async fn ask(&self, group: GroupId, mut batch: Batch) -> Outcome {
        match self.ask_near(group, &mut batch).await {
            Some(outcome) => outcome,
            None => self.ask_members(group, batch).await,
        }
    }

    /// Runs a batch at the local replica. `None` if there is none, if the group moved away before
    /// executing anything, or if only another replica is current enough for a read.
    async fn ask_near(&self, group: GroupId, batch: &mut Batch) -> Option<Outcome> {
        let handle = self.near(group)?;
        let is_read_only = batch.is_read_only();
        let outcome = if is_read_only {
            handle.answer(batch).await
        } else {
            handle.execute_in_place(batch).await
        };
        let is_refused =
            matches!(outcome, Err(ExecuteError::NoLeader { .. } | ExecuteError::ShuttingDown));
        let is_unfit = || handle.replica.is_retired() || is_read_only && handle.is_left_behind();
        let goes_elsewhere = is_refused && is_unfit() && !batch.is_empty();
        (!goes_elsewhere).then_some(outcome)
    }

    /// The local replica, if it is usable. During a membership change it may be one that is leaving
    /// and no longer hears from a leader.
    pub(crate) fn near(&self, group: GroupId) -> Option<Self> {
        let handle = self.of_group(group)?;
        let known = self.node().shards.known();
        let groups = known.as_ref().map(|it| &it.configuration.groups);
        let is_changing =
            groups.and_then(|groups| groups.get(&group)).is_some_and(|it| !it.before.is_empty());
        let hears = || handle.replica.published.leadership().leader.is_some();
        (!is_changing || hears()).then_some(handle)
    }

    /// Answers read-only commands from this group's replica.
    pub(crate) fn answer<'a>(&'a self, batch: &'a Batch) -> Boxed<'a, Outcome> {
        Box::pin(async move {
            let failed = |error: EngineError| {
                tracing::error!("could not read: {error}");
                ExecuteError::NoLeader { leader: None }
            };
            let prepared = self.run_preparation(self.preparation(batch)).await;
            let _prepared = prepared.map_err(failed)?;
            let leased = self.try_read().and_then(|guard| {
                let replies = guard.view().answer_batch(batch);
                guard.confirm().then_some(replies)
            });
            let leased = leased.or_else(|| {
                let guard = self.replica.published.read_lease.begin_read()?;
                let view = self.view();
                let is_settled = guard.settles_batch(batch, &view);
                is_settled.then(|| view.answer_batch(batch))
            });
            let replies = if let Some(replies) = leased {
                replies
            } else {
                self.read_barrier().await.map_err(execute_error)?;
                self.view().answer_batch(batch)
            };
            let replies = replies.map_err(failed)?;
            if !replies.is_finished() {
                self.release_read_locks(batch);
            }
            let replies = self.finish(replies).await.map_err(failed)?;
            if replies.len() < batch.len() {
                // A batch ends at a command that does not decode, and so may have passed for reads.
                tracing::error!("a request of this node cannot be decoded, and was not executed");
                return Err(ExecuteError::NoLeader { leader: None });
            }
            Ok(replies)
        })
    }

    /// Sends a batch to the members of a group that has no local replica.
    fn ask_members(&self, group: GroupId, mut batch: Batch) -> Boxed<'_, Outcome> {
        Box::pin(async move {
            // A peer closes the connection if it cannot decode a request.
            check_size(&batch)?;
            let mut backoff = Backoff::new(self.node().config.leader_wait);
            let (mut next, mut hint) = (0, self.leader_of(group));
            loop {
                if self.node().shutting_down.load(Ordering::Acquire) {
                    return Err(ExecuteError::ShuttingDown);
                }
                // The group may have just started on this node.
                if let Some(outcome) = self.ask_near(group, &mut batch).await {
                    return outcome;
                }
                let known = self.known_shards()?;
                let group_of = known.configuration.groups.get(&group);
                let own = self.node().identity.node;
                let nodes = group_of.into_iter().flat_map(Group::hosts);
                let nodes: Vec<_> = nodes.filter(|node| *node != own).collect();
                let Some(node) =
                    hint.take().or_else(|| nodes.get(next % nodes.len().max(1)).copied())
                else {
                    return Err(ExecuteError::NoLeader { leader: None });
                };
                next += 1;
                let given_up = sleep_until(Instant::now() + self.node().config.execute_timeout);
                let asked = self.transport.forward(node, group, &batch, given_up);
                match asked.await {
                    Err(ExecuteError::NoLeader { leader }) => {
                        hint = leader.filter(|it| *it != node);
                    }
                    Err(ExecuteError::ShuttingDown) => {}
                    // The connection broke, but a read is safe to retry.
                    Err(ExecuteError::Unknown) if batch.is_read_only() => {}
                    outcome => return outcome,
                }
                if !backoff.wait().await {
                    return Err(ExecuteError::NoLeader { leader: None });
                }
            }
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

    /// The current configuration, read linearizably.
    pub(crate) fn certain_shards(&self) -> Boxed<'_, Result<Arc<Known>, ExecuteError>> {
        Box::pin(async move {
            let no_leader = ExecuteError::NoLeader { leader: None };
            let system = self.certain_records().await;
            let system = system.map_err(|_| no_leader)?;
            let version = system.get(RECORD).map(|record| record.version);
            let known = self.node().shards.known();
            match known.filter(|known| Some(known.version) == version) {
                Some(known) => Ok(known),
                None => read(&system).map(Arc::new).ok_or(no_leader),
            }
        })
    }
}
