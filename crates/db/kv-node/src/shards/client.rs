//! Sends a batch to one group: to its local replica, or else to its members.

use core::sync::atomic::Ordering;
use core::time::Duration;
use std::collections::BTreeMap;
use std::sync::Arc;

use group_core::Outcome;
use kv_core::{Batch, Command, Reply, ReplyError, SystemChange};
use listen::Boxed;
use shard_core::{Group, Known};
use stdx::{GroupId, NodeId};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use crate::error::{ExecuteError, ReadError};
use crate::ids::HOME_GROUP;
use crate::replica::handle::{DEPOSED_LEADER_GRACE, ReplicaHandle, check_size};
use crate::shards::ShardError;
use crate::shards::backoff::Backoff;
use crate::shards::handle::NodeHandle;

/// The interval at which a request that waits for a remote group checks who leads that group.
const LEADER_CHECK_PERIOD: Duration = Duration::from_millis(100);

/// Reaches any group of the cluster. It knows nothing of keys and slots.
#[derive(Clone, Debug)]
pub(crate) struct GroupClient {
    pub(crate) node: NodeHandle,
}

impl GroupClient {
    pub(crate) fn new(node: &NodeHandle) -> Self {
        Self { node: node.clone() }
    }

    /// This node's replica of the home group.
    pub(crate) fn home(&self) -> Result<ReplicaHandle, ReadError> {
        self.node.of_group(HOME_GROUP).ok_or(ReadError::ShuttingDown)
    }

    /// The members of the cluster, as far as this node knows.
    pub(crate) fn members(&self) -> Result<Vec<NodeId>, ReadError> {
        let members = self.home()?.replica.published.snapshot().membership;
        Ok(members.members().into_iter().collect())
    }

    /// Whether a replica on this node has a staged transaction.
    pub(super) fn is_staging(&self) -> bool {
        self.node.shared().replicas.all().iter().any(|it| it.summary().is_staging)
    }

    /// Waits while a local replica moves the records of a `FLUSHDB` or `SWAPDB`, and makes progress.
    pub(crate) async fn until_remapped(&self) {
        for replica in self.node.shared().replicas.all() {
            let mut backoff = Backoff::new(self.node.config().leader_wait);
            let progress = || replica.read(|view| view.machine().remap().cloned());
            let mut last = progress().await;
            while last.is_some() && backoff.wait().await {
                if core::mem::replace(&mut last, progress().await) != last {
                    backoff = Backoff::new(self.node.config().leader_wait);
                }
            }
        }
    }

    pub(super) fn known_shards(&self) -> Result<Arc<Known>, ExecuteError> {
        let no_leader = ExecuteError::NoLeader { leader: None };
        self.node.shards.known().ok_or(no_leader)
    }

    /// Runs a batch in a group that owns its keys, at that group's leader. It is not routed again.
    pub(crate) async fn ask(&self, group: GroupId, mut batch: Batch) -> Outcome {
        match self.ask_near(group, &mut batch).await {
            Some(outcome) => outcome,
            None => self.ask_members(group, batch).await,
        }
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
            let client = self.clone();
            asked.spawn(async move { (members, client.ask(group, batch).await) });
        }
        asked.join_all().await
    }

    /// Runs a batch at the local replica. `None` if there is none, if the group moved away before
    /// executing anything, or if only another replica is current enough for a read.
    async fn ask_near(&self, group: GroupId, batch: &mut Batch) -> Option<Outcome> {
        let handle = self.node.near(group)?;
        let is_read_only = batch.is_read_only();
        let outcome = if is_read_only {
            self.node.answer(&handle, batch).await
        } else {
            handle.execute_in_place(batch).await
        };
        let is_refused =
            matches!(outcome, Err(ExecuteError::NoLeader { .. } | ExecuteError::ShuttingDown));
        let is_unfit = || handle.replica.is_retired() || is_read_only && handle.is_left_behind();
        let goes_elsewhere = is_refused && is_unfit() && !batch.is_empty();
        (!goes_elsewhere).then_some(outcome)
    }

    /// Sends a batch to the members of a group that has no local replica.
    fn ask_members(&self, group: GroupId, mut batch: Batch) -> Boxed<'_, Outcome> {
        Box::pin(async move {
            // A peer closes the connection if it cannot decode a request.
            check_size(&batch)?;
            let mut backoff = Backoff::new(self.node.config().leader_wait);
            let (mut next, mut hint) = (0, self.node.leader_of(group));
            loop {
                if self.node.shared().shutting_down.load(Ordering::Acquire) {
                    return Err(ExecuteError::ShuttingDown);
                }
                // The group may have just started on this node.
                if let Some(outcome) = self.ask_near(group, &mut batch).await {
                    return outcome;
                }
                let known = self.known_shards()?;
                let group_of = known.configuration.groups.get(&group);
                let own = self.node.id();
                let nodes = group_of.into_iter().flat_map(Group::hosts);
                let mut nodes: Vec<_> = nodes.filter(|node| *node != own).collect();
                // A frozen node would keep the request until it times out.
                if next > 0 {
                    let live = self.node.transport().live_nodes();
                    if nodes.iter().any(|it| live.contains(it)) {
                        nodes.retain(|it| live.contains(it));
                    }
                }
                let Some(node) =
                    hint.take().or_else(|| nodes.get(next % nodes.len().max(1)).copied())
                else {
                    return Err(ExecuteError::NoLeader { leader: None });
                };
                next += 1;
                let given_up = self.give_up_on(node, group, &batch);
                let asked = self.node.transport().forward(node, group, &batch, given_up);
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

    /// As [`ReplicaHandle::give_up_on`], by the leaders that group 0 records.
    async fn give_up_on(&self, asked: NodeId, group: GroupId, batch: &Batch) {
        let before = self.node.leader_of(group);
        let is_replaced =
            || self.node.leader_of(group).is_some_and(|it| it != asked && Some(it) != before);
        let replaced = async {
            while !is_replaced() {
                sleep(LEADER_CHECK_PERIOD).await;
            }
            sleep(DEPOSED_LEADER_GRACE).await;
        };
        drop(timeout(self.node.shared().forward_timeout(batch), replaced).await);
    }

    /// Runs idempotent commands in a group, retrying until it answers.
    pub(super) async fn ask_with_retries(
        &self,
        group: GroupId,
        batch: impl Fn() -> Batch,
    ) -> Result<Vec<Reply>, ExecuteError> {
        let mut backoff = Backoff::new(self.node.config().leader_wait);
        loop {
            match self.ask(group, batch()).await {
                // A write barrier is set.
                Ok(replies)
                    if replies.contains(&Reply::Error(ReplyError::Held))
                        && backoff.wait().await => {}
                Err(error @ ExecuteError::TooLarge { .. }) => {
                    tracing::warn!("{group} refused a step of a migration or restore: {error}");
                    return Err(error);
                }
                Err(_) if backoff.wait().await => {}
                outcome => return outcome,
            }
        }
    }

    /// Changes a group's system records by compare-and-set. Returns false on a mismatch.
    pub(super) async fn change_records(
        &self,
        group: GroupId,
        change: SystemChange<'_>,
    ) -> Result<bool, ShardError> {
        let mut batch = Batch::new();
        batch.push(&Command::System(Box::new(change)));
        match self.ask(group, batch).await?.pop() {
            Some(Reply::Version(_)) => Ok(true),
            Some(Reply::Error(ReplyError::VersionMismatch { .. })) => Ok(false),
            Some(Reply::Error(error)) => Err(ShardError::Refused(error)),
            _ => Err(ExecuteError::Unknown.into()),
        }
    }
}
