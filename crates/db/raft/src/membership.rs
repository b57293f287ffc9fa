//! Group membership and its legal transitions.
//!
//! Voter changes use joint consensus (paper, section 6): once the *joint* configuration is
//! appended, every decision needs a majority of both the old and the new voters. Learners receive
//! entries but do not vote, so adding or removing them needs no joint step.
//!
//! This module defines the sets and which may follow which. `reconfigure.rs` decides when a change
//! may be proposed.

use std::collections::BTreeSet;

use stdx::NodeId;

use crate::limits::{MEMBERS_MAX, NODES_MAX};
use crate::policy::{LeasePolicy, LeasePolicyError};
use crate::zones::{ZoneChange, Zones};

/// The members of a group at one position of its log, and its lease policy.
///
/// The lease policy is stored here because it has the same lifecycle: it takes effect when
/// appended, is reverted by truncation, is stored with snapshots, and changes one step at a time.
///
/// Joint when `outgoing` is not empty. A node in both `outgoing` and `learners` is a voter that is
/// being demoted.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Membership {
    /// The voters; the incoming half of a joint configuration.
    pub voters: BTreeSet<NodeId>,
    /// The outgoing half of a joint configuration; else empty.
    pub outgoing: BTreeSet<NodeId>,
    /// The members that receive entries without voting.
    pub learners: BTreeSet<NodeId>,
    /// The lease policy for linearizable reads without a round trip.
    pub lease: LeasePolicy,
    /// The members' zones, and the rules for them.
    pub zones: Zones,
}

impl Membership {
    /// A group of voters only.
    #[must_use]
    pub fn of_voters(voters: impl IntoIterator<Item = NodeId>) -> Self {
        Self { voters: voters.into_iter().collect(), ..Self::default() }
    }

    /// The same members under another lease policy.
    #[must_use]
    pub fn with_lease(self, lease: LeasePolicy) -> Self {
        Self { lease, ..self }
    }

    /// Whether decisions need two majorities.
    #[must_use]
    pub fn is_joint(&self) -> bool {
        !self.outgoing.is_empty()
    }

    /// Whether the node's vote counts, in either half.
    #[must_use]
    pub fn is_voter(&self, id: NodeId) -> bool {
        self.voters.contains(&id) || self.outgoing.contains(&id)
    }

    /// Whether the node belongs to the group at all.
    #[must_use]
    pub fn contains(&self, id: NodeId) -> bool {
        self.is_voter(id) || self.learners.contains(&id)
    }

    /// Every member once, in order.
    #[must_use]
    pub fn members(&self) -> BTreeSet<NodeId> {
        let mut members = self.voters.clone();
        members.extend(&self.outgoing);
        members.extend(&self.learners);
        members
    }

    /// The configuration that follows this joint one once it is committed.
    #[must_use]
    pub fn leave_joint(&self) -> Self {
        let mut next = Self { outgoing: BTreeSet::new(), ..self.clone() };
        next.zones.retain(&next.members());
        next
    }

    /// The configuration to append for a change: joint if the voters differ.
    ///
    /// # Errors
    ///
    /// If the change is invalid for this membership.
    pub fn apply(&self, change: &MembershipChange) -> Result<Self, ChangeError> {
        if let MembershipChange::Zones(change) = change {
            return self.with_zone_change(change);
        }
        let mut next = self.leave_joint();
        match change {
            MembershipChange::AddLearner(id) => {
                if self.contains(*id) {
                    return Err(ChangeError::AlreadyMember { id: *id });
                }
                next.learners.insert(*id);
            }
            MembershipChange::Promote(id) => {
                if !next.learners.remove(id) {
                    return Err(ChangeError::NotLearner { id: *id });
                }
                next.voters.insert(*id);
            }
            MembershipChange::Demote(id) => {
                if !next.voters.remove(id) {
                    return Err(ChangeError::NotVoter { id: *id });
                }
                next.learners.insert(*id);
            }
            MembershipChange::Remove(id) => {
                if !self.contains(*id) {
                    return Err(ChangeError::NotMember { id: *id });
                }
                next.voters.remove(id);
                next.learners.remove(id);
            }
            MembershipChange::Replace { voters, learners } => {
                next.voters.clone_from(voters);
                next.learners = learners.difference(voters).copied().collect();
            }
            MembershipChange::Lease(policy) => {
                policy.validate()?;
                next.lease = *policy;
            }
            MembershipChange::Zones(_) => unreachable!("these leave the members as they are"),
        }
        next.check_shape(self.voters.len())?;
        if next == *self {
            return Err(ChangeError::Unchanged);
        }
        if next.voters != self.voters {
            next.outgoing.clone_from(&self.voters);
        }
        next.zones.retain(&next.members());
        Ok(next)
    }

    /// Checks that the member sets are valid. A group that was founded with too many voters may keep
    /// or reduce them.
    fn check_shape(&self, voters_before: usize) -> Result<(), ChangeError> {
        if self.voters.is_empty() {
            return Err(ChangeError::NoVoters);
        }
        if self.contains(NodeId::ZERO) {
            return Err(ChangeError::ZeroId);
        }
        let voters_max = voters_before.max(MEMBERS_MAX / 2);
        let counts = [(self.voters.len(), voters_max), (self.members().len(), NODES_MAX)];
        if let Some((count, count_max)) = counts.into_iter().find(|(count, max)| count > max) {
            return Err(ChangeError::TooMany { count, count_max });
        }
        self.check_span()
    }
}

/// A requested membership change.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum MembershipChange {
    /// Add a non-voting member.
    AddLearner(NodeId),
    /// Promote a learner that has caught up to voter.
    Promote(NodeId),
    /// Demote a voter to learner.
    Demote(NodeId),
    /// Remove a member.
    Remove(NodeId),
    /// Replace the membership, in one joint step.
    Replace {
        /// The voters.
        voters: BTreeSet<NodeId>,
        /// The learners.
        learners: BTreeSet<NodeId>,
    },
    /// Change the lease policy; the members stay.
    Lease(LeasePolicy),
    /// Changes the zone settings. The members, and any change in progress, stay as they are.
    Zones(ZoneChange),
}

/// Why a change is invalid for the current membership.
#[derive(Clone, Copy, Debug, Eq, PartialEq, thiserror::Error)]
pub enum ChangeError {
    /// It is a member already.
    #[error("{id} is a member already")]
    AlreadyMember {
        /// The node.
        id: NodeId,
    },
    /// Only learners can be promoted.
    #[error("{id} is not a learner")]
    NotLearner {
        /// The node.
        id: NodeId,
    },
    /// Only voters can be demoted.
    #[error("{id} is not a voter")]
    NotVoter {
        /// The node.
        id: NodeId,
    },
    /// It isn't a member.
    #[error("{id} is not a member")]
    NotMember {
        /// The node.
        id: NodeId,
    },
    /// No voter would remain.
    #[error("a group needs at least one voter")]
    NoVoters,
    /// Zero is not a valid node id.
    #[error("node id 0 is reserved")]
    ZeroId,
    /// Too many voters, or too many members.
    #[error("{count} members exceed the limit of {count_max} per group")]
    TooMany {
        /// The resulting number of members.
        count: usize,
        /// The limit.
        count_max: usize,
    },
    /// Nothing would change.
    #[error("nothing would change")]
    Unchanged,
    /// The voters would span too few zones to commit anything.
    #[error("a commit can't span {commit} zones: the voters are in {found}")]
    TooFewZones {
        /// The number of zones that the voters would span.
        found: usize,
        /// The number of zones that a commit must span.
        commit: u8,
    },
    /// The list of preferred zones has duplicates or is too long.
    #[error("the preferred zones must be distinct, and at most {MEMBERS_MAX}")]
    Preference,
    /// The lease policy is invalid.
    #[error(transparent)]
    Lease(#[from] LeasePolicyError),
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ids(ids: &[u64]) -> BTreeSet<NodeId> {
        ids.iter().copied().map(NodeId::new).collect()
    }

    fn three() -> Membership {
        Membership::of_voters(ids(&[1, 2, 3]))
    }

    #[test]
    fn learners_come_and_go_without_a_joint_step() {
        let n4 = NodeId::new(4);
        let with = three().apply(&MembershipChange::AddLearner(n4)).unwrap();
        assert!(!with.is_joint());
        assert!(with.contains(n4));
        assert!(!with.is_voter(n4));
        let without = with.apply(&MembershipChange::Remove(n4)).unwrap();
        assert_eq!(without, three());
    }

    #[test]
    fn a_change_of_voters_is_joint_until_left() {
        let n4 = NodeId::new(4);
        let learner = three().apply(&MembershipChange::AddLearner(n4)).unwrap();
        let joint = learner.apply(&MembershipChange::Promote(n4)).unwrap();
        assert_eq!(joint.voters, ids(&[1, 2, 3, 4]));
        assert_eq!(joint.outgoing, ids(&[1, 2, 3]));
        assert!(joint.learners.is_empty());
        assert_eq!(joint.leave_joint(), Membership::of_voters(ids(&[1, 2, 3, 4])));
    }

    #[test]
    fn a_demoted_voter_keeps_its_old_vote_until_the_joint_state_ends() {
        let n3 = NodeId::new(3);
        let joint = three().apply(&MembershipChange::Demote(n3)).unwrap();
        assert!(joint.is_voter(n3));
        assert!(!joint.leave_joint().is_voter(n3));
        assert!(joint.leave_joint().contains(n3));
    }

    #[test]
    fn nonsense_is_refused() {
        let n1 = NodeId::new(1);
        let one = Membership::of_voters(ids(&[1]));
        for (change, error) in [
            (MembershipChange::AddLearner(n1), ChangeError::AlreadyMember { id: n1 }),
            (MembershipChange::Promote(n1), ChangeError::NotLearner { id: n1 }),
            (MembershipChange::Remove(n1), ChangeError::NoVoters),
            (MembershipChange::Demote(n1), ChangeError::NoVoters),
            (MembershipChange::AddLearner(NodeId::ZERO), ChangeError::ZeroId),
            (
                MembershipChange::Replace { voters: ids(&[1]), learners: ids(&[1]) },
                ChangeError::Unchanged,
            ),
        ] {
            assert_eq!(one.apply(&change), Err(error), "{change:?}");
        }
    }

    #[test]
    fn a_group_has_at_most_sixteen_voters_and_five_hundred_members() {
        let replace = |voters: u64, learners: u64| MembershipChange::Replace {
            voters: (1..=voters).map(NodeId::new).collect(),
            // The last voter is also listed as a learner, and counts once.
            learners: (voters..=voters + learners).map(NodeId::new).collect(),
        };
        let many = |count, count_max| Err(ChangeError::TooMany { count, count_max });
        assert_eq!(three().apply(&replace(17, 0)), many(17, 16));
        for (voters, learners) in [(16, 484), (3, 497)] {
            let next = three().apply(&replace(voters, learners)).unwrap();
            assert_eq!(next.members().len(), 500);
            assert_eq!(next.learners.len() as u64, learners);
            assert_eq!(three().apply(&replace(voters, learners + 1)), many(501, 500));
        }
    }

    #[test]
    fn only_a_member_in_the_right_role_can_be_changed() {
        let [n1, n4, n9] = [1, 4, 9].map(NodeId::new);
        let group = three().apply(&MembershipChange::AddLearner(n4)).unwrap();
        for (change, error) in [
            (MembershipChange::Promote(n1), ChangeError::NotLearner { id: n1 }),
            (MembershipChange::Demote(n4), ChangeError::NotVoter { id: n4 }),
            (MembershipChange::Remove(n9), ChangeError::NotMember { id: n9 }),
            (MembershipChange::Lease(LeasePolicy::Promised), ChangeError::Unchanged),
        ] {
            assert_eq!(group.apply(&change), Err(error));
        }
        let off = group.apply(&MembershipChange::Lease(LeasePolicy::Off)).unwrap();
        assert_eq!(off, group.with_lease(LeasePolicy::Off));
    }
}
