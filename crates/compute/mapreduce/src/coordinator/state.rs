//! The coordinator's persistent state and its key layout.
//!
//! ```text
//! mr/job/ID            a summary: the list of jobs is the list of these keys
//! mr/spec/ID           the job's specification
//! mr/log/ID/SEQ        its journal, one batch per key
//! mr/probe             empty: written to find out whether the store accepts writes
//! ```

use kv::store::{Expected, Store, StoreError};
use mapreduce_core::Batch;
use serde::Deserialize;
use tokio::time::{Duration, sleep};

use crate::error::{Context as _, Error};
use crate::spec::{JobSpec, Summary};
use crate::wire;
use crate::{formats, limits};

/// The outcome of a journal append.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Written {
    Durable,
    /// The position holds another coordinator's batch.
    Taken,
}

/// The part of a job that every format has.
#[derive(Deserialize)]
struct Version {
    format: u32,
}

/// The coordinator's part of the store.
#[derive(Clone, Debug)]
pub(crate) struct State {
    store: Store,
}

impl State {
    pub(crate) const fn new(store: Store) -> Self {
        Self { store }
    }

    pub(crate) async fn put_summary(&self, summary: &Summary) -> Result<(), Error> {
        let key = format!("mr/job/{}", summary.id);
        self.put(&key, &wire::encode(summary)?).await
    }

    pub(crate) async fn put_spec(&self, spec: &JobSpec) -> Result<(), Error> {
        let key = format!("mr/spec/{}", spec.id);
        self.put(&key, &wire::encode(spec)?).await
    }

    /// Writes with retries, which are idempotent: the key has one writer, and the value is the
    /// same.
    async fn put(&self, key: &str, value: &[u8]) -> Result<(), Error> {
        let mut last = None;
        for _ in 0..limits::STORE_TRIES_MAX {
            match self.store.put(key.as_bytes(), value).await {
                Ok(_) => return Ok(()),
                Err(error @ (StoreError::Invalid { .. } | StoreError::Closed)) => {
                    return Err(error).context(format!("cannot write {key}"));
                }
                Err(error) => {
                    tracing::info!(key, %error, "retrying a write");
                    last = Some(error);
                }
            }
            sleep(Duration::from_millis(100)).await;
        }
        let error = Error::new(format!("cannot write {key} to the store"));
        Err(match last {
            Some(last) => error.because(last),
            None => error,
        })
    }

    /// Returns once the store has accepted a write.
    pub(crate) async fn wait_until_writable(&self) -> Result<(), Error> {
        loop {
            sleep(Duration::from_secs(1)).await;
            match self.store.put(b"mr/probe", b"").await {
                Err(StoreError::Unavailable { .. }) => {}
                written => return written.map(drop).context("cannot write to the store"),
            }
        }
    }

    pub(crate) async fn summaries(&self) -> Result<Vec<Summary>, Error> {
        let found = self.store.list(b"mr/job/").await;
        let found = found.context("cannot list the jobs")?;
        found.iter().map(|(_, found)| wire::decode(&found.value)).collect()
    }

    pub(crate) async fn spec(&self, id: &str) -> Result<JobSpec, Error> {
        let key = format!("mr/spec/{id}");
        let found = self.store.get(key.as_bytes()).await;
        let found = found.context("cannot read a job")?;
        let found = found.ok_or_else(|| Error::new(format!("the store has no {key}")))?;
        // Decode the version alone first: the rest of another format may not parse.
        let Version { format } = wire::decode(&found.value)?;
        let newest = formats::JOB;
        if !(1..=newest).contains(&format) {
            return Err(Error::new(format!(
                "job {id} has format {format}, but this program supports up to {newest}"
            )));
        }
        wire::decode(&found.value)
    }

    /// A job's journal, from its first batch.
    pub(crate) async fn journal(&self, id: &str) -> Result<Vec<Batch>, Error> {
        let prefix = format!("mr/log/{id}/");
        let found = self.store.list(prefix.as_bytes()).await;
        let found = found.context("cannot read the journal")?;
        let mut batches = Vec::with_capacity(found.len());
        for (at, (key, found)) in found.iter().enumerate() {
            if key.as_ref() != log_key(id, at as u64).as_bytes() {
                return Err(Error::new(format!("the journal of job {id} has no batch {at}")));
            }
            batches.push(wire::decode(&found.value)?);
        }
        Ok(batches)
    }

    /// Durably writes a batch at a journal position, if that is empty.
    pub(crate) async fn append(&self, id: &str, seq: u64, batch: &Batch) -> Result<Written, Error> {
        let key = log_key(id, seq);
        let value = wire::encode(batch)?;
        let mut last = None;
        for _ in 0..limits::STORE_TRIES_MAX {
            match self.store.put_if(key.as_bytes(), &value, Expected::Absent).await {
                Ok(Ok(_)) => return Ok(Written::Durable),
                // An earlier attempt of ours may have written it: a batch records its writer.
                Ok(Err(_)) => match self.store.get(key.as_bytes()).await {
                    Ok(Some(found)) if found.value == value => return Ok(Written::Durable),
                    Ok(Some(_)) => return Ok(Written::Taken),
                    Ok(None) => {}
                    Err(error) => last = Some(error),
                },
                Err(error @ (StoreError::Invalid { .. } | StoreError::Closed)) => {
                    return Err(error).context("cannot write the journal");
                }
                Err(error) => {
                    // Log only once: retries follow in quick succession.
                    if last.is_none() {
                        tracing::warn!(key, %error, "retrying a journal batch");
                    }
                    last = Some(error);
                }
            }
            sleep(Duration::from_millis(100)).await;
        }
        let error = Error::new("cannot write the journal");
        Err(match last {
            Some(last) => error.because(last),
            None => error,
        })
    }
}

fn log_key(id: &str, seq: u64) -> String {
    format!("mr/log/{id}/{seq:012}")
}

/// The likely remedy for a job that cannot be stored.
pub(super) fn persist_hint(splits: usize) -> String {
    /// Fewer splits take less than 1 MiB in the store.
    const MANY_SPLITS: usize = 2_000;
    let space = "free some space for the coordinator's state: `run` keeps it in --dir, by default \
                 in the output directory, and `coordinator` in --store";
    if splits < MANY_SPLITS {
        return space.to_owned();
    }
    format!("make fewer splits with a larger --split-size, or {space}")
}

#[cfg(test)]
mod tests {
    use mapreduce_core::Job;
    use stdx::Instant;

    use super::*;

    #[test]
    fn only_a_job_with_many_splits_is_told_to_make_fewer() {
        let small = persist_hint(2);
        assert!(small.contains("--dir") && !small.contains("--split-size"), "{small}");
        assert!(persist_hint(100_000).contains("--split-size"));
    }

    /// The state that commit `fc7205b` stored for a job with three maps, one of them done.
    #[test]
    fn a_job_that_an_earlier_program_began_is_carried_on() {
        let spec = include_bytes!("../../tests/released/spec.json");
        let journal = include_str!("../../tests/released/journal.jsonl");
        let found: JobSpec = wire::decode(spec).unwrap();
        assert!(found.splits.iter().all(|input| input.single().is_some()));
        let written = wire::encode(&found).unwrap();
        assert_eq!(written, spec.trim_ascii(), "it is written as it was");
        let batches = journal.lines().map(|line| wire::decode(line.as_bytes()));
        let batches: Vec<Batch> = batches.collect::<Result<_, _>>().unwrap();
        let now = Instant::from_nanos(1);
        let job = Job::open(found.request.config, found.plan, &batches, 7, now);
        assert_eq!(job.view().maps.done, 1);
        assert_eq!(job.epoch().0, 2);
    }
}
