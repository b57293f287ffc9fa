//! The registry of simulated systems.

use sim::Scenario;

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
        aliases: &["doze"],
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
}
