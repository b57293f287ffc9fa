//! Coordinator failover: what is recovered, and how old epochs are fenced.

use std::time::Duration;

use mapreduce_core::{
    Action, Assignment, AttemptId, Config, Epoch, Event, Failure, FromWorker, Heard, Held,
    HeldState, Job, JobError, Outcome, Taken, TaskId, ToWorker, WorkerId,
};

use crate::bench::{Bench, PLAN};

const MS: Duration = Duration::from_millis(1);
const SECOND: Duration = Duration::from_secs(1);

fn quiet() -> Config {
    Config { audit_permille: 0, backup_copies_max: 0, ..Config::default() }
}

fn held(order: &Assignment, state: HeldState) -> Held {
    Held { attempt: order.attempt, task: order.task, state }
}

const fn attempt(epoch: u64, number: u64) -> AttemptId {
    let epoch = Epoch(epoch);
    AttemptId { epoch, number }
}

/// Fails over after a worker has finished two of three maps. Also returns its assignments.
fn taken_over() -> (Bench, Vec<Assignment>) {
    let mut bench = Bench::new(quiet());
    bench.register(1, 3);
    let orders: Vec<_> = bench.assigned().into_iter().map(|(_, it)| it).collect();
    assert_eq!(orders.len(), 3);
    bench.finish(1, &orders[0]);
    bench.finish(1, &orders[1]);
    bench.take_over(quiet());
    assert_eq!(bench.job.epoch(), Epoch(2));
    (bench, orders)
}

fn started(bench: &Bench) -> Vec<TaskId> {
    let task = |event: &Event| match event {
        Event::Started { task, .. } => Some(*task),
        _ => None,
    };
    bench.events.iter().filter_map(task).collect()
}

#[test]
fn work_goes_on_where_it_was_and_new_work_waits_a_second() {
    let (mut bench, orders) = taken_over();
    let all = [
        held(&orders[0], HeldState::Output),
        held(&orders[1], HeldState::Output),
        held(&orders[2], HeldState::Running),
    ];
    bench.register_with(1, 3, all.to_vec());
    let accepted = |at: usize| {
        let attempt = orders[at].attempt;
        (WorkerId(1), ToWorker::Accepted { attempt })
    };
    let welcome = (WorkerId(1), ToWorker::Welcome);
    assert_eq!(bench.sent, [welcome, accepted(0), accepted(1)]);
    assert_eq!(started(&bench), [TaskId::map(2)]);
    bench.finish(1, &orders[2]);
    bench.wait(SECOND - MS);
    assert_eq!(bench.assigned(), []);
    bench.wait(MS);
    let reduces = bench.assigned();
    let names: Vec<_> = reduces.iter().map(|(_, order)| order.attempt).collect();
    assert_eq!(names, [attempt(2, 1), attempt(2, 2)]);
    for (worker, order) in &reduces {
        bench.finish(*worker, order);
    }
    assert_eq!(bench.job.outcome(), Some(&Outcome::Succeeded));
    let winners = bench.receipt.unwrap().maps;
    let winners: Vec<_> = winners.into_iter().map(|map| map.attempt).collect();
    assert_eq!(winners, [attempt(1, 1), attempt(1, 2), attempt(1, 3)]);
}

#[test]
fn a_worker_keeps_what_is_a_result_or_may_become_one() {
    let (output, running) = (HeldState::Output, HeldState::Running);
    // The worker, its attempt, the task, the held state, and the expected reply.
    let cases = [
        (1, attempt(1, 3), TaskId::map(2), running, "goes on"),
        (2, attempt(1, 9), TaskId::reduce(0), running, "goes on"),
        (1, attempt(1, 3), TaskId::map(2), output, "discards"),
        (2, attempt(1, 1), TaskId::map(0), output, "discards"),
        (2, attempt(1, 9), TaskId::map(0), running, "discards"),
        (2, attempt(1, 9), TaskId::map(3), running, "discards"),
        (2, attempt(1, 9), TaskId::reduce(2), running, "discards"),
        (2, attempt(2, 1), TaskId::map(2), running, "discards"),
    ];
    for (worker, attempt, task, state, expected) in cases {
        let (mut bench, orders) = taken_over();
        let mut all = vec![held(&orders[0], output), held(&orders[1], output)];
        all.retain(|_| worker == 1);
        all.push(Held { attempt, task, state });
        bench.register_with(worker, 3, all);
        let discard = ToWorker::Discard { attempt };
        let outcome = match bench.sent.back() {
            Some((_, message)) if *message == discard => "discards",
            _ if started(&bench) == [task] => "goes on",
            other => panic!("{other:?}"),
        };
        assert_eq!(outcome, expected, "{worker} {attempt} {task} {state:?}");
    }
}

#[test]
fn of_two_workers_with_one_task_the_first_goes_on() {
    let (mut bench, orders) = taken_over();
    let mut second = held(&orders[2], HeldState::Running);
    bench.register_with(2, 1, vec![second]);
    second.attempt = attempt(1, 9);
    bench.register_with(3, 1, vec![second]);
    let attempt = second.attempt;
    let discard = (WorkerId(3), ToWorker::Discard { attempt });
    assert_eq!(bench.sent.back(), Some(&discard));
    assert_eq!(started(&bench), [TaskId::map(2)]);
}

#[test]
fn a_worker_with_results_is_awaited_for_a_lease() {
    let (mut bench, _) = taken_over();
    bench.register(2, 3);
    bench.wait(SECOND);
    assert_eq!(started(&bench), [TaskId::map(2)]);
    bench.wait(8 * SECOND);
    let running = Vec::new();
    bench.say(2, FromWorker::Status { running });
    bench.wait(SECOND - MS);
    assert_eq!(bench.state(1), "awaited");
    assert_eq!(bench.job.view().maps.done, 2);
    bench.wait(MS);
    assert_eq!(bench.state(1), "lost");
    assert_eq!(started(&bench), [2, 0, 1].map(TaskId::map));
}

#[test]
fn failures_count_under_every_coordinator() {
    let mut bench = Bench::new(quiet());
    for times in 1..=4 {
        assert_eq!(bench.job.outcome(), None);
        bench.register(1, 1);
        bench.wait(SECOND);
        let (worker, order) = bench.assigned().remove(0);
        let failure =
            Failure::User { record: None, message: "no number".to_owned(), certain: false };
        let attempt = order.attempt;
        bench.say(worker, FromWorker::Failed { attempt, failure });
        assert_eq!(bench.job.view().failures, times);
        bench.take_over(quiet());
    }
    let failed = |outcome: &Outcome| {
        matches!(outcome, Outcome::Failed(JobError::TaskFailed { task, times: 4, .. })
            if *task == TaskId::map(0))
    };
    assert!(bench.job.outcome().is_some_and(failed));
    // A worker that registers now is released.
    bench.register(1, 1);
    assert_eq!(bench.sent, [(WorkerId(1), ToWorker::Close)]);
    assert_eq!(bench.job.poll_timeout(), None);
}

fn actions(job: &mut Job) -> Vec<Action> {
    core::iter::from_fn(|| job.poll_action()).collect()
}

/// The workers that the job sends `Welcome` to now.
fn welcomed(job: &mut Job) -> Vec<u64> {
    let welcome = |action| match action {
        Action::Send { worker, message: ToWorker::Welcome } => Some(worker.0),
        _ => None,
    };
    actions(job).into_iter().filter_map(welcome).collect()
}

#[test]
fn no_request_is_answered_before_the_journal_is_open() {
    let now = Bench::new(quiet()).now;
    let mut job = Job::open(quiet(), PLAN, &[], 7, now);
    for worker in [1, 2] {
        let (slots, held) = (1, Vec::new());
        let register = FromWorker::Register { slots, held };
        let handled = job.on_message(now, WorkerId(worker), Epoch(1), register);
        assert_eq!(handled, Heard::Early);
    }
    job.on_disconnected(now, WorkerId(2));
    assert!(welcomed(&mut job).is_empty());
    job.on_journaled(now, 1);
    assert!(welcomed(&mut job).is_empty(), "that is another place");
    job.on_journaled(now, 0);
    assert_eq!(welcomed(&mut job), [1]);
}

#[test]
fn workers_that_are_unknown_or_of_another_epoch_are_ignored() {
    let mut bench = Bench::new(quiet());
    bench.take_over(quiet());
    let now = bench.now;
    let mut hear = |worker, epoch, message| {
        let job = &mut bench.job;
        let handled = job.on_message(now, WorkerId(worker), Epoch(epoch), message);
        (handled, job.is_fenced())
    };
    let register = || FromWorker::Register { slots: 1, held: Vec::new() };
    let status = || FromWorker::Status { running: Vec::new() };
    assert_eq!(hear(1, 2, status()), (Heard::Unregistered, false));
    assert_eq!(hear(1, 1, register()), (Heard::Yes, false));
    assert_eq!(hear(1, 2, status()), (Heard::Yes, false));
    assert_eq!(hear(1, 1, status()), (Heard::Stale, false));
    assert_eq!(hear(1, 3, status()), (Heard::Stale, true));
    assert_eq!(hear(1, 2, register()), (Heard::Stale, true));
    assert_eq!(actions(&mut bench.job), []);
    assert_eq!(bench.job.poll_timeout(), None);
}

#[test]
fn while_the_end_is_written_workers_keep_what_they_have() {
    let mut bench = Bench::new(quiet());
    bench.register(1, 1);
    bench.job.kill(bench.now, "enough");
    let (now, epoch) = (bench.now, bench.job.epoch());
    for (worker, expected) in [(1, Heard::Yes), (2, Heard::Unregistered)] {
        let running = vec![(attempt(1, 9), 0.5.into())];
        let status = FromWorker::Status { running };
        let handled = bench.job.on_message(now, WorkerId(worker), epoch, status);
        assert_eq!(handled, expected);
    }
    let sent = |action: &Action| matches!(action, Action::Send { .. });
    assert!(!actions(&mut bench.job).iter().any(sent));
}

#[test]
fn a_journal_conflict_ends_an_epoch_or_its_start() {
    let now = Bench::new(quiet()).now;
    let mut job = Job::open(quiet(), PLAN, &[], 7, now);
    assert_eq!(job.on_journal_taken(now, 0), Taken::RecoverAgain);
    let mut job = Job::open(quiet(), PLAN, &[], 7, now);
    job.on_journaled(now, 0);
    assert_eq!(job.on_journal_taken(now, 1), Taken::Fenced);
    assert!(job.is_fenced() && actions(&mut job).is_empty());
}
