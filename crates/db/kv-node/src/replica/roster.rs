//! The roster of the lease policy `everywhere`: the zones whose nodes ask for read leases.
//!
//! The policy is [`LeasePolicy::Log`] plus this system record of the home group (group 1). Leaders
//! grant a lease to any member that asks, so a stale roster affects only latency, not safety.
//!
//! ```text
//! leases/CLUSTER   "off", or "on" and the zones, separated by spaces; no zone means all nodes
//! ```

use core::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::collections::BTreeSet;

use kv_core::SystemRecords;
use kv_core::system::LEASES;
use parking_lot::Mutex;
use raft::{LeasePolicy, Membership, Zone};

use crate::replica::shared::Shared;

/// The roster, as far as this node has applied it.
#[derive(Debug, Default)]
pub(crate) struct Roster {
    /// The revision of the system records that it was read from.
    revision: AtomicU64,
    zones: Mutex<Option<BTreeSet<Zone>>>,
    includes_this_node: AtomicBool,
    is_stopping: AtomicBool,
}

impl Shared {
    /// The home group's system records may have changed.
    pub(crate) fn roster_applied(&self, records: &SystemRecords) {
        let revision = records.revision();
        if self.roster.revision.swap(revision, Ordering::Relaxed) != revision {
            *self.roster.zones.lock() = self.roster_in(records);
        }
    }

    /// Whether this node asks for read leases.
    pub(crate) fn is_on_roster(&self) -> bool {
        self.roster.includes_this_node.load(Ordering::Relaxed)
            && !self.roster.is_stopping.load(Ordering::Relaxed)
    }

    /// Makes a node that shuts down return its read leases, so that writes need not wait for them.
    pub(crate) fn leave_roster(&self) {
        self.roster.is_stopping.store(true, Ordering::Relaxed);
    }

    /// Updates [`Self::is_on_roster`] from the home group's membership.
    pub(crate) fn check_roster(&self, members: &Membership) {
        let includes = |zones: &BTreeSet<Zone>| {
            let home = members.zones.home(self.identity.node);
            zones.is_empty() || home.is_some_and(|home| zones.contains(home))
        };
        let is_included = matches!(members.lease, LeasePolicy::Log(..))
            && self.roster.zones.lock().as_ref().is_some_and(includes);
        let flag = &self.roster.includes_this_node;
        if flag.load(Ordering::Relaxed) != is_included {
            flag.store(is_included, Ordering::Relaxed);
        }
    }

    pub(crate) fn roster_in(&self, records: &SystemRecords) -> Option<BTreeSet<Zone>> {
        decode(&records.get(&self.roster_name())?.value)
    }

    /// Includes the cluster's id, so that a backup does not bring its roster to another cluster.
    pub(crate) fn roster_name(&self) -> Vec<u8> {
        let cluster = format!("{:016x}", self.identity.cluster);
        [LEASES, cluster.as_bytes()].concat()
    }
}

pub(crate) fn encode(roster: Option<&BTreeSet<Zone>>) -> String {
    let Some(zones) = roster else {
        return "off".to_owned();
    };
    let words: Vec<_> = ["on"].into_iter().chain(zones.iter().map(Zone::name)).collect();
    words.join(" ")
}

/// A record that is not understood counts as "off", which is always safe.
fn decode(value: &[u8]) -> Option<BTreeSet<Zone>> {
    let mut words = str::from_utf8(value).ok()?.split(' ');
    words.next().filter(|word| *word == "on")?;
    words.map(|name| name.parse().ok()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_roster_survives_its_record() {
        let zones = ["on", "off", "eu-1"].map(|name| name.parse().unwrap());
        for roster in [None, Some(BTreeSet::new()), Some(zones.into())] {
            assert_eq!(decode(encode(roster.as_ref()).as_bytes()), roster);
        }
        assert_eq!(decode(b"on a/b"), None);
    }
}
