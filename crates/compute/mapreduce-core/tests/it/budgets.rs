//! Failure budgets, and the errors for exceeding them.

use core::time::Duration;
use std::collections::BTreeSet;

use mapreduce_core::{
    Config, Digest, Event, Failure, FromWorker, JobError, Outcome, TaskId, ToWorker,
};

use crate::bench::Bench;

fn user(record: Option<u64>, certain: bool) -> Failure {
    Failure::User { record, message: "no number".to_owned(), certain }
}

fn worker() -> Failure {
    Failure::Worker { message: "no room".to_owned() }
}

/// Runs a job whose first map always fails; `failure` gives the failure for each attempt number.
fn fails(skip_max: u32, failure: impl Fn(u64) -> Failure) -> (JobError, Vec<Event>) {
    let mut bench = Bench::new(Config { audit_permille: 0, skip_max, ..Config::default() });
    bench.register(1, 1);
    let mut tries = BTreeSet::new();
    let outcome = bench.run(&[1], |bench, worker, message| {
        let ToWorker::Assign(order) = message else {
            return;
        };
        if order.task != TaskId::map(0) {
            return bench.finish(worker, &order);
        }
        // An assignment may be resent before its failure report arrives.
        let attempt = order.attempt;
        if tries.insert(attempt) {
            let failure = failure(tries.len() as u64);
            bench.say(worker, FromWorker::Failed { attempt, failure });
        }
    });
    match outcome {
        Outcome::Failed(error) => (error, bench.events),
        Outcome::Succeeded => panic!("it succeeded"),
    }
}

#[test]
fn each_kind_of_failure_has_its_budget() {
    let default = Config::default();
    for (failure, times) in [
        (user(None, false), default.user_failures_max),
        (user(Some(3), false), default.user_failures_max),
        (user(None, true), 1),
        (worker(), default.failures_max),
    ] {
        let (error, _) = fails(0, |_| failure.clone());
        let expected = JobError::TaskFailed { task: TaskId::map(0), times, last: failure };
        assert_eq!(error, expected);
    }
}

#[test]
fn so_many_bad_records_may_be_left_out_and_no_more() {
    // Each record fails twice, then the next one does.
    let (error, events) = fails(2, |tries| user(Some(tries.div_ceil(2)), false));
    let expected = JobError::TooManyBadRecords {
        allowed: 2,
        message: "no number".to_owned(),
        task: TaskId::map(0),
        record: 3,
    };
    assert_eq!(error, expected);
    let skipped: Vec<_> =
        events.iter().filter(|event| matches!(event, Event::Skipped { .. })).collect();
    let skip = |record| Event::Skipped { map: 0, record };
    assert_eq!(skipped, [&skip(1), &skip(2)]);
}

#[test]
fn errors_say_whose_fault_it_was_and_how_often() {
    let failed = |times, last| JobError::TaskFailed { task: TaskId::map(4), times, last };
    let bad = |message: &str| JobError::TooManyBadRecords {
        allowed: 2,
        message: message.to_owned(),
        task: TaskId::map(4),
        record: 9,
    };
    for (error, text) in [
        (failed(1, worker()), "task m4 failed once; last error: the worker failed: no room"),
        (
            failed(4, user(None, false)),
            "task m4 failed 4 times; last error: the job's own code failed: no number",
        ),
        (failed(1, user(None, true)), "no number"),
        (bad(""), "more than 2 bad records; the last one: record 9 of task m4"),
        (bad("line 9: no number"), "more than 2 bad records; the last one: line 9: no number"),
    ] {
        assert_eq!(error.to_string(), text);
    }
    assert_eq!(Digest(0xab).to_string(), format!("{:0>32}", "ab"));
}

#[test]
fn a_task_and_those_behind_it_wait_longer_after_each_error() {
    let retry_delay = Duration::from_secs(20);
    let lease = Duration::from_secs(600);
    let config =
        Config { retry_delay, lease, user_failures_max: 5, audit_permille: 0, ..Config::default() };
    let mut bench = Bench::new(config);
    bench.register(1, 1);
    let mut assigned = bench.assigned();
    for millis in [20_000, 80_000, 320_000, 320_000] {
        let [(_, order)] = &assigned[..] else { panic!("{assigned:?}") };
        assert_eq!(order.task, TaskId::map(0));
        bench.say(1, FromWorker::Failed { attempt: order.attempt, failure: user(None, false) });
        bench.wait(Duration::from_millis(millis - 100));
        assert_eq!(bench.assigned(), []);
        bench.wait(Duration::from_millis(100));
        assigned = bench.assigned();
    }
    assert_eq!(assigned.len(), 1);
}
