//! Compares every key of the source and the target.
//!
//! It reads both sides page by page with ordinary commands, so it depends on none of the code that
//! copied them, and no collection has to fit in memory or in one reply.

mod repair;
mod small;
mod values;

use std::sync::atomic::AtomicBool;
use std::time::Duration;

use bytes::Bytes;
use kv_core::database::DATABASES;
use resp::Value;

pub(crate) use self::repair::{Repair, Scope};
use self::values::{Mismatch, Pair, are_close, is_near};
use crate::deadlines::now_ms;
use crate::endpoint::Endpoint;
use crate::error::Result;
use crate::keys::{Keys, visit_each};
use crate::report::{Report, Stage};
use crate::request::{Request, info, quoted, string, unsigned};

/// The page lengths that are tried for a collection, until its pages are small enough.
const PAGE_ELEMENTS: [usize; 3] = [256, 16, 1];

struct Database<'a> {
    number: u8,
    source: Keys,
    target: Keys,
    /// The source has keys here. Otherwise it may not even have this database.
    is_used: bool,
    /// The source has `PEXPIRETIME`, and replicates deadlines as dates.
    has_dates: bool,
    has_field_deadlines: bool,
    /// The source has denied `MEMORY USAGE`.
    refuses_sizes: AtomicBool,
    repair: Option<&'a Repair>,
    report: &'a Report,
}

/// Such a source replicates durations instead of dates. It may also replicate a script instead of
/// its effects, and Redis 5 drops the deadline from `INCRBYFLOAT`.
pub(crate) async fn is_before_redis_7(source: &Endpoint) -> Result<bool> {
    let server = Keys::open(source, 0).call(Request::of("INFO server")).await?;
    let version = info(&server, "redis_version");
    let major = version.and_then(|it| it.split('.').next()?.parse::<u32>().ok());
    Ok(major.is_none_or(|it| it < 7))
}

/// The number of keys that the source has evicted since it started.
async fn evictions(source: &Keys) -> Result<u64> {
    let stats = source.call(Request::of("INFO stats")).await?;
    let count = info(&stats, "evicted_keys").and_then(|it| it.parse().ok());
    Ok(count.unwrap_or(0))
}

/// As [`evictions`], but an unreachable source neither fails nor holds up the cut-over.
pub(crate) async fn evictions_if_reachable(source: &Endpoint) -> Option<u64> {
    let source = Endpoint { timeout: source.timeout.min(Duration::from_secs(2)), ..source.clone() };
    evictions(&Keys::open(&source, 0)).await.ok()
}

/// Reports each key that differs, or hands it to `repair`.
pub(crate) async fn compare(
    (source, target): (&Endpoint, &Endpoint),
    has_field_deadlines: bool,
    repair: Option<&Repair>,
    report: &Report,
) -> Result {
    report.begin(Stage::Comparing);
    let first = Keys::open(source, 0);
    let has_dates = !is_before_redis_7(source).await?;
    let keyspace = first.call(Request::of("INFO keyspace")).await?;
    for number in 0..DATABASES {
        let database = Database {
            number,
            source: Keys::open(source, number),
            target: Keys::open(target, number),
            is_used: info(&keyspace, &format!("db{number}")).is_some(),
            has_dates,
            has_field_deadlines,
            refuses_sizes: AtomicBool::new(false),
            repair,
            report,
        };
        if database.is_used {
            let visit = async |page| database.check_source_page(page).await;
            database.source.for_each_page(visit).await?;
        }
        let visit = async |page| database.check_target_page(page).await;
        database.target.for_each_page(visit).await?;
    }
    Ok(())
}

impl Database<'_> {
    async fn check_source_page(&self, keys: Vec<Bytes>) -> Result {
        let (count, rest) = (keys.len(), self.unconfirmed(keys).await?);
        self.report.progress().done += (count - rest.len()) as u64;
        let visit = async |key: Bytes| {
            self.report.progress().done += 1;
            self.check(&key).await
        };
        visit_each(rest, visit).await
    }

    async fn check_target_page(&self, mut keys: Vec<Bytes>) -> Result {
        if self.is_used {
            let mut found = self.source.call_on_each("EXISTS", &keys).await?.into_iter();
            keys.retain(|_| found.next() == Some(Value::Integer(0)));
        }
        visit_each(keys, async |key| self.check_surplus(&key).await).await
    }

    /// Returns false if a key exists on both sides, with different deadlines.
    fn agree(&self, theirs: Option<Deadline>, ours: Option<Deadline>) -> bool {
        match (theirs, ours) {
            (Some(Some(theirs)), Some(Some(ours))) => !self.has_dates || are_close(theirs, ours),
            (Some(theirs), Some(ours)) => theirs == ours,
            _ => true,
        }
    }

    async fn check(&self, key: &Bytes) -> Result {
        let (theirs, ours) = tokio::try_join!(
            deadline(&self.source, key, self.has_dates),
            deadline(&self.target, key, true)
        )?;
        let mut outcome = Err(Mismatch::TooLarge);
        for page in PAGE_ELEMENTS {
            if matches!(outcome, Err(Mismatch::TooLarge)) {
                outcome = self.pair(key, page).compare().await;
            }
        }
        let reason = match outcome {
            Ok(()) if self.agree(theirs, ours) => return Ok(()),
            Ok(()) => "its deadline differs".to_owned(),
            Err(Mismatch::Failed(error)) => return Err(error),
            Err(Mismatch::TooLarge) => "it has elements that are too large to compare".to_owned(),
            Err(Mismatch::Differs(reason)) => reason,
        };
        // Without a deadline, the target's key would outlive the source's.
        if ours != Some(None) && self.is_excused(theirs.or(ours).flatten()) {
            return Ok(());
        }
        self.differ(key, &reason).await
    }

    /// Checks a key of the target, unless the source has it too.
    async fn check_surplus(&self, key: &Bytes) -> Result {
        if self.repair.is_some_and(|it| it.marker == key) {
            return Ok(());
        }
        // The source may have emptied the database by deleting a hash whose fields had expired.
        if self.is_used || self.has_field_deadlines && self.is_hash(key).await? {
            let exists = self.source.call(Request::of("EXISTS").key(key)).await?;
            if exists == Value::Integer(0) {
                self.check(key).await?;
            }
        } else if let Some(date_ms) = deadline(&self.target, key, true).await?
            && !self.is_excused(date_ms)
        {
            let reason = "the source has no keys in this database";
            self.differ(key, reason).await?;
        }
        Ok(())
    }

    /// The two sides remove an expiring key at slightly different times. But after a refused write
    /// the target's key may have no deadline at all.
    fn is_excused(&self, date_ms: Deadline) -> bool {
        date_ms.is_some_and(is_near) && self.repair.is_none_or(|it| it.scope != Scope::All)
    }

    async fn is_hash(&self, key: &Bytes) -> Result<bool> {
        let kind = self.target.call(Request::of("TYPE").key(key)).await?;
        Ok(string(&kind) == "hash")
    }

    const fn pair<'a>(&'a self, key: &'a Bytes, page: usize) -> Pair<'a> {
        Pair {
            source: &self.source,
            target: &self.target,
            key,
            page,
            has_field_deadlines: self.has_field_deadlines,
        }
    }

    async fn differ(&self, key: &Bytes, reason: &str) -> Result {
        if let Some(repair) = self.repair {
            return repair.copy(self, key, reason).await;
        }
        self.report.differ(&format!("{}: {reason}", self.name(key)));
        Ok(())
    }

    fn name(&self, key: &[u8]) -> String {
        format!("key {} in database {}", quoted(key), self.number)
    }
}

/// The deadline of a key, if it has one; `None` if the key does not exist.
async fn deadline(keys: &Keys, key: &Bytes, has_dates: bool) -> Result<Option<Deadline>> {
    let request = Request::of(deadline_command(has_dates)).key(key);
    Ok(deadline_in(&keys.call(request).await?, has_dates))
}

const fn deadline_command(has_dates: bool) -> &'static str {
    if has_dates { "PEXPIRETIME" } else { "PTTL" }
}

fn deadline_in(reply: &Value, has_dates: bool) -> Option<Deadline> {
    let origin_ms = if has_dates { 0 } else { now_ms() };
    let date_ms = unsigned(reply).map(|it| it.saturating_add(origin_ms));
    (*reply != Value::Integer(-2)).then_some(date_ms)
}

type Deadline = Option<u64>;
