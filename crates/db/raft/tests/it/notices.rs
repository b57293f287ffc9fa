//! When followers learn the commit index.

use std::time::Duration;

use raft::{Config, Event, ReadToken};
use stdx::LogIndex;

use crate::cluster::{Cluster, config, id};

const DELAY: Duration = Duration::from_millis(2);

/// Three nodes with the same log, and one entry that the followers don't know to be committed.
fn with_an_entry() -> (Cluster, LogIndex) {
    let config = Config { commit_notice_delay: DELAY, ..config() };
    let mut cluster = Cluster::new(3, config, 1);
    cluster.elect(id(1));
    cluster.advance(DELAY);
    let entry = cluster.propose(id(1), "a").unwrap().index;
    cluster.settle();
    assert_eq!(known(&cluster), [entry, entry.previous(), entry.previous()]);
    (cluster, entry)
}

fn known(cluster: &Cluster) -> [LogIndex; 3] {
    [1, 2, 3].map(|node| cluster.raft(id(node)).committed())
}

#[test]
fn the_next_entries_tell_what_is_committed() {
    let (mut cluster, entry) = with_an_entry();
    cluster.propose(id(1), "b").unwrap();
    cluster.settle();
    assert_eq!(known(&cluster), [entry.next(), entry, entry]);
}

#[test]
fn without_entries_it_is_sent_after_a_while_and_once() {
    let (mut cluster, entry) = with_an_entry();
    cluster.advance(DELAY / 2);
    assert_eq!(known(&cluster), [entry, entry.previous(), entry.previous()]);
    cluster.advance(DELAY / 2);
    assert_eq!(known(&cluster), [entry; 3]);
    let wakes = cluster.raft(id(1)).poll_timeout().unwrap();
    let wait = wakes.since(cluster.clock(id(1)));
    assert!(wait > DELAY, "only heartbeats are left: {wait:?}");
}

#[test]
fn a_read_at_a_follower_does_not_wait_for_the_commit_notice() {
    let (mut cluster, entry) = with_an_entry();
    cluster.take_events();
    let asked = cluster.input(id(2), |raft, now| raft.read_index(now, ReadToken(7)));
    asked.unwrap();
    cluster.settle();
    let events = cluster.take_events();
    let mut reads = events.iter().filter(|(_, event)| matches!(event, Event::ReadReady { .. }));
    assert!(matches!(
        reads.next(),
        Some((node, Event::ReadReady { token: ReadToken(7), index })) if *node == id(2) && *index == entry
    ));
    assert_eq!(known(&cluster), [entry, entry, entry.previous()]);
}
