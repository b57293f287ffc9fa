//! The registry of simulated systems.

use sim::Scenario;
use sim::sandbox::Interactive;

/// A system that `kontiki sim` can run.
#[derive(Debug)]
pub struct System {
    /// Its name on the command line.
    pub name: &'static str,
    /// Its names in `cargo xtask sim`, where they differ.
    pub aliases: &'static [&'static str],
    /// A description in one line.
    pub about: &'static str,
    /// The simulation.
    pub scenario: &'static dyn Scenario,
}

/// All systems.
pub static SYSTEMS: [System; 9] = [
    System {
        name: "raft",
        aliases: &[],
        about: "Raft under crashes, partitions, disk faults and membership changes",
        scenario: &raft_sim::Swarm::Raft,
    },
    System {
        name: "kv",
        aliases: &["database"],
        about: "Idempotent transactions, locks with fencing tokens, and watches on Raft",
        scenario: &raft_sim::Swarm::Database,
    },
    System {
        name: "shard",
        aliases: &["shards"],
        about: "Two-phase commit between shards while slots migrate",
        scenario: &shard_sim::Swarm,
    },
    System {
        name: "mapreduce",
        aliases: &[],
        about: "A MapReduce job with failing workers and competing coordinators",
        scenario: &mapreduce_sim::Swarm,
    },
    System {
        name: "geo",
        aliases: &[],
        about: "Eventually consistent regions under partitions, lost disks and wrong clocks",
        scenario: &geo_sim::Swarm,
    },
    System {
        name: "lsp",
        aliases: &[],
        about: "A sliding-window transport under loss, reordering and corruption",
        scenario: &lsp_sim::Swarm,
    },
    System {
        name: "leases",
        aliases: &[],
        about: "Raft with group-wide lease policies and clocks that jump",
        scenario: &raft_sim::Swarm::Leases,
    },
    System {
        name: "zones",
        aliases: &[],
        about: "Raft with zone-aware commits and leader placement",
        scenario: &raft_sim::Swarm::Zones,
    },
    System {
        name: "quiesce",
        aliases: &[],
        about: "A mostly idle Raft group that stops its heartbeats",
        scenario: &raft_sim::Swarm::Quiescence,
    },
];

impl System {
    /// The system with this name or alias.
    #[must_use]
    pub fn find(name: &str) -> Option<&'static Self> {
        (SYSTEMS.iter()).find(|system| system.name == name || system.aliases.contains(&name))
    }

    pub(crate) fn interactive(&self) -> &'static dyn Interactive {
        match self.name {
            "raft" => &raft_sim::Swarm::Raft,
            "kv" => &raft_sim::Swarm::Database,
            "shard" => &shard_sim::Swarm,
            "mapreduce" => &mapreduce_sim::Swarm,
            "geo" => &geo_sim::Swarm,
            "lsp" => &lsp_sim::Swarm,
            "leases" => &raft_sim::Swarm::Leases,
            "zones" => &raft_sim::Swarm::Zones,
            "quiesce" => &raft_sim::Swarm::Quiescence,
            other => unreachable!("{other} is not in the registry"),
        }
    }

    pub(crate) fn check_size(&self, size: u32) -> Result<u32, String> {
        let (name, (sizes, unit)) = (self.name, self.interactive().sizes());
        let error =
            || format!("{name} has {} to {} {unit}, not {size}", sizes.start(), sizes.end());
        sizes.contains(&size).then_some(size).ok_or_else(error)
    }
}
