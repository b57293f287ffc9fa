//! Visits all keys of a database page by page, and pipelines the commands of concurrent visitors.

use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use futures_util::StreamExt as _;
use futures_util::future::try_join_all;
use futures_util::stream::iter;
use resp::Value;
use tokio::sync::{Semaphore, SemaphorePermit, mpsc, oneshot};

use crate::client::Client;
use crate::endpoint::{Endpoint, Side};
use crate::error::{Error, Result};
use crate::request::{Request, error_of, info, is_too_large, items, page, string};
use crate::selection::Selection;

/// The keys that are visited at once. Each may have a value or a page in memory.
const VISITORS_MAX: usize = 128;

/// Redis counts unsent replies towards `maxmemory`, and evicts keys to make room for them.
pub(crate) const BYTES_IN_FLIGHT_MAX: u32 = 2 << 20;

pub(crate) const SCAN_COUNT: usize = 2_000;
const PIPELINE_MAX: usize = 1_024;

/// More than a small hash table has elements, so that no large one is overlooked.
const SAMPLES: &str = "1024";

type Job = (Vec<Request>, oneshot::Sender<Result<Vec<Value>>>);

/// One database of one server, for idempotent commands.
pub(crate) struct Keys {
    jobs: mpsc::Sender<Job>,
    side: Side,
    selection: Selection,
    /// Bytes of values in flight.
    budget: Semaphore,
    /// The server has denied `MEMORY USAGE`.
    refuses_sizes: AtomicBool,
}

impl Keys {
    pub(crate) fn open(endpoint: &Endpoint, database: u8) -> Self {
        let (sender, jobs) = mpsc::channel(PIPELINE_MAX);
        tokio::spawn(serve(Client::new(endpoint), database, jobs));
        Self {
            jobs: sender,
            side: endpoint.side,
            selection: endpoint.selection,
            budget: Semaphore::new(BYTES_IN_FLIGHT_MAX as usize),
            refuses_sizes: AtomicBool::new(false),
        }
    }

    /// Waits until a reply of this size may be requested.
    pub(crate) async fn reserve(&self, bytes: u64) -> Option<SemaphorePermit<'_>> {
        let bytes = u32::try_from(bytes).unwrap_or(u32::MAX);
        let reserved = self.budget.acquire_many(bytes.min(BYTES_IN_FLIGHT_MAX));
        // It is never closed.
        reserved.await.ok()
    }

    /// The reply, which may be an error.
    pub(crate) async fn reply(&self, request: Request) -> Result<Value> {
        Ok(self.replies(vec![request]).await?.swap_remove(0))
    }

    /// Sends requests in one pipeline. The replies may be errors.
    pub(crate) async fn replies(&self, requests: Vec<Request>) -> Result<Vec<Value>> {
        if requests.is_empty() {
            return Ok(Vec::new());
        }
        let stopped = || Error::new("the connection's task has stopped");
        let (done, reply) = oneshot::channel();
        self.jobs.send((requests, done)).await.map_err(|_| stopped())?;
        reply.await.map_err(|_| stopped())?
    }

    /// Runs a command that must succeed.
    pub(crate) async fn call(&self, request: Request) -> Result<Value> {
        Ok(self.call_all(vec![request]).await?.swap_remove(0))
    }

    /// Runs commands that must succeed, in one pipeline.
    pub(crate) async fn call_all(&self, requests: Vec<Request>) -> Result<Vec<Value>> {
        let replies = self.replies(requests.clone()).await?;
        for (request, reply) in requests.iter().zip(&replies) {
            if let Some(text) = error_of(reply) {
                return Err(Error::new(format!("{} failed: {text}", request.summary())));
            }
        }
        Ok(replies)
    }

    /// Runs a command that must succeed on each key, in one pipeline.
    pub(crate) async fn call_on_each(
        &self,
        name: &'static str,
        keys: &[Bytes],
    ) -> Result<Vec<Value>> {
        let requests = keys.iter().map(|key| Request::of(name).key(key));
        self.call_all(requests.collect()).await
    }

    /// The memory that keys take, unless the user may not ask for that.
    pub(crate) async fn sizes(&self, keys: &[Bytes]) -> Result<Option<Vec<Value>>> {
        if self.refuses_sizes.load(Ordering::Relaxed) {
            return Ok(None);
        }
        let usage = |key| Request::of("MEMORY USAGE").key(key).arg("SAMPLES").arg(SAMPLES);
        match self.replies(keys.iter().map(usage).collect()).await {
            // Any other cause also fails the reads that follow.
            Err(error) if !error.is_transient() => {
                self.refuses_sizes.store(true, Ordering::Relaxed);
                Ok(None)
            }
            sizes => sizes.map(Some),
        }
    }

    /// Passes every key that exists throughout to `visit`, at least once.
    pub(crate) async fn for_each_page(&self, visit: impl AsyncFn(Vec<Bytes>) -> Result) -> Result {
        // A node scans the keys of all databases, also for an empty one.
        if self.side == Side::Target && self.call(Request::of("DBSIZE")).await? == Value::Integer(0)
        {
            return Ok(());
        }
        let mut next = Some(Bytes::from("0"));
        while let Some(cursor) = next {
            let request = Request::of("SCAN").arg(cursor).arg("COUNT");
            let keys;
            (next, keys) = page(&self.call(request.number(SCAN_COUNT)).await?);
            visit(keys).await?;
        }
        Ok(())
    }
}

/// How the databases that have keys are found.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Search {
    /// By `INFO keyspace`. Some hosted services lack that section, and are then scanned.
    Quick,
    /// Every database that `INFO` does not list is scanned too.
    Thorough,
}

/// For each database of a source, whether it has keys.
pub(crate) async fn used(databases: &[Keys], search: Search) -> Result<Vec<bool>> {
    let keyspace = databases[0].call(Request::of("INFO keyspace")).await?;
    let is_trusted = search == Search::Quick && string(&keyspace).starts_with(b"# Keyspace");
    let is_used = async |(database, keys): (u8, &Keys)| {
        if !keys.selection.targets().contains(&database) {
            return Ok(false);
        }
        let number = keys.selection.source_of(database);
        let is_listed = info(&keyspace, &format!("db{number}")).is_some();
        if is_listed || is_trusted {
            return Ok(is_listed);
        }
        match keys.call(Request::of("SCAN 0")).await {
            Ok(reply) => Ok(page(&reply) != (None, Vec::new())),
            // The source has no such database, or does not let this user select it.
            Err(error) if number > 0 && !error.is_transient() => Ok(false),
            Err(error) => Err(error),
        }
    };
    try_join_all((0..).zip(databases).map(is_used)).await
}

/// The approximate size of a reply on the wire.
pub(crate) fn bytes_of(reply: &Value) -> u64 {
    const FRAMING_BYTES: u64 = 8;
    match reply {
        Value::Bulk(bytes) => FRAMING_BYTES + bytes.len() as u64,
        _ => FRAMING_BYTES + items(reply).iter().map(bytes_of).sum::<u64>(),
    }
}

/// Visits keys concurrently.
pub(crate) async fn visit_each(keys: Vec<Bytes>, visit: impl AsyncFn(Bytes) -> Result) -> Result {
    let mut visits = iter(keys).map(|key| visit(key)).buffer_unordered(VISITORS_MAX);
    while let Some(outcome) = visits.next().await {
        outcome?;
    }
    Ok(())
}

async fn serve(mut client: Client, database: u8, mut jobs: mpsc::Receiver<Job>) {
    let mut batch = Vec::new();
    while jobs.recv_many(&mut batch, PIPELINE_MAX).await > 0 {
        let requests: Vec<_> = batch.iter().flat_map(|job| &job.0).collect();
        let mut replies = (exchange(&mut client, database, &requests).await).map(Vec::into_iter);
        for (requests, done) in batch.drain(..) {
            let own = match &mut replies {
                Ok(replies) => Ok(replies.take(requests.len()).collect()),
                Err(error) => Err(error.clone()),
            };
            // The receiver is gone if another visitor has failed.
            drop(done.send(own));
        }
    }
}

async fn exchange(client: &mut Client, database: u8, requests: &[&Request]) -> Result<Vec<Value>> {
    let mut replies = client.pipeline(database, requests).await?;
    for (reply, request) in replies.iter_mut().zip(requests) {
        // Pipelined reads can share the limit on replies.
        if is_too_large(reply) {
            *reply = client.pipeline(database, &[request]).await?.swap_remove(0);
        }
    }
    Ok(replies)
}
