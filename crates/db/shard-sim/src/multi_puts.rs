//! Cross-shard `MSET`s and `MULTI`s that share transactions, within a pipeline and between clients.
//!
//! Each one writes keys of its own, so a later read shows whether it took effect. Some also write a
//! key that all clients contend for.

use core::time::Duration;

use kv_core::{Batch, Command, Reply, ReplyError, Transaction};
use shard_core::{Order, route, route_shared};

use crate::coordinator::{Router, retry_until_reply};
use crate::{Lost, Shared, lock, rest};

/// The keys of one command, beside the contended ones.
const KEYS: usize = 3;

/// The most batches in one transaction, and commands in one batch.
const BATCHES_MAX: usize = 2;
const COMMANDS_MAX: usize = 2;

/// The longest pause between two transactions. It bounds the number of keys: simulated migrations
/// move two in an entry, and must end soon after the faults do.
const PAUSE_MAX: Duration = Duration::from_millis(400);

const CONTENDED: [&str; 2] = ["contended-a", "contended-b"];

/// Writes until faults stop, and then checks every command.
pub(crate) async fn write(world: Shared, client: usize) {
    lock(&world).busy += 1;
    let mut replies = Vec::new();
    while !lock(&world).is_calm {
        let pause = lock(&world).prng.duration(Duration::ZERO..PAUSE_MAX);
        rest(&world, pause).await;
        let (mut batches, mut nth) = (Vec::new(), replies.len());
        let count = 1 + lock(&world).prng.index(BATCHES_MAX);
        for _ in 0..count {
            let (mut batch, prng) = (Batch::new(), &mut lock(&world).prng);
            for _ in 0..=prng.index(COMMANDS_MAX) {
                let mut keys = keys_of(client, nth);
                keys.extend(CONTENDED.map(str::to_owned).into_iter().filter(|_| prng.chance(1, 8)));
                batch.push(&write_of(&keys, nth));
                nth += 1;
            }
            batches.push(batch);
        }
        replies.extend(send(&Router::anywhere(&world), &batches).await);
    }
    let all: Vec<_> = (0..replies.len()).flat_map(|nth| keys_of(client, nth)).collect();
    let found = exist(&world, &all).await;
    for (nth, (reply, found)) in replies.iter().zip(found.chunks(KEYS)).enumerate() {
        let is_right = match reply {
            Reply::Ok => nth.is_multiple_of(2) && !found.contains(&false),
            Reply::Transaction(done) => {
                let sum = Reply::Integer(i64::try_from(nth).unwrap_or(0));
                done.replies.starts_with(&vec![sum; KEYS]) && !found.contains(&false)
            }
            Reply::Error(ReplyError::Undecided) => found.iter().all(|it| *it == found[0]),
            _ => !found.contains(&true),
        };
        let mut world = lock(&world);
        world.summary.across += u64::from(!matches!(reply, Reply::Error(_)));
        if !is_right {
            let why = format!("MSET {nth} of client {client} got {reply:?}, and wrote {found:?}");
            world.violation = Some(why);
        }
    }
    lock(&world).busy -= 1;
}

/// Every other write is a transaction, whose replies show that they are its own.
fn write_of(keys: &[String], nth: usize) -> Command<'_> {
    let (keys, by) = (keys.iter().map(String::as_bytes), i64::try_from(nth).unwrap_or(0));
    if nth.is_multiple_of(2) {
        let pairs = keys.map(|key| (key, &b"1"[..])).collect();
        return Command::MultiPut { pairs, only_if_none_exists: false };
    }
    let then = keys.map(|key| Command::Increment { key, by }).collect();
    Command::Transaction(Box::new(Transaction { then, ..Transaction::default() }))
}

fn keys_of(client: usize, nth: usize) -> Vec<String> {
    (0..KEYS).map(|key| format!("{key}-of-{client}-{nth}")).collect()
}

/// Sends batches as a node does. Returns one reply per command.
async fn send(router: &Router, batches: &[Batch]) -> Vec<Reply> {
    let unknown = |batch: &Batch| vec![Reply::Error(ReplyError::Undecided); batch.len()];
    match route_shared(router, batches).await {
        Ok(Some(replies)) => replies.concat(),
        Err(Lost) => batches.iter().flat_map(unknown).collect(),
        Ok(None) => {
            let mut replies = Vec::new();
            for batch in batches {
                let outcome = route(router, batch, Order::PerKey).await;
                replies.extend(outcome.unwrap_or_else(|Lost| unknown(batch)));
            }
            replies
        }
    }
}

async fn exist(world: &Shared, keys: &[String]) -> Vec<bool> {
    let reads = keys.iter().map(|key| Command::Get { key: key.as_bytes() });
    let mut batch = Batch::new();
    batch.push(&Command::Transaction(Box::new(Transaction {
        then: reads.collect(),
        ..Transaction::default()
    })));
    match retry_until_reply(world, &batch).await {
        Reply::Transaction(done) => {
            done.replies.iter().map(|reply| *reply != Reply::Value(None)).collect()
        }
        reply => {
            lock(world).violation = Some(format!("a read returned {reply:?}"));
            Vec::new()
        }
    }
}
