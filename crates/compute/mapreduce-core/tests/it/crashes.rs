//! The time limit of MIT 6.5840's crash test, in virtual time.

use std::time::Duration;

use mapreduce_core::{Config, Job, Outcome, Plan, Report, Stage, ToWorker, WorkerId};

use crate::bench::{Bench, PLAN, report};

/// Three workers with the default timeouts. Four maps and three reduces crash their worker, which
/// restarts without its map outputs. One attempt hangs.
#[test]
fn test_crash() {
    const WORKERS: [u64; 3] = [1, 2, 3];
    let plan = Plan { maps: 8, reduces: 10, ..PLAN };
    let mut bench = Bench::new(Config::default());
    bench.job = Job::open(Config::default(), plan, &[], 7, bench.now);
    bench.journal.clear();
    bench.settle();
    for worker in WORKERS {
        bench.register(worker, 1);
    }
    let started = bench.now;
    let (mut map_crashes, mut reduce_crashes, mut hangs) = (4, 3, 1);
    let outcome = bench.run(&WORKERS, |bench, worker, message| {
        let ToWorker::Assign(assignment) = message else {
            return;
        };
        let crashes = match assignment.task.stage {
            Stage::Map => &mut map_crashes,
            Stage::Reduce => &mut reduce_crashes,
        };
        if *crashes > 0 {
            *crashes -= 1;
            bench.running.remove(&WorkerId(worker));
            bench.job.on_disconnected(bench.now, WorkerId(worker));
            bench.register(worker, 1);
        } else if hangs > 0 {
            hangs -= 1;
        } else {
            let mut report = report(&assignment);
            if let Report::Map(done) = &mut report {
                done.extents.resize(plan.reduces as usize, done.input);
            }
            bench.finish_with(worker, assignment.attempt, report);
        }
    });
    assert_eq!(outcome, Outcome::Succeeded);
    assert_eq!((map_crashes, reduce_crashes, hangs), (0, 0, 0));
    let took = bench.now.since(started);
    assert!(took < Duration::from_secs(120), "{took:?}");
}
