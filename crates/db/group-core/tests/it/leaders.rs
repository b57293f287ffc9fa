//! Reads, operator requests and leadership transfers.

use group_core::{AdminError, ExecuteError, Host, ReadError};
use raft::{Lease, LeaseClock, LeasePolicy, MembershipChange};

use crate::trio::{CONFIG, MS, Notebook, Trio, id};

#[test]
fn readers_that_come_together_are_answered_together() {
    let mut trio = Trio::with_lease(CONFIG, LeasePolicy::Off);
    trio.groups[1].read(trio.now, [1, 2]);
    assert_eq!(trio.groups[1].host.reads, []);
    trio.pass(MS);
    assert_eq!(trio.groups[1].host.reads, [(1, Ok(())), (2, Ok(()))]);
    trio.groups[0].read(trio.now, [3]);
    trio.groups[0].end();
    assert_eq!(trio.groups[0].host.reads, [(3, Err(ReadError::ShuttingDown))]);
}

#[test]
fn after_a_restart_no_replica_serves_a_read_before_overdue_keys_have_expired() {
    let log = LeasePolicy::Log(Lease::default(), LeaseClock::Drift);
    for lease in [LeasePolicy::Off, LeasePolicy::Promised, log] {
        let mut trio = Trio::starting(CONFIG, lease, Notebook::restarted);
        let leader = trio.until_another_leads(None);
        let has_expired = |trio: &Trio, at: usize| trio.groups[at].host.next_deadline().is_none();
        assert!(!has_expired(&trio, leader) && !trio.shown[leader].leadership.serves);
        for group in &mut trio.groups {
            group.read(trio.now, [1]);
        }
        trio.settle_all();
        assert!(trio.groups.iter().all(|it| it.host.reads.is_empty()));
        for at in 0..3 {
            trio.until(|trio| !trio.groups[at].host.reads.is_empty());
            assert_eq!(trio.groups[at].host.reads, [(1, Ok(()))]);
            assert!(has_expired(&trio, at), "{lease:?}");
        }
        assert!(trio.shown[leader].leadership.serves);
    }
}

#[test]
fn a_leader_that_hands_over_shows_no_lease_takes_no_write_and_names_the_next() {
    let mut trio = Trio::new(CONFIG);
    trio.until(|trio| trio.shown[0].lease.is_some());
    trio.groups[0].transfer(trio.now, Some(id(1)), Some(()));
    let shown = trio.groups[0].publish();
    assert!(shown.revokes && shown.is_news && !shown.leads);
    assert_eq!((shown.lease, shown.leadership.leader), (None, None));
    trio.submit(0, 1, 1);
    trio.pass(MS);
    let host = &trio.groups[0].host;
    assert_eq!(host.writes, [(1, Err(ExecuteError::NoLeader { leader: None }))]);
    assert_eq!(host.transfers, [Ok(id(1))]);
}

#[test]
fn a_leader_whose_transfer_fails_says_so_and_serves_again() {
    let mut trio = Trio::new(CONFIG);
    trio.away = Some(1);
    trio.groups[0].transfer(trio.now, Some(id(1)), Some(()));
    trio.until(|trio| !trio.groups[0].host.transfers.is_empty());
    let answers = &trio.groups[0].host.transfers[..];
    assert!(matches!(answers, [Err(AdminError::Refused { .. })]), "{answers:?}");
    assert!(trio.shown[0].leadership.serves);
}

#[test]
fn a_change_is_done_when_it_is_final_and_unknown_when_its_leader_is_gone() {
    let mut trio = Trio::new(CONFIG);
    trio.groups[0].change(trio.now, &MembershipChange::Demote(id(2)), ());
    trio.until(|trio| !trio.groups[0].host.changes.is_empty());
    assert!(!trio.groups[0].raft.membership().is_joint());
    trio.away = Some(0);
    trio.groups[0].change(trio.now, &MembershipChange::Remove(id(2)), ());
    trio.until(|trio| !trio.groups[0].is_leader());
    assert_eq!(trio.groups[0].host.changes, [Ok(()), Err(AdminError::Unknown)]);
}

#[test]
fn a_leader_with_a_full_disk_is_alone_until_another_has_room() {
    let mut trio = Trio::new(CONFIG);
    for at in [2, 1, 0] {
        trio.groups[at].host.is_disk_full = true;
        (0..300).for_each(|_| trio.pass(MS));
    }
    assert!(trio.groups[0].host.is_alone);
    trio.groups[2].host.is_disk_full = false;
    assert_eq!(trio.until_another_leads(Some(0)), 2);
    assert!(!trio.groups[0].host.is_alone);
}

#[test]
fn a_partitioned_leader_stays_only_while_all_nodes_are_partitioned() {
    let mut trio = Trio::new(CONFIG);
    for at in [2, 1, 0] {
        trio.groups[at].set_cut_off(true);
        (0..300).for_each(|_| trio.pass(MS));
    }
    assert!(trio.groups[0].is_leader());
    trio.groups[1].set_cut_off(false);
    assert_eq!(trio.until_another_leads(Some(0)), 1);
}
