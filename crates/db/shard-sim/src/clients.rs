//! Clients of single keys.

use core::time::Duration;

use bytes::Bytes;
use kv_core::{
    AppendReturning, Batch, Command, Once, Put, Reply, ReplyError, RequestName, hash_slot,
};
use sim::linear::{Call, Operation, Outcome};

use crate::world::World;
use crate::{Shared, lock, rest, turn};

/// The number of counters, each in a slot of its own.
const COUNTED: usize = 8;

/// Keys that clients share.
const KEYS_SHARED: u64 = 10;

/// The longest think time of a client of shared keys. It bounds the search for a linearization.
const THINK_TIME_MAX: Duration = Duration::from_millis(100);

/// Longer than a run.
const KEPT_MS: u64 = 1_000_000;

/// Increments counters until faults stop. Each client has its own keys, so it can predict every
/// reply.
pub(crate) async fn count(world: Shared, client: usize) {
    let clients = {
        let mut world = lock(&world);
        world.busy += 1;
        world.settings.counters
    };
    for nth in 0_usize.. {
        if lock(&world).is_calm {
            break;
        }
        let number = client + clients * (nth % COUNTED.div_ceil(clients));
        let key = format!("count-{number}");
        // One session per key, so that each saved reply replaces the previous one.
        let session = format!("{client} {key}");
        let done = lock(&world).sums.get(&key).copied().unwrap_or(0);
        let name = name(session.as_bytes(), done.unsigned_abs() + 1, None);
        let command = Command::Increment { key: key.as_bytes(), by: 1 };
        let called = lock(&world).now;
        let (reply, _) = ask(&world, hash_slot(key.as_bytes()), &once(name, command)).await;
        let mut world = lock(&world);
        world.summary.writes += 1;
        let expected = done + 1;
        world.sums.insert(key.clone(), expected);
        let returned = || match &reply {
            Reply::Integer(value) => value.to_string(),
            other => format!("{other:?}"),
        };
        world.record_operation(called, || {
            let request = format!("increment {key}");
            [format!("client {}", client + 1), request, returned()]
        });
        if reply != Reply::Integer(expected) {
            let returned = returned();
            world.violation = Some(format!("increment {expected} of {key} returned {returned}"));
        }
    }
    lock(&world).busy -= 1;
}

/// Reads and writes shared keys until faults stop, and records the history.
pub(crate) async fn share(world: Shared, client: usize) {
    lock(&world).busy += 1;
    let (mut session, mut previous) = (format!("sharer {client}"), None);
    for sequence in 1_u64.. {
        let thought = lock(&world).prng.duration(Duration::ZERO..THINK_TIME_MAX);
        rest(&world, thought).await;
        let (key, operation, called) = {
            let mut world = lock(&world);
            if world.is_calm {
                break;
            }
            let (key, operation) = draw(&mut world, client, sequence);
            (key, operation, world.now)
        };
        let slot = hash_slot(&key);
        let command = match &operation {
            Operation::Put(value) => Command::Put(Put::new(&key, value)),
            Operation::Append(value) => {
                Command::Append { key: &key, value, returning: AppendReturning::NewLength }
            }
            _ => Command::Get { key: &key },
        };
        let is_read = command.is_read();
        let name = name(session.as_bytes(), sequence, previous);
        let (reply, copies) = ask(&world, slot, &once(name, command)).await;
        if copies > 1 {
            // A duplicate may still be in flight, so its saved reply must stay.
            (session, previous) = (format!("sharer {client} from {sequence}"), None);
        } else if !is_read {
            previous = Some(slot);
        }
        let outcome = match reply {
            Reply::Value(value) => Outcome::Found(value),
            _ => Outcome::Done,
        };
        let mut world = lock(&world);
        world.summary.writes += u64::from(!is_read);
        let returned = world.now;
        let client = client as u64;
        world.history.push(key, Call { client, operation, outcome, called, returned });
    }
    lock(&world).busy -= 1;
}

fn draw(world: &mut World, client: usize, sequence: u64) -> (Bytes, Operation) {
    let key = format!("shared-{}", world.prng.below(KEYS_SHARED));
    let value = Bytes::from(format!("{client}.{sequence} "));
    let operation = match world.prng.below(10) {
        0..4 => Operation::Get,
        4..7 => Operation::Append(value),
        _ => Operation::Put(value),
    };
    (key.into(), operation)
}

pub(crate) const fn name(bytes: &[u8], sequence: u64, previous: Option<u16>) -> RequestName<'_> {
    RequestName { bytes, sequence, previous, keep_ms: KEPT_MS }
}

pub(crate) fn once(name: RequestName<'_>, command: Command<'_>) -> Batch {
    let mut batch = Batch::new();
    batch.push(&Command::Once(Box::new(Once { name, command })));
    batch
}

/// Retries through random servers until the slot's group replies. Also returns how many copies of
/// the request may have been delivered.
pub(crate) async fn ask(world: &Shared, slot: u16, batch: &Batch) -> (Reply, usize) {
    let mut copies = 0;
    for attempt in 0_usize.. {
        turn().await;
        let mut world = lock(world);
        let server = world.random_server();
        let group = world.cached(server).at(attempt).holder(slot);
        let Some(mut replies) = world.ask(server, group, batch) else {
            copies += 1;
            continue;
        };
        match replies.pop() {
            None | Some(Reply::Error(ReplyError::Elsewhere | ReplyError::Held)) => {}
            Some(reply) => return (reply, copies + 1),
        }
    }
    unreachable!("the loop has no end")
}
