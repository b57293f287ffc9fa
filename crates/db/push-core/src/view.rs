//! The members of the cluster as one node knows them, and the routing that follows from their
//! number.

use std::collections::BTreeSet;

use kv_core::eviction::hash_key;
use stdx::NodeId;

/// Up to this many members, all of them vote and are linked to each other, and the bus broadcasts.
const SMALL_MEMBERS_MAX: usize = 16;

/// One membership of the home group. Its voters are the *directories* of subscriptions.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct View {
    /// A hash of the members and voters.
    id: u64,
    members: BTreeSet<NodeId>,
    /// The voters, and the outgoing voters of a joint configuration.
    voters: [BTreeSet<NodeId>; 2],
    has_lookups: bool,
}

impl View {
    /// The view of a cluster with these members and voters.
    #[must_use]
    pub fn new(members: BTreeSet<NodeId>, voters: [BTreeSet<NodeId>; 2]) -> Self {
        let sets = [&members, &voters[0], &voters[1]].into_iter();
        let numbers = sets.flat_map(|set| set.iter().map(|it| it.get()).chain([u64::MAX]));
        let id = hash_key(&Vec::from_iter(numbers.flat_map(u64::to_le_bytes)));
        let voter_count = voters[0].union(&voters[1]).count();
        let has_lookups = members.len() > SMALL_MEMBERS_MAX.max(voter_count + 1);
        Self { id, members, voters, has_lookups }
    }

    /// The same at all nodes that know the same members and voters.
    #[must_use]
    pub const fn id(&self) -> u64 {
        self.id
    }

    /// All nodes.
    #[must_use]
    pub const fn members(&self) -> &BTreeSet<NodeId> {
        &self.members
    }

    /// Whether the cluster has too many nodes to broadcast to. Waiters are then announced only to
    /// the replicas of their keys.
    #[must_use]
    pub fn is_large(&self) -> bool {
        self.members.len() > SMALL_MEMBERS_MAX
    }

    /// Whether subscriptions are registered at the directories. That begins one membership change
    /// before the lookups do: a subscriber's node may know of a change that the directories have
    /// yet to learn.
    #[must_use]
    pub fn has_registrations(&self) -> bool {
        let has_learners =
            self.voters.iter().any(|it| !it.is_empty() && it.len() < self.members.len());
        self.members.len() >= SMALL_MEMBERS_MAX && has_learners
    }

    /// Whether publishers consult the directories: the cluster is large, and has several learners.
    #[must_use]
    pub const fn has_lookups(&self) -> bool {
        self.has_lookups
    }

    /// The voters, in ascending order.
    #[must_use]
    pub fn directories(&self) -> BTreeSet<NodeId> {
        &self.voters[0] | &self.voters[1]
    }

    /// Whether the directories with this property are a quorum, as Raft counts it. So the quorums
    /// of consecutive views intersect.
    pub fn is_quorum(&self, has_property: impl Fn(NodeId) -> bool) -> bool {
        let [voters, outgoing] = &self.voters;
        let is_majority = |all: &BTreeSet<NodeId>| {
            2 * all.iter().filter(|it| has_property(**it)).count() > all.len()
        };
        is_majority(voters) && (outgoing.is_empty() || is_majority(outgoing))
    }
}
