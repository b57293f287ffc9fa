//! Runs seeds: `cargo xtask sim shards [--seed S | --seeds N [--first S]]`.
//!
//! `--groups N` measures a cluster of that size instead, for `cargo xtask bench shard`.
#![expect(
    clippy::print_stdout,
    reason = "a tool that tells what it found on the terminal"
)]

use std::process::ExitCode;

use shard_sim::{REPLICAS, Scale, Summary, run, run_bank, run_keyspace, run_model, run_pipelines};

/// After so many runs that failed it ends.
const FAILURES_MAX: u32 = 20;

fn main() -> Result<ExitCode, String> {
    let (mut seed, mut seeds, mut first) = (None, 1_000, 0);
    let mut words = std::env::args().skip(1);
    while let Some(word) = words.next() {
        let value = words
            .next()
            .ok_or_else(|| format!("{word} needs a number"))?;
        let value = value.strip_prefix("0x").map_or_else(
            || value.parse::<u64>().map_err(|error| error.to_string()),
            |hex| u64::from_str_radix(hex, 16).map_err(|error| error.to_string()),
        )?;
        match word.as_str() {
            "--seed" => seed = Some(value),
            "--seeds" => seeds = value,
            "--groups" => return measure(value),
            "--first" => first = value,
            _ => {
                return Err(format!(
                    "{word} is not known: use --seed, --seeds, --first, --groups"
                ));
            }
        }
    }
    if let Some(seed) = seed {
        (first, seeds) = (seed, 1);
    }
    let (mut sum, mut failures) = (Summary::default(), 0);
    for seed in first..first.saturating_add(seeds) {
        let runs = [run, run_bank, run_pipelines, run_keyspace].into_iter();
        match runs
            .map(|run| run(seed, None))
            .chain([run_model(seed, None)])
            .collect::<Result<Vec<_>, _>>()
        {
            Ok(all) => all.into_iter().for_each(|summary| sum += summary),
            Err(violation) => {
                println!("seed {seed}: {violation}\nreplay: cargo xtask sim shards --seed {seed}");
                failures += 1;
            }
        }
        if failures >= FAILURES_MAX {
            break;
        }
    }
    if failures > 0 {
        return Ok(ExitCode::FAILURE);
    }
    let Summary {
        writes,
        across,
        handovers,
        leaders,
        ..
    } = sum;
    println!(
        "{seeds} seeds pass: {writes} writes, {across} cross-shard transactions, {handovers} migrations, {leaders} leader changes"
    );
    Ok(ExitCode::SUCCESS)
}

/// Prints one line of JSON.
fn measure(groups: u64) -> Result<ExitCode, String> {
    let count = u32::try_from(groups)
        .ok()
        .filter(|count| (1..=1_000).contains(count));
    let Scale {
        writes,
        transfers,
        rebalance,
    } = Scale::of(count.ok_or("--groups takes 1 to 1000")?)?;
    let (nodes, seconds) = (groups * REPLICAS as u64, rebalance.as_secs_f64());
    println!(
        r#"{{"nodes":{nodes},"writes":{writes},"transfers":{transfers},"rebalance":{seconds}}}"#
    );
    Ok(ExitCode::SUCCESS)
}
