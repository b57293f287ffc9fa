//! The content of receipts, and the rejection of inconsistent ones.

use mapreduce_core::{
    AuditNote, Config, Digest, Outcome, Receipt, Report, Tally, TaskId, ToWorker, Verdict,
    check_receipt,
};

use crate::bench::{Bench, report};

/// The receipt of a job whose tasks use counters, and whose maps skip a record.
fn receipt() -> Receipt {
    let mut bench = Bench::new(Config { audit_permille: 0, ..Config::default() });
    bench.register(1, 2);
    let outcome = bench.run(&[1], |bench, worker, message| {
        let ToWorker::Assign(assignment) = message else {
            return;
        };
        let mut report = report(&assignment);
        let index = i64::from(assignment.task.index);
        match &mut report {
            Report::Map(done) => {
                done.skipped = vec![7];
                done.counters = [("lines".to_owned(), 10 + index)].into();
            }
            Report::Reduce(done) => {
                done.counters = [("lines".to_owned(), 1), ("keys".to_owned(), 5)].into();
            }
        }
        bench.finish_with(worker, assignment.attempt, report);
    });
    assert_eq!(outcome, Outcome::Succeeded);
    bench.receipt.unwrap()
}

fn tally(records: u64, digest: u128) -> Tally {
    Tally { records, bytes: records, digest: Digest(digest) }
}

#[test]
fn a_receipt_adds_up_what_the_tasks_say() {
    let receipt = receipt();
    let counters = [("keys".to_owned(), 10), ("lines".to_owned(), 35)];
    assert_eq!(receipt.counters, counters.into());
    assert_eq!((receipt.skipped, receipt.failures), (3, 0));
    let verdict = Verdict {
        input: tally(3, 1 + 2 + 3),
        shuffled: tally(6, 2 * (1 + 2 + 3)),
        output: tally(2, 1 + 2),
        edges: 6,
        audits: 0,
    };
    assert_eq!(check_receipt(&receipt), Ok(verdict));
}

#[test]
fn a_receipt_that_does_not_add_up_is_refused() {
    type Change = fn(&mut Receipt);
    let cases: [(Change, &str); 13] = [
        (|it| it.version = 2, "unknown version 2"),
        (|it| it.plan.maps = 4, "the number of tasks does not match the plan"),
        (|it| it.plan.reduces = 1, "the number of tasks does not match the plan"),
        (|it| _ = it.reduces[1].done.consumed.pop(), "r1 did not read one extent of each map"),
        (|it| it.maps[2].done.extents.truncate(1), "m2 has no extent for r1"),
        (
            |it| it.reduces[0].done.consumed[0].records = 2,
            "the records r0 read differ from those m0 wrote for it",
        ),
        (
            |it| it.reduces[1].done.consumed[2].digest = Digest(9),
            "the records r1 read differ from those m2 wrote for it",
        ),
        (
            |it| _ = it.counters.insert("keys".to_owned(), 11),
            "the counters are not the sum of the tasks' counters",
        ),
        (
            |it| _ = it.maps[0].done.counters.remove("lines"),
            "the counters are not the sum of the tasks' counters",
        ),
        (|it| it.skipped = 2, "the skipped records are not the sum of the maps'"),
        (|it| it.maps[1].done.skipped.push(8), "the skipped records are not the sum of the maps'"),
        (
            |it| {
                let (attempt, worker) = (it.maps[0].attempt, it.maps[0].worker);
                let note = |task, same| AuditNote { task, attempt, worker, same };
                it.audits = vec![note(TaskId::map(0), true), note(TaskId::reduce(1), false)];
            },
            "task r1 is not deterministic",
        ),
        (|it| _ = it.maps.pop(), "the number of tasks does not match the plan"),
    ];
    for (change, why) in cases {
        let mut wrong = receipt();
        change(&mut wrong);
        assert_eq!(check_receipt(&wrong), Err(why.to_owned()));
    }
}
