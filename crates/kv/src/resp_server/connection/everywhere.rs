//! Reads that look at all keys, where those are in several groups.

use bytes::Bytes;
use engine::{cursor_of_slot, slot_of_cursor};
use kv_core::{Batch, Command as Look, Reply, SLOT_COUNT, hash_slot};
use resp::{Encoder, parse_i64};

use super::{Connection, check};
use crate::accounts::Known;
use crate::node::Handle;
use crate::resp_server::commands::keys::{Scan, cluster_slot};
use crate::resp_server::error::CommandError;
use crate::resp_server::limits::REPLY_BYTES_MAX;
use crate::resp_server::random;
use crate::resp_server::session::Door;

/// Keys that one question to a group looks at.
const STEP: usize = 10_000;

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
    let is_listable = door.handle.shared.rights.listable(user, name);
    let sees_all = user.is_some_and(Known::is_unrestricted);
    Ok(match name {
        "dbsize" => Answer::Count(count_led(&door.handle).await?),
        "scan" => {
            let scan = Scan::parse(&words[1], words[2..].iter().map(|word| &**word))?;
            let pattern = scan.pattern.unwrap_or_default();
            let (cursor, mut keys) = step(door, scan.cursor, scan.count, pattern).await?;
            keys.retain(|key| scan.matches(key) && is_listable(key));
            Answer::Page(cursor, keys)
        }
        "keys" => {
            let pattern = if words[1] == b"*" { &[][..] } else { &words[1] };
            let (mut cursor, mut found, mut bytes) = (0, Vec::new(), 0);
            loop {
                let (next, mut keys) = step(door, cursor, STEP, pattern).await?;
                keys.retain(|key| is_listable(key));
                bytes += keys.iter().map(|key| key.len() + 16).sum::<usize>();
                if bytes > REPLY_BYTES_MAX {
                    return Err(CommandError::REPLY_TOO_LARGE);
                }
                found.extend(keys);
                cursor = next;
                if cursor == 0 {
                    return Ok(Answer::Keys(found));
                }
            }
        }
        "randomkey" => {
            let start = random::below(usize::from(SLOT_COUNT));
            let start = cursor_of_slot(u16::try_from(start).unwrap_or(0));
            for from in [start, 0] {
                let mut cursor = from;
                loop {
                    let count = if sees_all { 1 } else { STEP };
                    let (next, mut keys) = step(door, cursor, count, b"").await?;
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

/// The number of keys in the groups that this node leads.
async fn count_led(handle: &Handle) -> Result<usize, CommandError> {
    let mut count = 0;
    for group in handle.led_groups() {
        let mut batch = Batch::new();
        batch.push(&Look::Count);
        let replies = handle.ask(group, batch).await;
        match replies.map_err(CommandError::of_execute)?.pop() {
            Some(Reply::Integer(keys)) => count += usize::try_from(keys).unwrap_or(0),
            Some(Reply::Error(error)) => return Err(CommandError::of_reply(error, "dbsize")),
            _ => return Err(CommandError::fixed("ERR internal error: no reply")),
        }
    }
    Ok(count)
}

/// One step of an iteration over all keys, or over those that this node leads if clients ask all nodes.
async fn step(
    door: &Door,
    cursor: u64,
    count: usize,
    pattern: &[u8],
) -> Result<(u64, Vec<Bytes>), CommandError> {
    let handle = &door.handle;
    let Some(slot) = slot_of_cursor(cursor).filter(|_| door.shows_leaders) else {
        return step_anywhere(handle, cursor, count, pattern).await;
    };
    let led = handle.led_slots();
    let Some(next) = (slot..SLOT_COUNT).find(|&slot| led.contains(slot)) else {
        return Ok((0, Vec::new()));
    };
    let from = if next == slot {
        cursor
    } else {
        cursor_of_slot(next)
    };
    step_anywhere(handle, from, count, pattern).await
}

async fn step_anywhere(
    handle: &Handle,
    cursor: u64,
    count: usize,
    pattern: &[u8],
) -> Result<(u64, Vec<Bytes>), CommandError> {
    let mut batch = Batch::new();
    batch.push(&Look::Scan {
        cursor,
        count: count as u64,
        pattern,
    });
    let replies = handle.execute(batch).await;
    let reply = replies.map_err(CommandError::of_execute)?.pop();
    let unexpected = CommandError::fixed("ERR internal error: no reply");
    match reply {
        Some(Reply::Transaction(done)) => match &done.replies[..] {
            [Reply::Version(cursor), Reply::Listing(page)] => {
                let keys = page.items.iter().map(|item| item.key.clone());
                Ok((*cursor, keys.collect()))
            }
            _ => Err(unexpected),
        },
        Some(Reply::Error(error)) => Err(CommandError::of_reply(error, "scan")),
        _ => Err(unexpected),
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
