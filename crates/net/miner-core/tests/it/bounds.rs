//! The pool's limits, at their boundaries.

use core::time::Duration;

use miner_core::{
    Action, Claim, ClientId, Config, DropReason, Nonces, Pool, PoolFull, Progress, RangeId,
    Submission, SubmitError, Takes, WorkerId,
};
use miner_kernels::{Best, Kernel, Message, Problem};
use stdx::Instant;

use crate::world::header_job;

const NOW: Instant = Instant::EPOCH;

type Change = fn(&mut Config);

#[test]
fn a_configuration_that_makes_no_sense_is_refused() {
    let changes: [(Change, bool); 21] = [
        (|_| {}, true),
        (|it| it.range_span_min = Duration::ZERO, false),
        (|it| it.range_span_min = it.range_span, true),
        (|it| it.range_span = it.range_span_min / 2, false),
        (|it| it.first_range_nonces = 1, true),
        (|it| it.first_range_nonces = 0, false),
        (|it| it.ageing = 0.0, true),
        (|it| it.ageing = -0.1, false),
        (|it| it.ageing = f64::INFINITY, false),
        (|it| it.hedge_after = 1.0, true),
        (|it| it.hedge_after = 0.9, false),
        (|it| it.hedge_after = f64::INFINITY, false),
        (|it| it.check_nonces_max = 1, true),
        (|it| it.check_nonces_max = 0, false),
        (|it| it.save_interval = Duration::ZERO, false),
        (|it| it.progress_interval = Duration::ZERO, false),
        (|it| it.jobs_max = 0, false),
        (|it| it.client_jobs_max = 0, false),
        (|it| it.workers_max = 0, false),
        (|it| it.check_one_in = 0, true),
        (|it| (it.jobs_max, it.client_jobs_max, it.workers_max) = (1, 1, 1), true),
    ];
    for (change, is_fine) in changes {
        let mut config = Config::default();
        change(&mut config);
        let expected = is_fine.then(|| config.clone());
        assert_eq!(config.clone().validate().ok(), expected, "{config:?}");
    }
}

fn submission(message: &str, lower: u64, upper: u64, key: Option<&str>) -> Submission {
    Submission {
        message: message.to_owned(),
        lower,
        upper,
        key: key.map(str::to_owned),
        ..Submission::default()
    }
}

#[test]
fn a_job_is_refused_for_what_is_wrong_with_it() {
    let text = |length| "x".repeat(length);
    let header = header_job(0.0, 10, 256).message;
    let with_header = |message: &str, upper| Submission {
        problem: Problem::Bitcoin,
        ..submission(message, 0, upper, None)
    };
    let last = u64::from(u32::MAX);
    for (asked, outcome) in [
        (submission("m", 5, 5, None), Ok(())),
        (submission("m", 5, 4, None), Err(SubmitError::Empty)),
        (submission(&text(1_000), 0, 9, None), Ok(())),
        (submission(&text(1_001), 0, 9, None), Err(SubmitError::TooLong)),
        (submission("m", 0, 9, Some(&text(64))), Ok(())),
        (submission("m", 0, 9, Some(&text(65))), Err(SubmitError::TooLong)),
        (submission("m", 0, 9, Some("")), Err(SubmitError::TooLong)),
        (with_header(&header, last), Ok(())),
        (with_header(&header, last + 1), Err(SubmitError::Header)),
        (with_header("m", 9), Err(SubmitError::Header)),
    ] {
        let mut pool = Pool::new(Config::default(), 1);
        let taken = pool.submit(NOW, ClientId::new(1), asked.clone());
        assert_eq!(taken, outcome, "{asked:?}");
        assert_eq!(pool.unanswered(), usize::from(outcome.is_ok()));
    }
}

#[test]
fn a_key_is_for_one_job() {
    let header = header_job(0.0, 10, 256).message;
    let known = submission(&header, 0, 9, Some("k"));
    let mut pool = Pool::new(Config::default(), 1);
    let mut ask = |asked: Submission| pool.submit(NOW, ClientId::new(1), asked);
    ask(known.clone()).unwrap();
    ask(known.clone()).unwrap();
    for other in [
        submission("m", 0, 9, Some("k")),
        submission(&header, 1, 9, Some("k")),
        submission(&header, 0, 8, Some("k")),
        Submission { problem: Problem::Bitcoin, ..known },
    ] {
        assert_eq!(ask(other.clone()), Err(SubmitError::KeyTaken), "{other:?}");
    }
    assert_eq!(pool.unanswered(), 1);
}

#[test]
fn there_is_room_for_so_many() {
    let config = Config { jobs_max: 3, client_jobs_max: 2, workers_max: 2, ..Config::default() };
    let mut pool = Pool::new(config, 1);
    let [one, two, three] = [1, 2, 3].map(ClientId::new);
    let mut ask = |client| pool.submit(NOW, client, submission("m", 0, 9, None));
    let full = Err(SubmitError::Full);
    assert_eq!([one, one, one].map(&mut ask), [Ok(()), Ok(()), full]);
    assert_eq!([two, three].map(&mut ask), [Ok(()), full]);
    pool.on_client_lost(NOW, one);
    assert_eq!(pool.unanswered(), 1);
    pool.submit(NOW, three, submission("m", 0, 9, None)).unwrap();

    let mut join = |id| pool.on_worker_joined(NOW, WorkerId::new(id), None, Takes::Messages);
    assert_eq!([1, 1].map(&mut join), [Ok(()), Err(PoolFull)]);
    assert_eq!([2, 3].map(&mut join), [Ok(()), Err(PoolFull)]);
    pool.on_worker_lost(NOW, WorkerId::new(1));
    pool.on_worker_joined(NOW, WorkerId::new(3), None, Takes::Messages).unwrap();
    let known: Vec<u64> = pool.workers().map(|worker| worker.id.get()).collect();
    assert_eq!(known, [2, 3]);
}

/// Lets a worker finish every job of the message `m`. Returns the answered clients.
fn finish_all(pool: &mut Pool, now: Instant) -> Vec<u64> {
    let (worker, mut answered) = (WorkerId::new(1), Vec::new());
    pool.on_worker_joined(now, worker, None, Takes::Messages).unwrap();
    let minimum = |nonces: Nonces| {
        let all = nonces.first()..=nonces.last();
        Message::new(b"m").minimum(Kernel::PORTABLE, all).unwrap()
    };
    while let Some(action) = pool.poll_action() {
        match action {
            Action::Assign { nonces, .. } => {
                let claim = Claim { range: None, best: minimum(nonces), minima: Vec::new() };
                pool.on_result(now, worker, &claim);
            }
            Action::Check { check, nonces, .. } => pool.on_checked(now, check, minimum(nonces)),
            Action::Answer { client, .. } => answered.push(client.get()),
            _ => {}
        }
    }
    pool.on_worker_lost(now, worker);
    answered
}

#[test]
fn the_oldest_answer_makes_room_for_a_new_job() {
    let config = Config { jobs_max: 2, ..Config::default() };
    let mut pool = Pool::new(config, 1);
    let ask = |pool: &mut Pool, client, key| {
        let now = NOW.after(Duration::from_secs(client));
        pool.submit(now, ClientId::new(client), submission("m", 0, 9, Some(key)))
    };
    for (client, key) in [(1, "a"), (2, "b")] {
        ask(&mut pool, client, key).unwrap();
        let now = NOW.after(Duration::from_secs(client));
        assert_eq!(finish_all(&mut pool, now), [client]);
    }
    ask(&mut pool, 3, "c").unwrap();
    let first = pool.poll_action();
    assert!(matches!(&first, Some(Action::Forget { key }) if key == "a"), "{first:?}");
    ask(&mut pool, 4, "d").unwrap();
    assert_eq!(ask(&mut pool, 5, "e"), Err(SubmitError::Full));
}

#[test]
fn every_connected_client_of_a_key_is_answered() {
    for (lost, answered) in [(4, &[1, 2, 3][..]), (1, &[2, 3]), (3, &[1, 2])] {
        let mut pool = Pool::new(Config::default(), 1);
        for client in [1, 2, 1, 3].map(ClientId::new) {
            pool.submit(NOW, client, submission("m", 0, 9, Some("key"))).unwrap();
        }
        pool.on_client_lost(NOW, ClientId::new(lost));
        assert_eq!(finish_all(&mut pool, NOW), answered);
    }
}

/// A worker with a range of the message `m`.
fn working(speed: Option<f64>, upper: u64) -> (Pool, RangeId, Nonces) {
    let mut pool = Pool::new(Config::default(), 1);
    let client = ClientId::new(1);
    pool.submit(NOW, client, submission("m", 10, upper, None)).unwrap();
    pool.on_worker_joined(NOW, WorkerId::new(1), speed, Takes::Messages).unwrap();
    let Some(Action::Assign { range, nonces, .. }) = pool.poll_action() else {
        panic!("there is work");
    };
    (pool, range, nonces)
}

#[test]
fn a_worker_is_late_after_twice_its_time_but_not_before_half_a_second() {
    // The job's last nonce, the first range's size at 1,000 nonces/s, and when it is overdue.
    for (upper, count, millis) in [(1_000_000, 600, 1_200), (29, 20, 520)] {
        let (pool, _, nonces) = working(Some(1_000.0), upper);
        assert_eq!(nonces.count(), count);
        let late = NOW.after(Duration::from_millis(millis));
        assert_eq!(pool.poll_timeout(), Some(late));
    }
}

#[test]
fn a_header_s_nonce_counts_as_two() {
    let header = Submission {
        problem: Problem::Bitcoin,
        ..submission(&header_job(0.0, 10, 256).message, 0, 99, None)
    };
    // The message job's last nonce, and the first range of a worker at 1,000 nonces/s: half of a
    // job.
    for (upper, problem, count) in [(149, Problem::Cmu, 75), (249, Problem::Bitcoin, 50)] {
        let mut pool = Pool::new(Config::default(), 1);
        for (client, asked) in [(1, header.clone()), (2, submission("m", 0, upper, None))] {
            pool.submit(NOW, ClientId::new(client), asked).unwrap();
        }
        pool.on_worker_joined(NOW, WorkerId::new(1), Some(1_000.0), Takes::Headers).unwrap();
        let Some(Action::Assign { problem: first, nonces, .. }) = pool.poll_action() else {
            panic!("there is work");
        };
        assert_eq!((first, nonces.count()), (problem, count));
    }
}

/// The reason for dropping a worker that makes this claim, if any.
fn judged(pool: &mut Pool, claim: &Claim) -> Option<DropReason> {
    pool.on_result(NOW, WorkerId::new(1), claim);
    pool.check_invariants();
    match pool.poll_action() {
        Some(Action::Drop { reason, .. }) => Some(reason),
        _ => None,
    }
}

/// Maps a range's true best to a claim, and the number of piece minima sent with it.
type Claims = fn(Best) -> (Best, usize);

#[test]
fn a_worker_is_dropped_for_what_its_claim_shows() {
    let message = Message::new(b"m");
    let at = |nonce| Best { hash: message.hash(nonce), nonce };
    let least = |nonces: Nonces| {
        let all = nonces.first()..=nonces.last();
        message.minimum(Kernel::PORTABLE, all).unwrap()
    };
    // The last nonce (the first is 10), the claim, and the expected drop reason.
    let claims: [(u64, Claims, Option<DropReason>); 7] = [
        (25, |best| (best, 0), None),
        (25, |best| (best, 16), None),
        (25, |best| (best, 15), Some(DropReason::Contradiction)),
        (24, |best| (best, 16), Some(DropReason::Contradiction)),
        (
            25,
            |best| {
                let hash = best.hash ^ 1;
                (Best { hash, ..best }, 0)
            },
            Some(DropReason::FalseHash),
        ),
        (25, |best| (best, 17), Some(DropReason::Contradiction)),
        (24, |best| (best, 0), None),
    ];
    for (upper, claimed, reason) in claims {
        let (mut pool, range, nonces) = working(Some(1e6), upper);
        let (best, pieces) = claimed(least(nonces));
        let claim = Claim { range: Some(range), best, minima: vec![best.hash; pieces] };
        assert_eq!(judged(&mut pool, &claim), reason, "{claim:?}");
    }
    // A nonce outside the range is rejected, also from original workers, which don't name the
    // range.
    for (nonce, reason) in [
        (9, Some(DropReason::OutsideRange)),
        (10, None),
        (25, None),
        (26, Some(DropReason::OutsideRange)),
    ] {
        for speed in [None, Some(1e6)] {
            let (mut pool, range, _) = working(speed, 25);
            let claim = Claim { range: speed.map(|_| range), best: at(nonce), minima: Vec::new() };
            assert_eq!(judged(&mut pool, &claim), reason, "{speed:?} {claim:?}");
        }
    }
    let (mut pool, _, _) = working(None, 25);
    let mut claim =
        Claim { range: None, best: Best { hash: at(12).hash ^ 1, nonce: 12 }, minima: Vec::new() };
    assert_eq!(judged(&mut pool, &claim), Some(DropReason::FalseHash));
    let mut idle = Pool::new(Config::default(), 1);
    idle.on_worker_joined(NOW, WorkerId::new(1), None, Takes::Messages).unwrap();
    claim.best = at(12);
    assert_eq!(judged(&mut idle, &claim), Some(DropReason::Unasked));
}

fn take_actions(pool: &mut Pool) -> Vec<Action> {
    core::iter::from_fn(|| pool.poll_action()).collect()
}

#[test]
fn a_job_with_a_key_waits_for_its_client_and_no_longer() {
    let config = Config::default();
    let end = NOW.after(config.retention);
    let before = NOW.after(config.retention - Duration::from_millis(1));
    let asked = submission("m", 0, 9, Some("k"));
    let mut pool = Pool::new(config, 1);
    pool.submit(NOW, ClientId::new(1), asked.clone()).unwrap();
    take_actions(&mut pool);
    pool.on_client_lost(NOW, ClientId::new(1));
    assert_eq!(pool.poll_timeout(), Some(end));
    pool.on_timeout(before);
    assert_eq!(pool.unanswered(), 1);
    // No worker searches for a disconnected client.
    pool.on_worker_joined(before, WorkerId::new(1), Some(1e6), Takes::Messages).unwrap();
    assert!(take_actions(&mut pool).is_empty());
    pool.on_timeout(end);
    assert_eq!(pool.unanswered(), 0);
    let done = take_actions(&mut pool);
    assert!(matches!(&done[..], [Action::Forget { key }] if key == "k"), "{done:?}");
    assert_eq!(pool.poll_timeout(), None);
}

#[test]
fn a_client_that_asked_is_told_how_far_its_job_is() {
    let interval = Config::default().progress_interval;
    let mut pool = Pool::new(Config::default(), 1);
    let asked = Submission { progress: Progress::Wanted, ..submission("m", 10, 109, None) };
    pool.submit(NOW, ClientId::new(1), asked).unwrap();
    pool.submit(NOW, ClientId::new(2), submission("m", 0, 9, None)).unwrap();
    let reported = |pool: &mut Pool, at| {
        pool.on_timeout(at);
        let actions = take_actions(pool).into_iter();
        let reported = actions.filter_map(|action| match action {
            Action::Progress { client, done, total } => Some((client.get(), done, total)),
            _ => None,
        });
        reported.collect::<Vec<_>>()
    };
    assert_eq!(reported(&mut pool, NOW), [(1, 0, 100)]);
    let next = NOW.after(interval);
    assert_eq!(pool.poll_timeout(), Some(next));
    assert_eq!(reported(&mut pool, NOW.after(interval - Duration::from_millis(1))), []);
    assert_eq!(reported(&mut pool, next), [(1, 0, 100)]);
}
