//! The locations of map output, its loss, and draining workers.

use std::time::Duration;

use mapreduce_core::{Assignment, Config, FromWorker, ToWorker, WorkerId};

use crate::bench::Bench;

const MS: Duration = Duration::from_millis(1);

/// The first worker has run all maps, and the second is running the reduces.
fn reducing() -> (Bench, Vec<Assignment>) {
    let mut bench =
        Bench::new(Config { audit_permille: 0, backup_copies_max: 0, ..Config::default() });
    bench.register(1, 3);
    let maps = bench.assigned();
    bench.say(1, FromWorker::Draining);
    bench.register(2, 2);
    for (worker, order) in &maps {
        bench.finish(*worker, order);
    }
    let released = (WorkerId(1), ToWorker::Released);
    assert!(!bench.sent.contains(&released), "what it has is needed");
    let reduces = bench.assigned();
    assert!(reduces.iter().all(|(worker, _)| *worker == 2));
    let reduces: Vec<_> = reduces.into_iter().map(|(_, order)| order).collect();
    assert_eq!(reduces.len(), 2);
    (bench, reduces)
}

/// Reports that a reduce failed to fetch the first map's output.
fn complain(bench: &mut Bench, reduce: &Assignment) {
    let (attempt, source) = (reduce.attempt, reduce.sources[0].attempt);
    let map = 0;
    let message = FromWorker::FetchFailed { attempt, map, source };
    bench.say(2, message);
}

#[test]
fn an_output_is_lost_at_the_third_complaint() {
    let (mut bench, reduces) = reducing();
    complain(&mut bench, &reduces[0]);
    complain(&mut bench, &reduces[1]);
    assert_eq!(bench.job.view().maps.done, 3);
    complain(&mut bench, &reduces[0]);
    assert_eq!(bench.job.view().maps.done, 2);
    let orders = bench.assigned();
    assert_eq!(orders.len(), 1, "where reduces wait there is room for one map");
    // The new output is served from its new location, and its failures are counted from zero.
    bench.finish(2, &orders[0].1);
    let moved = |(_, message): &(WorkerId, ToWorker)| match message {
        ToWorker::Moved { attempt, source } => Some((*attempt, source.worker, source.map)),
        _ => None,
    };
    let moved: Vec<_> = bench.sent.iter().filter_map(moved).collect();
    let expected = |at: usize| (reduces[at].attempt, WorkerId(2), 0);
    assert_eq!(moved, [expected(0), expected(1)]);
    // A reduce task that tries the old location is sent the new one again.
    bench.sent.clear();
    for _ in 0..3 {
        complain(&mut bench, &reduces[0]);
    }
    let moved = |message: &ToWorker| matches!(message, ToWorker::Moved { .. });
    let sent: Vec<_> = bench.sent.iter().map(|(_, message)| message).collect();
    assert!(sent.len() == 3 && sent.into_iter().all(moved));
    assert_eq!(bench.job.view().maps.done, 3);
}

#[test]
fn complaints_about_a_worker_that_may_come_back_do_not_count() {
    let (mut bench, reduces) = reducing();
    bench.job.on_disconnected(bench.now, WorkerId(1));
    for _ in 0..5 {
        complain(&mut bench, &reduces[0]);
    }
    assert_eq!(bench.job.view().maps.done, 3);
    bench.wait(500 * MS);
    assert_eq!(bench.job.view().maps.done, 0);
}

#[test]
fn complaints_that_make_no_sense_change_nothing() {
    let (mut bench, reduces) = reducing();
    let (attempt, source) = (reduces[0].attempt, reduces[0].sources[0].attempt);
    for map in [3, u32::MAX] {
        let message = FromWorker::FetchFailed { attempt, map, source };
        bench.say(2, message);
    }
    assert_eq!(bench.sent, []);
    // The first worker doesn't have that reduce.
    let map = 0;
    let message = FromWorker::FetchFailed { attempt, map, source };
    bench.say(1, message);
    assert_eq!(bench.sent, [(WorkerId(1), ToWorker::Cancel { attempt })]);
    assert_eq!(bench.job.view().maps.done, 3);
}

#[test]
fn a_worker_may_leave_once_nothing_that_it_has_is_needed() {
    let (mut bench, reduces) = reducing();
    let released = (WorkerId(1), ToWorker::Released);
    bench.finish(2, &reduces[0]);
    assert!(!bench.sent.contains(&released));
    bench.finish(2, &reduces[1]);
    assert!(bench.sent.contains(&released));
}

#[test]
fn a_worker_that_has_nothing_may_leave_at_once_and_is_told_once() {
    let (mut bench, _) = reducing();
    bench.register(3, 1);
    bench.sent.clear();
    bench.say(3, FromWorker::Draining);
    bench.wait(MS);
    assert_eq!(bench.sent, [(WorkerId(3), ToWorker::Released)]);
}
