//! Compares every key of the source and the target.
//!
//! It reads both sides page by page with ordinary commands, so it depends on none of the code that
//! copied them, and no collection has to fit in memory or in one reply.

mod values;

use bytes::Bytes;
use kv_core::database::DATABASES;
use resp::Value;

use self::values::{Mismatch, Pair, are_close, is_near};
use crate::deadlines::now_ms;
use crate::endpoint::Endpoint;
use crate::error::Result;
use crate::keys::Keys;
use crate::report::{Report, Stage};
use crate::request::{Request, info, quoted, unsigned};

const PAGE_ELEMENTS: usize = 256;

struct Database<'a> {
    number: u8,
    source: Keys,
    target: Keys,
    /// The source has `PEXPIRETIME`, and replicates deadlines as dates.
    has_dates: bool,
    has_field_deadlines: bool,
    report: &'a Report,
}

/// Reports each key that differs.
pub(crate) async fn compare(
    (source, target): (&Endpoint, &Endpoint),
    has_field_deadlines: bool,
    report: &Report,
) -> Result {
    report.begin(Stage::Comparing);
    let first = Keys::open(source, 0);
    let version = info(
        &first.call(Request::of("INFO server")).await?,
        "redis_version",
    );
    let major = version.and_then(|it| it.split('.').next()?.parse::<u32>().ok());
    let keyspace = first.call(Request::of("INFO keyspace")).await?;
    for number in 0..DATABASES {
        let database = Database {
            number,
            source: Keys::open(source, number),
            target: Keys::open(target, number),
            has_dates: major.is_some_and(|it| it >= 7),
            has_field_deadlines,
            report,
        };
        // The source may not even have a database that it does not list.
        let is_used = info(&keyspace, &format!("db{number}")).is_some();
        if is_used {
            let visit = async |key: Bytes| {
                report.progress().done += 1;
                database.check(&key).await
            };
            database.source.for_each(visit).await?;
        }
        let visit = async |key: Bytes| database.check_surplus(&key, is_used).await;
        database.target.for_each(visit).await?;
    }
    Ok(())
}

impl Database<'_> {
    async fn check(&self, key: &Bytes) -> Result {
        let (theirs, ours) = tokio::try_join!(
            deadline(&self.source, key, self.has_dates),
            deadline(&self.target, key, true)
        )?;
        let mut outcome = self.pair(key, PAGE_ELEMENTS).compare().await;
        if matches!(outcome, Err(Mismatch::TooLarge)) {
            outcome = self.pair(key, 1).compare().await;
        }
        let agree = match (theirs, ours) {
            (Some(Some(theirs)), Some(Some(ours))) => !self.has_dates || are_close(theirs, ours),
            (Some(theirs), Some(ours)) => theirs == ours,
            _ => true,
        };
        let reason = match outcome {
            Ok(()) if agree => return Ok(()),
            Ok(()) => "its deadline differs".to_owned(),
            Err(Mismatch::Failed(error)) => return Err(error),
            Err(Mismatch::TooLarge) => "it has elements that are too large to compare".to_owned(),
            Err(Mismatch::Differs(reason)) => reason,
        };
        // The two sides remove an expiring key at slightly different times.
        if !theirs.or(ours).flatten().is_some_and(is_near) {
            self.differ(key, &reason);
        }
        Ok(())
    }

    /// Checks a key of the target, unless the source has it too.
    async fn check_surplus(&self, key: &Bytes, is_used: bool) -> Result {
        if is_used {
            let exists = self.source.call(Request::of("EXISTS").key(key)).await?;
            if exists == Value::Integer(0) {
                self.check(key).await?;
            }
        } else if let Some(date_ms) = deadline(&self.target, key, true).await?
            && !date_ms.is_some_and(is_near)
        {
            self.differ(key, "the source has no keys in this database");
        }
        Ok(())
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

    fn differ(&self, key: &[u8], reason: &str) {
        let (key, database) = (quoted(key), self.number);
        self.report
            .differ(&format!("key {key} in database {database}: {reason}"));
    }
}

/// The deadline of a key, if it has one; `None` if the key does not exist.
async fn deadline(keys: &Keys, key: &Bytes, has_dates: bool) -> Result<Option<Deadline>> {
    let name = if has_dates { "PEXPIRETIME" } else { "PTTL" };
    let reply = keys.call(Request::of(name).key(key)).await?;
    let origin_ms = if has_dates { 0 } else { now_ms() };
    let date_ms = unsigned(&reply).map(|it| it.saturating_add(origin_ms));
    Ok((reply != Value::Integer(-2)).then_some(date_ms))
}

type Deadline = Option<u64>;
