//! The randomized runs of a Raft group, as a [`sim::Scenario`].

use raft::LeasePolicy;
use sim::{Failure, Recording, Run, Seeds};

use crate::clients::Served;
use crate::cluster::Cluster;
use crate::coverage::Coverage;
use crate::options::Options;
use crate::run::{draw_plan, drive_plan, run_and_shrink};
use crate::users::Outcomes;

/// Seeds with this bit have an apply pool. It is not drawn, so that recorded seeds keep their runs.
const APPLY_POOL_BIT: u64 = 0x100;

/// A family of runs whose options are drawn from the seed.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Swarm {
    /// See [`Options::draw`].
    Raft,
    /// See [`Options::draw_leases`].
    Leases,
    /// See [`Options::draw_everywhere`].
    Everywhere,
    /// See [`Options::draw_zones`].
    Zones,
    /// See [`Options::draw_quiescing`].
    Quiescence,
    /// See [`Options::draw_database`].
    Database,
}

impl Swarm {
    /// Its name in `cargo xtask sim`, and the options of a seed.
    pub(crate) fn draw(self, seed: u64) -> (&'static str, Options) {
        let (name, options) = match self {
            Self::Raft => ("raft", Options::draw(seed)),
            Self::Leases => ("leases", Options::draw_leases(seed)),
            Self::Everywhere => ("everywhere", Options::draw_everywhere(seed)),
            Self::Zones => ("zones", Options::draw_zones(seed)),
            Self::Quiescence => ("quiesce", Options::draw_quiescing(seed)),
            Self::Database => ("database", Options::draw_database(seed)),
        };
        (name, Options { has_apply_pool: seed & APPLY_POOL_BIT != 0, ..options })
    }

    pub(crate) fn record_with(self, seed: u64, options: &Options) -> Run {
        let mut cluster = Cluster::new(seed, options, Recording::Off);
        cluster.world.record();
        let verdict = drive_plan(&mut cluster, &draw_plan(seed, options)).map(|healed_in| {
            let guarantees = if self == Self::Database {
                "Transactions ran exactly once, fencing tokens kept lock holders apart, and \
                 watches missed no change"
            } else {
                "The history of all clients is linearizable"
            };
            format!(
                "Election safety, log matching, leader completeness and state machine safety \
                 held after every step. {guarantees}. The healed cluster converged within \
                 {healed_in:.0?}."
            )
        });
        Run {
            setup: describe(options),
            replay: cluster.world.take_replay(),
            ended: cluster.world.now(),
            verdict,
        }
    }
}

impl sim::Scenario for Swarm {
    fn record(&self, seed: u64) -> Run {
        self.record_with(seed, &self.draw(seed).1)
    }

    fn sweep(&self, seeds: Seeds) -> Result<String, Vec<Failure>> {
        let mut served = Served::default();
        let mut coverage = Coverage::default();
        let mut outcomes = Outcomes::default();
        for seed in seeds.iter() {
            let summary = run_and_shrink(*self, seed, seeds.steps_max).map_err(|it| vec![*it])?;
            if seeds.count == 1 {
                return Ok(format!("{seed:#x} passes: {summary}"));
            }
            served.add(summary.served);
            coverage.add(summary.coverage);
            outcomes.add(summary.told);
        }
        let Seeds { first, count, .. } = seeds;
        let last = first.wrapping_add(count.saturating_sub(1));
        let text = format!("{count} seeds pass, {first:#x} to {last:#x}\n{served}\n{coverage}");
        Ok(match self {
            Self::Database => format!("{text}\n{outcomes}"),
            _ => text,
        })
    }
}

fn describe(options: &Options) -> String {
    let raft = &options.raft;
    let workload = match options.users {
        0 => format!("Clients: {}", options.clients + options.readers),
        users => format!("Sessions, lock holders and watches: {users} each"),
    };
    let reads = match options.lease_policy {
        LeasePolicy::Promised if raft.lease.is_none() => "ReadIndex",
        LeasePolicy::Off => "ReadIndex",
        _ if options.has_holders() => "leader leases and read leases",
        _ => "leader leases",
    };
    format!(
        "Voters: {}. Spare nodes: {}. {workload}. Election timeout: {:.0?} to {:.0?}. Reads use \
         {reads}. {}",
        options.voters,
        options.spares,
        raft.election_timeout_min,
        raft.election_timeout_max,
        options.network.describe()
    )
}
