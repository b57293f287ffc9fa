//! The interface of a simulated system, and the command line that all simulator binaries share.

use core::fmt;
use std::fs;
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::PathBuf;
use std::process::ExitCode;

use stdx::Instant;

use crate::failure::{Failure, Violation};
use crate::replay::Replay;

/// The most failures that one sweep reports.
pub const FAILURES_MAX: usize = 20;

/// A system with its workload, faults and checkers. A seed determines a run.
pub trait Scenario: fmt::Debug + Sync {
    /// Runs one seed and records it.
    fn record(&self, seed: u64) -> Run;

    /// Runs many seeds without recording, and returns their statistics.
    ///
    /// # Errors
    ///
    /// The first failures: at least one, at most [`FAILURES_MAX`].
    fn sweep(&self, seeds: Seeds) -> Result<String, Vec<Failure>>;
}

/// A recorded run.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Run {
    /// The nodes, workload and parameters, in a sentence or two.
    pub setup: String,
    /// The events.
    pub replay: Replay,
    /// The virtual time at the end.
    pub ended: Instant,
    /// The invariants that held, in a sentence, or the one that was violated.
    pub verdict: Result<String, Violation>,
}

/// The seeds of a sweep.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Seeds {
    /// The first seed.
    pub first: u64,
    /// The number of seeds.
    pub count: u64,
    /// Ends each run after this many steps. Only the Raft scenarios support it.
    pub steps_max: Option<u64>,
}

impl Seeds {
    /// The seeds in order.
    pub fn iter(self) -> impl Iterator<Item = u64> {
        (0..self.count).map(move |offset| self.first.wrapping_add(offset))
    }

    /// Parses `--seed S` or `--seeds N [--first S]`, and `--steps N`.
    fn parse(words: &[String], default_count: u64) -> Result<Self, String> {
        let (mut seed, mut count, mut first, mut steps_max) = (None, None, None, None);
        for pair in words.chunks(2) {
            let flag = &pair[0];
            let slot = match flag.as_str() {
                "--seed" => &mut seed,
                "--seeds" => &mut count,
                "--first" => &mut first,
                "--steps" => &mut steps_max,
                _ => {
                    return Err(format!(
                        "unknown flag {flag}: use --seed, --seeds, --first or --steps"
                    ));
                }
            };
            let value = pair.get(1);
            let value = value.ok_or_else(|| format!("{flag} needs a number"))?;
            *slot = Some(parse_seed(value).map_err(|error| format!("{flag} {value}: {error}"))?);
        }
        Ok(Self {
            first: seed.or(first).unwrap_or(0),
            count: seed.map(|_| 1).or(count).unwrap_or(default_count),
            steps_max,
        })
    }
}

/// Parses a seed: decimal, or hexadecimal after `0x`.
///
/// # Errors
///
/// A description of the accepted forms.
pub fn parse_seed(text: &str) -> Result<u64, &'static str> {
    let number = match text.strip_prefix("0x") {
        Some(digits) => u64::from_str_radix(digits, 16),
        None => text.parse(),
    };
    number.map_err(|_| "expected a number below 2^64, such as 7 or 0x5eed")
}

/// Runs a simulation, and reports a failed assertion like any other violation.
///
/// # Errors
///
/// The simulation's violation, or `assertion` if it panicked.
pub fn catch<T>(simulation: impl FnOnce() -> Result<T, Violation>) -> Result<T, Violation> {
    catch_unwind(AssertUnwindSafe(simulation)).unwrap_or_else(|panic| {
        let text = panic.downcast_ref::<String>().map(String::as_str);
        let text = text.or_else(|| panic.downcast_ref::<&str>().copied());
        let text = text.unwrap_or("a panic without a message");
        Err(Violation::new("assertion", text))
    })
}

/// Reports the first failure in full, and the others in one line each.
#[must_use]
pub fn report(failures: &[Failure]) -> String {
    let mut lines: Vec<_> = failures.iter().take(1).map(Failure::to_string).collect();
    for failure in failures.iter().skip(1) {
        let Violation { property, detail } = &failure.violation;
        let seed = failure.seed;
        lines.push(format!("seed {seed} fails, too: {property}: {detail}"));
    }
    lines.join("\n")
}

/// Whether the command line asks for the usage text.
#[must_use]
pub fn asks_for_help(words: &[String]) -> bool {
    words.iter().any(|word| word == "--help" || word == "-h")
}

/// The usage text of [`main`]. A binary with more flags appends them.
#[must_use]
pub fn usage(default_count: u64) -> String {
    format!(
        "Run deterministic simulations. A failure exits with 1 and is saved in target/sim/.

Options:
  --seed S      Run one seed: decimal, or hexadecimal after 0x
  --seeds N     Run N consecutive seeds [default: {default_count}]
  --first S     The first of them [default: 0]"
    )
}

/// The `main` of a simulator binary: sweeps the seeds that `words` name. The first failure is also
/// written to `target/sim/<seed>/`.
///
/// # Errors
///
/// A wrong flag, or a report that cannot be written.
#[expect(clippy::print_stdout, reason = "the binaries report on the terminal")]
pub fn main(
    scenario: &dyn Scenario,
    words: &[String],
    default_count: u64,
) -> Result<ExitCode, String> {
    if asks_for_help(words) {
        println!("{}", usage(default_count));
        return Ok(ExitCode::SUCCESS);
    }
    let seeds = Seeds::parse(words, default_count)?;
    // A failed assertion is reported with its seed; one line of it is enough.
    std::panic::set_hook(Box::new(|panic| println!("{panic}")));
    match scenario.sweep(seeds) {
        Ok(statistics) => {
            println!("{statistics}");
            Ok(ExitCode::SUCCESS)
        }
        Err(failures) => {
            println!("{}", report(&failures));
            if let Some(first) = failures.first() {
                let directory = save(first).map_err(|error| format!("target/sim: {error}"))?;
                println!("written to {}", directory.display());
            }
            Ok(ExitCode::FAILURE)
        }
    }
}

fn save(failure: &Failure) -> io::Result<PathBuf> {
    let directory = PathBuf::from(format!("target/sim/{:#x}", failure.seed));
    fs::create_dir_all(&directory)?;
    fs::write(directory.join("options.txt"), &failure.options)?;
    fs::write(directory.join("plan.txt"), failure.plan.to_string())?;
    fs::write(directory.join("trace.txt"), failure.trace.join("\n"))?;
    fs::write(directory.join("report.txt"), failure.to_string())?;
    Ok(directory)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(line: &str) -> Result<Vec<u64>, String> {
        let words: Vec<_> = line.split_whitespace().map(str::to_owned).collect();
        Seeds::parse(&words, 3).map(|seeds| seeds.iter().collect())
    }

    #[test]
    fn flags_select_the_seeds() {
        assert_eq!(parse(""), Ok(vec![0, 1, 2]));
        assert_eq!(parse("--seeds 2 --first 0x10"), Ok(vec![16, 17]));
        assert_eq!(parse("--seed 0xffffffffffffffff"), Ok(vec![u64::MAX]));
        assert_eq!(parse("--seed"), Err("--seed needs a number".to_owned()));
        assert!(parse("--sed 1").unwrap_err().contains("unknown flag --sed"));
    }

    #[test]
    fn help_runs_no_simulation() {
        #[derive(Debug)]
        struct Unused;
        impl Scenario for Unused {
            fn record(&self, _: u64) -> Run {
                panic!("recorded a run")
            }
            fn sweep(&self, _: Seeds) -> Result<String, Vec<Failure>> {
                panic!("ran a sweep")
            }
        }
        for flag in ["--help", "-h"] {
            let words = ["--seed", "1", flag].map(str::to_owned);
            assert_eq!(main(&Unused, &words, 3), Ok(ExitCode::SUCCESS));
        }
    }

    #[test]
    fn a_panic_becomes_a_violation() {
        let caught = catch::<()>(|| panic!("term {}", 3));
        assert_eq!(caught, Err(Violation::new("assertion", "term 3")));
    }
}
