//! Keeps `FLUSHDB` and `SWAPDB` from stalling the cluster.
//!
//! From feature level 11 the state machine does that itself. Below, each is one log entry that
//! visits every key. So beyond [`ATOMIC_KEYS_MAX`] keys, `FLUSHDB` deletes in batches, and whatever
//! must be atomic is refused. So is a `SWAPDB` whose strings would not fit the memory.

use std::collections::BTreeSet;

use bytes::Bytes;
use kv_core::database::{Counts, qualify_pattern, split};
use kv_core::limits::CREATED_BYTES_MAX;
use kv_core::{Batch, Command, DatabaseCommand, Reply, ReplyError, StringCommand, Transaction};
use kv_node::api::{Database, Feature};

use crate::error::{CommandError, FromNode as _};
use crate::limits;
use crate::query::read;

/// The most keys, in all databases together, that one log entry may visit.
const ATOMIC_KEYS_MAX: i64 = 50_000;

/// A command is refused while many earlier ones have records left to move. The router retries for
/// some seconds, and is asked this many times.
const ATTEMPTS_MAX: usize = 120;

/// The keys that one step of a scan examines.
const SCAN_STEP_KEYS: u64 = 4_096;

const TOO_MANY_KEYS: CommandError = CommandError::fixed(
    "ERR SWAPDB, and FLUSHDB in a transaction or with a token, are limited to 50,000 keys in all \
     databases together; nothing was written",
);

const TOO_MANY_BYTES: CommandError =
    CommandError::fixed("ERR SWAPDB is limited to 1 GiB of strings; nothing was written");

/// The strings whose lengths one read asks for. It may have to fetch them from disk.
const MEASURED_KEYS_MAX: usize = 64;

/// Refuses a transaction whose `FLUSHDB` or `SWAPDB` would take too long.
pub(crate) async fn check_transaction(
    database: &Database,
    commands: &Batch,
) -> Result<(), CommandError> {
    if database.supports(Feature::Level11) {
        return Ok(());
    }
    check_keys(database, commands).await?;
    check_bytes(database, commands).await
}

/// Refuses swaps whose strings exceed what a log entry may create: all of them are rewritten, and
/// stay in memory until it ends.
async fn check_bytes(database: &Database, commands: &Batch) -> Result<(), CommandError> {
    // The databases whose present keys are swapped, and those that are flushed before that.
    let (mut swapped, mut flushed) = (BTreeSet::new(), BTreeSet::new());
    for (mut command, _) in commands.each() {
        match *command.unwrapped() {
            Command::Clear => break,
            Command::Database(DatabaseCommand::Flush(number)) => flushed.extend([number]),
            Command::Database(DatabaseCommand::Swap(a, b)) if a != b => {
                swapped.extend([a, b].into_iter().filter(|it| !flushed.contains(it)));
            }
            _ => {}
        }
    }
    let mut bytes = 0;
    for number in swapped {
        let mut cursor = (count(database, Some(number)).await? > 0).then_some(0);
        while let Some(from) = cursor {
            let (next, keys) = scan(database, number, from).await?;
            for keys in keys.chunks(MEASURED_KEYS_MAX) {
                bytes += string_bytes(database, keys).await?;
                if bytes > CREATED_BYTES_MAX {
                    return Err(TOO_MANY_BYTES);
                }
            }
            cursor = Some(next).filter(|it| *it != 0);
        }
    }
    Ok(())
}

/// The total length of the strings among some keys.
async fn string_bytes(database: &Database, keys: &[Bytes]) -> Result<usize, CommandError> {
    let lengths = keys.iter().map(|key| Command::String(StringCommand::Length { key }));
    let lengths = Command::Transaction(Box::new(Transaction {
        then: lengths.collect(),
        ..Transaction::default()
    }));
    let length = |reply: &Reply| match reply {
        Reply::Integer(length) => usize::try_from(*length).ok(),
        _ => None,
    };
    match read(database, &lengths).await? {
        Reply::Transaction(done) => Ok(done.replies.iter().filter_map(length).sum()),
        Reply::Error(error) => Err(CommandError::of_reply(error, "swapdb")),
        _ => Err(CommandError::NO_REPLY),
    }
}

async fn check_keys(database: &Database, commands: &Batch) -> Result<(), CommandError> {
    let changes = i64::try_from(changes_in(commands).len()).unwrap_or(i64::MAX);
    if count(database, None).await?.saturating_mul(changes) <= ATOMIC_KEYS_MAX {
        return Ok(());
    }
    let mut counts = Counts::default();
    for (number, keys) in (0..).zip(&mut counts) {
        *keys = count(database, Some(number)).await?.unsigned_abs();
    }
    match visited_keys(counts, commands) > ATOMIC_KEYS_MAX.unsigned_abs() {
        true => Err(TOO_MANY_KEYS),
        false => Ok(()),
    }
}

/// The keys that the linear commands of a transaction visit together, given the keys of each
/// database before it. Of the keys that it creates, only the first in a database is counted.
fn visited_keys(mut counts: Counts, commands: &Batch) -> u64 {
    let mut visited = 0;
    for (mut command, _) in commands.each() {
        let total = counts.iter().sum::<u64>();
        let is_linear = match command.unwrapped() {
            Command::Database(DatabaseCommand::Flush(number)) => {
                let keys = core::mem::take(&mut counts[usize::from(*number)]);
                keys > 0 && keys < total
            }
            Command::Database(DatabaseCommand::Swap(a, b)) => {
                let (a, b) = (usize::from(*a), usize::from(*b));
                counts.swap(a, b);
                a != b && counts[a] + counts[b] > 0
            }
            Command::Clear => {
                counts = Counts::default();
                false
            }
            other if other.is_read_only() => false,
            other => {
                other.for_each_key(&mut |key| {
                    let keys = &mut counts[usize::from(split(key).0)];
                    *keys = (*keys).max(1);
                });
                false
            }
        };
        visited += if is_linear { total } else { 0 };
    }
    visited
}

/// Takes a batch of one command. Runs or refuses it if it is too slow for one log entry; otherwise
/// returns `None`, and the caller runs it.
pub(crate) async fn run_if_large(
    database: &Database,
    batch: &Batch,
) -> Result<Option<Reply>, CommandError> {
    let Some((command, has_token)) = changes_in(batch).pop() else {
        return Ok(None);
    };
    if database.supports(Feature::Level11) {
        for _ in 1..ATTEMPTS_MAX {
            let mut replies =
                database.execute(batch.clone()).await.map_err(CommandError::of_execute)?;
            if replies != [Reply::Error(ReplyError::Held)] {
                return replies.pop().ok_or(CommandError::NO_REPLY).map(Some);
            }
        }
        return Ok(None);
    }
    if !is_too_slow(database, command).await? {
        return check_bytes(database, batch).await.map(|()| None);
    }
    let (DatabaseCommand::Flush(number), false) = (command, has_token) else {
        return Err(TOO_MANY_KEYS);
    };
    let mut cursor = 0;
    loop {
        // Every other error would promise that nothing was deleted.
        let step = flush_step(database, number, cursor).await;
        cursor = step.map_err(|_| CommandError::UNKNOWN)?;
        if cursor == 0 {
            return Ok(Some(Reply::Ok));
        }
    }
}

/// The commands on databases in a batch, each with whether it has a token.
fn changes_in(batch: &Batch) -> Vec<(DatabaseCommand, bool)> {
    let changes = batch.each().filter_map(|(mut command, _)| {
        let has_token = !matches!(command, Command::Database(_));
        match command.unwrapped() {
            Command::Database(change) => Some((*change, has_token)),
            _ => None,
        }
    });
    changes.collect()
}

async fn is_too_slow(database: &Database, command: DatabaseCommand) -> Result<bool, CommandError> {
    let (first, second) = match command {
        DatabaseCommand::Flush(number) => (number, None),
        DatabaseCommand::Swap(a, b) if a != b => (a, Some(b)),
        _ => return Ok(false),
    };
    let total = count(database, None).await?;
    if total <= ATOMIC_KEYS_MAX {
        return Ok(false);
    }
    let keys = count(database, Some(first)).await?;
    Ok(match second {
        // Flushing the only database that has keys takes constant time.
        None => keys > 0 && keys < total,
        Some(_) => keys > 0 || count(database, second).await? > 0,
    })
}

/// Counts the keys of one database, or of all.
async fn count(database: &Database, number: Option<u8>) -> Result<i64, CommandError> {
    let command = number.map_or(Command::Count, |it| Command::Database(DatabaseCommand::Count(it)));
    match read(database, &command).await? {
        Reply::Integer(count) => Ok(count),
        Reply::Error(error) => Err(CommandError::of_reply(error, "dbsize")),
        _ => Err(CommandError::NO_REPLY),
    }
}

/// One step of a scan of a database: the next cursor and the keys.
async fn scan(
    database: &Database,
    number: u8,
    cursor: u64,
) -> Result<(u64, Vec<Bytes>), CommandError> {
    let scan =
        Command::Scan { cursor, count: SCAN_STEP_KEYS, pattern: &qualify_pattern(number, b"*") };
    let done = match read(database, &scan).await? {
        Reply::Transaction(done) => done,
        Reply::Error(error) => return Err(CommandError::of_reply(error, "scan")),
        _ => return Err(CommandError::NO_REPLY),
    };
    let [Reply::Version(next), Reply::Listing(page)] = &done.replies[..] else {
        return Err(CommandError::NO_REPLY);
    };
    let keys = page.items.iter().map(|it| it.key.clone());
    Ok((*next, keys.filter(|key| split(key).0 == number).collect()))
}

/// Deletes the keys that one step of a scan finds, and returns the next cursor.
async fn flush_step(database: &Database, number: u8, cursor: u64) -> Result<u64, CommandError> {
    let (next, keys) = scan(database, number, cursor).await?;
    for batch in deletions(&keys) {
        let replies = database.execute(batch).await;
        let replies = replies.map_err(CommandError::of_execute)?;
        if replies.iter().any(|it| matches!(it, Reply::Error(_))) {
            return Err(CommandError::UNKNOWN);
        }
    }
    Ok(next)
}

/// One command per key, so that none spans groups.
fn deletions(keys: &[Bytes]) -> Vec<Batch> {
    let (mut batches, mut batch) = (Vec::new(), Batch::new());
    for key in keys {
        let keys = vec![&key[..]];
        batch.push(&Command::Delete { keys });
        if batch.len() == limits::BATCH_COMMANDS_MAX
            || batch.bytes().len() >= limits::BATCH_BYTES_AIM
        {
            batches.push(core::mem::take(&mut batch));
        }
    }
    batches.extend((!batch.is_empty()).then_some(batch));
    batches
}
