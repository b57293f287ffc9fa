//! A pipeline of single-key commands: one batch per group, and retries only of what was refused.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};

use futures_util::FutureExt as _;
use kv_core::{Batch, Command, Reply, ReplyError};
use shard_core::{Coordinator, Known, Order, Router, route};
use stdx::GroupId;

use crate::shared::{Failure, KEYS, three_groups};

/// The group of each command of the pipeline.
const PIPELINE: [usize; 6] = [3, 1, 2, 3, 1, 3];

/// Answers an increment with its amount, which is its position in the pipeline.
struct Cluster {
    known: Arc<Known>,
    /// Overrides the first reply of group 3.
    trouble: Mutex<Option<Result<Vec<Reply>, Failure>>>,
    /// The group and the amounts of each batch.
    asked: Mutex<Vec<(u64, Vec<i64>)>>,
    observed: AtomicUsize,
}

impl Cluster {
    fn new(trouble: Option<Result<Vec<Reply>, Failure>>) -> Self {
        Self {
            known: three_groups(),
            trouble: Mutex::new(trouble),
            asked: Mutex::default(),
            observed: AtomicUsize::new(0),
        }
    }

    /// Runs the pipeline, and then these commands.
    fn run(&self, last: &[Command<'_>]) -> Vec<Reply> {
        let mut batch = Batch::new();
        for (by, group) in (0..).zip(PIPELINE) {
            let key = KEYS[group - 1];
            batch.push(&Command::Increment { key, by });
        }
        for command in last {
            batch.push(command);
        }
        let replies = route(self, &batch, Order::PerKey).now_or_never().unwrap();
        assert_eq!(self.observed.load(Ordering::Relaxed), batch.len());
        replies.unwrap()
    }

    /// The batches after the first one of each group.
    fn retries(&self) -> Vec<(u64, Vec<i64>)> {
        let asked = self.asked.lock().unwrap();
        let first = [(1, vec![1, 4]), (2, vec![2]), (3, vec![0, 3, 5])];
        assert_eq!(asked[..3], first);
        asked[3..].to_vec()
    }
}

impl Coordinator for Cluster {
    type Error = Failure;
    type Patience = ();

    const UNKNOWN: Failure = Failure::Unknown;

    fn holder(&self, slot: u16, _: usize) -> GroupId {
        self.known.configuration.holder(slot)
    }

    async fn ask(&self, group: GroupId, batch: Batch) -> Result<Vec<Reply>, Failure> {
        let amounts = || {
            batch.each().map(|(command, _)| match command {
                Command::Increment { by, .. } => Some(by),
                _ => None,
            })
        };
        let asked = (group.get(), amounts().flatten().collect());
        self.asked.lock().unwrap().push(asked);
        let replies = amounts().map(|by| by.map_or(Reply::Ok, Reply::Integer));
        let trouble = self.trouble.lock().unwrap().take_if(|_| group.get() == 3);
        trouble.unwrap_or_else(|| Ok(replies.collect()))
    }

    fn tell(&self, _: u16, _: Batch) {}

    fn patience(&self) {}

    async fn wait(&self, (): &mut ()) -> bool {
        true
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

    fn observe(&self, _: &Command<'_>) {
        self.observed.fetch_add(1, Ordering::Relaxed);
    }
}

fn in_order() -> Vec<Reply> {
    (0..6).map(Reply::Integer).collect()
}

#[test]
fn each_group_gets_one_batch_and_the_replies_keep_their_order() {
    let cluster = Cluster::new(None);
    assert_eq!(cluster.run(&[]), in_order());
    assert_eq!(cluster.retries(), []);
}

#[test]
fn a_command_with_several_keys_causes_no_repetition() {
    let (cluster, keys) = (Cluster::new(None), vec![KEYS[0], b"{b}other"]);
    let replies = cluster.run(&[Command::Delete { keys }]);
    assert_eq!(replies, [in_order(), vec![Reply::Ok]].concat());
    assert_eq!(cluster.retries(), []);
}

#[test]
fn only_refused_commands_are_retried() {
    for refusal in [ReplyError::Held, ReplyError::Elsewhere] {
        let cluster = Cluster::new(Some(Ok(vec![Reply::Error(refusal); 3])));
        assert_eq!(cluster.run(&[]), in_order());
        assert_eq!(cluster.retries(), [(3, vec![0, 3, 5])]);
    }
}

#[test]
fn a_failed_group_is_not_asked_again_and_the_others_keep_their_replies() {
    for (failure, error) in
        [(Failure::Unknown, ReplyError::Undecided), (Failure::NoLeader, ReplyError::NotReached)]
    {
        let (cluster, mut expected) = (Cluster::new(Some(Err(failure))), in_order());
        for nth in [0, 3, 5] {
            expected[nth] = Reply::Error(error);
        }
        assert_eq!(cluster.run(&[]), expected);
        assert_eq!(cluster.retries(), []);
    }
}
