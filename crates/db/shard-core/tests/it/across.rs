//! Cross-shard commands give the same result as in one group, also when retried after a failure at
//! any step.

use std::pin::pin;
use std::sync::Mutex;
use std::task::{Context, Poll, Waker};

use bytes::BytesMut;
use kv_core::batch::{PayloadHeader, Rules};
use kv_core::collections::{Call, Op};
use kv_core::{
    Batch, Command, Compare, Deadline, Expiry, Fence, Fenced, Kind, LockCommand, MapTable, Once,
    Put, Reply, ReplyError, RequestName, Stamp, StateMachine, Transaction,
};
use shard_core::{Coordinator, end_part, is_moving, run_across};
use stdx::GroupId;

#[derive(Default)]
struct Group(StateMachine, MapTable, IdleMs);

/// How long the group has been idle.
type IdleMs = u64;

impl Group {
    fn run(&mut self, commands: &Batch) -> Vec<Reply> {
        let (mut entry, mut replies) = (BytesMut::new(), Vec::new());
        // Reads are not logged, so they do not advance the group's time.
        let is_read = commands.each().all(|(command, _)| command.is_read());
        let now_ms = 1_000 + if is_read { 0 } else { self.2 };
        let stamp = Stamp { now_ms, calendar_ahead_ms: None };
        PayloadHeader { rules: Rules::NEWEST, stamp }.encode(&mut entry);
        entry.extend_from_slice(commands.bytes());
        let applied = self.0.apply_entry(&mut self.1, &entry, Some(&mut replies));
        applied.expect("it was encoded here");
        replies
    }

    /// What users see: keys, values and deadlines.
    fn records(&self) -> impl Iterator<Item = (Vec<u8>, Vec<u8>, u64)> {
        let records = self.1.0.iter().filter(|(_, (meta, _))| meta.kind != Kind::Answer);
        records.map(|(key, (meta, value))| (key.clone(), value.clone(), meta.expires_ms))
    }
}

#[derive(Default)]
struct State {
    groups: [Group; 2],
    asked: usize,
    /// Requests whose replies are lost. Only the first of them is delivered.
    lost: std::ops::Range<usize>,
    /// A request that is not executed, and gets this reply.
    put_off: Option<(usize, Reply)>,
    is_parallel: bool,
}

/// `b` and `c` are in the first group, `a` and `d` in the second.
#[derive(Default)]
struct Two(Mutex<State>);

impl Two {
    fn state(&self) -> std::sync::MutexGuard<'_, State> {
        self.0.lock().expect("no holder panics")
    }
}

impl Coordinator for Two {
    type Error = ();
    type Patience = u8;

    const UNKNOWN: () = ();

    fn holder(&self, slot: u16, _: usize) -> GroupId {
        GroupId::new(1 + u64::from(slot / 8_192))
    }

    async fn ask(&self, group: GroupId, commands: Batch) -> Result<Vec<Reply>, ()> {
        let mut state = self.state();
        state.asked += 1;
        if let Some((_, reply)) = state.put_off.clone().filter(|it| it.0 == state.asked) {
            return Ok(vec![reply]);
        }
        let is_lost = state.lost.contains(&state.asked);
        if is_lost && state.asked > state.lost.start {
            return Err(());
        }
        let replies = state.groups[usize::from(group.get() == 2)].run(&commands);
        if is_lost { Err(()) } else { Ok(replies) }
    }

    fn tell(&self, slot: u16, commands: Batch) {
        let _outcome = now(self.ask(self.holder(slot, 0), commands));
    }

    fn patience(&self) -> u8 {
        3
    }

    async fn wait(&self, attempts: &mut u8) -> bool {
        *attempts -= 1;
        *attempts > 0
    }

    fn parallel_parts_max(&self) -> usize {
        if self.state().is_parallel { 2 } else { 0 }
    }

    fn unique(&self) -> [u8; 16] {
        (self.state().asked as u128).to_le_bytes()
    }

    fn date_ms(&self) -> u64 {
        1_000 + self.state().groups[0].2
    }
}

pub(crate) fn now<T>(future: impl Future<Output = T>) -> T {
    match pin!(future).poll(&mut Context::from_waker(Waker::noop())) {
        Poll::Ready(outcome) => outcome,
        Poll::Pending => unreachable!("nothing waits here"),
    }
}

pub(crate) fn batch(command: &Command<'_>) -> Batch {
    let mut batch = Batch::new();
    batch.push(command);
    batch
}

/// The same records and the same lock, in one group and in two.
fn both() -> (Group, Two) {
    let (mut one, two) = (Group::default(), Two::default());
    let expiry = Expiry::Set(Deadline::After(5_000));
    for (group, command) in [
        (1, Command::Put(Put { expiry, ..Put::new(b"a", b"1") })),
        (0, Command::Put(Put::new(b"b", b"2"))),
        (
            0,
            Command::Lock(LockCommand::Acquire {
                name: b"lock",
                owner: b"me",
                ttl_ms: 9_000,
                wait_ms: 0,
            }),
        ),
    ] {
        one.run(&batch(&command));
        two.state().groups[group].run(&batch(&command));
    }
    (one, two)
}

fn commands() -> Vec<Command<'static>> {
    let count = |key| Command::Increment { key, by: 1 };
    let if_exists = |key| {
        Command::Transaction(Box::new(Transaction {
            compares: vec![Compare::exists(key), Compare::exists(b"a")],
            then: vec![count(b"a"), count(b"b"), Command::Get { key: b"a" }],
            otherwise: vec![count(b"d"), count(b"c")],
        }))
    };
    let mut commands =
        vec![if_exists(b"b"), if_exists(b"c"), Command::Delete { keys: vec![b"a", b"b", b"c"] }];
    for flag in [false, true] {
        for (source, target) in [(b"a", b"b"), (b"a", b"c"), (b"b", b"d"), (b"c", b"d")] {
            commands.push(Command::Rename { source, target, only_if_absent: flag });
            commands.push(Command::MultiPut {
                pairs: vec![(source, b"8"), (target, b"9")],
                only_if_none_exists: flag,
            });
        }
    }
    for token in [1, 7] {
        let fence = Fence { name: b"lock", token };
        commands.push(Command::Fenced(Box::new(Fenced { fence, command: count(b"a") })));
    }
    commands
}

fn named(command: Command<'_>) -> Command<'_> {
    let name = RequestName { bytes: b"token", sequence: 0, previous: None, keep_ms: 9_000 };
    Command::Once(Box::new(Once { name, command }))
}

/// Each request at which a failure may begin, with and without parallel commits.
fn failures(questions: std::ops::Range<usize>) -> impl Iterator<Item = (usize, bool)> {
    questions.flat_map(|question| [(question, false), (question, true)])
}

#[track_caller]
fn assert_same(mut one: Group, two: &Two, command: &Command<'_>) {
    let expected = one.run(&batch(command)).pop();
    assert_eq!(now(run_across(two, command, 0)).ok(), expected, "{command:?}");
    let mut records: Vec<_> = two.state().groups.iter().flat_map(Group::records).collect();
    records.sort();
    assert_eq!(records, one.records().collect::<Vec<_>>(), "{command:?}");
}

#[test]
fn a_lost_answer_changes_nothing_and_no_decision_is_left_behind() {
    for (command, (lost, is_parallel)) in
        commands().iter().flat_map(|it| failures(0..9).map(move |failure| (it, failure)))
    {
        let (one, two) = both();
        two.state().is_parallel = is_parallel;
        two.state().lost = lost..lost + 1;
        assert_same(one, &two, command);
        let state = two.state();
        let mut keys = state.groups.iter().flat_map(|group| group.1.0.keys());
        assert!(!keys.any(|key| String::from_utf8_lossy(key).contains("decided")), "{command:?}");
    }
}

#[test]
fn a_request_retried_after_its_node_died_is_answered_and_ran_once() {
    for command in commands().into_iter().map(named) {
        for (death, is_parallel) in failures(1..10) {
            let (one, two) = both();
            two.state().is_parallel = is_parallel;
            two.state().lost = death..usize::MAX;
            let _lost_reply = now(run_across(&two, &command, 0));
            two.state().lost = 0..0;
            for (at, group) in [(0, 1), (1, 2)] {
                let parts = two.state().groups[at].0.parts_since(u64::MAX);
                for part in parts {
                    assert_eq!(now(end_part(&two, GroupId::new(group), &part)), Ok(()));
                }
            }
            assert_same(one, &two, &command);
        }
    }
}

#[test]
fn keys_that_others_hold_are_worth_another_attempt() {
    let (_, two) = both();
    let command = Command::Delete { keys: vec![b"a", b"b"] };
    two.state().lost = 1..usize::MAX;
    // No commit was proposed, so the outcome is known although the groups do not answer.
    let not_run = Ok(Reply::Error(ReplyError::NotReached));
    assert_eq!(now(run_across(&two, &command, 0)), not_run);
    two.state().lost = 0..0;
    assert!(now(run_across(&two, &command, 0)).is_ok_and(|reply| is_moving(&reply)));
    assert_eq!(now(run_across(&two, &Command::Count, 0)), Ok(Reply::Error(ReplyError::Held)));
}

#[test]
fn keys_that_are_held_and_slots_that_have_left_are_asked_for_again() {
    let command = Command::Delete { keys: vec![b"a", b"b"] };
    // Two prepares, one decision, two commits.
    for put_off in [
        (2, Reply::Error(ReplyError::Held)),
        (3, Reply::Error(ReplyError::Elsewhere)),
        (4, Reply::Nil),
    ] {
        let (one, two) = both();
        two.state().put_off = Some(put_off);
        assert_same(one, &two, &command);
    }
}

fn rename(source: &'static [u8], target: &'static [u8]) -> Command<'static> {
    Command::Rename { source, target, only_if_absent: false }
}

fn transaction(then: Vec<Command<'_>>) -> Command<'_> {
    Command::Transaction(Box::new(Transaction { then, ..Transaction::default() }))
}

#[test]
fn a_collection_that_stays_in_its_slot_needs_no_executor() {
    let push = Command::Call(Call::new(Op::named("rpush"), [&b"d"[..], b"x"], 0));
    let fenced = Command::Fenced(Box::new(Fenced {
        fence: Fence { name: b"lock", token: 1 },
        command: rename(b"d", b"{d}new"),
    }));
    for command in [fenced, transaction(vec![push.clone(), rename(b"a", b"b")])] {
        let (mut one, two) = both();
        one.run(&batch(&push));
        two.state().groups[1].run(&batch(&push));
        assert_same(one, &two, &command);
    }
}

#[test]
fn renames_that_move_too_many_bytes_are_left_to_the_executor() {
    let (_, two) = both();
    two.state().groups[1].run(&batch(&Command::Put(Put::new(b"a", &vec![0; 1 << 20]))));
    let renames = [rename(b"a", b"b"), rename(b"b", b"a")].into_iter().cycle();
    let reply = now(run_across(&two, &transaction(renames.take(60_000).collect()), 0));
    assert_eq!(reply, Ok(Reply::Error(ReplyError::AcrossGroups)));
}

#[test]
fn a_key_that_changed_after_it_was_read_is_renamed_by_another_attempt() {
    let command = Command::Rename { source: b"b", target: b"d", only_if_absent: false };
    let (one, two) = both();
    // After the two reads, a prepare's compare fails.
    two.state().put_off = Some((3, Reply::Integer(0)));
    assert!(now(run_across(&two, &command, 0)).is_ok_and(|reply| is_moving(&reply)));
    assert_same(one, &two, &command);
}

#[test]
fn deadlines_before_a_rename_are_exact_after_the_groups_were_idle() {
    let (source, target) = (b"a", b"b");
    let deadlines = [Deadline::At(2_000), Deadline::At(9_000), Deadline::After(700)];
    for (key, deadline) in
        [source, target].into_iter().flat_map(|key| deadlines.map(|it| (key, it)))
    {
        for only_if_absent in [false, true] {
            let (mut one, two) = both();
            one.2 = 3_000;
            for group in &mut two.state().groups {
                group.2 = 3_000;
            }
            let expire =
                Command::Expire { key, deadline, condition: kv_core::ExpireCondition::Always };
            let then = vec![expire, Command::Rename { source, target, only_if_absent }];
            let transaction = Transaction { then, ..Transaction::default() };
            assert_same(one, &two, &Command::Transaction(Box::new(transaction)));
        }
    }
}

#[test]
fn a_reserved_key_fails_the_whole_command() {
    let reserved = b"\x00\xff\xc1\x9e\x5d\xf8\x13\xa7\xe4\x00{b}x";
    let mut commands = vec![Command::Delete { keys: vec![b"a", reserved] }];
    for flag in [false, true] {
        commands.push(Command::Rename { source: b"a", target: reserved, only_if_absent: flag });
        commands.push(Command::MultiPut {
            pairs: vec![(b"d", b"1"), (reserved, b"2")],
            only_if_none_exists: flag,
        });
    }
    for command in commands {
        let transaction = Transaction { then: vec![command.clone()], ..Transaction::default() };
        for command in [command, Command::Transaction(Box::new(transaction))] {
            let (one, two) = both();
            assert_same(one, &two, &command);
        }
    }
}

#[test]
fn a_large_reply_is_freed_once_delivered_unless_a_retry_may_collect_it() {
    let then = vec![Command::Get { key: b"a" }, Command::Increment { key: b"b", by: 1 }];
    let plain = Command::Transaction(Box::new(Transaction { then, ..Transaction::default() }));
    for (command, is_freed) in [(plain.clone(), true), (named(plain), false)] {
        for (lost, is_parallel) in failures(0..5) {
            let (mut one, two) = both();
            let put = batch(&Command::Put(Put::new(b"a", &[b'v'; 10_000])));
            one.run(&put);
            two.state().groups[1].run(&put);
            two.state().is_parallel = is_parallel;
            two.state().lost = lost..lost + 1;
            assert_same(one, &two, &command);
            let (_, bytes) = kv_core::Table::answers(&two.state().groups[1].1);
            assert_eq!(bytes < 200, is_freed, "{bytes} bytes");
        }
    }
}
