//! Searches for the largest keys, a little at each request of an operator.

use core::cmp::Reverse;
use core::time::Duration;
use std::collections::BTreeSet;

use bytes::Bytes;
use kv_core::collections::{Call, Op};
use kv_core::{Batch, Command, Reply};
use tokio::time::Instant;

use crate::api::{Database, Freshness, QueryError};
use crate::diagnosis::hot_keys::KEY_BYTES_MAX;
use crate::diagnosis::report::{LargeKey, ROWS_MAX};

/// The search runs for this long at a time, and then rests for sixty times as long as it has run.
const TURN: Duration = Duration::from_millis(15);
const REST_PER_TURN: u32 = 60;
const REST_MAX: Duration = Duration::from_secs(2);

const STEP_KEYS: u64 = 500;

/// The state of the search for large keys.
#[derive(Debug, Default)]
pub(super) struct LargeKeys {
    /// The largest first.
    pub(super) found: Vec<LargeKey>,
    /// The scan has passed all keys once.
    pub(super) is_complete: bool,
    pub(super) cursor: u64,
    pub(super) rests_until: Option<Instant>,
}

impl LargeKeys {
    /// Measures the keys that were found and the `likely` ones, and continues the scan. It may be
    /// cancelled.
    pub(super) async fn search(
        &mut self,
        database: &Database,
        likely: Vec<Vec<u8>>,
    ) -> Result<(), QueryError> {
        let began = Instant::now();
        if self.rests_until.is_some_and(|it| began < it) {
            return Ok(());
        }
        self.rests_until = Some(began + REST_MAX);
        let known = self.found.iter().map(|it| it.key.clone());
        let keys: BTreeSet<_> = known.chain(likely).map(Bytes::from).collect();
        self.found = measure(database, Vec::from_iter(keys), 0).await?;
        loop {
            let scan = Command::Scan { cursor: self.cursor, count: STEP_KEYS, pattern: b"" };
            let replies = read(database, [scan].into_iter()).await?;
            let [Reply::Transaction(step)] = &replies[..] else { break };
            let [Reply::Version(next), Reply::Listing(page)] = &step.replies[..] else { break };
            let is_new = |key: &Bytes| self.found.iter().all(|it| it.key != *key);
            let keys = page.items.iter().map(|it| it.key.clone());
            let keys = keys.filter(|it| it.len() <= KEY_BYTES_MAX && is_new(it)).collect();
            let floor = self.found.get(ROWS_MAX - 1).map_or(0, |it| it.bytes);
            self.found.extend(measure(database, keys, floor).await?);
            self.found.sort_by_key(|it| Reverse(it.bytes));
            self.found.truncate(ROWS_MAX);
            self.cursor = *next;
            self.is_complete |= *next == 0;
            if *next == 0 || began.elapsed() >= TURN {
                break;
            }
        }
        self.rests_until = Some(Instant::now() + REST_MAX.min(began.elapsed() * REST_PER_TURN));
        Ok(())
    }
}

/// The largest of those keys that exist and have more bytes than `floor`, the largest first.
async fn measure(
    database: &Database,
    keys: Vec<Bytes>,
    floor: u64,
) -> Result<Vec<LargeKey>, QueryError> {
    let op = const { Op::named("memory|usage") };
    let calls = keys.iter().map(|key| Command::Call(Call::new(op, [&b"usage"[..], key], 0)));
    let sizes = read(database, calls).await?.into_iter().zip(&keys);
    let sizes = sizes.filter_map(|(reply, key)| match reply {
        Reply::Integer(bytes) => Some((bytes.unsigned_abs(), key)).filter(|it| it.0 > floor),
        _ => None,
    });
    let mut sizes = Vec::from_iter(sizes);
    sizes.sort_by_key(|it| Reverse(it.0));
    sizes.truncate(ROWS_MAX);
    let looks = sizes.iter().map(|(_, key)| Command::Look { key, with_value: false });
    let found = read(database, looks).await?.into_iter().zip(&sizes);
    let found = found.filter_map(|(reply, (bytes, key))| {
        let Reply::Seen(seen) = reply else { return None };
        let kind = seen.record.as_ref()?.0.kind.name();
        Some(LargeKey { key: key.to_vec(), kind, bytes: *bytes })
    });
    Ok(found.collect())
}

/// Reads from this node's replicas where it has them, so that the leaders are spared.
fn read<'a, 'c, I: Iterator<Item = Command<'c>>>(
    database: &'a Database,
    commands: I,
) -> listen::Boxed<'a, Result<Vec<Reply>, QueryError>> {
    let mut batch = Batch::new();
    commands.for_each(|it| batch.push(&it));
    Box::pin(async move {
        if batch.is_empty() {
            return Ok(Vec::new());
        }
        Ok(database.reads(Freshness::Any).query(batch).await?.0)
    })
}
