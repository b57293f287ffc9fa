//! Enqueues take effect after the earlier stores of their pipeline, in few requests.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use futures_util::FutureExt as _;
use kv_core::collections::{Call, Op};
use kv_core::database::qualify;
use kv_core::{Batch, Command, Put, Reply, ReplyError};
use shard_core::{Coordinator, Known, Order, Router, route};
use stdx::{GroupId, Prng};

use crate::shared::{Failure, three_groups};

const HELD: Reply = Reply::Error(ReplyError::Held);

/// The backoffs until the deadline.
const WAITS_MAX: usize = 50;

#[derive(Default)]
struct State {
    /// The number of further requests during which each key is refused.
    locked: BTreeMap<Bytes, usize>,
    /// The encoded commands, in the order in which they ran.
    executed: Vec<Bytes>,
    requests: usize,
    waits: usize,
}

/// Answers each command with its encoding.
struct Cluster(Arc<Known>, Mutex<State>);

impl Coordinator for Cluster {
    type Error = Failure;
    type Patience = ();

    const UNKNOWN: Failure = Failure::Unknown;

    fn holder(&self, slot: u16, _: usize) -> GroupId {
        self.0.configuration.holder(slot)
    }

    async fn ask(&self, _: GroupId, batch: Batch) -> Result<Vec<Reply>, Failure> {
        let (mut state, mut replies) = (self.1.lock().unwrap(), Vec::new());
        for (command, encoded) in batch.each() {
            if state.locked.get(command.first_key().unwrap()).is_some_and(|it| *it > 0) {
                replies.push(HELD);
            } else {
                state.executed.push(Bytes::copy_from_slice(encoded));
                replies.push(Reply::Value(state.executed.last().cloned()));
            }
        }
        state.locked.values_mut().for_each(|it| *it = it.saturating_sub(1));
        state.requests += 1;
        Ok(replies)
    }

    fn tell(&self, _: u16, _: Batch) {}

    fn patience(&self) {}

    async fn wait(&self, (): &mut ()) -> bool {
        let mut state = self.1.lock().unwrap();
        state.waits += 1;
        state.waits < WAITS_MAX
    }

    fn unique(&self) -> [u8; 16] {
        [0; 16]
    }

    fn known(&self) -> Option<Arc<Known>> {
        Some(Arc::clone(&self.0))
    }
}

impl Router for Cluster {
    fn slot_of_cursor(&self, _: u64) -> u16 {
        unreachable!("nothing scans")
    }

    fn observe(&self, _: &Command<'_>) {}
}

/// Commands with these names and keys. Their other arguments are their position, so that all differ.
fn pipeline(commands: &[(&str, &str)]) -> Batch {
    let mut batch = Batch::new();
    for (nth, &(name, key)) in commands.iter().enumerate() {
        let position = nth.to_string();
        let (key, value) = (key.as_bytes(), position.as_bytes());
        batch.push(&match name {
            "set" => Command::Put(Put::new(key, value)),
            _ => Command::Call(Call::new(Op::named(name), [key, value, value], 0)),
        });
    }
    batch
}

fn run(known: &Arc<Known>, batch: &Batch, locked: &[(&'static str, usize)]) -> (Vec<Reply>, State) {
    let locked = locked.iter().map(|&(key, requests)| (Bytes::from(key), requests)).collect();
    let cluster = Cluster(Arc::clone(known), Mutex::new(State { locked, ..State::default() }));
    let replies = route(&cluster, batch, Order::PerKey).now_or_never().unwrap().unwrap();
    (replies, cluster.1.into_inner().unwrap())
}

#[test]
fn random_pipelines_keep_the_order_of_each_key_and_of_stores_before_enqueues() {
    let names = ["set", "hset", "lpush", "zadd", "sadd", "ltrim", "lrange"];
    let (stores, enqueues) = (&names[..2], &names[2..5]);
    let (known, keys) = (three_groups(), ["a", "b", "c", "{a}2", "{b}2", "{c}2"]);
    for seed in 0..2_000 {
        let mut prng = Prng::from_seed(seed);
        // It spans groups.
        let mut commands = vec![("ltrim", "a"), ("ltrim", "b")];
        for _ in 0..prng.index(12) {
            commands.push((names[prng.index(names.len())], keys[prng.index(keys.len())]));
        }
        let locked = keys.map(|key| (key, prng.index(2) * prng.index(8)));
        let batch = pipeline(&commands);
        let (replies, state) = run(&known, &batch, &locked);
        assert_eq!((replies.len(), state.executed.len()), (batch.len(), batch.len()));
        let mut times = Vec::new();
        for ((_, encoded), reply) in batch.each().zip(replies) {
            assert_eq!(reply, Reply::Value(Some(Bytes::copy_from_slice(encoded))), "seed {seed}");
            times.push(state.executed.iter().position(|it| it[..] == *encoded).unwrap());
        }
        for (nth, (name, key)) in commands.iter().enumerate() {
            for (earlier, time) in commands[..nth].iter().zip(&times) {
                let waits = enqueues.contains(name) && !key.contains('{');
                if earlier.1 == *key || stores.contains(&earlier.0) && waits {
                    assert!(*time < times[nth], "seed {seed}: {commands:?} ran at {times:?}");
                }
            }
        }
    }
}

#[test]
fn only_stores_and_enqueues_in_several_groups_need_a_second_round() {
    let known = three_groups();
    let requests = |job: &[(&str, &str)]| {
        let (_, state) = run(&known, &pipeline(&job.repeat(1_000)), &[]);
        assert_eq!((state.executed.len(), state.waits), (1_000 * job.len(), 0));
        state.requests
    };
    assert_eq!(requests(&[("hset", "a"), ("set", "b")]), 2);
    assert_eq!(requests(&[("lpush", "a"), ("ltrim", "a"), ("zadd", "b"), ("zrem", "b")]), 2);
    assert_eq!(requests(&[("hset", "{a}2"), ("lpush", "a")]), 1);
    assert_eq!(requests(&[("hset", "{a}2"), ("lpush", "a"), ("ltrim", "a"), ("set", "b")]), 3);
}

#[test]
fn only_a_hash_tag_of_the_client_exempts_an_enqueue_in_another_database() {
    for (name, executed) in [("b", 0), ("{b}2", 1)] {
        let (mut batch, key) = (pipeline(&[("hset", "a")]), qualify(1, name.as_bytes()));
        batch.push(&Command::Call(Call::new(Op::named("lpush"), [&key[..], &b"job"[..]], 0)));
        let (_, state) = run(&three_groups(), &batch, &[("a", usize::MAX)]);
        assert_eq!(state.executed.len(), executed, "{name}");
    }
}

#[test]
fn commands_with_one_hash_tag_keep_their_order() {
    let batch = pipeline(&[("set", "b"), ("lpush", "{a}1"), ("set", "{a}2")]);
    let (_, state) = run(&three_groups(), &batch, &[]);
    let times = batch.each().map(|(_, sent)| state.executed.iter().position(|it| it[..] == *sent));
    assert!(times.skip(1).map(Option::unwrap).is_sorted());
}

#[test]
fn an_enqueue_is_refused_with_a_store_that_stays_locked() {
    let batch = pipeline(&[("hset", "a"), ("lpush", "b")]);
    let (replies, state) = run(&three_groups(), &batch, &[("a", usize::MAX)]);
    assert_eq!(replies, [HELD, HELD]);
    assert!(state.executed.is_empty());
}
