//! Persists the newest record of each job.
//!
//! Updates are coalesced: a record that is replaced before it is written is skipped, so a job has
//! at most one write in flight. The records of a batch are written concurrently, up to a bound, so
//! that the store can group-commit them.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use kv::store::{Store, StoreError};
use miner_core::{JobRecord, Pool};
use stdx::Instant;
use tokio::task::JoinSet;
use tokio::time::timeout_at;
use tracing::{error, info};

/// The key prefix of job records.
const PREFIX: &str = "miner/job/";

/// The limit on records in flight to the store.
const WRITES_MAX: usize = 64;

/// The time for the last writes.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(15);

/// The delay before a failed write is retried.
const RETRY: Duration = Duration::from_secs(1);

/// The limit on retries of the last records at shutdown.
const LAST_TRIES: usize = 3;

/// The value to write for each key; `None` deletes it.
type Batch = BTreeMap<String, Option<Vec<u8>>>;

/// Writes records to the store.
#[derive(Debug)]
pub(crate) struct Saver {
    store: Option<Store>,
    /// The pending writes. Bounded by the number of jobs in the pool plus those removed since.
    waiting: Batch,
    /// At most one batch is being written.
    writing: JoinSet<Batch>,
    /// The keys of that batch.
    in_flight: BTreeSet<String>,
}

impl Saver {
    pub(crate) fn new(store: Option<Store>) -> Self {
        Self { store, waiting: Batch::new(), writing: JoinSet::new(), in_flight: BTreeSet::new() }
    }

    /// Restores the saved jobs into the pool.
    pub(crate) async fn load(&self, now: Instant, pool: &mut Pool) -> Result<(), StoreError> {
        let Some(store) = &self.store else {
            return Ok(());
        };
        for (key, found) in store.list(PREFIX.as_bytes()).await? {
            match JobRecord::decode(&found.value) {
                Ok(record) => {
                    let key = record.key.clone();
                    match pool.restore(now, record) {
                        Ok(()) => info!(key, "job restored"),
                        Err(error) => error!(key, %error, "job not restored"),
                    }
                }
                // One bad record must not block the other jobs.
                Err(error) => {
                    let key = String::from_utf8_lossy(&key).into_owned();
                    error!(key, %error, "job not restored");
                }
            }
        }
        Ok(())
    }

    pub(crate) fn save(&mut self, record: &JobRecord) {
        self.put(&record.key, Some(record.encode()));
    }

    pub(crate) fn forget(&mut self, key: &str) {
        self.put(key, None);
    }

    fn put(&mut self, key: &str, value: Option<Vec<u8>>) {
        if self.store.is_some() {
            self.waiting.insert(format!("{PREFIX}{key}"), value);
            self.start();
        }
    }

    fn start(&mut self) {
        if let (Some(store), true) = (&self.store, self.writing.is_empty())
            && !self.waiting.is_empty()
        {
            let batch = core::mem::take(&mut self.waiting);
            self.in_flight = batch.keys().cloned().collect();
            self.writing.spawn(write(store.clone(), batch));
        }
    }

    /// Waits until the current batch is written. Never returns if there is none.
    pub(crate) async fn step(&mut self) {
        if self.writing.is_empty() {
            core::future::pending::<()>().await;
        }
        self.finish().await;
        self.start();
    }

    /// Waits for the current batch, and requeues its failed writes.
    async fn finish(&mut self) {
        match self.writing.join_next().await {
            None => {}
            Some(Ok(failed)) => {
                self.in_flight.clear();
                for (key, value) in failed {
                    self.waiting.entry(key).or_insert(value);
                }
            }
            Some(Err(error)) => error!(%error, "writing jobs was aborted"),
        }
    }

    /// Flushes the pending writes, and closes the store. Returns the number of records not saved.
    pub(crate) async fn close(mut self) -> Result<usize, StoreError> {
        // Against an unreachable cluster, each wave of writes would take the client's timeout.
        let deadline = tokio::time::Instant::now() + CLOSE_TIMEOUT;
        for _ in 0..=LAST_TRIES {
            self.start();
            if timeout_at(deadline, self.finish()).await.is_err() {
                error!("cannot save the jobs in time; giving up");
                self.writing.abort_all();
                break;
            }
        }
        let mut unsaved = self.in_flight;
        unsaved.extend(self.waiting.into_keys());
        for key in &unsaved {
            error!(key, "cannot save the job; giving up");
        }
        if let Some(store) = self.store {
            store.close().await?;
        }
        Ok(unsaved.len())
    }
}

/// Writes a batch; returns what could not be written.
async fn write(store: Store, batch: Batch) -> Batch {
    let mut failed = Batch::new();
    let mut left = batch.into_iter();
    let mut writes = JoinSet::new();
    loop {
        while writes.len() < WRITES_MAX
            && let Some((key, value)) = left.next()
        {
            writes.spawn(write_one(store.clone(), key, value));
        }
        match writes.join_next().await {
            None => break,
            Some(Ok(Ok(()))) => {}
            Some(Ok(Err((key, value)))) => drop(failed.insert(key, value)),
            // The process is exiting, or the store panicked and has reported that itself.
            Some(Err(error)) => error!(%error, "writing a job was aborted"),
        }
    }
    if !failed.is_empty() {
        tokio::time::sleep(RETRY).await;
    }
    failed
}

/// Writes one record, and returns it on failure.
async fn write_one(
    store: Store,
    key: String,
    value: Option<Vec<u8>>,
) -> Result<(), (String, Option<Vec<u8>>)> {
    // Every key has a single writer, so retrying after an unknown outcome is safe.
    let result = match &value {
        Some(value) => store.put(key.as_bytes(), value).await.map(drop),
        None => store.delete(key.as_bytes()).await.map(drop),
    };
    result.map_err(|error| {
        error!(key, %error, "cannot save the job; retrying");
        (key, value)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn closing_gives_up_on_a_stalled_write_and_counts_each_unsaved_job_once() {
        let mut saver = Saver::new(None);
        saver.writing.spawn(core::future::pending());
        saver.in_flight = ["a", "b"].map(str::to_owned).into();
        saver.waiting = ["b", "c"].map(|key| (key.to_owned(), None)).into();
        assert_eq!(saver.close().await.unwrap(), 3);
    }
}
