//! Speculative execution of stragglers.

use std::time::Duration;

use mapreduce_core::{
    Assignment, Config, Digest, Event, JobError, Outcome, Purpose, Report, TaskId, ToWorker,
    WorkerId,
};

use crate::bench::{Bench, report};

const MS: Duration = Duration::from_millis(1);
const SECOND: Duration = Duration::from_secs(1);

/// Two workers, of which the first has two maps and the second one.
fn two() -> (Bench, [Assignment; 3]) {
    let mut bench =
        Bench::new(Config { audit_permille: 0, lease: 600 * SECOND, ..Config::default() });
    bench.register(1, 2);
    let mut orders = bench.assigned();
    bench.register(2, 2);
    orders.extend(bench.assigned());
    let workers: Vec<u64> = orders.iter().map(|(worker, _)| *worker).collect();
    assert_eq!(workers, [1, 1, 2]);
    let orders: Vec<_> = orders.into_iter().map(|(_, order)| order).collect();
    (bench, orders.try_into().unwrap())
}

/// The tasks that got backup attempts, and their workers.
fn copies(bench: &Bench) -> Vec<(TaskId, u64)> {
    let copy = |event: &Event| match event {
        Event::Started { task, worker, purpose: Purpose::Backup, .. } => Some((*task, worker.0)),
        _ => None,
    };
    bench.events.iter().filter_map(copy).collect()
}

#[test]
fn half_as_long_again_as_others_took_is_too_long() {
    // Half done after nine seconds means nine more, while other tasks took six.
    for (part, is_copied) in [(0.5, false), (0.499, true)] {
        let (mut bench, [first, second, third]) = two();
        bench.wait(6 * SECOND);
        bench.finish(1, &first);
        bench.finish(2, &third);
        bench.wait(3 * SECOND);
        bench.progress(1, second.attempt, part.into());
        let expected = [(TaskId::map(1), 2)];
        assert_eq!(copies(&bench), expected[usize::from(!is_copied)..], "{part}");
        bench.wait(SECOND);
        bench.progress(1, second.attempt, 0.01.into());
        assert!(copies(&bench).len() <= 1, "one copy is enough");
    }
}

#[test]
fn what_says_nothing_is_copied_after_ten_seconds_or_three_times_the_others() {
    for (others, silence) in [(SECOND, 10 * SECOND), (4 * SECOND, 12 * SECOND)] {
        let (mut bench, [first, _, third]) = two();
        bench.wait(others);
        bench.finish(1, &first);
        bench.finish(2, &third);
        bench.wait(silence - others - MS);
        assert_eq!(copies(&bench), []);
        bench.wait(MS);
        assert_eq!(copies(&bench), [(TaskId::map(1), 2)]);
    }
}

#[test]
fn a_worker_that_is_twice_as_slow_gets_no_copies() {
    for (took, is_copied) in [(1_999 * MS, true), (2_000 * MS, false)] {
        let (mut bench, [first, second, third]) = two();
        bench.wait(SECOND);
        bench.finish(1, &first);
        bench.wait(took - SECOND);
        bench.finish(2, &third);
        bench.wait(SECOND);
        bench.progress(1, second.attempt, 0.1.into());
        assert_eq!(copies(&bench).len(), usize::from(is_copied), "{took:?}");
    }
}

#[test]
fn a_young_attempt_is_not_copied() {
    let (mut bench, [first, second, third]) = two();
    bench.wait(100 * MS);
    bench.finish(1, &first);
    bench.finish(2, &third);
    bench.wait(399 * MS);
    bench.progress(1, second.attempt, 0.1.into());
    assert_eq!(copies(&bench), []);
    bench.wait(MS);
    assert_eq!(copies(&bench), [(TaskId::map(1), 2)]);
}

#[test]
fn a_report_that_comes_too_late_is_compared_with_the_result() {
    // The late report's digest for the first reduce, if any, and whether the job continues.
    for (digest, goes_on) in [(Some(2), true), (Some(9), false), (None, true)] {
        let (mut bench, [first, second, third]) = two();
        bench.wait(SECOND);
        bench.finish(1, &first);
        bench.finish(2, &third);
        bench.wait(9 * SECOND);
        let (worker, copy) = bench.assigned().pop().unwrap();
        assert_eq!((worker, copy.task), (2, second.task));
        bench.finish(worker, &copy);
        bench.sent.clear();
        let mut late = report(&second);
        if let Report::Map(done) = &mut late {
            match digest {
                Some(digest) => done.extents[0].digest = Digest(digest),
                None => done.extents.clear(),
            }
        }
        bench.finish_with(1, second.attempt, late);
        let attempt = second.attempt;
        let discard = (WorkerId(1), ToWorker::Discard { attempt });
        assert!(bench.sent.contains(&discard));
        let failed = |outcome: &Outcome| {
            matches!(outcome, Outcome::Failed(JobError::NonDeterministic { task, .. })
                if *task == second.task)
        };
        assert_eq!(bench.job.outcome().is_some_and(failed), !goes_on);
        if goes_on {
            assert_eq!(bench.job.outcome(), None);
            // The winner may repeat its report.
            bench.sent.clear();
            bench.finish(worker, &copy);
            let attempt = copy.attempt;
            let accepted = (WorkerId(worker), ToWorker::Accepted { attempt });
            assert_eq!(bench.sent, [accepted]);
        }
    }
}
