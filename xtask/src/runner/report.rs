//! Prints each result as it arrives, and a summary of what was skipped, flaky or failed.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Result, ensure};

use crate::runner::attempt::Outcome;
use crate::runner::discover::Test;

/// The number of tests that the summary names as the slowest.
const SLOWEST_SHOWN: usize = 30;

/// The results so far.
#[derive(Debug, Default)]
pub(super) struct Report {
    passed: usize,
    skipped: usize,
    failed: usize,
    /// One line for each skip, flaky test and failure.
    notes: Vec<String>,
    /// The time of all attempts, for each crate and each of its tests.
    times: BTreeMap<String, BTreeMap<String, Duration>>,
}

impl Report {
    /// Records an attempt. A failed one counts only through [`Self::failed`], as it may be retried.
    pub(super) fn attempt(&mut self, test: &Test, outcome: &Outcome) {
        let seconds = outcome.took.as_secs_f64();
        let of_crate = self.times.entry(test.package.clone()).or_default();
        *of_crate.entry(test.name.clone()).or_default() += outcome.took;
        if let Some(failure) = &outcome.failure {
            println!("FAIL {seconds:7.2} s  {test}: {failure}");
            for line in outcome.output.lines() {
                println!("    | {line}");
            }
            return;
        }
        let before = self.notes.len();
        let lines = outcome.output.lines();
        let reasons = lines.filter_map(|line| match line.split_once(": ")? {
            ("skip" | "skipped", reason) => Some(reason),
            _ => None,
        });
        self.notes.extend(reasons.map(|reason| format!("SKIPPED {test}: {reason}")));
        let (label, count) = match self.notes.len() == before {
            true => ("ok  ", &mut self.passed),
            false => ("skip", &mut self.skipped),
        };
        *count += 1;
        println!("{label} {seconds:7.2} s  {test}");
    }

    pub(super) fn flaky(&mut self, test: &Test) {
        let note = format!("FLAKY   {test}: passed only when retried, which is a bug to fix");
        self.notes.push(note);
    }

    pub(super) fn failed(&mut self, test: &Test) {
        self.failed += 1;
        self.notes.push(format!("FAILED  {test}"));
    }

    /// Prints the summary, and returns an error if a test failed.
    pub(super) fn summarize(&self, took: Duration) -> Result<()> {
        self.print_times();
        println!("\nThe tests took {:.0} s.", took.as_secs_f64());
        for note in &self.notes {
            println!("{note}");
        }
        let (passed, failed, skipped) = (self.passed, self.failed, self.skipped);
        println!("{passed} passed, {failed} failed, {skipped} skipped");
        ensure!(failed == 0, "tests failed; their output is above");
        Ok(())
    }

    /// Prints where the time went, unless there are so few tests that their own lines show it.
    fn print_times(&self) {
        let tests = self.times.iter().flat_map(|(package, tests)| {
            tests.iter().map(move |(name, took)| (*took, format!("{package} {name}")))
        });
        let crates = self.times.iter().map(|(name, tests)| (tests.values().sum(), name.clone()));
        let (tests, crates): (Vec<_>, Vec<_>) = (tests.collect(), crates.collect());
        if tests.len() <= SLOWEST_SHOWN {
            return;
        }
        let lists = [
            ("Each crate's tests", crates, usize::MAX),
            ("The slowest tests", tests, SLOWEST_SHOWN),
        ];
        for (title, mut rows, count) in lists {
            rows.sort_by_key(|(took, _)| Reverse(*took));
            println!("\n{title}, in seconds of real time:");
            for (took, name) in rows.iter().take(count) {
                println!("{:9.1}  {name}", took.as_secs_f64());
            }
        }
    }
}
