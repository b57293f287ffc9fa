//! Keyspace-wide commands beside cross-shard transactions and slot migrations.
//!
//! The keyspace is empty, or holds [`TOKENS`] keys with the same value. One client replaces all of
//! them in a transaction that starts with `Clear`; others rename them. Every count and every
//! listing must show such a state.

use core::time::Duration;

use kv_core::{Batch, Command, ListQuery, Put, Reply, ReplyError, Transaction};

use crate::clients::{name, once};
use crate::coordinator::{Router, retry_until_reply};
use crate::{Shared, lock, rest};

const TOKENS: usize = 6;

/// The names that tokens move between.
const NAMES: u64 = 12;

/// The longest pauses of the three kinds of client.
const REFILL_PAUSE: Duration = Duration::from_millis(900);
const RENAME_PAUSE: Duration = Duration::from_millis(60);
const INSPECT_PAUSE: Duration = Duration::from_millis(100);

fn token(number: u64) -> String {
    format!("token-{number}")
}

fn transaction(then: Vec<Command<'_>>) -> Command<'_> {
    Command::Transaction(Box::new(Transaction { then, ..Transaction::default() }))
}

fn batch_of(command: &Command<'_>) -> Batch {
    let mut batch = Batch::new();
    batch.push(command);
    batch
}

/// Pauses for up to `longest`. Returns false once faults have stopped.
async fn pause(world: &Shared, longest: Duration) -> bool {
    let duration = lock(world).prng.duration(Duration::ZERO..longest);
    rest(world, duration).await;
    !lock(world).is_calm
}

/// Replaces all tokens under an idempotency key, and counts them in the same transaction.
pub(crate) async fn refill(world: Shared) {
    lock(&world).busy += 1;
    let keys: Vec<_> = (0..TOKENS as u64).map(token).collect();
    for generation in 1_u64.. {
        let value = generation.to_string();
        let puts = keys.iter().map(|key| Put::new(key.as_bytes(), value.as_bytes()));
        let commands = [Command::Clear].into_iter().chain(puts.map(Command::Put));
        let commands = commands.chain([Command::Count]).collect();
        let batch = once(name(b"refill", generation, None), transaction(commands));
        match retry_until_reply(&world, &batch).await {
            Reply::Transaction(done) if done.replies.last().is_some_and(is_whole) => {}
            Reply::Error(ReplyError::AnswerNotKept) => {}
            reply => lock(&world).violation = Some(format!("refill {generation}: {reply:?}")),
        }
        lock(&world).summary.writes += 1;
        if !pause(&world, REFILL_PAUSE).await {
            break;
        }
    }
    lock(&world).busy -= 1;
}

pub(crate) async fn rename(world: Shared) {
    lock(&world).busy += 1;
    while pause(&world, RENAME_PAUSE).await {
        let [source, target] = [(); 2].map(|()| token(lock(&world).prng.below(NAMES)));
        let batch = batch_of(&Command::Rename {
            source: source.as_bytes(),
            target: target.as_bytes(),
            only_if_absent: true,
        });
        // Every outcome keeps the invariant.
        drop(Router::anywhere(&world).run(&batch).await);
    }
    lock(&world).busy -= 1;
}

pub(crate) async fn inspect(world: Shared) {
    lock(&world).busy += 1;
    let list = Command::List(ListQuery::new(b"token-", None, 100));
    let reads = [list.clone(), Command::Count, transaction(vec![list, Command::Count])];
    while pause(&world, INSPECT_PAUSE).await {
        let read = &reads[lock(&world).prng.index(reads.len())];
        let reply = retry_until_reply(&world, &batch_of(read)).await;
        if !is_whole(&reply) {
            lock(&world).violation = Some(format!("{read:?} returned {reply:?}"));
        }
    }
    lock(&world).busy -= 1;
}

fn is_whole(reply: &Reply) -> bool {
    match reply {
        Reply::Integer(count) => usize::try_from(*count).is_ok_and(|it| it == 0 || it == TOKENS),
        Reply::Listing(page) => {
            let is_uniform = page.items.iter().all(|it| it.value == page.items[0].value);
            is_uniform && [0, TOKENS].contains(&page.items.len())
        }
        Reply::Transaction(done) => done.replies.iter().all(is_whole),
        _ => false,
    }
}
