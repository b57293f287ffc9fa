//! Keyspace-wide reads in a sharded cluster: `SCAN`, `KEYS`, `RANDOMKEY` and their kin.

use std::time::Instant;

use bytes::Bytes;
use engine::{cursor_of_slot, slot_of_cursor};
use kv_core::limits::KEY_BYTES_MAX;
use kv_core::{
    Batch, Command as Look, Reply, SLOT_COUNT, ShardRead, SlotSet, glob_match, hash_slot,
};
use kv_node::accounts::Known;
use kv_node::node::{Feature, Handle};
use resp::{Encoder, parse_i64};

use super::{Connection, check};
use crate::commands::keys::{Scan, cluster_slot};
use crate::error::CommandError;
use crate::limits::REPLY_BYTES_MAX;
use crate::random;
use crate::session::Door;

/// Keys that one question to a group looks at.
const STEP: usize = 10_000;

const NO_REPLY: CommandError = CommandError::fixed("ERR internal error: no reply");

/// What such a read answers.
enum Answer {
    Page(u64, Vec<Bytes>),
    Keys(Vec<Bytes>),
    Key(Option<Bytes>),
    Count(usize),
}

impl Connection {
    /// Runs the read that the input begins with.
    pub(super) async fn read_everywhere(&mut self) {
        let Ok(Some(request)) = self.decoder.decode(&self.input[self.done..]) else {
            return;
        };
        let words: Vec<Vec<u8>> = request.iter().map(<[u8]>::to_vec).collect();
        let command = check(&self.door, &request);
        self.done += request.consumed();
        // It was admitted a moment ago.
        let Ok(command) = command else { return };
        self.count(command);
        match answer(&self.door, self.pass.user(), command.spec.name, &words).await {
            Ok(answer) => self.write_answer(&answer),
            Err(error) => self.refuse(error),
        }
    }

    fn write_answer(&mut self, answer: &Answer) {
        let mut out = Encoder::new(&mut self.output, self.protocol);
        let keys = match answer {
            Answer::Count(count) => return out.count(*count),
            Answer::Key(key) => return out.optional_bulk(key.as_deref()),
            Answer::Keys(keys) => keys,
            Answer::Page(cursor, keys) => {
                out.array(2);
                out.bulk(cursor.to_string().as_bytes());
                keys
            }
        };
        out.array(keys.len());
        keys.iter().for_each(|key| out.bulk(key));
    }
}

async fn answer(
    door: &Door,
    user: Option<&Known>,
    name: &str,
    words: &[Vec<u8>],
) -> Result<Answer, CommandError> {
    let is_listable = door.handle.admission().permissions().listable(user, name);
    let sees_all = user.is_some_and(Known::is_unrestricted);
    Ok(match name {
        "dbsize" => Answer::Count(count_led(door).await?),
        "scan" => {
            let scan = Scan::parse(&words[1], words[2..].iter().map(|word| &**word))?;
            let pattern = scan.pattern.unwrap_or_default();
            let (cursor, mut keys) = scan_step(door, scan.cursor, scan.count, pattern).await?;
            keys.retain(|key| scan.matches(key) && is_listable(key));
            Answer::Page(cursor, keys)
        }
        "keys" => {
            let mut keys = matching(door, &words[1]).await?;
            keys.retain(|key| is_listable(key));
            if keys.iter().map(|key| key.len() + 16).sum::<usize>() > REPLY_BYTES_MAX {
                return Err(CommandError::REPLY_TOO_LARGE);
            }
            Answer::Keys(keys)
        }
        "randomkey" => {
            let slots = shown_slots(door);
            let start = random::below(usize::from(SLOT_COUNT));
            let start = cursor_of_slot(u16::try_from(start).unwrap_or(0));
            for from in [start, 0] {
                let mut cursor = from;
                loop {
                    let count = if sees_all { 1 } else { STEP };
                    let (next, mut keys) = step(&door.handle, &slots, cursor, count, b"").await?;
                    keys.retain(|key| is_listable(key));
                    if !keys.is_empty() {
                        let key = keys[random::below(keys.len())].clone();
                        return Ok(Answer::Key(Some(key)));
                    }
                    cursor = next;
                    if cursor == 0 {
                        break;
                    }
                }
            }
            Answer::Key(None)
        }
        "cluster|countkeysinslot" => {
            let keys = keys_in(&door.handle, cluster_slot(&words[2])?, usize::MAX).await?;
            Answer::Count(keys.len())
        }
        "cluster|getkeysinslot" => {
            let count = parse_i64(&words[3]).and_then(|count| usize::try_from(count).ok());
            let count = count.ok_or(CommandError::fixed("ERR Invalid number of keys"))?;
            let candidates = if sees_all { count } else { usize::MAX };
            let mut keys = keys_in(&door.handle, cluster_slot(&words[2])?, candidates).await?;
            keys.retain(|key| is_listable(key));
            keys.truncate(count);
            Answer::Keys(keys)
        }
        name => {
            return Err(CommandError::new(format!(
                "ERR '{name}' looks at all keys at one moment, which are in several groups"
            )));
        }
    })
}

/// All slots, or only those that this node leads if cluster clients ask every node.
fn shown_slots(door: &Door) -> SlotSet {
    if door.shows_leaders {
        door.handle.monitor().led_slots()
    } else {
        SlotSet::all()
    }
}

/// Runs a keyspace-wide read on one snapshot of [`shown_slots`].
async fn snapshot(door: &Door, read: Look<'_>, name: &str) -> Result<Reply, CommandError> {
    let mut batch = Batch::new();
    batch.push(&Look::Read(Box::new(ShardRead {
        slots: shown_slots(door),
        reads: vec![read],
        ..ShardRead::default()
    })));
    let replies = door.handle.database().execute(batch).await;
    let reply = match replies.map_err(CommandError::of_execute)?.pop() {
        Some(Reply::Transaction(mut done)) => done.replies.pop(),
        other => other,
    };
    match reply.ok_or(NO_REPLY)? {
        Reply::Error(error) => Err(CommandError::of_reply(error, name)),
        reply => Ok(reply),
    }
}

/// The number of keys in the groups that this node leads.
async fn count_led(door: &Door) -> Result<usize, CommandError> {
    let handle = &door.handle;
    let mut replies = Vec::new();
    if handle.database().supports(Feature::ScopedRequests) {
        replies.push(snapshot(door, Look::Count, "dbsize").await?);
    } else {
        let mut batch = Batch::new();
        batch.push(&Look::Count);
        for group in handle.monitor().led_groups() {
            let asked = handle.database().ask(group, batch.clone()).await;
            replies.extend(asked.map_err(CommandError::of_execute)?);
        }
    }
    match shard_core::merge(&Look::Count, replies) {
        Reply::Integer(count) => Ok(usize::try_from(count).unwrap_or(0)),
        Reply::Error(error) => Err(CommandError::of_reply(error, "dbsize")),
        _ => Err(NO_REPLY),
    }
}

/// The keys that match a pattern: of one snapshot, or by a scan until every node is upgraded.
async fn matching(door: &Door, pattern: &[u8]) -> Result<Vec<Bytes>, CommandError> {
    if door.handle.database().supports(Feature::ScopedRequests) {
        let Reply::Listing(page) = snapshot(door, Look::Keys { pattern }, "keys").await? else {
            return Err(NO_REPLY);
        };
        return Ok(page.items.into_iter().map(|item| item.key).collect());
    }
    let (slots, mut cursor, mut found) = (shown_slots(door), 0, Vec::new());
    loop {
        let (next, keys) = step(&door.handle, &slots, cursor, STEP, pattern).await?;
        found.extend(keys.into_iter().filter(|key| glob_match(pattern, key)));
        cursor = next;
        if cursor == 0 {
            return Ok(found);
        }
    }
}

/// One step of a client's `SCAN`.
async fn scan_step(
    door: &Door,
    cursor: u64,
    count: usize,
    pattern: &[u8],
) -> Result<(u64, Vec<Bytes>), CommandError> {
    if !door.shows_leaders {
        return step_anywhere(&door.handle, cursor, count, pattern).await;
    }
    let slots = match cursor {
        0 => door.handle.monitor().scanned_slots(),
        _ => door.scans.resume(cursor),
    };
    let page = step(&door.handle, &slots, cursor, count, pattern).await;
    let next = page.as_ref().map_or(cursor, |(next, _)| *next);
    if next != 0 {
        door.scans.pause(next, &slots, Instant::now());
    }
    page
}

/// One step of an iteration over the keys of some slots.
async fn step(
    handle: &Handle,
    slots: &SlotSet,
    cursor: u64,
    count: usize,
    pattern: &[u8],
) -> Result<(u64, Vec<Bytes>), CommandError> {
    let slot = slot_of_cursor(cursor).unwrap_or(SLOT_COUNT);
    let Some(next) = (slot..SLOT_COUNT).find(|&slot| slots.contains(slot)) else {
        return Ok((0, Vec::new()));
    };
    let from = cursor.max(cursor_of_slot(next));
    let (next, mut keys) = step_anywhere(handle, from, count, pattern).await?;
    keys.retain(|key| slots.contains(hash_slot(key)));
    Ok((next, keys))
}

async fn step_anywhere(
    handle: &Handle,
    cursor: u64,
    count: usize,
    pattern: &[u8],
) -> Result<(u64, Vec<Bytes>), CommandError> {
    // Callers filter again, so a pattern that is too long for the command can be left out.
    let pattern = if pattern.len() > KEY_BYTES_MAX {
        &[]
    } else {
        pattern
    };
    let mut batch = Batch::new();
    batch.push(&Look::Scan {
        cursor,
        count: count as u64,
        pattern,
    });
    let replies = handle.database().execute(batch).await;
    let reply = replies.map_err(CommandError::of_execute)?.pop();
    match reply {
        Some(Reply::Transaction(done)) => match &done.replies[..] {
            [Reply::Version(cursor), Reply::Listing(page)] => {
                let keys = page.items.iter().map(|item| item.key.clone());
                Ok((*cursor, keys.collect()))
            }
            _ => Err(NO_REPLY),
        },
        Some(Reply::Error(error)) => Err(CommandError::of_reply(error, "scan")),
        _ => Err(NO_REPLY),
    }
}

async fn keys_in(handle: &Handle, slot: u16, count_max: usize) -> Result<Vec<Bytes>, CommandError> {
    let (mut cursor, mut found) = (cursor_of_slot(slot), Vec::new());
    loop {
        let (next, keys) = step_anywhere(handle, cursor, STEP.min(count_max), b"").await?;
        found.extend(keys.into_iter().filter(|key| hash_slot(key) == slot));
        cursor = next;
        if found.len() >= count_max || cursor == 0 || slot_of_cursor(cursor) != Some(slot) {
            found.truncate(count_max);
            return Ok(found);
        }
    }
}
