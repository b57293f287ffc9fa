//! Random scenarios.

use core::time::Duration;

use miner_core::{Nonces, Takes};
use miner_kernels::Problem;
use stdx::Prng;

use super::{Nature, Scenario, at, header_job, job, scenario, worker};

/// Generates a scenario with every kind of fault.
pub(crate) fn draw(seed: u64) -> Scenario {
    let mut prng = Prng::from_seed(seed);
    let seconds = |prng: &mut Prng, below: u64| at(prng.below(below * 1_000) as f64 / 1_000.0);
    let mut workers = Vec::new();
    for number in 0..prng.range(2..7) {
        let mut plan = worker(prng.range(200..4_000) as f64);
        plan.extended = prng.chance(2, 3);
        if prng.chance(1, 3) {
            plan.takes = Takes::Messages;
        }
        plan.joins = seconds(&mut prng, 10);
        plan.delay = Duration::from_millis(prng.range(1..200));
        // The first worker stays honest and alive, and accepts every job, to guarantee progress.
        if number == 0 {
            plan.extended = true;
            plan.takes = Takes::Headers;
        } else {
            plan.nature = match prng.below(9) {
                0 => Nature::FalseHash,
                1 => Nature::Lazy,
                2 => Nature::OtherRange,
                3 => Nature::SilentFrom(seconds(&mut prng, 60)),
                4 => Nature::SlowFrom(seconds(&mut prng, 60), prng.range(2..100) as f64),
                5 => Nature::Parallel,
                _ => Nature::Honest,
            };
            if plan.nature == Nature::Parallel {
                plan.extended = false;
                plan.takes = Takes::Messages;
            }
            if prng.chance(1, 3) {
                plan.dies =
                    Some(seconds(&mut prng, 90).max(plan.joins.after(Duration::from_millis(1))));
            }
        }
        workers.push(plan);
    }
    let mut jobs = Vec::new();
    for _ in 0..prng.range(1..12) {
        let size = 1 << prng.below(15);
        let count = size + prng.below(size);
        let mut plan = if prng.chance(1, 4) {
            // Solved at once, somewhere, or not at all.
            header_job(0.0, count, 1 << prng.range(8..18))
        } else {
            let mut plan = job(0.0, count);
            plan.message = format!("message {}", prng.below(1_000));
            plan
        };
        plan.arrives = seconds(&mut prng, 60);
        let first = if prng.chance(1, 2) {
            let bits = if plan.problem == Problem::Cmu { 40 } else { 31 };
            prng.below(1 << bits)
        } else {
            0
        };
        plan.nonces = Nonces::new(first, first + plan.nonces.last()).unwrap();
        plan.keyed = prng.chance(1, 2);
        if prng.chance(1, 5) {
            plan.vanishes = Some(plan.arrives.after(Duration::from_millis(prng.below(20_000))));
        }
        jobs.push(plan);
    }
    let mut scenario = scenario(seed, workers, jobs);
    // A worker that lies from its first result is caught when that result is checked.
    scenario.restarts = (0..prng.below(3)).map(|_| seconds(&mut prng, 90)).collect();
    scenario
}
