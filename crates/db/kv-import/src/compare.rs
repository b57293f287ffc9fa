//! Compares the keys of the source and the target.
//!
//! It reads both sides page by page with ordinary commands, so it depends on none of the code that
//! copied them, and no collection has to fit in memory or in one reply.

mod repair;
mod small;
mod values;

use std::collections::HashSet;
use std::sync::OnceLock;
use std::time::Duration;

use bytes::Bytes;
use kv_core::database::DATABASES;
use parking_lot::Mutex;
use resp::Value;

pub(crate) use self::repair::{Repair, Scope};
pub(crate) use self::values::property;
use self::values::{Mismatch, Pair, are_close, is_near};
use crate::cluster::Shard;
use crate::deadlines::now_ms;
use crate::endpoint::Endpoint;
use crate::error::Result;
use crate::keys::{Keys, SCAN_COUNT, Search, used, visit_each};
use crate::report::{Report, Stage};
use crate::request::{Request, info, quoted, string, unsigned};
use crate::selection::Selection;

/// The page lengths that are tried for a collection, until its pages are small enough.
const PAGE_ELEMENTS: [usize; 3] = [256, 16, 1];

/// A difference is excused if the key or field expires within this time.
const EXPIRY_MARGIN_MS: u64 = 60_000;

/// The same where the difference would be repaired, and may be a short life that was extended.
const REPAIR_MARGIN_MS: u64 = 1_000;

/// The connections to both sides, by database. Each opens when it is first used.
pub(crate) struct Sides {
    shards: Vec<(Shard, Vec<Keys>)>,
    target: Vec<Keys>,
    selection: Selection,
    /// The target's marker, which is not a difference.
    marker: Bytes,
    /// The source has `PEXPIRETIME`, and replicates deadlines as dates.
    has_dates: OnceLock<bool>,
    report: Report,
}

/// What happens to a key that differs.
#[derive(Clone, Copy)]
pub(crate) enum Action<'a> {
    Report,
    Repair(&'a Repair<'a>),
    Collect(&'a Mutex<HashSet<Bytes>>),
}

/// One comparison.
pub(crate) struct Pass<'a> {
    sides: &'a Sides,
    action: Action<'a>,
    has_field_deadlines: bool,
}

/// One database of one shard.
struct Database<'a> {
    number: u8,
    sides: &'a Sides,
    shard: &'a Shard,
    source: &'a Keys,
    target: &'a Keys,
    /// The source has keys here. Otherwise it may not even have this database.
    is_used: bool,
    has_dates: bool,
    has_field_deadlines: bool,
    action: Action<'a>,
}

/// Such a source replicates durations instead of dates. It may also replicate a script instead of
/// its effects, and Redis 5 drops the deadline from `INCRBYFLOAT`.
pub(crate) async fn is_before_redis_7(source: &Keys) -> Result<bool> {
    let server = source.call(Request::of("INFO server")).await?;
    let version = info(&server, "redis_version");
    let major = version.and_then(|it| it.split('.').next()?.parse::<u32>().ok());
    Ok(major.is_none_or(|it| it < 7))
}

/// The number of keys that a server has evicted since it started.
async fn evictions(source: &Keys) -> Result<u64> {
    let stats = source.call(Request::of("INFO stats")).await?;
    let count = info(&stats, "evicted_keys").and_then(|it| it.parse().ok());
    Ok(count.unwrap_or(0))
}

/// The sum of [`evictions`]. An unreachable source neither fails nor holds up the cut-over.
pub(crate) async fn evictions_if_reachable(shards: &[Shard]) -> Option<u64> {
    let mut sum = 0;
    for Shard { endpoint, .. } in shards {
        let timeout = endpoint.timeout.min(Duration::from_secs(2));
        sum += evictions(&Keys::open(&Endpoint { timeout, ..endpoint.clone() }, 0)).await.ok()?;
    }
    Some(sum)
}

impl Sides {
    pub(crate) fn new(
        shards: &[Shard],
        target: &Endpoint,
        marker: &Bytes,
        report: &Report,
    ) -> Self {
        let open = |side| (0..DATABASES).map(|it| Keys::open(side, it)).collect();
        Self {
            shards: shards.iter().map(|it| (it.clone(), open(&it.endpoint))).collect(),
            target: open(target),
            selection: target.selection,
            marker: marker.clone(),
            has_dates: OnceLock::new(),
            report: report.clone(),
        }
    }

    /// This must precede the first pass.
    pub(crate) async fn learn_version(&self) -> Result {
        let is_old = is_before_redis_7(&self.shards[0].1[0]).await?;
        self.has_dates.get_or_init(|| !is_old);
        Ok(())
    }

    pub(crate) fn has_dates(&self) -> bool {
        *self.has_dates.get().expect("the version is learned before any comparison")
    }

    pub(crate) const fn marker(&self) -> &Bytes {
        &self.marker
    }

    pub(crate) fn target(&self, database: u8) -> &Keys {
        &self.target[usize::from(database)]
    }

    pub(crate) const fn pass<'a>(&'a self, action: Action<'a>, has_fields: bool) -> Pass<'a> {
        Pass { sides: self, action, has_field_deadlines: has_fields }
    }

    /// The number of keys in the source's databases that the target has too.
    pub(crate) async fn source_keys(&self) -> Result<u64> {
        let mut sum = 0;
        for (_, keys) in &self.shards {
            let keyspace = keys[0].call(Request::of("INFO keyspace")).await?;
            let numbers = self.selection.targets().map(|it| self.selection.source_of(it));
            for line in numbers.filter_map(|it| info(&keyspace, &format!("db{it}"))) {
                sum += line.split(['=', ',']).nth(1).and_then(|it| it.parse().ok()).unwrap_or(0);
            }
        }
        Ok(sum)
    }

    async fn evictions(&self) -> Result<u64> {
        let mut sum = 0;
        for (_, keys) in &self.shards {
            sum += evictions(&keys[0]).await?;
        }
        Ok(sum)
    }
}

impl<'a> Pass<'a> {
    /// Compares every key of either side, and calls `between` after each page.
    pub(crate) async fn all(&self, between: impl AsyncFn() -> Result) -> Result {
        for shards in self.databases(Search::Thorough).await? {
            for database in shards.iter().filter(|it| it.is_used) {
                let visit = async |page| {
                    database.check_source_page(page).await?;
                    between().await
                };
                database.source.for_each_page(visit).await?;
            }
            check_target(&shards, &between).await?;
        }
        Ok(())
    }

    /// Compares the keys with these names in each database that the source uses, or that `has_had`
    /// keys.
    pub(crate) async fn some(&self, names: &[Bytes], has_had: impl Fn(u8) -> bool) -> Result {
        for shards in self.databases(Search::Quick).await? {
            if shards.iter().any(|it| it.is_used || has_had(it.number)) {
                check_names(&shards, names).await?;
            }
        }
        Ok(())
    }

    /// The comparison of the cut-over: of all keys, or of those with these names and of the
    /// databases that must be empty.
    pub(crate) async fn last(&self, names: Option<&[Bytes]>) -> Result {
        self.sides.report.begin(Stage::Comparing);
        let Some(names) = names else {
            return self.all(async || Ok(())).await;
        };
        for shards in self.databases(Search::Quick).await? {
            match shards.iter().any(|it| it.is_used) {
                true => check_names(&shards, names).await?,
                false => check_target(&shards, &async || Ok(())).await?,
            }
        }
        Ok(())
    }

    /// For each database, its part in each shard.
    async fn databases(&self, search: Search) -> Result<Vec<Vec<Database<'a>>>> {
        let mut all: Vec<_> = (0..DATABASES).map(|_| Vec::new()).collect();
        for (shard, keys) in &self.sides.shards {
            let used = used(keys, search).await?;
            for ((number, source), shards) in (0..DATABASES).zip(keys).zip(&mut all) {
                shards.push(Database {
                    number,
                    sides: self.sides,
                    shard,
                    source,
                    target: self.sides.target(number),
                    is_used: used[usize::from(number)],
                    has_dates: self.sides.has_dates(),
                    has_field_deadlines: self.has_field_deadlines,
                    action: self.action,
                });
            }
        }
        all.retain(|shards: &Vec<Database<'_>>| {
            self.sides.selection.targets().contains(&shards[0].number)
        });
        Ok(all)
    }
}

/// Finds the keys of a database that only the target has.
async fn check_target(shards: &[Database<'_>], between: &impl AsyncFn() -> Result) -> Result {
    let visit = async |page: Vec<Bytes>| {
        for database in shards {
            database.check_target_page(database.own(&page)).await?;
        }
        between().await
    };
    shards[0].target.for_each_page(visit).await
}

async fn check_names(shards: &[Database<'_>], names: &[Bytes]) -> Result {
    for page in names.chunks(SCAN_COUNT) {
        for database in shards {
            match database.is_used {
                true => database.check_source_page(database.own(page)).await?,
                false => database.check_target_page(database.own(page)).await?,
            }
        }
    }
    Ok(())
}

impl Database<'_> {
    fn own(&self, keys: &[Bytes]) -> Vec<Bytes> {
        keys.iter().filter(|it| self.shard.owns(it)).cloned().collect()
    }

    async fn check_source_page(&self, keys: Vec<Bytes>) -> Result {
        let (count, rest) = (keys.len(), self.unconfirmed(keys).await?);
        self.sides.report.progress().done += (count - rest.len()) as u64;
        let visit = async |key: Bytes| {
            self.sides.report.progress().done += 1;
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
            deadline(self.source, key, self.has_dates),
            deadline(self.target, key, true)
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
        if self.sides.marker == key {
            return Ok(());
        }
        // The source may have emptied the database by deleting a hash whose fields had expired.
        if self.is_used || self.has_field_deadlines && self.is_hash(key).await? {
            let exists = self.source.call(Request::of("EXISTS").key(key)).await?;
            if exists == Value::Integer(0) {
                self.check(key).await?;
            }
        } else if let Some(date_ms) = deadline(self.target, key, true).await?
            && !self.is_excused(date_ms)
        {
            let reason = "the source has no keys in this database";
            self.differ(key, reason).await?;
        }
        Ok(())
    }

    /// The two sides remove an expiring key at slightly different times.
    fn is_excused(&self, date_ms: Deadline) -> bool {
        date_ms.is_some_and(|it| is_near(it, self.margin_ms()))
    }

    const fn margin_ms(&self) -> u64 {
        match self.action {
            Action::Report | Action::Repair(Repair { scope: Scope::Hashes, .. }) => {
                EXPIRY_MARGIN_MS
            }
            _ => REPAIR_MARGIN_MS,
        }
    }

    async fn is_hash(&self, key: &Bytes) -> Result<bool> {
        let kind = self.target.call(Request::of("TYPE").key(key)).await?;
        Ok(string(&kind) == "hash")
    }

    const fn pair<'a>(&'a self, key: &'a Bytes, page: usize) -> Pair<'a> {
        Pair {
            source: self.source,
            target: self.target,
            margin_ms: self.margin_ms(),
            key,
            page,
            has_field_deadlines: self.has_field_deadlines,
        }
    }

    async fn differ(&self, key: &Bytes, reason: &str) -> Result {
        match self.action {
            Action::Report => self.sides.report.differ(&format!("{}: {reason}", self.name(key))),
            Action::Repair(repair) => repair.copy(self, key, reason).await?,
            Action::Collect(keys) => drop(keys.lock().insert(key.clone())),
        }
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

pub(crate) const fn deadline_command(has_dates: bool) -> &'static str {
    if has_dates { "PEXPIRETIME" } else { "PTTL" }
}

pub(crate) fn deadline_in(reply: &Value, has_dates: bool) -> Option<Deadline> {
    let origin_ms = if has_dates { 0 } else { now_ms() };
    let date_ms = unsigned(reply).map(|it| it.saturating_add(origin_ms));
    (*reply != Value::Integer(-2)).then_some(date_ms)
}

type Deadline = Option<u64>;
