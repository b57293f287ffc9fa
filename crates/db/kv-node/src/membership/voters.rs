//! Keeps the right voters in the home group (group 1), and marks the learners that are standbys.
//!
//! [`group_core::voters`] decides. A standby has an empty system record `standbys/NODE`, which tells
//! it from a learner that is still catching up or is never to vote.

use core::time::Duration;
use std::collections::BTreeSet;

use group_core::voters::{Candidates, has_enough_voters};
use kv_core::system::STANDBYS;
use kv_core::{Batch, Command, Reply, SystemChange};
use raft::MembershipChange;
use stdx::NodeId;
use tokio::sync::MutexGuard;
use tokio::time::{sleep, timeout};

use crate::clock;
use crate::error::{AdminError, ExecuteError, describe};
use crate::membership::Members;
use crate::replica::handle::ReplicaHandle;
use crate::replica::publish::Snapshot;

/// The interval at which the leader checks its voters.
const PERIOD: Duration = Duration::from_millis(500);

/// The longest wait for another membership change. That one may need this one in order to commit.
const TURN_WAIT_MAX: Duration = Duration::from_secs(3);

impl Members {
    /// The home group's learners that may replace a voter.
    pub(crate) fn standbys(&self) -> BTreeSet<NodeId> {
        let learners = &self.home.replica.published.snapshot().membership.learners;
        learners & &self.marked_nodes()
    }

    fn marked_nodes(&self) -> BTreeSet<NodeId> {
        let records = self.home.replica.system_records();
        let names = records.list(STANDBYS).map(|(name, _)| &name[STANDBYS.len()..]);
        names.filter_map(|it| str::from_utf8(it).ok()?.parse().ok()).map(NodeId::new).collect()
    }

    /// Queues behind the other automatic changes of the membership, since Raft refuses a second
    /// one. Hundreds of nodes may ask to join at once.
    pub(crate) async fn membership_turn(&self) -> Option<MutexGuard<'_, ()>> {
        timeout(TURN_WAIT_MAX, self.turn.lock()).await.ok()
    }

    /// Adds a node as a learner: it receives the log but does not vote.
    ///
    /// # Errors
    ///
    /// See [`AdminError`]; only the leader can do it.
    pub(crate) async fn add_member(&self, node: NodeId, address: &str) -> Result<(), AdminError> {
        let members = self.home.replica.published.snapshot().membership.members();
        // The change is refused for a member, whose address must then stay as it is.
        if !members.contains(&node) {
            // A former standby may return as a learner that is never to vote.
            if self.home.replica.published.is_leading() {
                self.mark(node, false).await?;
            }
            self.home.transport.learn(node, address);
        }
        self.home.change(MembershipChange::AddLearner(node)).await
    }

    /// Makes a learner that has caught up a voter, or a standby if there are enough voters.
    ///
    /// # Errors
    ///
    /// See [`AdminError`]; only the leader can do it.
    pub(crate) async fn promote(&self, node: NodeId) -> Result<(), AdminError> {
        let snapshot = self.home.replica.published.snapshot();
        let stays_learner = self.home.replica.published.is_leading()
            && snapshot.membership.learners.contains(&node)
            && has_enough_voters(&snapshot.membership);
        if !stays_learner {
            return self.home.change(MembershipChange::Promote(node)).await;
        }
        if !candidates(&self.home, &snapshot).is_fit(node) {
            let reason = format!("{node} is down, or has not caught up yet");
            return Err(AdminError::Refused { reason: reason.into() });
        }
        self.mark(node, true).await
    }

    async fn mark(&self, node: NodeId, is_standby: bool) -> Result<(), AdminError> {
        if self.marked_nodes().contains(&node) == is_standby {
            return Ok(());
        }
        let name = [STANDBYS, node.get().to_string().as_bytes()].concat();
        self.set_record(&name, is_standby.then_some(&[])).await
    }

    /// Writes or deletes a system record of the home group.
    pub(super) async fn set_record(
        &self,
        name: &[u8],
        value: Option<&[u8]>,
    ) -> Result<(), AdminError> {
        let (mut batch, writes) = (Batch::new(), vec![(name, value)]);
        batch.push(&Command::System(Box::new(SystemChange { expected: Vec::new(), writes })));
        let reason = match self.home.execute_in_group(batch).await.as_deref() {
            Ok([Reply::Version(_)]) => return Ok(()),
            Err(ExecuteError::Unknown) => return Err(AdminError::Unknown),
            Err(error) => error.to_string(),
            Ok(other) => format!("{other:?}"),
        };
        let reason = format!("cannot write the record {}: {reason}", name.escape_ascii());
        Err(AdminError::Refused { reason: reason.into() })
    }
}

/// Replaces failed voters, and spreads the voters over the zones, whenever this node leads.
pub(crate) async fn keep_voters(members: Members) {
    let home = &members.home;
    let mut leadership = home.replica.published.watch_leadership();
    // The handle owns the sender.
    while leadership.wait_for(|it| it.serves).await.is_ok() {
        sleep(PERIOD).await;
        if let Err(error) = change_voters(&members).await.and(members.resume_span().await) {
            tracing::debug!("cannot change the voters: {}", describe(&error));
        }
    }
}

async fn change_voters(members: &Members) -> Result<(), AdminError> {
    let home = &members.home;
    let next = || {
        let snapshot = home.replica.published.snapshot();
        let change = candidates(home, &snapshot).next_change(&members.standbys());
        change.filter(|_| home.replica.published.is_leading())
    };
    if next().is_none() {
        return Ok(());
    }
    let _turn = members.membership_turn().await;
    match next() {
        Some(change @ MembershipChange::Demote(node)) => {
            members.mark(node, true).await?;
            home.change(change).await?;
            tracing::info!("{node} no longer votes, and is a standby");
        }
        Some(change @ MembershipChange::Promote(node)) => {
            home.change(change).await?;
            tracing::info!("{node} is no longer a standby, and votes");
        }
        _ => {}
    }
    Ok(())
}

/// What this leader knows of its group.
pub(crate) fn candidates<'a>(handle: &'a ReplicaHandle, snapshot: &'a Snapshot) -> Candidates<'a> {
    Candidates {
        now: clock::now(),
        own: handle.node().identity.node,
        members: &snapshot.membership,
        followers: &snapshot.progress,
        config: &handle.node().config.raft,
    }
}
