//! Follows a source that forbids replication: scans its keys, and copies a key again whenever a
//! keyspace notification names it.
//!
//! Notifications can be lost, and a flush sends none. So this only keeps the copy close, and the
//! cut-over compares and repairs all keys.

use std::collections::HashSet;
use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use kv_core::database::DATABASES;
use parking_lot::Mutex;
use rdb::Event;
use resp::Value;
use tokio::task::JoinSet;

use crate::changes::Changes;
use crate::client::Client;
use crate::cluster::Shard;
use crate::compare::{deadline_command, deadline_in, is_before_redis_7, property};
use crate::convert::{Converter, Expiry, NO_SUCH_DATABASE};
use crate::deadlines::now_ms;
use crate::error::{Error, Result};
use crate::keys::{BYTES_IN_FLIGHT_MAX, Keys, SCAN_COUNT, Search, used};
use crate::live::SharedReplay;
use crate::notifications::Listener;
use crate::plan::Plan;
use crate::report::Report;
use crate::request::{Request, error_of, items, string, unsigned};
use crate::selection::Selection;

/// The pause between two batches of changed keys, in which repeated writes to one key merge.
const ROUND_INTERVAL: Duration = Duration::from_millis(20);

/// The assumed size of a value if the source denies `MEMORY USAGE`.
const UNKNOWN_BYTES: u64 = 32 << 10;

/// The names under which Redis and Valkey count the hashes with field deadlines.
const EXPIRING_HASHES: [&str; 2] = ["subexpiry", "keys_with_volatile_items"];

/// The losses that are remembered, so that each is reported once.
const LOSSES_MAX: usize = 100_000;

pub(crate) struct Scanner<'a> {
    shards: Vec<Source>,
    /// `None` in a dry run.
    replay: Option<&'a SharedReplay>,
    report: &'a Report,
    has_dates: bool,
    /// A hash field on either side may have a deadline.
    has_field_deadlines: AtomicBool,
    losses: Mutex<HashSet<String>>,
    listeners: tokio::sync::Mutex<JoinSet<Error>>,
}

struct Source {
    shard: Shard,
    databases: Vec<Keys>,
    /// Each name begins with a byte for its database.
    changes: Arc<Changes>,
    /// The epoch of `changes` in which the last complete scan began.
    scanned: Mutex<u64>,
    /// The names that are taken from `changes` and not copied yet.
    pending: Mutex<Vec<Bytes>>,
}

impl<'a> Scanner<'a> {
    pub(crate) async fn open(
        shards: &[Shard],
        replay: Option<&'a SharedReplay>,
        report: &'a Report,
    ) -> Result<Self> {
        let mut sources = Vec::new();
        for shard in shards {
            let connection = Client::connect(&shard.endpoint).await?.into_connection().await?;
            shard.endpoint.shared.lock().run_id = connection.run_id;
            sources.push(Source {
                shard: shard.clone(),
                databases: (0..DATABASES).map(|it| Keys::open(&shard.endpoint, it)).collect(),
                changes: Arc::default(),
                scanned: Mutex::default(),
                pending: Mutex::default(),
            });
        }
        Ok(Self {
            has_dates: !is_before_redis_7(&sources[0].databases[0]).await?,
            shards: sources,
            replay,
            report,
            has_field_deadlines: AtomicBool::new(false),
            losses: Mutex::default(),
            listeners: tokio::sync::Mutex::default(),
        })
    }

    /// Subscribes to the notifications. This must precede the scan.
    pub(crate) async fn listen(&mut self) -> Result {
        for Source { shard, changes, .. } in &self.shards {
            let listener = Listener::start(&shard.endpoint, changes, self.report).await?;
            self.listeners.get_mut().spawn(listener.run());
        }
        Ok(())
    }

    /// Returns once notifications cannot be received any more.
    pub(crate) async fn failure(&self) -> Error {
        match self.listeners.lock().await.join_next().await {
            Some(error) => error.expect("a listener does not panic"),
            None => std::future::pending().await,
        }
    }

    pub(crate) fn has_field_deadlines(&self) -> bool {
        self.has_field_deadlines.load(Ordering::Relaxed)
    }

    pub(crate) async fn load(&self) -> Result {
        for source in &self.shards {
            self.scan(source, true).await?;
        }
        self.copy_the_rest().await
    }

    /// It may be cancelled while it does not hold the lock of the replay.
    pub(crate) async fn follow(&self) -> Result<Infallible> {
        loop {
            for source in &self.shards {
                if *source.scanned.lock() != source.changes.epoch() {
                    self.report.say("notifications were lost, so the source is scanned again");
                    self.scan(source, false).await?;
                }
                self.copy_changes(source).await?;
            }
            tokio::time::sleep(ROUND_INTERVAL).await;
        }
    }

    /// Copies what has changed so far.
    pub(crate) async fn drain(&self) -> Result {
        for source in &self.shards {
            self.copy_changes(source).await?;
        }
        self.copy_the_rest().await
    }

    async fn scan(&self, source: &Source, is_first: bool) -> Result {
        let epoch = source.changes.epoch();
        let used = used(&source.databases, Search::Quick).await?;
        for database in (0..DATABASES).filter(|it| used[usize::from(*it)]) {
            let visit = async |page: Vec<Bytes>| {
                self.copy((source, database), &page, is_first).await?;
                self.copy_changes(source).await
            };
            source.databases[usize::from(database)].for_each_page(visit).await?;
        }
        *source.scanned.lock() = epoch;
        Ok(())
    }

    async fn copy_changes(&self, source: &Source) -> Result {
        source.pending.lock().extend(source.changes.take());
        source.pending.lock().sort_unstable_by_key(|it| it[0]);
        loop {
            let (database, keys) = {
                let pending = source.pending.lock();
                let Some(database) = pending.last().map(|it| it[0]) else { return Ok(()) };
                let last = pending.iter().rev().take(SCAN_COUNT).take_while(|it| it[0] == database);
                (database, last.map(|it| it.slice(1..)).collect::<Vec<_>>())
            };
            self.copy((source, database), &keys, false).await?;
            self.report.progress().commands += keys.len() as u64;
            let mut pending = source.pending.lock();
            let left = pending.len() - keys.len();
            pending.truncate(left);
        }
    }

    /// Makes keys equal to the source's, in batches whose dumps fit the budget of its replies.
    async fn copy(
        &self,
        (source, database): (&Source, u8),
        keys: &[Bytes],
        counts: bool,
    ) -> Result {
        let from = &source.databases[usize::from(database)];
        let sizes = from.sizes(keys).await?;
        let size = |at: usize| match sizes.as_ref().map(|it| &it[at]) {
            Some(Value::Null) => 0,
            reply => reply.and_then(unsigned).unwrap_or(UNKNOWN_BYTES),
        };
        let (mut start, mut bytes) = (0, 0);
        for at in 0..keys.len() {
            bytes += size(at);
            if at + 1 == keys.len() || bytes + size(at + 1) > u64::from(BYTES_IN_FLIGHT_MAX) {
                let mut plan = self.fetch(from, database, &keys[start..=at]).await?;
                if !counts {
                    (plan.keys, plan.expired) = (0, 0);
                }
                self.apply(plan).await?;
                (start, bytes) = (at + 1, 0);
            }
        }
        Ok(())
    }

    async fn fetch(&self, from: &Keys, database: u8, keys: &[Bytes]) -> Result<Plan> {
        let names = ["DUMP", deadline_command(self.has_dates)];
        let requests = keys.iter().flat_map(|key| names.map(|it| Request::of(it).key(key)));
        let replies = from.call_all(requests.collect()).await?;
        let (mut converter, mut plan) = (Converter::new(Expiry::At(now_ms())), Plan::default());
        for (name, [payload, deadline]) in keys.iter().zip(replies.as_chunks::<2>().0) {
            let (keys, losses) = (plan.keys, plan.losses.len());
            if let (Value::Bulk(payload), Some(expires_ms)) =
                (payload, deadline_in(deadline, self.has_dates))
            {
                let key = Event::Key { database: database.into(), name, expires_ms };
                converter.convert_payload(key, payload, &mut plan);
            }
            if (keys, losses) == (plan.keys, plan.losses.len()) {
                plan.write(database, Request::of("DEL").key(name));
            }
        }
        self.has_field_deadlines.fetch_or(converter.has_field_deadlines, Ordering::Relaxed);
        Ok(plan)
    }

    /// Copies the function libraries, and names the databases that cannot be imported.
    async fn copy_the_rest(&self) -> Result {
        let (mut converter, mut plan) = (Converter::new(Expiry::At(now_ms())), Plan::default());
        converter.selection = self.shards[0].shard.endpoint.selection;
        let has_all = converter.selection == Selection::All;
        if has_all {
            plan.write(0, Request::of("FUNCTION FLUSH"));
        }
        for source in &self.shards {
            let keyspace = string(&source.databases[0].call(Request::of("INFO keyspace")).await?);
            for line in String::from_utf8_lossy(&keyspace).lines() {
                // The notification of the first such field may have been lost.
                let mut counts = line.split(',').filter_map(|it| it.split_once('='));
                let has_fields = counts.any(|it| EXPIRING_HASHES.contains(&it.0) && it.1 != "0");
                self.has_field_deadlines.fetch_or(has_fields, Ordering::Relaxed);
                let number = line.strip_prefix("db").and_then(|it| it.split(':').next());
                let number = number.and_then(|it| it.parse::<u64>().ok());
                if let Some(number) = number.filter(|it| has_all && *it >= u64::from(DATABASES)) {
                    plan.losses.push(format!("database {number}: {NO_SUCH_DATABASE}"));
                }
            }
            if !self.has_dates {
                continue;
            }
            let (mut client, list) =
                (Client::new(&source.shard.endpoint), Request::of("FUNCTION LIST WITHCODE"));
            let reply = match client.pipeline(0, &[&list]).await {
                Ok(mut replies) => replies.swap_remove(0),
                Err(error) if error.is_transient() => return Err(error),
                Err(error) => Value::Error(error.to_string().into()),
            };
            match error_of(&reply) {
                // A service without the command has no libraries.
                Some(text) if text.starts_with("ERR unknown") => {}
                Some(text) => plan.losses.push(format!("function libraries, if any: {text}")),
                None => {}
            }
            for code in items(&reply).iter().filter_map(|it| property(it, "library_code")) {
                converter.convert(Event::Library(&code), &mut plan);
            }
        }
        self.apply(plan).await
    }

    async fn apply(&self, mut plan: Plan) -> Result {
        plan.losses.retain(|loss| {
            let mut known = self.losses.lock();
            !known.contains(loss) && (known.len() >= LOSSES_MAX || known.insert(loss.clone()))
        });
        let Some(replay) = self.replay else {
            self.report.count(&plan);
            return Ok(());
        };
        replay.lock().await.target.apply(plan).await
    }
}
