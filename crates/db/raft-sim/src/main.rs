//! Runs seeds: `cargo xtask sim raft [--seed S | --seeds N [--first S]] [--steps N]`, or the same
//! with `leases` for runs about leases that belong to the group, `zones` for groups that know
//! where their members are, `doze` for groups that are mostly idle, and `database` for what the database promises its users.
//!
//! `--regions N` measures lease policies between distant regions instead, with N clients.
//!
//! Without arguments, a hundred seeds from 0 on. The first failure is shrunk, told, written
//! to `target/sim/<seed>/`, and ends the run with status 1.

#![expect(
    clippy::print_stdout,
    reason = "a tool that tells what it found on the terminal"
)]

use std::error::Error;
use std::fs;
use std::path::PathBuf;
use std::process::ExitCode;

use raft_sim::{Coverage, RunOptions, Served, Told, regions, run_dozing, run_seed};
use sim::Failure;

/// The default number of seeds.
const SEEDS: u64 = 100;

#[derive(Debug, Default)]
struct Arguments {
    seed: Option<u64>,
    seeds: Option<u64>,
    first: Option<u64>,
    steps: Option<u64>,
    regions: Option<u64>,
    /// The flag that selects the kind of options.
    system: String,
}

fn main() -> Result<ExitCode, Box<dyn Error>> {
    let arguments = parse(std::env::args().skip(1))?;
    if let Some(clients) = arguments.regions {
        print!("{}", regions::report(usize::try_from(clients)?));
        return Ok(ExitCode::SUCCESS);
    }
    // A failed assertion of the core is reported with its seed; one line of it is enough.
    std::panic::set_hook(Box::new(|panic| println!("{panic}")));
    let first = arguments.seed.or(arguments.first).unwrap_or(0);
    let count = arguments
        .seed
        .map_or_else(|| arguments.seeds.unwrap_or(SEEDS), |_| 1);
    let options = RunOptions {
        steps_max: arguments.steps,
        leases: arguments.system == "--leases",
        zones: arguments.system == "--zones",
        database: arguments.system == "--database",
    };
    let mut served = Served::default();
    let mut coverage = Coverage::default();
    let mut told = Told::default();
    for seed in first..first.saturating_add(count) {
        let outcome = match arguments.system.as_str() {
            "--doze" => run_dozing(seed, options.steps_max),
            _ => run_seed(seed, options),
        };
        match outcome {
            Ok(summary) if count == 1 => println!("{seed:#x} passes: {summary}"),
            Ok(summary) => {
                served.add(summary.served);
                coverage.add(summary.coverage);
                told.add(summary.told);
            }
            Err(failure) => {
                println!("{failure}");
                println!("written to {}", keep(&failure)?.display());
                return Ok(ExitCode::FAILURE);
            }
        }
    }
    if count != 1 {
        let last = first.saturating_add(count).saturating_sub(1);
        println!("{count} seeds pass, {first:#x} to {last:#x}\n{served}\n{coverage}");
        if options.database {
            println!("{told}");
        }
    }
    Ok(ExitCode::SUCCESS)
}

fn parse(words: impl Iterator<Item = String>) -> Result<Arguments, String> {
    let mut arguments = Arguments::default();
    let mut words = words;
    while let Some(word) = words.next() {
        let slot = match word.as_str() {
            "--seed" => &mut arguments.seed,
            "--seeds" => &mut arguments.seeds,
            "--first" => &mut arguments.first,
            "--steps" => &mut arguments.steps,
            "--regions" => &mut arguments.regions,
            "--leases" | "--zones" | "--doze" | "--database" => {
                arguments.system = word;
                continue;
            }
            _ => {
                return Err(format!(
                    "{word} is not known: use --seed, --seeds, --first, --steps, --leases, --zones, --doze, --database, --regions"
                ));
            }
        };
        let value = words
            .next()
            .ok_or_else(|| format!("{word} needs a number"))?;
        let number = match value.strip_prefix("0x") {
            Some(digits) => u64::from_str_radix(digits, 16),
            None => value.parse(),
        };
        *slot = Some(number.map_err(|error| format!("{word} {value}: {error}"))?);
    }
    Ok(arguments)
}

/// Writes a failure's report into the build directory.
fn keep(failure: &Failure) -> Result<PathBuf, std::io::Error> {
    let directory = PathBuf::from(format!("target/sim/{:#x}", failure.seed));
    fs::create_dir_all(&directory)?;
    fs::write(directory.join("options.txt"), &failure.options)?;
    fs::write(directory.join("plan.txt"), failure.plan.to_string())?;
    fs::write(directory.join("trace.txt"), failure.trace.join("\n"))?;
    fs::write(directory.join("report.txt"), failure.to_string())?;
    Ok(directory)
}
