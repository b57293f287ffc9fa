//! Lazy flushes and swaps that overlap, beside writes, staged large strings and slot migrations.
//!
//! One client writes, and records each state of a model. The others read all keys at once, and must
//! see one of the states that existed during their read.

use std::sync::{Arc, Mutex};

use kv_core::database::{Qualified, qualify};
use kv_core::limits::VALUE_BYTES_MAX;
use kv_core::rollout::Rollout;
use kv_core::{Command, DatabaseCommand, Put, Reply, ReplyError, StringCommand, Transaction};
use stdx::Prng;

use crate::clients::{name, once};
use crate::coordinator::retry_until_reply;
use crate::queues::containers::batch_of;
use crate::runs::{TRANSACTION_FAULT_DURATION, without_counters};
use crate::{Planted, ShardScenario, Shared, lock, rest};

const DATABASES: [u8; 3] = [0, 1, 2];

/// The first is a large string. Two share a slot.
const NAMES: [&str; 8] = ["large", "a", "{a}1", "b", "c", "d", "e", "f"];

/// The bytes at the end of a large string that a write replaces: three staged pieces.
const TAIL_BYTES: usize = 5_000;

/// By database and name, the byte that a value repeats.
type State = [[Option<u8>; NAMES.len()]; DATABASES.len()];

/// Only the write of the last state may be in flight.
type History = Arc<Mutex<Vec<State>>>;

/// Runs a seed. Returns the most flushes and swaps that have overlapped in a group.
///
/// # Errors
///
/// The first violated invariant.
pub fn run_databases(seed: u64, planted: Option<Planted>) -> Result<usize, String> {
    let mut story = without_counters(seed, planted);
    add_clients(&mut story);
    story.run(TRANSACTION_FAULT_DURATION)?;
    story.end()?;
    Ok(lock(&story.shared()).groups.values().map(|it| it.remap_depth_max).max().unwrap_or(0))
}

/// Adds the writer and a reader.
pub(crate) fn add_clients(story: &mut ShardScenario) {
    let (world, history) = (story.shared(), Arc::new(Mutex::new(vec![State::default()])));
    lock(&world).rollout = Rollout::NEWEST;
    lock(&world).staged_chunks = Some(0);
    for writes in [true, false] {
        story.add_client(|world| client(world, Arc::clone(&history), writes));
    }
}

async fn client(world: Shared, history: History, writes: bool) {
    lock(&world).busy += 1;
    let mut prng = Prng::from_seed(lock(&world).prng.next_u64());
    let mut outcome = Ok(());
    while outcome.is_ok() && !lock(&world).is_calm {
        if writes {
            outcome = write(&world, &history, &mut prng).await;
        } else {
            rest(&world, core::time::Duration::from_millis(prng.below(200))).await;
        }
        if outcome.is_ok() && (!writes || prng.chance(1, 2)) {
            outcome = read(&world, &history, usize::from(!writes)).await;
        }
    }
    if let Err(violation) = outcome {
        lock(&world).violation = Some(violation);
    }
    lock(&world).busy -= 1;
}

/// Runs a command or a transaction exactly once.
async fn write(world: &Shared, history: &History, prng: &mut Prng) -> Result<(), String> {
    let (keys, token) = (keys(), prng.next_u64().to_le_bytes());
    let mut state = *states(history).last().expect("it begins with a state");
    let (value, mut then) = (vec![token[0]; TAIL_BYTES], Vec::new());
    for _ in 0..=prng.below(4) {
        let [(first, a), (second, b)] =
            [(); 2].map(|()| prng.index(DATABASES.len())).map(|at| (DATABASES[at], at));
        let at = 1 + prng.index(NAMES.len() - 1);
        then.push(match prng.below(10) {
            0 => {
                state[a] = Default::default();
                Command::Database(DatabaseCommand::Flush(first))
            }
            1..4 => {
                state.swap(a, b);
                Command::Database(DatabaseCommand::Swap(first, second))
            }
            4 => {
                state[a][at] = None;
                Command::Delete { keys: vec![&keys[a][at][..]] }
            }
            5 => {
                state[a][0] = Some(value[0]);
                let (key, offset) = (&keys[a][0][..], start(0));
                Command::String(StringCommand::WriteLarge { key, offset, value: &value })
            }
            6 | 7 => {
                state[a][at] = Some(value[0]);
                Command::Put(Put::new(&keys[a][at], &value[..1]))
            }
            _ => {
                state[a][1..].fill(Some(value[0]));
                let pairs = keys[a][1..].iter().map(|key| (&key[..], &value[..1])).collect();
                Command::MultiPut { pairs, only_if_none_exists: false }
            }
        });
    }
    states(history).push(state);
    let command = if then.len() == 1 { then.remove(0) } else { transaction(then) };
    let batch = once(name(&token, 0, None), command);
    loop {
        match retry_until_reply(world, &batch).await {
            Reply::Error(ReplyError::NotReached) => {}
            Reply::Error(error) if error != ReplyError::AnswerNotKept => {
                return Err(format!("the write of {state:?} failed: {error}"));
            }
            _ => return Ok(()),
        }
    }
}

/// Reads and counts all keys, while this many writes are in flight.
async fn read(world: &Shared, history: &History, in_flight: usize) -> Result<(), String> {
    let (keys, mut reads) = (keys(), Vec::new());
    for (database, keys) in DATABASES.into_iter().zip(&keys) {
        reads.push(Command::Database(DatabaseCommand::Count(database)));
        reads.extend(keys.iter().enumerate().map(|(at, key)| {
            Command::String(StringCommand::Range { key, start: start(at), end: -1 })
        }));
    }
    let first = states(history).len().saturating_sub(1 + in_flight);
    let reply = retry_until_reply(world, &batch_of(&transaction(reads))).await;
    let possible = &states(history)[first..];
    match reply {
        Reply::Transaction(done) if possible.iter().any(|it| replies(it) == done.replies) => Ok(()),
        Reply::Error(ReplyError::NotReached) => Ok(()),
        reply => Err(format!("none of {possible:?} explains {reply:?}")),
    }
}

fn replies(state: &State) -> Vec<Reply> {
    let mut replies = Vec::new();
    for values in state {
        replies.push(Reply::Integer(values.iter().map(|it| i64::from(it.is_some())).sum()));
        replies.extend(values.iter().enumerate().map(|(at, byte)| {
            Reply::Value(Some(byte.as_slice().repeat(if at == 0 { TAIL_BYTES } else { 1 }).into()))
        }));
    }
    replies
}

/// The offset of the written bytes in the value of a name.
const fn start(name: usize) -> i64 {
    if name == 0 { (VALUE_BYTES_MAX as u64).cast_signed() } else { 0 }
}

fn keys() -> [[Qualified; NAMES.len()]; DATABASES.len()] {
    DATABASES.map(|database| NAMES.map(|name| qualify(database, name.as_bytes())))
}

fn states(history: &History) -> std::sync::MutexGuard<'_, Vec<State>> {
    history.lock().expect("no task panics")
}

fn transaction(then: Vec<Command<'_>>) -> Command<'_> {
    Command::Transaction(Box::new(Transaction { then, ..Transaction::default() }))
}
