//! `cargo xtask sim shards`: see [`sim::scenario::main`].

#![expect(clippy::print_stdout, reason = "it reports on the terminal")]

use std::process::ExitCode;

use shard_sim::{REPLICAS, Scale, Swarm, run_large};

/// The default number of seeds.
const SEEDS: u64 = 1_000;

const OPTIONS: &str = "
  --groups N    As the only option: measure N groups, for `cargo xtask bench shard`
  --nodes N     As the only option: run a cluster of N nodes and 2N groups through faults";

fn main() -> Result<ExitCode, String> {
    let words: Vec<_> = std::env::args().skip(1).collect();
    if sim::scenario::asks_for_help(&words) {
        println!("{}{OPTIONS}", sim::scenario::usage(SEEDS));
        return Ok(ExitCode::SUCCESS);
    }
    match &words[..] {
        [flag, groups] if flag == "--groups" => measure(sim::scenario::parse_seed(groups)?),
        [flag, nodes] if flag == "--nodes" => run_nodes(sim::scenario::parse_seed(nodes)?),
        _ => sim::scenario::main(&Swarm, &words, SEEDS),
    }
}

/// Prints one line of JSON.
fn measure(groups: u64) -> Result<ExitCode, String> {
    let count = u32::try_from(groups).ok().filter(|count| (1..=1_000).contains(count));
    let Scale { writes, transfers, rebalance } =
        Scale::of(count.ok_or("--groups takes 1 to 1000")?)?;
    let (nodes, seconds) = (groups * REPLICAS as u64, rebalance.as_secs_f64());
    println!(
        r#"{{"nodes":{nodes},"writes":{writes},"transfers":{transfers},"rebalance":{seconds}}}"#
    );
    Ok(ExitCode::SUCCESS)
}

fn run_nodes(nodes: u64) -> Result<ExitCode, String> {
    if !(17..=500).contains(&nodes) {
        return Err("--nodes takes 17 to 500".to_owned());
    }
    println!("{:#?}", run_large(1, nodes)?);
    Ok(ExitCode::SUCCESS)
}
