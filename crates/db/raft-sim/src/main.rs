//! `cargo xtask sim raft|leases|zones|doze|database`: see [`sim::scenario::main`].
//!
//! `--regions N` measures lease policies between distant regions instead, with N clients.

#![expect(clippy::print_stdout, reason = "it reports on the terminal")]

use std::process::ExitCode;

use raft_sim::{Swarm, regions};

/// The default number of seeds.
const SEEDS: u64 = 100;

fn main() -> Result<ExitCode, String> {
    let mut words: Vec<_> = std::env::args().skip(1).collect();
    if let [flag, clients] = &words[..]
        && flag == "--regions"
    {
        let clients = clients.parse().map_err(|_| "--regions needs a number")?;
        print!("{}", regions::report(clients));
        return Ok(ExitCode::SUCCESS);
    }
    let mut swarm = Swarm::Raft;
    words.retain(|word| {
        swarm = match word.as_str() {
            "--leases" => Swarm::Leases,
            "--zones" => Swarm::Zones,
            "--doze" => Swarm::Quiescence,
            "--database" => Swarm::Database,
            _ => return true,
        };
        false
    });
    sim::scenario::main(&swarm, &words, SEEDS)
}
