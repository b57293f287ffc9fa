//! Submissions, from arrival to reply.

use core::time::Duration;

use group_core::{Config, ExecuteError, Host as _, Outcome, pause_proposals};
use kv_core::Reply;
use raft::{Lease, LeasePolicy};

use crate::trio::{CONFIG, MS, Trio, id, increments};

fn counted(counts: &[i64]) -> Outcome {
    Ok(counts.iter().copied().map(Reply::Integer).collect())
}

/// A new leader that waits out a partitioned leader's lease, and doesn't know the cluster time.
fn waiting(config: Config) -> (Trio, usize) {
    let lease = Lease { duration: Duration::from_secs(5), ..Lease::default() };
    let mut trio = Trio::with_lease(config, LeasePolicy::WaitOut(lease));
    trio.until(|trio| trio.shown[0].lease.is_some());
    for group in &mut trio.groups {
        group.host.is_out_of_step = true;
    }
    trio.away = Some(0);
    let leader = trio.until_another_leads(Some(0));
    (trio, leader)
}

#[test]
fn what_arrives_behind_an_entry_shares_the_next_and_each_gets_its_own_replies() {
    let mut trio = Trio::new(CONFIG);
    for (writer, commands) in [(1, 1), (2, 2), (3, 1)] {
        trio.submit(0, writer, commands);
    }
    trio.pass(Duration::ZERO);
    let host = &trio.groups[0].host;
    assert_eq!(host.entries, [1, 2]);
    let expected = [(1, counted(&[1])), (2, counted(&[2, 3])), (3, counted(&[4]))];
    assert_eq!(host.writes, expected);
    assert_eq!(trio.groups[0].enough(trio.now), 2, "both are expected back");
}

#[test]
fn a_writer_is_alone_only_while_nothing_is_queued_behind_its_entry() {
    let mut trio = Trio::new(CONFIG);
    assert!(!trio.groups[0].has_lone_writer());
    trio.submit(0, 1, 3);
    assert!(trio.groups[0].has_lone_writer());
    trio.submit(0, 2, 1);
    assert!(!trio.groups[0].has_lone_writer());
    trio.pass(CONFIG.entry_delay);
    trio.groups[0].propose(trio.now, [3, 4].map(|writer| (writer, increments(1))));
    assert!(!trio.groups[0].has_lone_writer());
}

#[test]
fn nothing_gathers_beyond_the_delay_and_no_entry_beyond_its_target() {
    let mut trio = Trio::new(Config { entry_target: 1, ..CONFIG });
    trio.away = Some(0);
    (1..=3).for_each(|writer| trio.submit(0, writer, 1));
    trio.pass(CONFIG.entry_delay - MS);
    assert_eq!(trio.groups[0].host.entries, [1]);
    trio.pass(MS);
    assert_eq!(trio.groups[0].host.entries, [1, 1, 1]);
}

#[test]
fn a_batch_of_many_commands_is_split_between_submissions() {
    let mut trio = Trio::new(Config { entry_target: 1 << 20, ..CONFIG });
    trio.submit(0, 1, 1);
    let batch = [(2, 150), (3, 50), (4, 250), (5, 1)];
    trio.groups[0].propose(trio.now, batch.map(|(writer, n)| (writer, increments(n))));
    trio.pass(Duration::ZERO);
    assert_eq!(trio.groups[0].host.entries, [1, 2, 1, 1]);
    assert_eq!(trio.groups[0].host.writes.len(), 5);
}

/// A leader that has applied an entry of 200 commands in this time, and has one command in flight.
fn after_a_full_entry(apply_time: Duration) -> Trio {
    let mut trio = Trio::new(Config { entry_target: 1 << 20, ..CONFIG });
    trio.apply_time = apply_time;
    trio.submit(0, 1, 200);
    trio.pass(Duration::ZERO);
    trio.submit(0, 2, 1);
    trio
}

#[test]
fn only_a_full_entry_of_slow_commands_does_not_wait_for_the_one_in_flight() {
    for (apply_time, entries) in [(MS / 10, &[1, 1][..]), (MS, &[1, 1, 2])] {
        let mut trio = after_a_full_entry(apply_time);
        trio.submit(0, 3, 199);
        assert_eq!(trio.groups[0].host.entries, [1, 1]);
        trio.submit(0, 4, 1);
        assert_eq!(trio.groups[0].host.entries, entries);
    }
}

#[test]
fn commands_proposed_between_two_applied_entries_follow_both() {
    let mut trio = after_a_full_entry(MS);
    trio.submit(0, 3, 200);
    trio.arriving = Some((4, 200));
    trio.pass(Duration::ZERO);
    let counts: Vec<_> = (1..=601).collect();
    let expected = [
        (2, counted(&counts[200..201])),
        (3, counted(&counts[201..401])),
        (4, counted(&counts[401..])),
    ];
    assert_eq!(trio.groups[0].host.writes[1..], expected);
}

#[test]
fn a_client_that_returns_between_two_applied_entries_is_not_awaited_again() {
    let mut trio = Trio::new(Config { entry_target: 1, ..CONFIG });
    trio.groups[0].propose(trio.now, [1, 2].map(|writer| (writer, increments(1))));
    trio.arriving = Some((1, 1));
    trio.pass(Duration::ZERO);
    assert_eq!(trio.arriving, None);
    assert_eq!(trio.groups[0].enough(trio.now), 1);
}

#[test]
fn a_follower_gives_commands_back_and_names_the_leader() {
    let mut trio = Trio::new(CONFIG);
    trio.submit(1, 1, 1);
    let leader = Some(id(0));
    assert_eq!(trio.groups[1].host.writes, [(1, Err(ExecuteError::NoLeader { leader }))]);
}

#[test]
fn only_a_write_whose_place_was_taken_is_refused_and_those_behind_it_are_unknown() {
    let mut trio = Trio::new(Config { entry_delay: Duration::ZERO, ..CONFIG });
    trio.away = Some(0);
    (1..=2).for_each(|writer| trio.submit(0, writer, 1));
    let leader = Some(id(trio.until_another_leads(Some(0))));
    trio.away = None;
    trio.until(|trio| !trio.groups[0].has_proposals());
    let writes = &mut trio.groups[0].host.writes;
    writes.sort_by_key(|(writer, _)| *writer);
    let refused = ExecuteError::NoLeader { leader };
    assert_eq!(*writes, [(1, Err(refused)), (2, Err(ExecuteError::Unknown))]);
}

#[test]
fn an_entry_that_takes_too_long_is_unknown() {
    let mut trio = Trio::new(Config { execute_timeout: 20 * MS, ..CONFIG });
    trio.away = Some(0);
    trio.submit(0, 1, 1);
    trio.pass(19 * MS);
    assert_eq!(trio.groups[0].host.writes, []);
    trio.pass(MS);
    assert_eq!(trio.groups[0].host.writes, [(1, Err(ExecuteError::Unknown))]);
}

#[test]
fn at_the_end_what_is_in_the_log_is_unknown_and_what_is_held_goes_back() {
    let mut trio = Trio::new(CONFIG);
    (1..=2).for_each(|writer| trio.submit(0, writer, 1));
    trio.groups[0].end();
    let back = ExecuteError::NoLeader { leader: None };
    assert_eq!(trio.groups[0].host.writes, [(1, Err(ExecuteError::Unknown)), (2, Err(back))]);
    assert!(trio.groups[0].publish().is_news);
}

#[test]
fn an_old_lease_is_waited_out_by_as_many_as_may_be_held() {
    let (mut trio, leader) = waiting(CONFIG);
    (1..=3).for_each(|writer| trio.submit(leader, writer, 1));
    trio.until(|trio| !trio.groups[leader].has_proposals());
    let expected = [(3, Err(ExecuteError::Overloaded)), (1, counted(&[1])), (2, counted(&[2]))];
    assert_eq!(trio.groups[leader].host.writes, expected);
}

#[test]
fn no_client_waits_for_an_old_lease_longer_than_for_a_leader() {
    let (mut trio, leader) = waiting(Config { leader_wait: 10 * MS, ..CONFIG });
    trio.submit(leader, 1, 1);
    trio.pass(10 * MS);
    let back = ExecuteError::NoLeader { leader: None };
    assert_eq!(trio.groups[leader].host.writes, [(1, Err(back))]);
}

/// Regression: the expired lease remained the next wake-up time, so the Raft thread spun until the
/// term's first entry was applied.
#[test]
fn a_leader_that_does_not_know_the_time_sleeps_when_the_old_lease_is_over() {
    let (mut trio, leader) = waiting(CONFIG);
    trio.submit(leader, 1, 1);
    let over = trio.groups[leader].raft.commits_from().unwrap();
    trio.until(|trio| trio.now.after(MS) >= over);
    // Nothing is applied in this turn.
    let group = &mut trio.groups[leader];
    group.on_time(over);
    group.flush(over);
    assert!(group.has_proposals());
    assert!(group.next_look(over) > Some(over));
}

#[test]
fn a_tick_is_proposed_when_a_deadline_has_come_and_only_then() {
    let mut trio = Trio::new(CONFIG);
    let deadline = trio.groups[0].host.now_ms() + 10;
    trio.groups[0].host.deadline = Some(deadline);
    trio.submit(0, 1, 1);
    let last = trio.groups[0].raft.last_index();
    trio.pass(9 * MS);
    assert_eq!(trio.groups[0].raft.last_index(), last);
    (0..20).for_each(|_| trio.pass(MS));
    assert_eq!(trio.groups[0].raft.last_index(), last.next());
    assert_eq!(trio.groups[0].host.applied_time().now_ms(), deadline);
}

#[test]
fn ticks_for_a_backlog_wait_for_the_sweeps_of_other_groups() {
    for (others, ticks) in [(Duration::ZERO, 19), (35 * MS, 3)] {
        let mut trio = Trio::new(CONFIG);
        trio.groups[0].host.deadline = Some(trio.groups[0].host.now_ms() + 10);
        trio.groups[0].host.backlog = Some(others);
        trio.submit(0, 1, 1);
        let last = trio.groups[0].raft.last_index().get();
        (0..102).for_each(|_| trio.pass(MS));
        assert_eq!(trio.groups[0].raft.last_index().get() - last, ticks);
    }
}

/// Regression: a truncated tick counted as in flight until the log reached its index again.
#[test]
fn a_tick_of_an_earlier_term_blocks_no_later_one() {
    let mut trio = Trio::new(Config { entry_delay: Duration::ZERO, ..CONFIG });
    trio.groups[0].host.deadline = Some(trio.groups[0].host.now_ms() + 10);
    trio.submit(0, 0, 1);
    trio.pass(MS);
    trio.away = Some(0);
    (1..10).for_each(|writer| trio.submit(0, writer, 1));
    let other = trio.until_another_leads(Some(0));
    trio.away = None;
    trio.until(|trio| !trio.groups[0].has_proposals());
    trio.transfer_leadership(other, 0);
    trio.until(|trio| trio.groups[0].host.next_deadline().is_none());
}

#[test]
fn log_is_kept_for_a_follower_that_lags_unless_the_disk_is_full() {
    let mut trio = Trio::new(Config { log_keep: 1_000, ..CONFIG });
    let write = |trio: &mut Trio| {
        trio.submit(0, 1, 1);
        trio.pass(MS);
        trio.groups[0].raft.applied()
    };
    let cut = |trio: &mut Trio, through| trio.groups[0].compact(through).map(|base| base.index);
    let everywhere = write(&mut trio);
    assert_eq!(cut(&mut trio, everywhere), Some(everywhere));
    trio.away = Some(2);
    let missed = write(&mut trio);
    assert_eq!(cut(&mut trio, missed), None);
    trio.groups[0].host.is_disk_full = true;
    assert_eq!(cut(&mut trio, missed), Some(missed));
}

#[test]
fn log_is_kept_for_a_live_follower_that_receives_a_snapshot() {
    let mut trio = Trio::new(CONFIG);
    trio.groups[0].host.data_bytes = 1_000;
    let is_compacted_after_a_write = |trio: &mut Trio| {
        trio.submit(0, 1, 1);
        (0..200).for_each(|_| trio.pass(MS));
        let applied = trio.groups[0].raft.applied();
        trio.groups[0].compact(applied).is_some()
    };
    trio.away = Some(2);
    assert!(is_compacted_after_a_write(&mut trio));
    trio.away = None;
    trio.until(|trio| {
        let followers = trio.groups[0].raft.progress();
        followers.iter().any(|it| it.state == raft::ProgressState::Snapshot)
    });
    assert!(!is_compacted_after_a_write(&mut trio));
    assert!(!is_compacted_after_a_write(&mut trio));
    trio.away = Some(2);
    assert!(is_compacted_after_a_write(&mut trio));
}

#[test]
fn an_old_entry_stays_cached_only_while_a_follower_lacks_it() {
    let mut trio = Trio::new(CONFIG);
    trio.away = Some(2);
    trio.submit(0, 1, 1);
    trio.until(|trio| !trio.groups[0].host.writes.is_empty());
    let index = trio.groups[0].raft.applied();
    trio.until(|trio| trio.groups[1].raft.applied() >= index);
    let start = trio.now;
    let mut is_cached_after = |at: usize, ms: u32| {
        trio.groups[at].age_log_cache(start.after(MS * ms));
        trio.groups[at].raft.cached_entry(index).is_some()
    };
    let times = [1_000, 1_999, 2_000];
    assert_eq!(times.map(|ms| is_cached_after(0, ms)), [true; 3]);
    assert_eq!(times.map(|ms| is_cached_after(1, ms)), [true, true, false]);
}

#[test]
fn a_pause_delays_writes_and_ticks_until_it_expires_or_is_ended_or_the_queue_is_full() {
    let endings: [fn(&mut Trio); 3] = [
        |trio| trio.pass(10 * MS),
        |trio| pause_proposals(&mut trio.groups[0], trio.now),
        |trio| trio.submit(0, 3, 1),
    ];
    for end in endings {
        let mut trio = Trio::new(CONFIG);
        trio.groups[0].host.deadline = Some(trio.groups[0].host.now_ms() + 10);
        trio.submit(0, 1, 1);
        let (last, until) = (trio.groups[0].raft.last_index(), trio.now.after(30 * MS));
        pause_proposals(&mut trio.groups[0], until);
        trio.submit(0, 2, 1);
        (0..20).for_each(|_| trio.pass(MS));
        assert_eq!([trio.groups[0].raft.last_index(), trio.groups[0].raft.applied()], [last; 2]);
        let due = trio.groups[0].next_look(trio.now).unwrap();
        assert!(trio.now < due && due <= until);
        end(&mut trio);
        trio.pass(Duration::ZERO);
        assert_eq!(trio.groups[0].host.writes[..2], [(1, counted(&[1])), (2, counted(&[2]))]);
    }
}
