//! The state that a member has in every role.
//!
//! Its parts import no role: what a role does with a part is in that part's `roles` module.

use std::collections::VecDeque;

use stdx::{Instant, LogIndex, NodeId, Prng, Term};

use crate::config::Config;
use crate::disk::DiskHealth;
use crate::entry::HardState;
use crate::event::{Event, Misbehaviour};
use crate::fetch::Fetches;
use crate::lease::Promise;
use crate::log::{Log, Memberships};
use crate::old_lease::OldLeases;
use crate::persist::{Outbox, Persister};
use crate::read::Readers;
use crate::read_lease::ReadLeases;
use crate::snapshot::Snapshots;
use crate::true_time::TrueClock;

/// A member's log, term, clock and outputs. Its methods neither see nor change the role.
#[derive(Clone, Debug)]
pub(crate) struct Node {
    pub(crate) config: Config,
    pub(crate) id: NodeId,
    pub(crate) prng: Prng,
    /// The latest time of any input. It never decreases.
    pub(crate) now: Instant,
    pub(crate) hard_state: HardState,
    pub(crate) log: Log,
    /// The last term and index of a log that this node discarded.
    pub(crate) given_up: (Term, LogIndex),
    /// Present while this node may have forgotten votes and entries.
    pub(crate) recollection: Option<crate::forgetful::Recollection>,
    pub(crate) memberships: Memberships,
    /// Invariant: `applied <= handed <= commit <= log.last_index()`.
    pub(crate) commit: LogIndex,
    /// The last entry returned to the driver for applying.
    pub(crate) handed: LogIndex,
    pub(crate) applied: LogIndex,
    pub(crate) promise: Promise,
    pub(crate) old: OldLeases,
    /// When the log last grew, by this node's clock, and an upper bound in true time, if known.
    /// Every entry in the log was appended by its leader before then.
    pub(crate) appended_at: Instant,
    pub(crate) appended_by: Option<u64>,
    pub(crate) true_clock: TrueClock,
    pub(crate) persister: Persister,
    pub(crate) outbox: Outbox,
    pub(crate) readers: Readers,
    pub(crate) read_leases: ReadLeases,
    pub(crate) fetches: Fetches,
    pub(crate) snapshots: Snapshots,
    pub(crate) events: VecDeque<Event>,
    pub(crate) disk: DiskHealth,
    /// The newest leader whose node reports it as quiesced.
    pub(crate) vouched: Option<(Term, NodeId)>,
}

impl Node {
    pub(crate) fn advance_clock(&mut self, now: Instant) {
        self.now = self.now.max(now);
    }

    pub(crate) fn emit(&mut self, event: Event) {
        self.events.push_back(event);
    }

    pub(crate) fn misbehaved(&mut self, peer: NodeId, what: Misbehaviour) {
        self.emit(Event::Misbehaved { peer, what });
    }

    /// Advances the commit index, at a leader or a follower.
    pub(crate) fn commit_to(&mut self, index: LogIndex) {
        assert!(index <= self.log.last_index(), "what is committed is in the log");
        if index <= self.commit {
            return;
        }
        let committed = self.memberships.between(self.commit, index);
        let events: Vec<_> = committed
            .map(|(index, membership)| Event::MembershipCommitted {
                index: *index,
                membership: std::sync::Arc::clone(membership),
            })
            .collect();
        self.events.extend(events);
        self.commit = index;
        self.trim_cache();
    }

    pub(crate) fn trim_cache(&mut self) {
        let safe = self.commit.min(self.persister.durable());
        self.log.evict(safe.next(), self.config.log_cache_bytes);
    }
}
