//! `Admin.Backup` and `Admin.Restore`.
//!
//! A backup is the engine's snapshot: the node streams it, and the client compresses it. The
//! snapshots of several groups are merged while streaming. Each step of a restore is a log command,
//! so any node accepts it, and it is as durable as a write.

use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};

use accounts::commands::ADMINISTRATION;
use engine::EngineError;
use kv_core::{Batch, Command, Reply, Restore, RestoreStep};
use kv_node::api::{BackupSource, Handle, Monitor, SupplyError};
use kv_proto::admin::v1 as pb;
use kv_proto::reason::failed;
use pb::RestoreOutcome as Outcome;
use pb::restore_request::Step;
use rustix::process::setpriority_process;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, watch};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Code, Status};

use super::guard::Revocable;
use super::status;

/// The most concurrent backups of a node: each pins old data on its disk.
const BACKUPS_MAX: usize = 2;
/// The size of one chunk: a block of the backup file, so that the client need not reassemble it.
const CHUNK_BYTES: usize = 256 << 10;
/// The interval between chunks while clients write: 135 MB/s, in bursts short enough to hardly
/// delay them.
const CHUNK_PERIOD: Duration = Duration::from_micros(1_940);
/// The interval at which write activity is sampled, and the most delay that pacing makes up for.
const CHECK_INTERVAL: Duration = Duration::from_millis(20);
/// The capacity of the queue of chunks for the client.
const CHUNKS_MAX: usize = 8;
/// The niceness of a backup's thread. Under CPU contention it gets about a quarter of a request
/// thread's share.
const NICENESS: i32 = 5;

pub(super) type Chunks = Revocable<ReceiverStream<Result<pb::BackupResponse, Status>>>;

/// The backups of a node.
#[derive(Debug)]
pub(super) struct Backups {
    permits: Arc<Semaphore>,
    /// The frontend is shutting down.
    closing: watch::Receiver<bool>,
}

impl Backups {
    pub(super) fn new(closing: watch::Receiver<bool>) -> Self {
        Self { permits: Arc::new(Semaphore::new(BACKUPS_MAX)), closing }
    }

    /// Begins a backup that includes every write acknowledged so far.
    pub(super) async fn begin(
        &self,
        handle: &Handle,
        request: pb::BackupRequest,
    ) -> Result<Chunks, Status> {
        if request.stale && handle.database().is_sharded() {
            let text = "--stale is not supported in a sharded cluster: a backup needs a consistent \
                        snapshot of all groups";
            return Err(failed(Code::FailedPrecondition, text, "SHARDED"));
        }
        let permit = Arc::clone(&self.permits).try_acquire_owned();
        let permit = permit.map_err(|_| {
            let text =
                format!("this node is already sending {BACKUPS_MAX} backups: try another node");
            failed(Code::ResourceExhausted, text, "OVERLOADED")
        })?;
        if !request.stale {
            let confirmed = handle.database().backup_barrier().await;
            confirmed.map_err(|error| status::of_read(error, handle))?;
        }
        if handle.database().reads(kv_node::api::Freshness::Any).is_restoring() {
            let text = "a backup is being restored: there is nothing to back up until that is done";
            return Err(failed(Code::FailedPrecondition, text, "RESTORING"));
        }
        let data = handle.admin().backup().await;
        let data = data.map_err(|error| of_supply(&error, handle))?;
        let (chunks, receiver) = mpsc::channel(CHUNKS_MAX);
        let sending = Sending {
            begun: pb::BackupBegun {
                cluster_id: format!("{:016x}", handle.monitor().cluster_id()),
                node_id: handle.monitor().node_id().get(),
                ..pb::BackupBegun::default()
            },
            chunks,
            monitor: handle.monitor().clone(),
            closing: self.closing.clone(),
            _permit: permit,
        };
        let thread = thread::Builder::new().name("backup".to_owned());
        let begun = thread.spawn(move || {
            // On Linux this affects only the calling thread (see setpriority(2)). Elsewhere the
            // priority is left unchanged.
            #[cfg(target_os = "linux")]
            if let Err(error) = setpriority_process(None, NICENESS) {
                tracing::debug!(%error, "cannot lower the priority of the backup thread");
            }
            sending.run(data);
        });
        begun.map_err(|error| {
            let text = format!("no thread could be started for the backup: {error}");
            failed(Code::ResourceExhausted, text, "OVERLOADED")
        })?;
        Ok(Revocable::new(handle, ADMINISTRATION, ReceiverStream::new(receiver)))
    }
}

/// A backup being sent.
struct Sending {
    begun: pb::BackupBegun,
    chunks: mpsc::Sender<Result<pb::BackupResponse, Status>>,
    closing: watch::Receiver<bool>,
    monitor: Monitor,
    _permit: OwnedSemaphorePermit,
}

impl Sending {
    fn run(self, data: BackupSource) {
        let sent = self.send(data);
        if let Err(status) = sent {
            // The client may be gone, which is fine.
            drop(self.chunks.blocking_send(Err(status)));
        }
    }

    fn send(&self, data: BackupSource) -> Result<(), Status> {
        let data_bytes = data.bytes();
        let mut snapshot = data.snapshot().map_err(|error| refuse(&error))?;
        let mut begun = Some(pb::BackupBegun {
            revision: snapshot.index().get(),
            data_bytes,
            ..self.begun.clone()
        });
        let mut pace = Pace::new(Instant::now(), self.monitor.applied_bytes());
        loop {
            thread::sleep(pace.pause(Instant::now(), || self.monitor.applied_bytes()));
            if *self.closing.borrow() {
                let text = "the node is shutting down: restart the backup on another node";
                return Err(failed(Code::Unavailable, text, "SHUTTING_DOWN"));
            }
            let mut data = Vec::with_capacity(CHUNK_BYTES);
            let read = snapshot.append_to(&mut data, CHUNK_BYTES);
            read.map_err(|error| refuse(&EngineError::SnapshotRead(error)))?;
            if data.is_empty() {
                return Ok(());
            }
            let chunk = pb::BackupResponse { begun: begun.take(), data: data.into() };
            if self.chunks.blocking_send(Ok(chunk)).is_err() {
                return Ok(());
            }
        }
    }
}

/// Throttles the chunks of a backup while clients write.
struct Pace {
    checked_at: Instant,
    applied_bytes: u64,
    is_busy: bool,
    due: Instant,
}

impl Pace {
    const fn new(now: Instant, applied_bytes: u64) -> Self {
        Self { checked_at: now, applied_bytes, is_busy: true, due: now }
    }

    /// How long to wait before the next chunk.
    fn pause(&mut self, now: Instant, applied_bytes: impl FnOnce() -> u64) -> Duration {
        if now >= self.checked_at + CHECK_INTERVAL {
            let before = std::mem::replace(&mut self.applied_bytes, applied_bytes());
            self.is_busy = before != self.applied_bytes;
            self.due = self.due.max(now - CHECK_INTERVAL);
            self.checked_at = now;
        }
        self.due = if self.is_busy { self.due + CHUNK_PERIOD } else { now };
        self.due.saturating_duration_since(now)
    }
}

fn of_supply(error: &SupplyError, handle: &Handle) -> Status {
    let degraded = handle.monitor().health().degraded;
    if let Some(empty) = degraded.iter().find(|it| !it.is_available && it.slots == 0) {
        let text = format!(
            "slots are moving to group {}, which has no quorum: start its nodes, or run \
             `kontiki shard stay`",
            empty.group.get()
        );
        return failed(Code::Unavailable, text, "NO_SNAPSHOT");
    }
    match error {
        SupplyError::Execute(error) => status::of_execute(*error, handle),
        other => failed(Code::Unavailable, other.to_string(), "NO_SNAPSHOT"),
    }
}

fn refuse(error: &EngineError) -> Status {
    if error.is_disk_full() {
        let text = format!("this node cannot take a backup: {error}");
        return failed(Code::ResourceExhausted, text, "DISK_FULL");
    }
    status::of_engine(error)
}

/// Runs a step of a restore.
pub(super) async fn restore(
    handle: &Handle,
    request: pb::RestoreRequest,
) -> Result<pb::RestoreResponse, Status> {
    let id = request.id;
    let step = match &request.step {
        Some(Step::Begin(state)) => RestoreStep::Begin { state },
        Some(Step::Records(records)) => RestoreStep::Records { records },
        Some(Step::End(count)) => RestoreStep::End { count: *count },
        Some(Step::Abandon(pb::RestoreAbandon {})) => RestoreStep::Abandon,
        None => return Err(Status::invalid_argument("the request has no step")),
    };
    let begins = matches!(step, RestoreStep::Begin { .. });
    let mut batch = Batch::new();
    batch.push(&Command::Restore(Restore { id, step: step.clone() }));
    // The log must never contain an entry that a node cannot apply.
    if let Err(error) = Command::decode(&mut batch.bytes()) {
        let text = format!("the backup can't be restored by this release: {error}");
        return Err(Status::invalid_argument(text));
    }
    let reply = handle.admin().restore(id, step).await;
    let reply = reply.map_err(|error| status::of_execute(error, handle))?;
    let (outcome, count) = match &reply {
        Reply::Ok => (Outcome::Done, 0),
        Reply::Nil => (Outcome::GivenUp, 0),
        Reply::Integer(count) if begins => (Outcome::NotEmpty, *count),
        Reply::Integer(count) => (Outcome::Incomplete, *count),
        other => return Err(Status::internal(format!("an unexpected answer: {other:?}"))),
    };
    Ok(pb::RestoreResponse { outcome: outcome.into(), count: u64::try_from(count).unwrap_or(0) })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_backup_pauses_only_while_others_write() {
        let began = Instant::now();
        let (mut pace, mut now) = (Pace::new(began, 0), began);
        for written in 1..=100 {
            now += pace.pause(now, || written);
        }
        assert_eq!(now - began, 100 * CHUNK_PERIOD);
        for _ in 0..1_000 {
            now += pace.pause(now, || 100);
        }
        assert!(now - began < 100 * CHUNK_PERIOD + 3 * CHECK_INTERVAL);
    }
}
