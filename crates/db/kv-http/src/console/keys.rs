//! `/console/keys?database=..&prefix=..&cursor=..`: a page of the keys with a prefix. With
//! `pattern` instead, of those that match a glob pattern.
//!
//! A key travels as `{text, id, type}`. The reply's `cursor` continues the listing, and is null at its end.

use kv_core::database::{self, DATABASES, qualify_pattern, split};
use kv_core::limits::KEY_BYTES_MAX;
use kv_core::{Batch, Command, Kind, ListItem, ListQuery, Reply};
use kv_node::api::accounts::Forbidden;
use kv_node::api::{Freshness, Handle};
use monitor::{Refusal, Request};
use serde_json::{Value, json};
use stdx::glob::Glob;

use super::text::{id_of, key_of, parse_pattern, shown, unescape};
use crate::access::Access;

const PAGE_KEYS: usize = 100;
/// A page avoids ending with a longer key, because its cursor might not fit in a URL.
const CURSOR_BYTES_MAX: usize = 2 << 10;

/// The keys that the first and the largest step of a scan examine, and the steps of one request.
const STEP_MIN: u64 = 128;
const STEP_MAX: u64 = 8_192;
const STEPS_MAX: usize = 32;

/// The keys that one step of an ordered listing examines, and one request.
const LIST_STEP_MAX: usize = 1_000;
const EXAMINED_MAX: usize = 50_000;

/// Keys as their clients name them, and the cursor of the next page.
type KeyPage = (Vec<(Vec<u8>, Kind)>, Option<String>);

/// The keys that a request asks for.
struct Search {
    database: u8,
    pattern: Vec<u8>,
    glob: Glob,
    /// All matches start with it.
    prefix: Vec<u8>,
}

impl Search {
    fn new(database: u8, request: &Request) -> Result<Self, Refusal> {
        let (pattern, prefix) = match request.parameter("pattern").as_str() {
            "" => {
                let prefix = unescape(&request.parameter("prefix"));
                (prefix.iter().flat_map(|byte| [b'\\', *byte]).chain([b'*']).collect(), prefix)
            }
            text => parse_pattern(text),
        };
        if prefix.len() > KEY_BYTES_MAX {
            return Err(Refusal::bad_request("the prefix is longer than any key"));
        }
        Ok(Self { database, glob: Glob::new(&pattern, KEY_BYTES_MAX), pattern, prefix })
    }

    fn select(&self, item: &ListItem) -> Option<(Vec<u8>, Kind)> {
        let (database, key) = split(&item.key);
        let is_match =
            database == self.database && key.starts_with(&self.prefix) && self.glob.matches(key);
        is_match.then(|| (key.to_vec(), item.meta.kind))
    }
}

pub(super) async fn list(
    handle: &Handle,
    access: &Access<'_>,
    request: &Request,
) -> Result<Value, Refusal> {
    let search = Search::new(selected_database(request)?, request)?;
    let cursor = request.parameter("cursor");
    access.check(|bounds| {
        bounds.allow_listing(search.database, &search.prefix, true).map_err(|error| match error {
            Forbidden::Key { .. } => format!("{error}: enter a prefix that its key patterns cover"),
            Forbidden::Database { .. } => format!("{error}: choose another database"),
            Forbidden::Command { .. } => error.to_string(),
        })
    })?;
    let (keys, cursor) = match search.database {
        0 => list_in_order(handle, &search, &cursor).await?,
        _ => scan(handle, &search, &cursor).await?,
    };
    let keys = keys.iter();
    let keys =
        keys.map(|(key, kind)| json!({"text": shown(key), "id": id_of(key), "type": kind.name()}));
    Ok(json!({"keys": Value::from_iter(keys), "cursor": cursor}))
}

/// The request's database.
pub(super) fn selected_database(request: &Request) -> Result<u8, Refusal> {
    let text = request.parameter("database");
    if matches!(text.as_str(), "" | "0") {
        return Ok(0);
    }
    let number = text.parse().ok().filter(|it| *it < DATABASES);
    number.ok_or_else(|| Refusal::bad_request("a database is a number from 0 to 15"))
}

/// Lists database 0, skipping the range that each other database occupies among its keys.
async fn list_in_order(handle: &Handle, search: &Search, cursor: &str) -> Result<KeyPage, Refusal> {
    let mut after = match cursor {
        "" => None,
        _ => Some(key_of(cursor)?),
    };
    let (mut keys, mut examined) = (Vec::new(), 0);
    loop {
        // Steps grow while few keys match.
        let limit = examined.clamp(PAGE_KEYS, LIST_STEP_MAX);
        let query = ListQuery::new(&search.prefix, after.as_deref(), limit);
        let command = Command::List(ListQuery { keys_only: true, ..query });
        let Reply::Listing(page) = read(handle, &command).await? else {
            return Err(unexpected());
        };
        for (nth, item) in (1..).zip(&page.items) {
            keys.extend(search.select(item));
            examined += 1;
            let slack = if item.key.len() > CURSOR_BYTES_MAX { 2 } else { 1 };
            let is_full = keys.len() >= slack * PAGE_KEYS || examined >= slack * EXAMINED_MAX;
            if is_full && split(&item.key).0 == 0 {
                return Ok((keys, (page.more || nth < page.items.len()).then(|| id_of(&item.key))));
            }
        }
        let Some(last) = page.items.last().filter(|_| page.more) else {
            return Ok((keys, None));
        };
        after = Some(match split(&last.key).0 {
            0 => last.key.to_vec(),
            other => database::end_of(other).into_vec(),
        });
    }
}

/// Scans another database. Its keys are stored behind a hash tag, so they have no common order.
async fn scan(handle: &Handle, search: &Search, cursor: &str) -> Result<KeyPage, Refusal> {
    let pattern = qualify_pattern(search.database, &search.pattern);
    let pattern = Some(&pattern[..]).filter(|it| it.len() <= KEY_BYTES_MAX);
    let (mut cursor, mut count, mut keys) = (number(cursor)?, STEP_MIN, Vec::new());
    for _ in 0..STEPS_MAX {
        let command = Command::Scan { cursor, count, pattern: pattern.unwrap_or_default() };
        let Reply::Transaction(step) = read(handle, &command).await? else {
            return Err(unexpected());
        };
        let [Reply::Version(next), Reply::Listing(page)] = &step.replies[..] else {
            return Err(unexpected());
        };
        keys.extend(page.items.iter().filter_map(|item| search.select(item)));
        (cursor, count) = (*next, (count * 2).min(STEP_MAX));
        if cursor == 0 || keys.len() >= PAGE_KEYS {
            break;
        }
    }
    keys.sort_unstable_by(|(one, _), (other, _)| one.cmp(other));
    read_types(handle, search.database, &mut keys).await?;
    Ok((keys, (cursor != 0).then(|| cursor.to_string())))
}

/// A scan reports every key as a string.
async fn read_types(
    handle: &Handle,
    database: u8,
    keys: &mut [(Vec<u8>, Kind)],
) -> Result<(), Refusal> {
    for keys in keys.chunks_mut(PAGE_KEYS) {
        let mut batch = Batch::new();
        for (key, _) in &*keys {
            let key = &database::qualify(database, key).into_vec();
            batch.push(&Command::Look { key, with_value: false });
        }
        for ((_, kind), reply) in keys.iter_mut().zip(read_all(handle, batch).await?) {
            let Reply::Seen(seen) = reply else {
                return Err(unexpected());
            };
            *kind = seen.record.as_ref().map_or(*kind, |(meta, _)| meta.kind);
        }
    }
    Ok(())
}

/// A numeric cursor; 0 if it is empty.
pub(super) fn number(cursor: &str) -> Result<u64, Refusal> {
    match cursor {
        "" => Ok(0),
        _ => cursor.parse().map_err(|_| Refusal::bad_request("the cursor is invalid")),
    }
}

/// Runs one linearizable read. The caller has checked the permissions.
pub(super) async fn read(handle: &Handle, command: &Command<'_>) -> Result<Reply, Refusal> {
    let mut batch = Batch::new();
    batch.push(command);
    read_all(handle, batch).await?.pop().ok_or_else(unexpected)
}

async fn read_all(handle: &Handle, batch: Batch) -> Result<Vec<Reply>, Refusal> {
    let replies = handle.database().reads(Freshness::Linearizable).query(batch).await;
    let replies = replies.map_err(Refusal::unavailable)?.0.into_iter().map(|reply| match reply {
        Reply::Error(error) => Err(Refusal::unavailable(error)),
        reply => Ok(reply),
    });
    replies.collect()
}

pub(super) fn unexpected() -> Refusal {
    Refusal::unavailable("the database sent an unexpected reply")
}
