//! Publishes the state that readers use without calling the group: the leader, whether it serves
//! reads, and its lease expiry.

use raft::Inherited;
use stdx::{Instant, LogIndex, NodeId, Term};

use super::Group;
use crate::host::Host;
use crate::in_flight::InFlight;
use crate::limbo::Inheritance;

/// This node's view of the leadership.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct Leadership {
    /// The newest term seen.
    pub term: Term,
    /// The leader; `None` during a transfer from this node.
    pub leader: Option<NodeId>,
    /// This node leads and has applied an entry of its term, so reads and status can rely on it.
    pub serves: bool,
    /// This replica has stopped, and will learn of no further leader.
    pub over: bool,
    /// This node leads, and the group has quiesced.
    pub is_quiesced: bool,
}

/// The state that a group publishes to readers. The state machine may be read while the lease is
/// valid and the floor is applied.
#[derive(Clone, Copy, Debug, Default)]
pub struct Publication {
    /// The leadership.
    pub leadership: Leadership,
    /// This node leads, and no transfer is in progress.
    pub leads: bool,
    /// One of these two has changed since the last publication.
    pub is_news: bool,
    /// Any earlier lease is revoked, also for reads in progress.
    pub revokes: bool,
    /// The highest index that followers may have exposed.
    pub floor: Option<LogIndex>,
    /// The applied index.
    pub applied: LogIndex,
    /// The expiry of the lease.
    pub lease: Option<Instant>,
    /// The reads that a new leader may serve before it has a lease.
    pub inherited: Option<Inherited>,
}

/// The last publication of a group.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub(super) struct LastPublished {
    leadership: Leadership,
    leads: bool,
}

impl<H: Host> Group<H> {
    /// Brings the published read lease up to date, before any message is sent. The call may be
    /// skipped while [`raft::Raft::read_lease`] is `None` and was so at the last call.
    pub fn update_in_flight(&self, in_flight: &mut InFlight) {
        in_flight.update(&self.raft, self.expiry);
    }

    /// Indexes the limbo. Call it once for each new [`Publication::inherited`].
    pub fn inheritance(&self, lease: Inherited) -> Inheritance {
        Inheritance::new(&self.raft, lease, self.expiry)
    }

    /// The state to publish to readers, before any message is sent.
    pub fn publish(&mut self) -> Publication {
        let raft = &self.raft;
        let known = self.known;
        let term = raft.term();
        let leads = self.is_leader() && !self.transferring;
        let floor = raft.read_floor();
        // Once the term's first entry is applied, the leader serves until it steps down.
        let served = known.leadership.serves && known.leadership.term == term;
        let serves = leads && (served || self.has_applied_floor()) && !raft.withholds_reads();
        let leadership = Leadership {
            term,
            leader: raft.leader().filter(|_| !self.transferring),
            serves,
            over: false,
            is_quiesced: leads && raft.is_quiesced(),
        };
        self.known = LastPublished { leadership, leads };
        Publication {
            leadership,
            leads,
            is_news: self.known != known,
            revokes: known.leadership.term != term || !serves,
            floor,
            applied: raft.applied(),
            lease: raft.lease_until().filter(|_| serves),
            inherited: raft
                .inherited()
                .filter(|inherited| leads && raft.applied() >= inherited.committed),
        }
    }
}
