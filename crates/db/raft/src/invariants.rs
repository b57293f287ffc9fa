//! Invariants that hold for every node at all times.
//!
//! Each comes from the paper or from a bug in another implementation. They are cheap (none scans
//! the log), so tests and simulations check them after every input.

use stdx::{Instant, Term};

use crate::node::Node;
use crate::planted::planted;
use crate::policy::LeasePolicy;
use crate::raft::Raft;
use crate::replication::Leader;
use crate::role::Role;

impl Raft {
    /// Checks this node's invariants; for tests and simulations.
    ///
    /// # Panics
    ///
    /// If one is violated: a bug here, or a driver that broke the contract.
    pub fn check_invariants(&self) {
        let Self { role, node } = self;
        node.log.check_invariants();
        node.persister.check_invariants(&node.log);
        assert!(node.log.base().index <= node.applied, "what is compacted was applied");
        assert!(node.applied <= node.handed, "what was applied was handed out");
        assert!(node.handed <= node.commit, "what was handed out is committed");
        assert!(node.commit <= node.log.last_index(), "what is committed is in the log");
        assert!(node.log.last_term() <= node.hard_state.term, "no entry is of a later term");
        assert!(node.memberships.index() <= node.log.last_index(), "members come from the log");
        if node.hard_state.term == Term::ZERO {
            assert!(node.hard_state.vote.is_none(), "there is no vote before the first term");
        }
        assert!(
            self.read_lease().is_none() || matches!(role, Role::Follower(_)),
            "only a follower holds a read lease"
        );
        match role {
            Role::Follower(follower) => {
                assert_ne!(follower.leader, Some(node.id), "a follower follows another member");
                if follower.leader.is_some() {
                    assert!(
                        node.commit >= node.log.base().index,
                        "a follower commits no less than its base"
                    );
                }
            }
            Role::PreCandidate(_) => {}
            Role::Candidate(_) => {
                assert_eq!(node.hard_state.vote, Some(node.id), "a candidate votes for itself");
            }
            Role::Leader(leader) => leader.check_invariants(node),
        }
    }
}

impl Leader {
    fn check_invariants(&self, node: &Node) {
        let last = node.log.last_index();
        let term = node.hard_state.term;
        assert_eq!(node.hard_state.vote, Some(node.id), "a leader voted for itself");
        assert!(self.term_start <= last, "a leader's first entry is in its log");
        assert_eq!(node.log.last_term(), term, "a leader's log ends in its term");
        let members = node.memberships.current();
        let followers = members.members().len() - usize::from(members.contains(node.id));
        assert_eq!(self.peers.len(), followers, "every other member is a follower");
        for pair in self.peers.windows(2) {
            assert!(pair[0].id < pair[1].id, "followers are in order");
        }
        for peer in &self.peers {
            peer.check_invariants(last);
            assert_eq!(
                (peer.seat.incoming, peer.seat.outgoing),
                (members.voters.contains(&peer.id), members.outgoing.contains(&peer.id)),
                "votes count as the members say"
            );
        }
        if self.transfer_target().is_some() {
            assert_eq!(self.lease_until, Instant::EPOCH, "a lease is void during a transfer");
        }
        let policy = node.policies().settled();
        let promised = policy == LeasePolicy::Promised;
        if policy == LeasePolicy::Off || (promised && node.config.lease.is_none()) {
            assert_eq!(self.lease_until, Instant::EPOCH, "no lease where there is none to be had");
        }
        if node.commit >= self.term_start {
            assert!(
                node.now >= self.commit_from || planted!(node.config, CommitNotDeferred),
                "nothing is committed while an earlier leader may have a lease"
            );
        }
    }
}
