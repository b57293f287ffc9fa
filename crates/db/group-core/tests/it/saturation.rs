//! State machines whose disks don't keep up.

use group_core::{Config, ExecuteError};
use kv_core::Reply;

use crate::trio::{CONFIG, MS, Trio};

/// A trio whose node `at` becomes saturated when it applies the first write.
fn saturated(at: usize) -> Trio {
    let mut trio = Trio::new(CONFIG);
    trio.groups[at].host.is_saturated = true;
    trio.submit(0, 1, 1);
    (0..300).for_each(|_| trio.pass(MS));
    assert_eq!(trio.groups[0].host.writes.len(), 1);
    trio
}

#[test]
fn a_leader_lets_writers_wait_and_leads_on() {
    let mut trio = saturated(0);
    let (term, last) = (trio.groups[0].raft.term(), trio.groups[0].raft.last_index());
    (2..=4).for_each(|writer| trio.submit(0, writer, 1));
    (0..5_000).for_each(|_| trio.pass(MS));
    let leader = &mut trio.groups[0];
    assert_eq!((leader.raft.term(), leader.raft.last_index()), (term, last));
    assert_eq!(leader.host.writes[1..], [(4, Err(ExecuteError::Overloaded))]);
    assert!(leader.next_look(trio.now).is_some_and(|at| at <= trio.now.after(MS * 5)));

    leader.host.is_saturated = false;
    trio.until(|trio| trio.groups[0].host.writes.len() == 4);
    let done = [2, 3].map(|writer| (writer, Ok(vec![Reply::Integer(writer.into())])));
    assert_eq!(trio.groups[0].host.writes[2..], done);
}

#[test]
fn who_has_waited_for_too_long_is_refused_and_nothing_happens() {
    let mut trio = saturated(0);
    trio.submit(0, 2, 1);
    trio.until(|trio| trio.groups[0].host.writes.len() == 2);
    trio.groups[0].host.is_saturated = false;
    trio.pass(MS * 5);
    trio.submit(0, 3, 1);
    trio.until(|trio| trio.groups[0].host.writes.len() == 3);
    let expected = [(2, Err(ExecuteError::Overloaded)), (3, Ok(vec![Reply::Integer(2)]))];
    assert_eq!(trio.groups[0].host.writes[1..], expected);
}

#[test]
fn a_follower_applies_later_and_counts_for_the_majority_meanwhile() {
    let mut trio = saturated(1);
    let applied = trio.groups[1].raft.applied();
    trio.away = Some(2);
    trio.submit(0, 2, 1);
    (0..300).for_each(|_| trio.pass(MS));
    assert_eq!(trio.groups[0].host.writes[1], (2, Ok(vec![Reply::Integer(2)])));
    assert_eq!(trio.groups[1].raft.applied(), applied);
    assert!(trio.groups[0].raft.progress()[0].unfit);

    trio.groups[1].host.is_saturated = false;
    trio.until(|trio| trio.groups[1].raft.applied() == trio.groups[0].raft.applied());
}

#[test]
fn a_follower_that_applies_nothing_stops_storing_entries_and_catches_up_later() {
    let mut trio = Trio::new(Config { unapplied_bytes_max: 500, ..CONFIG });
    trio.groups[1].host.is_saturated = true;
    let term = trio.groups[0].raft.term();
    for writer in 0..100 {
        trio.submit(0, writer, 1);
        (0..50).for_each(|_| trio.pass(MS));
    }
    assert!(trio.groups[0].host.writes.iter().all(|(_, outcome)| outcome.is_ok()));
    let (leader, follower) = (&trio.groups[0].raft, &trio.groups[1].raft);
    let unapplied = follower.last_index().distance_from(follower.applied());
    assert!((1..25).contains(&unapplied), "{unapplied} entries");
    assert!(leader.progress()[0].lag >= 75, "the leader sees the lag");
    assert_eq!((follower.term(), follower.leader()), (term, Some(leader.id())));

    trio.groups[1].host.is_saturated = false;
    trio.until(|trio| trio.groups[1].raft.applied() == trio.groups[0].raft.applied());
}
