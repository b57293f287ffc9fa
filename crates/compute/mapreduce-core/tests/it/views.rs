//! The status of a running job.

use std::time::Duration;

use mapreduce_core::{
    AttemptView, Config, Epoch, FromWorker, Job, Outcome, Progress, Purpose, StageView, WorkerId,
    WorkerView,
};

use crate::bench::{Bench, PLAN};

const SECOND: Duration = Duration::from_secs(1);

fn quiet() -> Config {
    Config { audit_permille: 0, backup_copies_max: 0, ..Config::default() }
}

#[test]
fn a_view_says_how_far_stages_and_attempts_are() {
    let mut bench = Bench::new(quiet());
    bench.register(1, 2);
    let orders = bench.assigned();
    bench.wait(2 * SECOND);
    let half = Progress { part: 0.5, records: 10, bytes: 100, status: "reads".to_owned() };
    bench.progress(1, orders[0].1.attempt, half.clone());
    let view = bench.job.view();
    let maps = StageView { total: 3, done: 0, running: 2, progress: 0.5, records: 10, bytes: 100 };
    let reduces = StageView { total: 2, ..StageView::default() };
    assert_eq!((view.maps, view.reduces), (maps, reduces));
    let attempt = |at: usize, progress| AttemptView {
        attempt: orders[at].1.attempt,
        task: orders[at].1.task,
        worker: WorkerId(1),
        purpose: Purpose::Regular,
        progress,
        age: 2 * SECOND,
    };
    let attempts = [attempt(0, half), attempt(1, Progress::default())];
    assert_eq!(view.attempts, attempts);
    let worker =
        WorkerView { worker: WorkerId(1), state: "connected".to_owned(), slots: 2, running: 2 };
    assert_eq!(view.workers, [worker]);
    bench.finish(1, &orders[0].1);
    let maps = StageView { done: 1, progress: 1.0, records: 1, bytes: 1, ..maps };
    assert_eq!(bench.job.view().maps, maps);
}

#[test]
fn a_map_whose_output_was_lost_when_all_had_read_it_is_done() {
    let mut bench = Bench::new(quiet());
    bench.register(1, 3);
    let maps = bench.assigned();
    // Drain it, so that the reduces go to another worker.
    bench.say(1, FromWorker::Draining);
    bench.register(2, 2);
    for (worker, order) in &maps {
        bench.finish(*worker, order);
    }
    let reduces = bench.assigned();
    assert_eq!(reduces.len(), 2);
    bench.job.on_disconnected(bench.now, WorkerId(1));
    bench.wait(SECOND);
    assert_eq!(bench.job.view().maps.done, 0, "they may be needed again");
    for (worker, order) in &reduces {
        bench.finish(*worker, order);
    }
    assert_eq!(bench.job.outcome(), Some(&Outcome::Succeeded));
    let view = bench.job.view();
    assert_eq!((view.maps.done, view.reduces.done), (3, 2));
    assert_eq!(bench.receipt.unwrap().maps.len(), 3);
}

#[test]
fn a_view_names_the_phase() {
    let now = Bench::new(quiet()).now;
    let phase = |job: &Job| job.view().phase;
    let mut job = Job::open(quiet(), PLAN, &[], 7, now);
    assert_eq!(phase(&job), "opening");
    job.on_journaled(now, 0);
    assert_eq!(phase(&job), "running");
    job.kill(now, "enough");
    assert_eq!(phase(&job), "ending");
    job.on_journaled(now, 1);
    assert_eq!(phase(&job), "ended");
    let mut job = Job::open(quiet(), PLAN, &[], 7, now);
    job.on_message(now, WorkerId(1), Epoch(2), FromWorker::Draining);
    assert_eq!(phase(&job), "fenced");
}

#[test]
fn an_attempt_that_reads_records_is_not_stalled() {
    let mut bench = Bench::new(Config { stall: 3 * SECOND, ..quiet() });
    bench.register(1, 1);
    let attempt = bench.assigned()[0].1.attempt;
    let mut is_running_after = |records| {
        let progress = Progress { records, ..Progress::from(1.0) };
        bench.progress(1, attempt, progress);
        bench.wait(SECOND);
        bench.job.view().attempts.iter().any(|it| it.attempt == attempt)
    };
    assert!((0..10).all(&mut is_running_after));
    assert!(![9; 4].into_iter().all(is_running_after));
}
