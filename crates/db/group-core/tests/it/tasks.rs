//! Entries that another thread applies, however long it takes.

use group_core::{ApplyTask, ExecuteError, Host as _, read_system};
use kv_core::{Batch, Command, Reply, Restore, RestoreStep, SystemChange};

use crate::trio::{CONFIG, MS, Trio};

/// A trio in which some nodes have begun to apply a write, which writer 1 waits for.
fn applying(offloads: [bool; 3]) -> Trio {
    let mut trio = Trio::new(CONFIG);
    pass_seconds(&mut trio, 1);
    trio.offloads = offloads;
    trio.submit(0, 1, 1);
    pass_seconds(&mut trio, 1);
    assert_eq!(trio.groups.each_ref().map(ApplyTask::is_running), offloads);
    trio
}

fn pass_seconds(trio: &mut Trio, seconds: u32) {
    (0..seconds * 100).for_each(|_| trio.pass(MS * 10));
}

fn finish(trio: &mut Trio) {
    trio.offloads = [false; 3];
    for (at, mut task) in trio.tasks.drain(..) {
        let group = &mut trio.groups[at];
        while task.step(|| trio.now, |entry, replies| group.host.apply(entry, replies)) == Ok(true)
        {
        }
        task.finish(group, trio.now);
    }
    pass_seconds(trio, 1);
}

#[test]
fn an_entry_that_is_long_everywhere_costs_no_election_and_no_reply() {
    let mut trio = applying([true; 3]);
    let (term, last) = (trio.groups[0].raft.term(), trio.groups[0].raft.last_index());
    (2..=4).for_each(|writer| trio.submit(0, writer, 1));
    trio.groups[0].read(trio.now, [9]);
    pass_seconds(&mut trio, 30);
    let leader = &trio.groups[0];
    assert_eq!((leader.raft.term(), leader.raft.last_index()), (term, last));
    assert_eq!(leader.host.writes, [(4, Err(ExecuteError::Overloaded))]);
    assert!(leader.host.reads.is_empty() && leader.next_look(trio.now) > Some(trio.now));

    finish(&mut trio);
    let done = [1, 2, 3].map(|writer| (writer, Ok(vec![Reply::Integer(writer.into())])));
    assert_eq!(trio.groups[0].host.writes[1..], done);
    assert_eq!(trio.groups[0].host.reads, [(9, Ok(()))]);
}

#[test]
fn a_leader_that_is_stuck_alone_transfers_leadership_and_answers_later() {
    let mut trio = applying([true, false, false]);
    trio.until_another_leads(Some(0));
    finish(&mut trio);
    assert_eq!(trio.groups[0].host.writes, [(1, Ok(vec![Reply::Integer(1)]))]);
}

#[test]
fn no_writer_waits_forever_for_a_stuck_task() {
    let mut trio = applying([true; 3]);
    trio.submit(0, 2, 1);
    pass_seconds(&mut trio, 60);
    finish(&mut trio);
    let writes = &mut trio.groups[0].host.writes;
    writes.sort_by_key(|(writer, _)| *writer);
    assert_eq!(*writes, [(1, Err(ExecuteError::Unknown)), (2, Err(ExecuteError::Overloaded))]);
}

#[test]
fn a_read_of_system_records_passes_a_long_entry_at_every_replica() {
    let mut trio = applying([true; 3]);
    for group in &mut trio.groups {
        group.read(trio.now, [8]);
        read_system(group, trio.now, [9]);
    }
    trio.settle_all();
    assert!(trio.groups.iter().all(|it| it.host.reads == [(9, Ok(()))]));
    finish(&mut trio);
    assert!(trio.groups.iter().all(|it| it.host.reads == [(9, Ok(())), (8, Ok(()))]));
}

/// A trio whose second node has a command behind a long entry, and a read of system records.
fn reading_behind(command: &Command<'_>) -> Trio {
    let (mut trio, mut batch) = (applying([false, true, false]), Batch::new());
    batch.push(command);
    trio.groups[0].propose(trio.now, [(2, batch)]);
    trio.until(|trio| trio.groups[0].host.writes.len() == 2);
    read_system(&mut trio.groups[1], trio.now, [9]);
    pass_seconds(&mut trio, 1);
    trio
}

#[test]
fn a_change_of_system_records_behind_a_long_entry_is_published_once() {
    let writes = vec![(&b"name"[..], Some(&b"value"[..]))];
    let change = SystemChange { expected: Vec::new(), writes };
    let mut trio = reading_behind(&Command::System(Box::new(change)));
    read_system(&mut trio.groups[1], trio.now, [10]);
    trio.settle_all();
    assert_eq!(trio.groups[1].host.reads, [(9, Ok(())), (10, Ok(()))]);
    assert_eq!(trio.groups[1].host.published, [trio.groups[0].raft.applied()]);
}

#[test]
fn a_read_of_system_records_waits_for_a_restore_behind_a_long_entry() {
    let mut trio = reading_behind(&Command::Restore(Restore { id: 1, step: RestoreStep::Abandon }));
    assert_eq!(trio.groups[1].host.reads, []);
    finish(&mut trio);
    assert_eq!(trio.groups[1].host.reads, [(9, Ok(()))]);
}

#[test]
fn a_partitioned_leader_confirms_no_read_of_system_records() {
    let mut trio = applying([true, false, false]);
    trio.away = Some(0);
    trio.until_another_leads(Some(0));
    read_system(&mut trio.groups[0], trio.now, [9]);
    pass_seconds(&mut trio, 2);
    assert!(matches!(trio.groups[0].host.reads[..], [(9, Err(_))]));
}
