//! The determinism audit: tasks that are rerun and compared.

use mapreduce_core::{
    Config, Digest, Event, Failure, FromWorker, How, JobError, Outcome, Purpose, Report, Stage,
    TaskId, ToWorker,
};

use crate::bench::{Bench, report};

fn audited(permille: u32) -> Bench {
    Bench::new(Config { audit_permille: permille, backup_copies_max: 0, ..Config::default() })
}

fn run_honestly(bench: &mut Bench, workers: &[u64]) -> Outcome {
    bench.run(workers, |bench, worker, message| {
        if let ToWorker::Assign(order) = message {
            bench.finish(worker, &order);
        }
    })
}

#[test]
fn so_many_of_a_thousand_tasks_are_audited_rounded_to_the_nearest() {
    // Of three maps and two reduces.
    for (permille, audits) in [(0, 0), (166, 0), (167, 1), (250, 2), (1_000, 5), (9_999, 5)] {
        let mut bench = audited(permille);
        bench.register(1, 2);
        assert_eq!(run_honestly(&mut bench, &[1]), Outcome::Succeeded);
        let notes = bench.receipt.unwrap().audits;
        assert_eq!(notes.len(), audits, "{permille}");
        assert!(notes.iter().all(|note| note.same));
    }
}

#[test]
fn each_map_has_one_input_digest_however_often_it_ran() {
    let mut bench = audited(1_000);
    assert_eq!(bench.job.map_inputs().count(), 0);
    bench.register(1, 2);
    assert_eq!(run_honestly(&mut bench, &[1]), Outcome::Succeeded);
    let maps = bench.receipt.as_ref().unwrap().maps.iter();
    let expected: Vec<Digest> = maps.map(|map| map.done.input.digest).collect();
    assert_eq!((bench.job.map_inputs().collect::<Vec<_>>(), 3), (expected.clone(), expected.len()));
}

#[test]
fn an_audit_is_another_workers_if_there_is_one() {
    let mut bench = audited(1_000);
    bench.register(1, 2);
    bench.register(2, 2);
    assert_eq!(run_honestly(&mut bench, &[1, 2]), Outcome::Succeeded);
    let receipt = bench.receipt.unwrap();
    assert_eq!(receipt.audits.len(), 5);
    for note in &receipt.audits {
        let winner = receipt
            .maps
            .iter()
            .map(|map| (map.attempt, map.worker))
            .chain(receipt.reduces.iter().map(|it| (it.attempt, it.worker)))
            .nth(match note.task {
                TaskId { stage: Stage::Map, index } => index as usize,
                TaskId { index, .. } => index as usize + receipt.maps.len(),
            });
        let (attempt, worker) = winner.unwrap();
        assert!(note.attempt != attempt && note.worker != worker, "{note:?}");
    }
}

#[test]
fn an_audit_that_fails_three_times_is_given_up() {
    let mut bench = audited(1_000);
    bench.register(1, 2);
    let outcome = bench.run(&[1], |bench, worker, message| {
        let ToWorker::Assign(order) = message else {
            return;
        };
        let attempt = order.attempt;
        let is_audit = bench.events.iter().any(|event| {
            matches!(event, Event::Started { attempt: found, purpose: Purpose::Audit, .. }
                if *found == attempt)
        });
        if !is_audit {
            return bench.finish(worker, &order);
        }
        let failure = Failure::Worker { message: "no room".to_owned() };
        bench.say(worker, FromWorker::Failed { attempt, failure });
    });
    assert_eq!(outcome, Outcome::Succeeded);
    let audits = |event: &&Event| matches!(event, Event::Started { purpose: Purpose::Audit, .. });
    assert_eq!(bench.events.iter().filter(audits).count(), 5 * 3);
    let receipt = bench.receipt.unwrap();
    assert_eq!(receipt.audits, []);
    assert_eq!(receipt.failures, 0, "none of the job's own");
}

#[test]
fn an_audit_that_has_read_more_input_proves_nothing() {
    let mut bench = audited(1_000);
    bench.register(1, 1);
    let mut seen = std::collections::BTreeSet::new();
    let outcome = bench.run(&[1], |bench, worker, message| {
        let ToWorker::Assign(order) = message else {
            return;
        };
        let mut report = report(&order);
        if let Report::Map(done) = &mut report
            && !seen.insert(order.task)
        {
            done.input.bytes += 1;
            done.extents[1].digest = Digest(99);
        }
        bench.finish_with(worker, order.attempt, report);
    });
    assert_eq!(outcome, Outcome::Succeeded);
    let audits = bench.receipt.unwrap().audits;
    assert_eq!(Vec::from_iter(audits.iter().map(|it| it.task.stage)), [Stage::Reduce; 2]);
}

#[test]
fn an_audit_that_finds_something_else_ends_the_job() {
    let mut bench = audited(1_000);
    bench.register(1, 1);
    let mut seen = std::collections::BTreeMap::new();
    let outcome = bench.run(&[1], |bench, worker, message| {
        let ToWorker::Assign(order) = message else {
            return;
        };
        let first = *seen.entry(order.task).or_insert(order.attempt);
        let mut report = report(&order);
        if let Report::Map(done) = &mut report
            && first != order.attempt
        {
            done.extents[1].digest = Digest(99);
        }
        bench.finish_with(worker, order.attempt, report);
    });
    let Outcome::Failed(JobError::NonDeterministic {
        task,
        first,
        first_digest,
        second,
        second_digest,
    }) = outcome
    else {
        panic!("{outcome:?}")
    };
    assert!(first != second && first_digest != second_digest);
    let audited = Event::Done {
        attempt: second,
        task,
        worker: mapreduce_core::WorkerId(1),
        how: How::Audited { same: false },
    };
    assert!(bench.events.contains(&audited));
}
