//! Visits all keys of a database concurrently, and pipelines the visitors' commands.

use bytes::Bytes;
use futures_util::StreamExt as _;
use futures_util::stream::iter;
use resp::Value;
use tokio::sync::{Semaphore, SemaphorePermit, mpsc, oneshot};

use crate::client::Client;
use crate::endpoint::{Endpoint, Side};
use crate::error::{Error, Result};
use crate::request::{Request, error_of, is_too_large, page, unsigned};

/// The keys that are visited at once. Each may have a value or a page in memory.
const VISITORS_MAX: usize = 128;

/// Redis counts unsent replies towards `maxmemory`, and evicts keys to make room for them.
const BYTES_IN_FLIGHT_MAX: u32 = 2 << 20;

pub(crate) const SCAN_COUNT: usize = 2_000;
const PIPELINE_MAX: usize = 1_024;

type Job = (Request, oneshot::Sender<Result<Value>>);

/// One database of one server, for idempotent commands.
pub(crate) struct Keys {
    jobs: mpsc::Sender<Job>,
    side: Side,
    /// Bytes of strings in flight.
    budget: Semaphore,
}

impl Keys {
    pub(crate) fn open(endpoint: &Endpoint, database: u8) -> Self {
        let (sender, jobs) = mpsc::channel(PIPELINE_MAX);
        tokio::spawn(serve(Client::new(endpoint), database, jobs));
        Self {
            jobs: sender,
            side: endpoint.side,
            budget: Semaphore::new(BYTES_IN_FLIGHT_MAX as usize),
        }
    }

    /// Waits until a string may be read.
    pub(crate) async fn reserve(&self, key: &Bytes) -> Result<Option<SemaphorePermit<'_>>> {
        let length = unsigned(&self.reply(Request::of("STRLEN").key(key)).await?);
        let bytes = u32::try_from(length.unwrap_or(0)).unwrap_or(u32::MAX);
        let reserved = self.budget.acquire_many(bytes.min(BYTES_IN_FLIGHT_MAX));
        // It is never closed.
        Ok(reserved.await.ok())
    }

    /// The reply, which may be an error.
    pub(crate) async fn reply(&self, request: Request) -> Result<Value> {
        let stopped = || Error::new("the connection's task has stopped");
        let (done, reply) = oneshot::channel();
        self.jobs
            .send((request, done))
            .await
            .map_err(|_| stopped())?;
        reply.await.map_err(|_| stopped())?
    }

    /// Runs a command that must succeed.
    pub(crate) async fn call(&self, request: Request) -> Result<Value> {
        let summary = request.summary();
        let reply = self.reply(request).await?;
        match error_of(&reply) {
            Some(text) => Err(Error::new(format!("{summary} failed: {text}"))),
            None => Ok(reply),
        }
    }

    /// Calls `visit` at least once for every key that exists throughout.
    pub(crate) async fn for_each(&self, visit: impl AsyncFn(Bytes) -> Result) -> Result {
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
            let mut visits = iter(keys)
                .map(|key| visit(key))
                .buffer_unordered(VISITORS_MAX);
            while let Some(outcome) = visits.next().await {
                outcome?;
            }
        }
        Ok(())
    }
}

async fn serve(mut client: Client, database: u8, mut jobs: mpsc::Receiver<Job>) {
    let mut batch = Vec::new();
    while jobs.recv_many(&mut batch, PIPELINE_MAX).await > 0 {
        let requests: Vec<_> = batch.iter().map(|job| &job.0).collect();
        let replies = client.pipeline(database, &requests).await;
        for (at, (request, done)) in batch.drain(..).enumerate() {
            let reply = match &replies {
                // Pipelined reads can share the limit on replies.
                Ok(replies) if is_too_large(&replies[at]) => {
                    let alone = client.pipeline(database, &[&request]).await;
                    alone.map(|mut it| it.swap_remove(0))
                }
                Ok(replies) => Ok(replies[at].clone()),
                Err(error) => Err(error.clone()),
            };
            // The receiver is gone if another visitor has failed.
            drop(done.send(reply));
        }
    }
}
