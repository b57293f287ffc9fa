//! Decides when a node has been unable to serve for too long, and which clients must leave it.
//!
//! A client that waits cannot tell a partitioned node from a quiet database. It finds a working
//! node only if this one ends the wait. An election is shorter than the grace period, and ends none.

use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet};

use stdx::{GroupId, Instant};

/// Something that keeps a node from serving.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub enum Fault {
    /// The home group has no leader, so the node may be partitioned from the cluster.
    Isolated,
    /// A group with data has no leader that the node can reach.
    Leaderless(GroupId),
    /// The node cannot write its log, so its replicas apply nothing.
    Behind,
}

/// What a client waits for.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Awaited {
    /// Messages from other nodes, invalidations, or a lock.
    Cluster,
    /// An element of a key in this group. Other nodes wake the client if this one is behind.
    Group(GroupId),
    /// The changes of all keys.
    Changes,
}

/// The faults that have outlasted the grace period.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Outage(BTreeSet<Fault>);

impl Outage {
    /// Whether a client that waits for this must leave.
    #[must_use]
    pub fn ends(&self, awaited: Awaited) -> bool {
        match awaited {
            Awaited::Cluster => self.0.contains(&Fault::Isolated),
            Awaited::Group(group) => self.0.contains(&Fault::Leaderless(group)),
            Awaited::Changes => !self.0.is_empty(),
        }
    }
}

/// Turns periodic observations into an [`Outage`].
#[derive(Debug)]
pub struct OutageDetector {
    grace: Duration,
    /// How long each current fault has lasted.
    faults: BTreeMap<Fault, Duration>,
    observed: Option<Instant>,
}

impl OutageDetector {
    /// The interval between observations.
    pub const PERIOD: Duration = Duration::from_millis(250);

    /// A detector that tolerates faults for this long.
    #[must_use]
    pub const fn new(grace: Duration) -> Self {
        Self { grace, faults: BTreeMap::new(), observed: None }
    }

    /// Takes the current faults.
    pub fn observe(&mut self, now: Instant, faults: impl IntoIterator<Item = Fault>) -> Outage {
        // While the node was paused it observed nothing: a leader may have come and gone.
        let passed = self.observed.replace(now).map(|before| now.since(before));
        let passed = passed.unwrap_or_default().min(2 * Self::PERIOD);
        let lasted = |fault| self.faults.get(&fault).map_or(Duration::ZERO, |it| *it + passed);
        self.faults = faults.into_iter().map(|fault| (fault, lasted(fault))).collect();
        let lasting = self.faults.iter().filter(|(_, lasted)| **lasted >= self.grace);
        Outage(lasting.map(|(fault, _)| *fault).collect())
    }
}
