//! `cargo xtask sim raft|leases|everywhere|zones|quiesce|database`: see [`sim::scenario::main`].

#![expect(clippy::print_stdout, reason = "it reports on the terminal")]

use core::time::Duration;
use std::process::ExitCode;

use raft::{Lease, LeaseClock, LeasePolicy};
use raft_sim::{ExploreOptions, Swarm, explore_read_leases, regions};

/// The default number of seeds.
const SEEDS: u64 = 100;

const OPTIONS: &str = "
  --steps N     End each run after N steps

Scenarios other than plain Raft:
  --leases      Leader leases
  --everywhere  Read leases at followers
  --zones       Zone-aware commits and leader placement
  --quiesce     A mostly idle group that quiesces
  --database    Idempotent writes, transactions, locks and watches

Other modes, which take no further option:
  --regions N   Measure lease policies between distant regions, with N clients
  --explore N   Check every run of N steps with read leases";

fn main() -> Result<ExitCode, String> {
    let mut words: Vec<_> = std::env::args().skip(1).collect();
    if sim::scenario::asks_for_help(&words) {
        println!("{}{OPTIONS}", sim::scenario::usage(SEEDS));
        return Ok(ExitCode::SUCCESS);
    }
    if let [flag, clients] = &words[..]
        && flag == "--regions"
    {
        let clients = clients.parse().map_err(|_| "--regions needs a number")?;
        print!("{}", regions::report(clients));
        return Ok(ExitCode::SUCCESS);
    }
    if let [flag, depth] = &words[..]
        && flag == "--explore"
    {
        let depth = depth.parse().map_err(|_| "--explore needs a number")?;
        let lease = Lease { duration: Duration::from_secs(1), drift_ppm: 500 };
        let options = ExploreOptions::new(LeasePolicy::Log(lease, LeaseClock::Drift), depth);
        println!("{:?}", explore_read_leases(&options)?);
        return Ok(ExitCode::SUCCESS);
    }
    let mut swarm = Swarm::Raft;
    words.retain(|word| {
        swarm = match word.as_str() {
            "--leases" => Swarm::Leases,
            "--everywhere" => Swarm::Everywhere,
            "--zones" => Swarm::Zones,
            "--quiesce" => Swarm::Quiescence,
            "--database" => Swarm::Database,
            _ => return true,
        };
        false
    });
    sim::scenario::main(&swarm, &words, SEEDS)
}
