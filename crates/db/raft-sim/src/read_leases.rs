//! Runs in which followers hold read leases: the lease policy `everywhere`.

use core::time::Duration;

use raft::{Lease, LeaseClock, LeasePolicy, Zones};
use stdx::{NodeId, Prng};

use crate::cluster::node_id;
use crate::options::Options;

/// Simulated members ask for read leases while their own membership puts them in this zone.
pub(crate) const HOLDER_ZONE: &str = "holders";

impl Options {
    /// Draws options for read leases, with all faults of [`Self::draw_leases`]. Nodes also move
    /// into and out of [`HOLDER_ZONE`], and every eighth group quiesces. In some others, the
    /// writers are the sessions and lock holders of [`Self::draw_database`].
    #[must_use]
    pub fn draw_everywhere(seed: u64) -> Self {
        let mut options = Self::draw_leases(seed);
        let mut prng = Prng::from_seed(seed ^ 0x0e7e_4777);
        let min = options.raft.election_timeout_min;
        let lease =
            Lease { duration: prng.duration(min..min * 8), drift_ppm: options.drift_ppm_max };
        let clock = match options.true_time {
            Some(_) if prng.chance(1, 2) => LeaseClock::Interval,
            _ => LeaseClock::Drift,
        };
        options.lease_policy = LeasePolicy::Log(lease, clock);
        options.voters = options.voters.max(2);
        options.readers += 2;
        options.safety = Duration::from_secs(6);
        let holders = (0..options.voters).filter(|nth| *nth == 1 || prng.chance(4, 5));
        options = options.with_holders(holders.map(node_id));
        options.weights = options.weights.with("zone", prng.below(3));
        if prng.chance(1, 8) {
            let timeout = options.raft.election_timeout_max;
            options.quiesces = true;
            (options.clients, options.readers) = (1, 2);
            options.think_max = timeout * 12;
            options.fault_gap = prng.duration(timeout..timeout * 8);
            options.safety = timeout * 60;
        } else if prng.chance(1, 12) {
            (options.clients, options.users) = (0, 2);
        }
        // A random zone change may make a commit need a zone that is a minority.
        options.heal_quorum_only = false;
        options
    }

    /// The same options, in which these initial voters ask for read leases.
    ///
    /// # Panics
    ///
    /// Never: the zone's name is valid.
    #[must_use]
    pub fn with_holders(mut self, holders: impl IntoIterator<Item = NodeId>) -> Self {
        let home = |id| (id, HOLDER_ZONE.parse().expect("the name of a zone"));
        self.zones.homes.extend(holders.into_iter().map(home));
        self
    }

    pub(crate) fn has_holders(&self) -> bool {
        let mut zoned_nodes = self.zones.homes.keys();
        zoned_nodes.any(|id| is_holder(&self.zones, *id))
    }
}

pub(crate) fn is_holder(zones: &Zones, id: NodeId) -> bool {
    zones.home(id).is_some_and(|it| it.name() == HOLDER_ZONE)
}
