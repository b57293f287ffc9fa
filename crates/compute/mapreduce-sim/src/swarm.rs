//! The randomized jobs, as a [`sim::Scenario`].

use sim::scenario::FAILURES_MAX;
use sim::{Failure, Run, Seeds};

use crate::run::{record, run, run_with};
use crate::scenario::Scenario;

/// Jobs whose input and faults are drawn from the seed.
#[derive(Clone, Copy, Debug)]
pub struct Swarm;

impl sim::Scenario for Swarm {
    fn record(&self, seed: u64) -> Run {
        record(&Scenario::draw(seed))
    }

    fn sweep(&self, seeds: Seeds) -> Result<String, Vec<Failure>> {
        let (mut succeeded, mut attempts, mut batches) = (0, 0, 0);
        let mut failures = Vec::new();
        for seed in seeds.iter() {
            let mut killing = Scenario::draw(seed);
            killing.kill_every_worker();
            for result in [run(seed), run_with(&killing)] {
                match result {
                    Ok(summary) => {
                        succeeded += u64::from(summary.succeeded);
                        attempts += summary.failures;
                        batches += summary.batches;
                    }
                    Err(failure) => failures.push(*failure),
                }
                if failures.len() == FAILURES_MAX {
                    return Err(failures);
                }
            }
        }
        if !failures.is_empty() {
            return Err(failures);
        }
        Ok(format!(
            "{} seeds pass, twice each (the second time every worker is killed once): \
             {succeeded} jobs had a result, {attempts} attempts failed, {batches} batches",
            seeds.count
        ))
    }
}
