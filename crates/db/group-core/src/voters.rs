//! Chooses the voters of the two groups that all nodes belong to.
//!
//! Up to [`SMALL_NODES_MAX`] nodes, every node votes, unless it is to stay a learner. A larger
//! cluster has five voters in as many zones as possible. Its other nodes are *standbys*: learners
//! that the leader promotes when a voter fails.
//!
//! A voter is replaced in two steps. The standby is promoted first, so no step lowers the number of
//! live voters.

use core::time::Duration;
use std::collections::BTreeSet;

use raft::{Membership, MembershipChange, PeerProgress, ProgressState, Raft, Zone};
use stdx::{Instant, NodeId};

/// The largest cluster in which every node votes, and is linked to every other.
pub const SMALL_NODES_MAX: usize = raft::limits::MEMBERS_MAX / 2;

/// The voters of a larger cluster. They tolerate the loss of one of three zones, or of any two nodes.
const VOTERS: usize = 5;

/// A voter is replaced after this many maximum election timeouts of silence, which outlast a
/// restart.
const FAILED_TIMEOUTS: u32 = 5;

/// Whether a group has standbys rather than only voters.
#[must_use]
pub fn is_large(members: &Membership) -> bool {
    let outgoing = members.outgoing.iter().filter(|it| !members.learners.contains(it));
    let leaving = outgoing.filter(|it| !members.voters.contains(it)).count();
    members.voters.len() + members.learners.len() + leaving > SMALL_NODES_MAX
}

/// Whether a learner that asks for its promotion becomes a standby instead.
#[must_use]
pub fn has_enough_voters(members: &Membership) -> bool {
    is_large(members) && members.voters.len() >= voters_max(members)
}

/// A zone that a majority needs, although a standby in another zone could take one of its votes.
/// That is so for a moment after a lost zone has returned.
#[must_use]
pub fn crowded_zone<'a>(members: &'a Membership, standbys: &BTreeSet<NodeId>) -> Option<&'a Zone> {
    let zones = &members.zones;
    let count = |voters: &BTreeSet<NodeId>, zone| {
        voters.iter().filter(|it| zones.home(**it) == Some(zone)).count()
    };
    [&members.voters, &members.outgoing].into_iter().find_map(|voters| {
        let mut homes = voters.iter().filter_map(|it| zones.home(*it));
        homes.find(|zone| {
            let held = count(voters, *zone);
            let mut spare = standbys.iter().filter_map(|it| zones.home(*it));
            2 * held >= voters.len() && spare.any(|other| count(voters, other) + 2 <= held)
        })
    })
}

fn voters_max(members: &Membership) -> usize {
    // If commits must span zones, each of those needs a voter that outlives two failures.
    let commit = usize::from(members.zones.commit);
    match is_large(members) {
        true => ((3 * commit) | 1).clamp(VOTERS, SMALL_NODES_MAX - 1).max(commit),
        false => SMALL_NODES_MAX,
    }
}

/// What a leader knows of its group.
#[derive(Clone, Copy, Debug)]
pub struct Candidates<'a> {
    /// The time.
    pub now: Instant,
    /// The leader.
    pub own: NodeId,
    /// The group's members.
    pub members: &'a Membership,
    /// The leader's [`Raft::progress`].
    pub followers: &'a [PeerProgress],
    /// The settings of the group's [`Raft`] core.
    pub config: &'a raft::Config,
}

impl<'a> Candidates<'a> {
    /// What this leader knows, given its [`Raft::progress`].
    #[must_use]
    pub fn of(raft: &'a Raft, followers: &'a [PeerProgress], now: Instant) -> Self {
        Self { now, own: raft.id(), members: raft.membership(), followers, config: raft.config() }
    }

    /// Whether a follower has caught up, and could vote now.
    #[must_use]
    pub fn is_fit(&self, node: NodeId) -> bool {
        self.follower(node).is_some_and(|it| {
            it.state == ProgressState::Replicate
                && it.lag <= self.config.promote_lag_max
                && !it.unfit
                && self.now.since(it.last_heard) <= self.config.election_timeout_min
        })
    }

    /// The next change towards the right voters. A demoted voter must become a standby.
    #[must_use]
    pub fn next_change(&self, standbys: &BTreeSet<NodeId>) -> Option<MembershipChange> {
        let (members, count_max) = (self.members, voters_max(self.members));
        if members.is_joint() {
            return None;
        }
        let others = members.voters.iter().copied().filter(|it| *it != self.own);
        if members.voters.len() > count_max {
            let worst = others.max_by_key(|it| (self.silence(*it), self.badness(*it), *it));
            return worst.map(MembershipChange::Demote);
        }
        let fit = members.learners.intersection(standbys).copied().filter(|it| self.is_fit(*it));
        let best = fit.min_by_key(|it| (self.badness(*it), *it))?;
        let is_worse = |voter| self.badness(voter) > self.badness(best);
        // The surplus voter would be a silent one, so a short absence must not start a rebalance.
        let is_settled = others.clone().all(|it| self.silence(it) != Silence::Short);
        let is_due = members.voters.len() < count_max
            || others.clone().any(|it| self.has_failed(it))
            || is_settled && others.clone().any(is_worse);
        is_due.then_some(MembershipChange::Promote(best))
    }

    /// The other working voters in a node's zone, and then the rank of that zone for leaders. A node
    /// without a zone is a zone of its own.
    fn badness(&self, node: NodeId) -> (usize, usize) {
        let zones = &self.members.zones;
        let is_beside = |it: &&NodeId| {
            **it != node && zones.home(node).is_some() && zones.home(**it) == zones.home(node)
        };
        let beside = self.members.voters.iter().filter(is_beside);
        (beside.filter(|it| !self.has_failed(**it)).count(), zones.rank(node))
    }

    fn has_failed(&self, node: NodeId) -> bool {
        self.silence(node) == Silence::Long
    }

    fn silence(&self, node: NodeId) -> Silence {
        let silence =
            self.follower(node).map_or(Duration::ZERO, |it| self.now.since(it.last_heard));
        match silence {
            it if it >= self.config.election_timeout_max * FAILED_TIMEOUTS => Silence::Long,
            it if it > self.config.election_timeout_min => Silence::Short,
            _ => Silence::None,
        }
    }

    fn follower(&self, node: NodeId) -> Option<&PeerProgress> {
        self.followers.get(self.followers.binary_search_by_key(&node, |it| it.id).ok()?)
    }
}

#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
enum Silence {
    None,
    Short,
    Long,
}

/// The next change that brings a group's members closer to the cluster's.
///
/// Live nodes are promoted before any is demoted, and dead ones are demoted first, so that a live
/// majority remains. The promotion of a dead node comes last, because it has to wait.
#[must_use]
pub fn towards(
    cluster: &Membership,
    group: &Membership,
    is_fit: impl Fn(NodeId) -> bool,
) -> Option<MembershipChange> {
    let first_of = |these: &Membership, without: &Membership| {
        these.members().into_iter().find(|node| !without.contains(*node))
    };
    let missing = || cluster.voters.iter().copied().filter(|node| !group.is_voter(*node));
    let surplus = group.voters.iter().copied().filter(|node| !cluster.is_voter(*node));
    let has_room = group.voters.len() < SMALL_NODES_MAX;
    (first_of(cluster, group).map(MembershipChange::AddLearner))
        .or_else(|| first_of(group, cluster).map(MembershipChange::Remove))
        .or_else(|| missing().find(|it| has_room && is_fit(*it)).map(MembershipChange::Promote))
        .or_else(|| surplus.min_by_key(|it| is_fit(*it)).map(MembershipChange::Demote))
        .or_else(|| missing().next().map(MembershipChange::Promote))
}
