//! The requests that a pipeline needs in strict order, and its replies after a failure.

use std::sync::{Arc, Mutex};

use bytes::Bytes;
use futures_util::FutureExt as _;
use kv_core::{Batch, Command, Reply, ReplyError, TransactionReply};
use shard_core::{Coordinator, Known, Order, Router, route};
use stdx::GroupId;

use crate::shared::{Failure, KEYS, three_groups};

/// Stands for the group of a shared transaction.
const SHARED: u64 = 0;

const HELD: Reply = Reply::Error(ReplyError::Held);

#[derive(Clone, Copy, PartialEq)]
enum Fault {
    /// The key of group 2 stays locked.
    Locked,
    /// A shared transaction has an unknown outcome.
    Unknown,
    /// Group 2 has no leader.
    Unavailable,
    /// Every chain breaks at its second command, and a step may be retried once.
    Contended,
}

/// Answers each command with its key.
struct Cluster {
    known: Arc<Known>,
    fault: Option<Fault>,
    /// The group and the number of commands of each request.
    asked: Mutex<Vec<(u64, usize)>>,
}

impl Cluster {
    fn answer(&self, command: &Command<'_>) -> Reply {
        match (command, self.fault) {
            (Command::Chain { .. }, _) => Reply::Ok,
            (_, Some(Fault::Locked)) if command.first_key() == Some(KEYS[1]) => HELD,
            (Command::Transaction(it), _) => Reply::Transaction(Box::new(TransactionReply {
                succeeded: true,
                replies: it.then.iter().map(|it| self.answer(it)).collect(),
            })),
            _ => echo(command),
        }
    }
}

impl Coordinator for Cluster {
    type Error = Failure;
    type Patience = bool;

    const UNKNOWN: Failure = Failure::Unknown;

    fn holder(&self, slot: u16, _: usize) -> GroupId {
        self.known.configuration.holder(slot)
    }

    async fn ask(&self, group: GroupId, batch: Batch) -> Result<Vec<Reply>, Failure> {
        self.asked.lock().unwrap().push((group.get(), batch.len()));
        if self.fault == Some(Fault::Unavailable) && [SHARED, 2].contains(&group.get()) {
            return Err(Failure::NoLeader);
        }
        let mut replies = Vec::from_iter(batch.each().map(|(command, _)| self.answer(&command)));
        if self.fault == Some(Fault::Contended) {
            replies.iter_mut().skip(2).for_each(|it| *it = HELD);
        }
        Ok(replies)
    }

    fn tell(&self, _: u16, _: Batch) {}

    fn patience(&self) -> bool {
        self.fault == Some(Fault::Contended)
    }

    async fn wait(&self, may_retry: &mut bool) -> bool {
        core::mem::take(may_retry)
    }

    fn unique(&self) -> [u8; 16] {
        [0; 16]
    }

    fn known(&self) -> Option<Arc<Known>> {
        Some(Arc::clone(&self.known))
    }
}

impl Router for Cluster {
    fn slot_of_cursor(&self, _: u64) -> u16 {
        unreachable!("nothing scans")
    }

    fn observe(&self, _: &Command<'_>) {}

    fn may_chain(&self) -> bool {
        true
    }

    async fn share(&self, writes: &Batch) -> Option<Result<Vec<Reply>, Failure>> {
        let outcome = self.ask(GroupId::new(SHARED), writes.clone()).await;
        Some(if self.fault == Some(Fault::Unknown) { Err(Failure::Unknown) } else { outcome })
    }
}

fn run(commands: &[Command<'_>], fault: Option<Fault>) -> (Vec<Reply>, Vec<(u64, usize)>) {
    let cluster = Cluster { known: three_groups(), fault, asked: Mutex::default() };
    let mut batch = Batch::new();
    commands.iter().for_each(|command| batch.push(command));
    let replies = route(&cluster, &batch, Order::Strict).now_or_never().unwrap().unwrap();
    (replies, cluster.asked.into_inner().unwrap())
}

/// The requests of a pipeline that succeeds.
fn requests(commands: &[Command<'_>], fault: Option<Fault>) -> Vec<(u64, usize)> {
    let (replies, asked) = run(commands, fault);
    assert_eq!(replies, commands.iter().map(echo).collect::<Vec<_>>());
    asked
}

fn echo(command: &Command<'_>) -> Reply {
    Reply::Value(command.first_key().map(Bytes::copy_from_slice))
}

fn read(nth: usize) -> Command<'static> {
    Command::Get { key: KEYS[nth % KEYS.len()] }
}

fn write(nth: usize) -> Command<'static> {
    Command::Increment { key: KEYS[nth % KEYS.len()], by: 1 }
}

#[test]
fn only_consecutive_commands_of_one_group_share_a_request() {
    let neighbour = Command::Get { key: b"{b}other" };
    let commands = [write(0), read(0), write(0), neighbour, read(1), write(1), read(0)];
    assert_eq!(requests(&commands, None), [(1, 1), (2, 2), (1, 1)]);
}

#[test]
fn a_pipeline_within_one_group_is_one_chain() {
    let keys = vec![KEYS[0], b"{b}other"];
    let commands = [read(0), write(0), Command::Delete { keys }, read(0)];
    assert_eq!(requests(&commands, None), [(1, 1 + commands.len())]);
}

#[test]
fn each_break_of_a_chain_has_its_own_timeout_and_the_rest_is_chained_again() {
    let asked = requests(&[0; 5].map(write), Some(Fault::Contended));
    assert_eq!(asked, [(1, 1 + 5), (1, 1), (1, 1 + 3), (1, 1), (1, 1 + 1)]);
}

#[test]
fn commands_behind_a_locked_key_do_not_run_and_report_the_lock() {
    let (replies, asked) = run(&[write(0), read(1), write(1), read(2)], Some(Fault::Locked));
    assert_eq!(replies, [echo(&write(0)), HELD, HELD, HELD]);
    assert_eq!(asked, [(1, 1), (2, 2)]);
}

#[test]
fn writes_before_a_read_share_a_transaction_whose_failure_ends_the_pipeline() {
    let commands: Vec<_> = (0..9).map(write).chain([read(0)]).collect();
    assert_eq!(requests(&commands, None), [(SHARED, 9), (1, 1)]);

    let mut expected = vec![Reply::Error(ReplyError::Undecided); 9];
    expected.push(Reply::Error(ReplyError::NotReached));
    assert_eq!(run(&commands, Some(Fault::Unknown)), (expected, vec![(SHARED, 9)]));
}

#[test]
fn an_unavailable_group_fails_only_its_own_commands_and_is_asked_once() {
    let commands: Vec<_> = (0..9).map(write).chain([read(0)]).collect();
    let (replies, asked) = run(&commands, Some(Fault::Unavailable));
    for (command, reply) in commands.iter().zip(replies) {
        let is_lost = command.first_key() == Some(KEYS[1]);
        assert_eq!(
            reply,
            if is_lost { Reply::Error(ReplyError::NotReached) } else { echo(command) }
        );
    }
    let groups: Vec<_> = asked.iter().map(|it| it.0).collect();
    assert_eq!(groups, [SHARED, 1, 2, 3, 1, 3, 1, 3, 1]);
}

#[test]
fn consecutive_reads_of_one_group_share_a_snapshot() {
    let neighbour = Command::Get { key: b"{b}other" };
    let commands = [read(0), neighbour.clone(), read(0), neighbour, write(1)];
    assert_eq!(requests(&commands, None), [(1, 1), (2, 1)]);
}
