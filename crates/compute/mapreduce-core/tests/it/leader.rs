//! Leader election, on an in-memory key.

use std::time::Duration;

use mapreduce_core::{Answer, Ask, LeaderTimes, Leadership, Standing, Term};
use stdx::Instant;

#[derive(Default)]
struct Key(Option<(u64, Term)>);

impl Key {
    fn answer(&mut self, ask: Ask) -> Answer {
        match ask {
            Ask::Read => Answer::Found(self.0.clone()),
            Ask::Write { term, expected } => {
                let version = self.0.as_ref().map(|(version, _)| *version);
                if version != expected {
                    return Answer::Conflict;
                }
                let next = version.unwrap_or(0) + 1;
                self.0 = Some((next, term));
                Answer::Written(next)
            }
        }
    }
}

fn at(millis: u64) -> Instant {
    Instant::from_nanos(1 + millis * 1_000_000)
}

fn one(owner: u64, millis: u64) -> Leadership {
    let times = LeaderTimes::new(Duration::from_secs(1), Duration::from_secs(5));
    Leadership::new(owner, String::new(), times, at(millis))
}

fn turn(key: &mut Key, one: &mut Leadership, millis: u64) {
    while let Some(ask) = one.poll_ask(at(millis)) {
        let answer = key.answer(ask);
        one.on_answer(at(millis), answer);
    }
}

#[test]
fn a_leader_that_lives_is_left_alone_and_a_dead_one_is_replaced() {
    let (mut key, mut first, mut second) = (Key::default(), one(1, 0), one(2, 0));
    for millis in (0..60_000).step_by(100) {
        turn(&mut key, &mut first, millis);
        turn(&mut key, &mut second, millis);
        assert_eq!(first.standing(), Standing::Leads);
        assert_eq!(second.standing(), Standing::Waiting);
    }
    // The first one dies.
    let mut took = None;
    for millis in (60_000..80_000).step_by(100) {
        turn(&mut key, &mut second, millis);
        if second.standing() == Standing::Leads {
            took = took.or(Some(millis));
        }
    }
    let took = took.unwrap();
    assert!((64_000..66_500).contains(&took), "after {took} ms");
    // The first coordinator was only paused.
    turn(&mut key, &mut first, 80_000);
    assert_eq!(first.standing(), Standing::Deposed);
    assert_eq!(second.standing(), Standing::Leads);
}

#[test]
fn a_leader_that_cannot_write_gives_up_before_another_may_take_over() {
    let (mut key, mut first) = (Key::default(), one(1, 0));
    turn(&mut key, &mut first, 0);
    for millis in (100..4_900).step_by(100) {
        while first.poll_ask(at(millis)).is_some() {
            first.on_answer(at(millis), Answer::Failed);
        }
        assert_eq!(first.standing(), Standing::Leads, "{millis}");
    }
    assert_eq!(first.poll_ask(at(5_100)), None);
    assert_eq!(first.standing(), Standing::Deposed);
    assert_eq!(first.poll_timeout(), None);
}

#[test]
fn a_write_whose_answer_was_lost_still_counts() {
    let (mut key, mut first) = (Key::default(), one(1, 0));
    // Acquiring and renewing the key both succeed, but the replies are lost.
    for millis in [0, 2_000] {
        loop {
            let ask = first.poll_ask(at(millis)).unwrap();
            let writes = matches!(ask, Ask::Write { .. });
            let answer = key.answer(ask);
            if writes {
                first.on_answer(at(millis), Answer::Failed);
                break;
            }
            first.on_answer(at(millis), answer);
        }
        for later in (millis + 100..millis + 1_000).step_by(100) {
            turn(&mut key, &mut first, later);
        }
        assert_eq!(first.standing(), Standing::Leads, "{millis}");
    }
}

/// The store's answer when another coordinator holds the key.
fn found(version: u64) -> Answer {
    let term = Term { owner: 1, address: String::new(), renewed: 3 };
    Answer::Found(Some((version, term)))
}

#[test]
fn a_standby_takes_the_key_at_the_timeout_and_not_before() {
    for (answered, takes) in [(9_998, false), (9_999, true)] {
        let mut second = one(2, 0);
        assert_eq!(second.poll_ask(at(0)), Some(Ask::Read));
        assert_eq!(second.poll_ask(at(0)), None, "one question at a time");
        assert_eq!(second.poll_timeout(), None);
        second.on_answer(at(0), found(9));
        assert_eq!(second.poll_timeout(), Some(at(500)));
        assert_eq!(second.poll_ask(at(499)), None);
        // The leader's last write was before 4,999 ms.
        for (millis, version) in [(500, 10), (4_999, 11), (5_499, 11)] {
            assert_eq!(second.poll_ask(at(millis)), Some(Ask::Read));
            second.on_answer(at(millis), found(version));
        }
        assert_eq!(second.poll_ask(at(9_000)), Some(Ask::Read));
        second.on_answer(at(answered), found(11));
        let term = Term { owner: 2, address: String::new(), renewed: 0 };
        let expected = Some(11);
        let write = takes.then_some(Ask::Write { term, expected });
        assert_eq!(second.poll_ask(at(answered)), write, "{answered}");
    }
}

#[test]
fn a_leader_renews_in_time_and_counts_its_lease_from_when_it_asked() {
    let (mut key, mut first) = (Key::default(), one(1, 0));
    turn(&mut key, &mut first, 0);
    assert_eq!(first.poll_timeout(), Some(at(1_000)));
    assert_eq!(first.poll_ask(at(999)), None);
    for renewed in 1..=3 {
        let asked = renewed * 1_000;
        let ask = first.poll_ask(at(asked)).unwrap();
        assert_eq!(first.poll_timeout(), Some(at(asked - 1_000 + 5_000)));
        let answer = key.answer(ask);
        first.on_answer(at(asked + 300), answer);
        assert_eq!(key.0.as_ref().unwrap().1.renewed, renewed);
        assert_eq!(first.poll_timeout(), Some(at(asked + 1_000)));
    }
    let _lost = first.poll_ask(at(4_000)).unwrap();
    first.on_answer(at(4_100), Answer::Failed);
    assert_eq!(first.poll_timeout(), Some(at(4_350)));
    assert!(first.poll_ask(at(7_999)).is_some());
    assert_eq!(first.standing(), Standing::Leads);
    assert_eq!(first.poll_ask(at(8_000)), None);
    assert_eq!(first.standing(), Standing::Deposed);
}
