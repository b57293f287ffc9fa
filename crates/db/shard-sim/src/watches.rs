//! `WATCH` of a missing key: a transaction aborts if the key came and went, and not because other
//! keys of its slot did.

use core::time::Duration;

use kv_core::rollout::Rollout;
use kv_core::{
    Batch, Command, Compare, Deadline, Expiry, Operand, Put, Reply, ReplyError, Transaction,
};

use crate::clients::{name, once};
use crate::coordinator::retry_until_reply;
use crate::{Shared, lock, rest};

/// The number of hash tags, so that the clients share slots.
const TAGS: u64 = 3;

/// The longest pause before the transaction, long enough for the slot to move.
const PAUSE_MAX: Duration = Duration::from_millis(400);

/// The time to live of a key that is left to expire.
const TTL_MS: i64 = 20;

/// Watches one new key after another, until faults stop.
pub(crate) async fn watch(world: Shared, client: usize) {
    lock(&world).busy += 1;
    for round in 0_u64.. {
        if lock(&world).is_calm {
            break;
        }
        let key = format!("{{{}}}watched {client} {round}", round % TAGS);
        if let Err(violation) = check(&world, &key).await {
            lock(&world).violation = Some(format!("watch of {key}: {violation}"));
        }
        lock(&world).summary.writes += 1;
    }
    lock(&world).busy -= 1;
}

async fn check(world: &Shared, key: &str) -> Result<(), String> {
    let mut read = Batch::new();
    read.push(&Compare::watch(key.as_bytes()));
    let reply = retry_until_reply(world, &read).await;
    let Some(state @ Operand::Missing(_)) = Operand::watched(&reply) else {
        return Err(format!("a new key is {reply:?}"));
    };
    let (is_touched, expires, shape, pause) = {
        let prng = &mut lock(world).prng;
        let pause = prng.duration(Duration::ZERO..PAUSE_MAX);
        (prng.chance(1, 2), prng.chance(1, 2), prng.below(4), pause)
    };
    let neighbour = format!("{key} neighbour");
    come_and_go(world, if is_touched { key } else { &neighbour }, expires).await;
    rest(world, pause).await;
    let other = &b"elsewhere"[..];
    let then = match shape {
        0 => Command::Persist { key: neighbour.as_bytes() },
        1 => Command::Persist { key: other },
        2 => Command::Get { key: other },
        _ => Command::Rename { source: other, target: b"nowhere", only_if_absent: false },
    };
    let transaction = Command::Transaction(Box::new(Transaction {
        compares: vec![Compare::unchanged(key.as_bytes(), state)],
        then: vec![then],
        otherwise: Vec::new(),
    }));
    // It changes nothing, so it can be repeated freely.
    let mut batch = Batch::new();
    batch.push(&transaction);
    // Older rules know only the slot's floor, which any removal raises.
    let is_exact = lock(world).rollout == Rollout::NEWEST;
    match retry_until_reply(world, &batch).await {
        Reply::Transaction(done) if done.succeeded && is_touched => Err("it was missed".to_owned()),
        Reply::Transaction(done) if !done.succeeded && !is_touched && is_exact => {
            Err("another key aborted the transaction".to_owned())
        }
        Reply::Transaction(_) | Reply::Error(ReplyError::AnswerNotKept) => Ok(()),
        reply => Err(format!("the transaction returned {reply:?}")),
    }
}

/// Creates a key, and deletes it or lets it expire.
async fn come_and_go(world: &Shared, key: &str, expires: bool) {
    let key = key.as_bytes();
    let expiry = if expires { Expiry::Set(Deadline::After(TTL_MS)) } else { Expiry::Clear };
    let put = Command::Put(Put { expiry, ..Put::new(key, b"v") });
    retry_until_reply(world, &once(name(key, 1, None), put)).await;
    if !expires {
        let delete = Command::Delete { keys: vec![key] };
        retry_until_reply(world, &once(name(key, 2, None), delete)).await;
    }
}
