//! `/console/keys?database=..&prefix=..&cursor=..`: a page of the keys with a prefix.
//!
//! A key travels as `{text, id}`. The reply's `cursor` continues the listing, and is null at its end.

use kv_core::database::{self, DATABASES, qualify_pattern, split};
use kv_core::limits::KEY_BYTES_MAX;
use kv_core::{Batch, Command, ListQuery, Reply};
use kv_node::node::{HOME_GROUP, Handle};
use monitor::{Refusal, Request};
use serde_json::{Value, json};

use super::text::{id_of, key_of, shown, unescape};
use crate::access::Access;

const PAGE_KEYS: usize = 100;
/// A page avoids ending with a longer key, because its cursor might not fit in a URL.
const CURSOR_BYTES_MAX: usize = 2 << 10;

/// The keys that the first and the largest step of a scan examine, and the steps of one request.
const STEP_MIN: u64 = 128;
const STEP_MAX: u64 = 8_192;
const STEPS_MAX: usize = 32;

/// Keys as their clients name them, and the cursor of the next page.
type KeyPage = (Vec<Vec<u8>>, Option<String>);

pub(super) async fn list(
    handle: &Handle,
    access: &Access<'_>,
    request: &Request,
) -> Result<Value, Refusal> {
    let database = selected_database(access, request)?;
    let prefix = unescape(&request.parameter("prefix"));
    let cursor = request.parameter("cursor");
    if prefix.len() > KEY_BYTES_MAX {
        return Err(Refusal::bad_request("the prefix is longer than any key"));
    }
    access.allow("scan")?;
    access.check(|bounds| {
        let covered = bounds.allow_prefix(&prefix, true);
        covered.map_err(|error| format!("{error}: enter a prefix that its key patterns cover"))
    })?;
    let (keys, cursor) = match database {
        0 => list_in_order(handle, &prefix, &cursor).await?,
        _ => scan(handle, database, &prefix, &cursor).await?,
    };
    let keys = keys.iter();
    let keys = keys.map(|key| json!({"text": shown(key), "id": id_of(key)}));
    Ok(json!({"keys": Value::from_iter(keys), "cursor": cursor}))
}

/// The request's database, if the user may select it.
pub(super) fn selected_database(access: &Access<'_>, request: &Request) -> Result<u8, Refusal> {
    let text = request.parameter("database");
    if matches!(text.as_str(), "" | "0") {
        return Ok(0);
    }
    let number = text.parse().ok().filter(|it| *it < DATABASES);
    let number =
        number.ok_or_else(|| Refusal::bad_request("a database is a number from 0 to 15"))?;
    access.check(|bounds| bounds.allow_database(number))?;
    Ok(number)
}

/// Lists database 0, skipping the range that each other database occupies among its keys.
async fn list_in_order(handle: &Handle, prefix: &[u8], cursor: &str) -> Result<KeyPage, Refusal> {
    let mut after = match cursor {
        "" => None,
        _ => Some(key_of(cursor)?),
    };
    let mut keys: Vec<Vec<u8>> = Vec::new();
    loop {
        let wanted = PAGE_KEYS.saturating_sub(keys.len()).max(1);
        let query =
            ListQuery { keys_only: true, ..ListQuery::new(prefix, after.as_deref(), wanted) };
        let Reply::Listing(page) = read(handle, &Command::List(query)).await? else {
            return Err(unexpected());
        };
        let own = page.items.iter().filter(|item| split(&item.key).0 == 0);
        keys.extend(own.map(|item| item.key.to_vec()));
        let Some(last) = page.items.last().filter(|_| page.more) else {
            return Ok((keys, None));
        };
        match split(&last.key).0 {
            0 if last.key.len() > CURSOR_BYTES_MAX && keys.len() < 2 * PAGE_KEYS => {
                after = Some(last.key.to_vec());
            }
            0 => return Ok((keys, Some(id_of(&last.key)))),
            // The character after the brace that opens every hash tag.
            other => after = Some([&database::prefix(other)[..], b"|"].concat()),
        }
    }
}

/// Scans another database. Its keys are stored behind a hash tag, so they have no common order.
async fn scan(
    handle: &Handle,
    database: u8,
    prefix: &[u8],
    cursor: &str,
) -> Result<KeyPage, Refusal> {
    let escaped = prefix.iter().flat_map(|byte| [b'\\', *byte]);
    let pattern = qualify_pattern(database, &Vec::from_iter(escaped.chain([b'*'])));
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
        let found = page.items.iter().map(|item| split(&item.key));
        let found = found.filter(|(its, key)| *its == database && key.starts_with(prefix));
        keys.extend(found.map(|(_, key)| key.to_vec()));
        (cursor, count) = (*next, (count * 2).min(STEP_MAX));
        if cursor == 0 || keys.len() >= PAGE_KEYS {
            break;
        }
    }
    keys.sort_unstable();
    Ok((keys, (cursor != 0).then(|| cursor.to_string())))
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
    let (database, mut batch) = (handle.database(), Batch::new());
    batch.push(command);
    let replies = if database.is_sharded() {
        database.execute(batch).await
    } else {
        database.ask(HOME_GROUP, batch).await
    };
    match replies.map_err(Refusal::unavailable)?.pop() {
        Some(Reply::Error(error)) => Err(Refusal::unavailable(error)),
        reply => reply.ok_or_else(unexpected),
    }
}

pub(super) fn unexpected() -> Refusal {
    Refusal::unavailable("the database sent an unexpected reply")
}
