//! The limits on proposals and reads, at their boundaries.

use std::time::Duration;

use raft::limits::READS_PENDING_MAX;
use raft::{
    Config, Entries, Event, LogBase, MembershipChange, MembershipError, Payload, ProposeError,
    ReadError, ReadToken,
};

use crate::cluster::{Cluster, config, id};

/// A leader that hears no follower: nothing is committed.
fn alone(config: Config) -> Cluster {
    let mut cluster = Cluster::new(3, config, 1);
    cluster.elect(id(1));
    cluster.cut_all(&[id(1)], &[id(2), id(3)]);
    cluster
}

#[test]
fn an_entry_may_be_as_large_as_the_configuration_says() {
    let mut cluster = alone(Config { entry_bytes_max: 10, ..config() });
    assert!(cluster.propose(id(1), &"x".repeat(10)).is_ok());
    let (bytes, bytes_max) = (11, 10);
    let error = Err(ProposeError::TooLarge { bytes, bytes_max });
    assert_eq!(cluster.propose(id(1), &"x".repeat(11)), error);
}

#[test]
fn proposals_wait_up_to_a_limit_and_one_always_may() {
    let config = || Config { uncommitted_bytes_max: 100, ..config() };
    let bytes_max = 100;
    let mut cluster = alone(config());
    assert!(cluster.propose(id(1), &"x".repeat(200)).is_ok());
    let bytes = 213;
    let error = Err(ProposeError::Overloaded { bytes, bytes_max });
    assert_eq!(cluster.propose(id(1), ""), error);
    // Each entry has 13 bytes of overhead.
    for (second, is_taken) in [(50, true), (51, false)] {
        let mut cluster = alone(config());
        cluster.propose(id(1), &"x".repeat(37)).unwrap();
        let taken = cluster.propose(id(1), &"x".repeat(second));
        assert_eq!(taken.is_ok(), is_taken, "{second}");
    }
}

#[test]
fn so_many_reads_may_wait_at_a_leader_and_at_a_follower() {
    for node in [1, 2] {
        let mut cluster = alone(Config { lease: None, ..config() });
        cluster.input(id(node), |raft, now| {
            for token in 0..READS_PENDING_MAX as u64 {
                raft.read_index(now, ReadToken(token)).unwrap();
            }
            let count = READS_PENDING_MAX;
            let error = Err(ReadError::Overloaded { count });
            assert_eq!(raft.read_index(now, ReadToken(u64::MAX)), error);
        });
    }
}

#[test]
fn reads_that_were_answered_make_room_for_as_many() {
    let mut cluster = Cluster::new(3, Config { lease: None, ..config() }, 1);
    cluster.elect(id(1));
    for round in 0..3 {
        cluster.take_events();
        cluster.input(id(1), |raft, now| {
            for token in 0..READS_PENDING_MAX as u64 {
                assert_eq!(raft.read_index(now, ReadToken(token)), Ok(()), "{round}");
            }
        });
        cluster.settle();
        let events = cluster.take_events();
        let ready = events.iter().filter(|(_, event)| matches!(event, Event::ReadReady { .. }));
        assert_eq!(ready.count(), READS_PENDING_MAX);
    }
}

#[test]
fn who_may_be_the_leader_is_said() {
    let refused = |hint| ProposeError::NotLeader { hint }.to_string();
    assert_eq!(refused(Some(id(2))), "not the leader; n2 may be");
    assert_eq!(refused(None), "not the leader");
}

#[test]
fn a_learner_that_lacks_too_much_does_not_vote_yet() {
    for (lag, is_taken) in [(3, true), (4, false)] {
        let lag_max = 3;
        let mut cluster = Cluster::new(3, Config { promote_lag_max: lag_max, ..config() }, 1);
        cluster.elect(id(1));
        let learner = id(4);
        cluster.add(learner, LogBase::default());
        let change = |cluster: &mut Cluster, change: &MembershipChange| {
            cluster.input(id(1), |raft, now| raft.propose_membership(now, change))
        };
        change(&mut cluster, &MembershipChange::AddLearner(learner)).unwrap();
        cluster.settle();
        cluster.cut_all(&[id(1), id(2), id(3)], &[learner]);
        for _ in 0..lag {
            cluster.propose(id(1), "x").unwrap();
        }
        cluster.settle();
        let promoted = change(&mut cluster, &MembershipChange::Promote(learner));
        let id = learner;
        let behind = MembershipError::LearnerBehind { id, lag, lag_max };
        assert_eq!(promoted.err(), (!is_taken).then_some(behind));
    }
}

#[test]
fn what_depends_on_the_election_timeout_follows_it() {
    let ms = Duration::from_millis;
    // The election timeout; the heartbeat interval, the disk stall timeout, and the lease.
    for (timeout, heartbeat, stall, lease) in [(5_000, 100, 20_000, 4_500), (200, 40, 4_000, 180)] {
        let config = Config::default().with_election_timeout(ms(timeout));
        assert_eq!(config.election_timeout_min, ms(timeout));
        assert_eq!(config.election_timeout_max, ms(2 * timeout));
        assert_eq!(config.heartbeat_interval, ms(heartbeat));
        assert_eq!(config.disk_stall_timeout, ms(stall));
        let before = Config::default().lease.unwrap();
        let after = config.lease.unwrap();
        assert_eq!((after.duration, after.drift_ppm), (ms(lease), before.drift_ppm));
        assert!(config.validate().is_ok());
    }
}

#[test]
fn the_newest_entries_are_there_to_be_looked_at() {
    let mut cluster = Cluster::new(3, config(), 1);
    cluster.elect(id(1));
    let texts = ["a", "b", "c"];
    let indexes = texts.map(|text| cluster.propose(id(1), text).unwrap().index);
    cluster.settle();
    let raft = cluster.raft(id(1));
    let entries: Entries =
        indexes.iter().map(|index| raft.cached_entry(*index).unwrap().clone()).collect();
    assert!(entries.iter().map(|entry| entry.index).eq(indexes));
    let payloads = entries.into_iter().map(|entry| entry.payload);
    assert!(payloads.eq(texts.map(|text| Payload::Data(text.into()))));
    assert_eq!(raft.cached_entry(indexes[2].next()), None);
}

#[test]
fn a_shrunk_cache_keeps_what_a_follower_lacks_for_as_long_as_there_is_room() {
    let mut cluster = Cluster::new(3, config(), 1);
    cluster.elect(id(1));
    let everywhere = cluster.propose(id(1), "a").unwrap().index;
    cluster.settle();
    cluster.crash(id(3));
    let lacked = cluster.propose(id(1), "b").unwrap().index;
    cluster.settle();
    let open = cluster.propose(id(1), "c").unwrap().index;
    for (bytes_max, spare, kept) in
        [(999, 999, [true; 3]), (999, 0, [false, true, true]), (0, 0, [false, false, true])]
    {
        cluster.input(id(1), |raft, _| raft.shrink_cache(bytes_max, spare));
        let is_kept = |index| cluster.raft(id(1)).cached_entry(index).is_some();
        assert_eq!([everywhere, lacked, open].map(is_kept), kept);
    }
}

#[test]
fn a_node_tells_what_it_was_configured_with() {
    let config = Config { promote_lag_max: 7, ..config() };
    assert_eq!(*Cluster::new(1, config.clone(), 1).raft(id(1)).config(), config);
}

#[test]
fn a_leader_with_too_many_reads_refuses_those_of_followers() {
    let mut cluster = Cluster::new(3, Config { lease: None, ..config() }, 1);
    cluster.elect(id(1));
    cluster.input(id(1), |raft, now| {
        for token in 0..READS_PENDING_MAX as u64 {
            raft.read_index(now, ReadToken(token)).unwrap();
        }
        let (term, batch) = (raft.term(), 7);
        raft.on_message(now, id(2), raft::ReadIndex { term, batch }.into());
        assert_eq!(
            raft.poll_transmit().unwrap().message,
            raft::ReadIndexReply { term, batch, index: None }.into()
        );
    });
}
