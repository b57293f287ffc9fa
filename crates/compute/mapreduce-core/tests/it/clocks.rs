//! Every timeout of a job fires at its deadline, and not before.

use std::time::Duration;

use mapreduce_core::{Config, FromWorker, ToWorker, WorkerId};

use crate::bench::Bench;

const MS: Duration = Duration::from_millis(1);
const SECOND: Duration = Duration::from_secs(1);

/// Without audits and backups, which have their own timers.
fn quiet() -> Config {
    Config { audit_permille: 0, backup_copies_max: 0, ..Config::default() }
}

#[test]
fn a_silent_worker_is_lost_when_its_lease_ends() {
    let mut bench = Bench::new(quiet());
    bench.register(1, 1);
    bench.wait(4 * SECOND);
    let running = Vec::new();
    bench.say(1, FromWorker::Status { running });
    bench.wait(10 * SECOND - MS);
    assert_eq!(bench.state(1), "connected");
    bench.wait(MS);
    assert_eq!(bench.state(1), "lost");
}

#[test]
fn a_worker_whose_connection_broke_is_awaited_for_a_moment() {
    let mut bench = Bench::new(quiet());
    bench.register(1, 1);
    bench.register(2, 1);
    for worker in [1, 2] {
        bench.job.on_disconnected(bench.now, WorkerId(worker));
    }
    bench.wait(499 * MS);
    assert_eq!(bench.state(1), "awaited");
    bench.register(2, 1);
    bench.wait(MS);
    assert_eq!((bench.state(1), bench.state(2)), ("lost".into(), "connected".into()));
}

#[test]
fn an_unacknowledged_order_is_repeated() {
    let mut bench = Bench::new(quiet());
    bench.register(1, 1);
    let first = bench.assigned();
    bench.wait(SECOND - MS);
    assert_eq!(bench.assigned(), []);
    bench.wait(MS);
    assert_eq!(bench.assigned(), first);
    bench.wait(SECOND / 2);
    bench.progress(1, first[0].1.attempt, 0.0.into());
    bench.wait(SECOND - MS);
    assert_eq!(bench.assigned(), []);
    bench.wait(MS);
    assert_eq!(bench.assigned(), first);
}

#[test]
fn an_attempt_that_gets_no_further_is_given_up() {
    let mut bench = Bench::new(Config { stall: 60 * SECOND, lease: 600 * SECOND, ..quiet() });
    bench.register(1, 1);
    let attempt = bench.assigned()[0].1.attempt;
    bench.wait(30 * SECOND);
    bench.progress(1, attempt, 0.5.into());
    bench.wait(50 * SECOND);
    // None of this is progress.
    for part in [0.5, 0.25, 1.5, f64::NAN] {
        bench.progress(1, attempt, part.into());
    }
    assert_eq!(bench.job.view().attempts[0].progress.part, 0.5);
    bench.wait(10 * SECOND - MS);
    assert_eq!(bench.job.view().failures, 0);
    bench.sent.clear();
    bench.wait(MS);
    assert_eq!(bench.job.view().failures, 1);
    let cancel = ToWorker::Cancel { attempt };
    assert!(bench.sent.contains(&(WorkerId(1), cancel)));
}

#[test]
fn a_job_ends_at_its_deadline_or_without_workers() {
    let config = Config { deadline: Some(90 * SECOND), lease: 600 * SECOND, ..quiet() };
    let mut bench = Bench::new(config);
    bench.wait(60 * SECOND - MS);
    // A worker registers just in time, and leaves.
    bench.register(1, 1);
    bench.job.on_disconnected(bench.now, WorkerId(1));
    bench.wait(30 * SECOND);
    assert_eq!(bench.job.outcome(), None);
    bench.wait(MS);
    assert!(bench.job.outcome().is_some(), "its deadline");
    let mut bench = Bench::new(quiet());
    bench.wait(60 * SECOND - MS);
    assert_eq!(bench.job.outcome(), None);
    bench.wait(MS);
    assert!(bench.job.outcome().is_some(), "no worker came");
}

#[test]
fn a_worker_that_fails_again_and_again_is_spared_for_a_while() {
    let mut bench = Bench::new(Config { lease: 600 * SECOND, ..quiet() });
    bench.register(1, 1);
    for failures in 1..=4 {
        assert_eq!(bench.state(1), "connected", "{failures}");
        let attempt = bench.assigned()[0].1.attempt;
        let failure = mapreduce_core::Failure::Worker { message: "no room".to_owned() };
        bench.say(1, FromWorker::Failed { attempt, failure });
    }
    assert_eq!(bench.state(1), "benched");
    // There is no other worker.
    let last = bench.assigned();
    assert_eq!(last.len(), 1);
    bench.wait(30 * SECOND - MS);
    assert_eq!(bench.state(1), "benched");
    bench.wait(MS);
    assert_eq!(bench.state(1), "connected");
}
