//! Publishes the state that readers use without calling the group: the leader, whether it serves
//! reads, and its lease expiry.

use raft::Inherited;
use stdx::{Instant, LogIndex, NodeId, Term};

use super::Group;
use crate::host::Host;

/// Who leads, as far as this node knows.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct Leadership {
    /// The newest term seen.
    pub term: Term,
    /// Nobody while this node hands over.
    pub leader: Option<NodeId>,
    /// This node leads, and an entry of its term is applied: reads and status can rely on it.
    pub serves: bool,
    /// This node is at its end: nobody will be known to lead any more.
    pub over: bool,
    /// This node leads, and nobody has wanted anything of it for long.
    pub dozes: bool,
}

/// What a group shows to readers. The state machine may be read while the lease runs and the floor is applied.
#[derive(Clone, Copy, Debug, Default)]
pub struct Publication {
    /// Who leads.
    pub leadership: Leadership,
    /// This node leads, and isn't handing over.
    pub leads: bool,
    /// One of these two is another than the last time.
    pub is_news: bool,
    /// Whatever lease was shown before is void, also for reads under way.
    pub revokes: bool,
    /// Followers may have shown everything up to here.
    pub floor: Option<LogIndex>,
    /// What is applied.
    pub applied: LogIndex,
    /// The end of the lease.
    pub lease: Option<Instant>,
    /// What a new leader may serve without one.
    pub inherited: Option<Inherited>,
}

/// What was last published of a group.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub(super) struct Known {
    leadership: Leadership,
    leads: bool,
}

impl<H: Host> Group<H> {
    /// What readers are to see from now on, and before any message is sent.
    pub fn publish(&mut self) -> Publication {
        let raft = &self.raft;
        let known = self.known;
        let term = raft.term();
        let leads = self.is_leader() && !self.transferring;
        let floor = raft.read_floor();
        // Once the term's first entry is applied, this leader serves until it leads no more.
        let served = known.leadership.serves && known.leadership.term == term;
        let serves = leads && (served || floor.is_some_and(|floor| raft.applied() >= floor));
        let leadership = Leadership {
            term,
            leader: raft.leader().filter(|_| !self.transferring),
            serves,
            over: false,
            dozes: leads && raft.dozes(),
        };
        self.known = Known { leadership, leads };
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
