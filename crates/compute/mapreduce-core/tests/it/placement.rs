//! The assignment of tasks to workers.

use core::time::Duration;

use mapreduce_core::{Config, Failure, FromWorker};

use crate::bench::Bench;

fn quiet() -> Config {
    Config { audit_permille: 0, backup_copies_max: 0, ..Config::default() }
}

fn fail(bench: &mut Bench, worker: u64, attempt: mapreduce_core::AttemptId) {
    let failure = Failure::Worker { message: "no room".to_owned() };
    bench.say(worker, FromWorker::Failed { attempt, failure });
}

#[test]
fn tasks_go_where_most_room_is_and_not_back_to_where_they_failed() {
    let mut bench = Bench::new(quiet());
    bench.register(1, 1);
    bench.register(2, 3);
    for (worker, order) in bench.assigned() {
        bench.finish(worker, &order);
    }
    let reduces = bench.assigned();
    let workers: Vec<u64> = reduces.iter().map(|(worker, _)| *worker).collect();
    assert_eq!(workers, [2, 2]);
    fail(&mut bench, 2, reduces[0].1.attempt);
    let again = bench.assigned();
    assert_eq!(again.len(), 1);
    assert_eq!((again[0].0, again[0].1.task), (1, reduces[0].1.task));
}

#[test]
fn a_worker_that_fails_too_often_comes_after_all_others() {
    let mut bench = Bench::new(Config { bench_after: 1, ..quiet() });
    bench.register(2, 3);
    let maps = bench.assigned();
    fail(&mut bench, 2, maps[0].1.attempt);
    // There is no other worker.
    let again = bench.assigned().remove(0);
    assert_eq!(again.0, 2);
    bench.register(1, 1);
    fail(&mut bench, 2, maps[1].1.attempt);
    let other = bench.assigned().remove(0);
    assert_eq!((other.0, other.1.task), (1, maps[1].1.task));
}

#[test]
fn a_task_that_a_broken_worker_fails_waits_for_a_busy_one() {
    let mut bench = Bench::new(Config { lease: Duration::from_secs(600), ..quiet() });
    bench.register(1, 1);
    let (_, slow) = bench.assigned().remove(0);
    bench.register(2, 1);
    let mut failed = Vec::new();
    for _ in 0..quiet().bench_after {
        let (worker, order) = bench.assigned().remove(0);
        fail(&mut bench, worker, order.attempt);
        failed.push(order.task);
    }
    bench.wait(quiet().bench_for * 2);
    assert!(bench.assigned().iter().all(|(worker, _)| *worker == 1));
    bench.finish(1, &slow);
    let (worker, order) = bench.assigned().remove(0);
    assert_eq!(worker, 1);
    assert!(failed.contains(&order.task), "{failed:?}");
}
