//! Runs seeds: `cargo xtask sim geo [--seed S | --seeds N [--first S]]`.
#![expect(
    clippy::print_stdout,
    reason = "a tool that tells what it found on the terminal"
)]

use std::process::ExitCode;

use geo_sim::run;

/// The default number of seeds.
const SEEDS: u64 = 1_000;

fn main() -> Result<ExitCode, String> {
    let (mut seed, mut seeds, mut first) = (None, SEEDS, 0);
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
            "--first" => first = value,
            _ => return Err(format!("{word} is not known: use --seed, --seeds, --first")),
        }
    }
    if let Some(seed) = seed {
        (first, seeds) = (seed, 1);
    }
    // An assertion that fails is reported with its seed; one line of it is enough.
    std::panic::set_hook(Box::new(|panic| println!("{panic}")));
    let (mut answered, mut unanswered, mut slowest) = (0, 0, (0, 0));
    for seed in first..first.saturating_add(seeds) {
        match run(seed) {
            Ok(summary) => {
                answered += summary.answered;
                unanswered += summary.unanswered;
                slowest = slowest.max((summary.agreed_ms, seed));
            }
            Err(failure) => {
                println!("{failure}");
                return Ok(ExitCode::FAILURE);
            }
        }
    }
    println!(
        "{seeds} seeds pass: {answered} operations answered, {unanswered} without an answer; regions agreed within \
         {} ms (seed {:#x})",
        slowest.0, slowest.1
    );
    Ok(ExitCode::SUCCESS)
}
