//! Keeps the shard controller (group 0) in sync with the home group (group 1): the same members,
//! and usually the same leader.
//!
//! A member joins the home group first and leaves group 0 first, because nodes do not talk to one
//! that the home group has removed. Only a node that leads both groups changes them, one change at
//! a time, so a half-removed node is never added back. A node that leads only group 0 transfers it
//! to the home group's leader, promoting that node first if necessary.

use core::time::Duration;

use group_core::voters::towards;
use raft::{Membership, MembershipChange};
use shard_core::CONTROLLER;
use stdx::NodeId;
use tokio::time::sleep;

use crate::error::{AdminError, describe};
use crate::membership::voters::candidates;
use crate::replica::handle::ReplicaHandle;
use crate::replica::proofs::keep_asking;
use crate::shards::ShardError;
use crate::shards::backoff::Backoff;
use crate::shards::controller::{Controller, take_part};
use crate::shards::handle::NodeHandle;
use crate::shards::leaders::Succession;
use crate::shards::metadata::keep_copy;
use crate::shards::rules::{adopt_rules, adopt_rules_to_serve};

/// How long the home group's leader must have been stable. A node that shuts down transfers its
/// groups one by one.
const SETTLED: Duration = Duration::from_millis(200);

/// The polling interval while waiting.
const PAUSE: Duration = Duration::from_millis(100);

/// What is left to do after a step.
enum Next {
    More,
    Later,
    Nothing,
}

/// Joins group 0, and keeps it in sync whenever this node leads it.
pub(super) async fn sync_controller(node: NodeHandle) {
    let controller = take_part(&node).await;
    tokio::join!(
        keep_members(&node, &controller),
        keep_copy(&node, &controller),
        keep_asking(&controller)
    );
}

async fn keep_members(node: &NodeHandle, controller: &ReplicaHandle) {
    let mut role = controller.replica.published.watch_leadership();
    let mut home_role = node.home.replica.published.watch_leadership();
    let mut members = node.home.replica.published.watch_members();
    let mut succession = Succession::default();
    loop {
        let present = *role.borrow_and_update();
        let next = if present.serves {
            let next = step(controller, node, &mut succession).await;
            next.unwrap_or_else(|error| {
                tracing::debug!("{CONTROLLER}: {}", describe(&error));
                Next::Later
            })
        } else if present.leader == Some(node.id()) {
            succession = Succession::default();
            adopt_rules_to_serve(node, controller).await;
            Next::Later
        } else {
            succession = Succession::default();
            Next::Nothing
        };
        if matches!(next, Next::More) {
            continue;
        }
        tokio::select! {
            _ = role.changed() => {}
            _ = home_role.changed() => {}
            _ = members.changed() => {}
            () = sleep(PAUSE), if matches!(next, Next::Later) => {}
        }
    }
}

async fn step(
    controller: &ReplicaHandle,
    node: &NodeHandle,
    succession: &mut Succession,
) -> Result<Next, ShardError> {
    if !node.shards.has_configuration() {
        Controller::new(node).certain_records().await?;
    }
    let own = node.id();
    let members = |handle: &ReplicaHandle| handle.replica.published.snapshot().membership;
    let leader = || node.home.replica.published.leadership().leader;
    let change = || match leader()? {
        leader if leader == own => {
            let snapshot = controller.replica.published.snapshot();
            let is_fit = |it| it == own || candidates(controller, &snapshot).is_fit(it);
            towards(&members(&node.home), &snapshot.membership, is_fit)
        }
        leader => vote_for(leader, &members(controller)),
    };
    if change().is_some() {
        let _alone = node.shards.members.lock().await;
        // Otherwise this node's own state may be the stale one.
        node.home.read_barrier().await?;
        if let Some(change) = change()
            && let Err(error) = controller.change(change).await
        {
            // The group's commit rule may still demand a lost zone.
            adopt_rules(node, controller).await?;
            return Err(error.into());
        }
        return Ok(Next::More);
    }
    let other = leader().filter(|leader| *leader != own);
    if succession.pass_on(controller, other, SETTLED).await {
        return Ok(Next::Later);
    }
    if adopt_rules(node, controller).await? {
        return Ok(Next::More);
    }
    Ok(Next::Nothing)
}

/// The next change that lets a node lead a group.
fn vote_for(node: NodeId, group: &Membership) -> Option<MembershipChange> {
    if !group.contains(node) {
        return Some(MembershipChange::AddLearner(node));
    }
    (!group.is_voter(node)).then_some(MembershipChange::Promote(node))
}

/// Removes a member and adds it again as a learner, with any data directory.
pub(crate) async fn replace(
    node: &NodeHandle,
    member: NodeId,
    address: &str,
) -> Result<(), AdminError> {
    let members = || node.home.replica.published.snapshot().membership;
    if member == node.id() {
        return Err(AdminError::Refused { reason: "the leader can't replace itself".into() });
    }
    if members().is_voter(member) || node.transport().knows_store(member) {
        tracing::warn!("{member} can't read its data: it rejoins as a learner");
        // The node rejoins at once, and rejoins its other groups by itself: see `resync.rs`.
        dismiss(node, member).await?;
    }
    if !members().contains(member) {
        node.members.add_member(member, address).await?;
    }
    Ok(())
}

/// Removes a node from group 0, if there is one, and then from the home group.
pub(crate) async fn dismiss(node: &NodeHandle, member: NodeId) -> Result<(), AdminError> {
    if !node.was_sharded() {
        return node.home.change(MembershipChange::Remove(member)).await;
    }
    let controller = lead_controller(node).await?;
    if member == node.id() {
        // This node cannot lead both groups to the end. The caller retries at the next leader.
        node.home.transfer(None).await?;
        return Err(not_leader(node));
    }
    let _alone = node.shards.members.lock().await;
    let members = controller.replica.published.snapshot().membership;
    if members.contains(member) {
        let removed = controller.change(MembershipChange::Remove(member)).await;
        removed.map_err(|error| match error {
            AdminError::NotLeader { .. } => not_leader(node),
            error => error,
        })?;
    }
    node.home.change(MembershipChange::Remove(member)).await
}

/// Waits until this node, which leads the home group, leads group 0 as well.
async fn lead_controller(node: &NodeHandle) -> Result<ReplicaHandle, AdminError> {
    let own = node.id();
    let mut backoff = Backoff::new(node.config().leader_wait);
    while node.home.replica.published.leadership().leader == Some(own) {
        // A new leader refuses membership changes until it has committed an entry.
        let serves = |group: &ReplicaHandle| group.replica.published.leadership().serves;
        let controller = node.of_group(CONTROLLER);
        if let Some(controller) = controller.filter(|it| serves(it) && serves(&node.home)) {
            return Ok(controller);
        }
        if !backoff.wait().await {
            return Err(AdminError::Refused {
                reason: "the controller (group 0) doesn't answer: see `kontiki status`".into(),
            });
        }
    }
    Err(not_leader(node))
}

fn not_leader(node: &NodeHandle) -> AdminError {
    let (leader, address) = node.home.leader().unzip();
    let address = address.flatten();
    AdminError::NotLeader { leader, address }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn members(voters: &[u64], learners: &[u64]) -> Membership {
        let mut members = Membership::of_voters(voters.iter().copied().map(NodeId::new));
        for node in learners {
            let change = MembershipChange::AddLearner(NodeId::new(*node));
            members = members.apply(&change).unwrap();
        }
        members
    }

    #[test]
    fn a_group_comes_to_the_members_of_the_cluster() {
        let mut group = members(&[1, 2, 3], &[]);
        for cluster in [members(&[1, 2, 3], &[4, 5]), members(&[1, 4, 6], &[2]), members(&[1], &[])]
        {
            while let Some(change) = towards(&cluster, &group, |_| true) {
                group = group.apply(&change).unwrap().leave_joint();
            }
            assert_eq!(group, cluster);
        }
        while let Some(change) = vote_for(NodeId::new(7), &group) {
            group = group.apply(&change).unwrap().leave_joint();
        }
        assert_eq!(group, members(&[1, 7], &[]));
    }
}
