//! Snapshot transfer between nodes: one thread that does all of its file I/O.
//!
//! The sender first writes the engine's snapshot to a file (a *spool*), because a follower reads it
//! chunk by chunk, with pauses, from its start or from wherever it was interrupted. The receiver
//! collects the chunks in its own file, and changes the engine only once that is complete. See
//! `receive.rs` for crash recovery.

mod consume;
mod receive;
mod send;

use core::mem;
use core::sync::atomic::Ordering;
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::{Condvar, Mutex};
use raft::{LogBase, SnapshotFailure, SnapshotId};
use stdx::{GroupId, LogIndex, NodeId};

use crate::disk::group_dir;
use crate::replica::inbox::Control;
use crate::replica::shared::Shared;
use crate::replica::snapshot::receive::Receiver;
use crate::replica::snapshot::send::Spools;
use crate::replica::state::Replica;
pub(crate) use receive::{clean_up, pending_installation};

/// The chunk of a snapshot that a follower gets next.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ChunkRequest {
    pub(crate) to: NodeId,
    pub(crate) snapshot: Option<SnapshotId>,
    pub(crate) offset: u64,
    pub(crate) bytes_max: usize,
    /// The start of the log. An older snapshot would be useless.
    pub(crate) floor: LogIndex,
}

/// Work for the snapshot thread.
#[derive(Debug)]
pub(crate) enum Job {
    Read {
        group: GroupId,
        request: ChunkRequest,
    },
    Release {
        group: GroupId,
        to: NodeId,
        snapshot: SnapshotId,
    },
    Store {
        group: GroupId,
        snapshot: SnapshotId,
        offset: u64,
        data: Bytes,
    },
    Install {
        group: GroupId,
        snapshot: SnapshotId,
        base: LogBase,
    },
    Discard {
        group: GroupId,
        snapshot: SnapshotId,
    },
    /// The log's base is now the installed snapshot, whose files can be removed.
    Forget(GroupId),
    /// This node has left the group.
    Leave(GroupId),
}

impl Job {
    const fn group(&self) -> GroupId {
        match self {
            Self::Read { group, .. }
            | Self::Release { group, .. }
            | Self::Store { group, .. }
            | Self::Install { group, .. }
            | Self::Discard { group, .. }
            | Self::Forget(group)
            | Self::Leave(group) => *group,
        }
    }
}

#[derive(Debug, Default)]
struct State {
    jobs: Vec<Job>,
    closed: bool,
}

/// The snapshot thread's queue. Bounded: Raft has one chunk in flight per follower.
#[derive(Debug, Default)]
pub(crate) struct Queue {
    state: Mutex<State>,
    notifier: Condvar,
}

impl Queue {
    pub(crate) fn push(&self, job: Job) {
        self.state.lock().jobs.push(job);
        self.notifier.notify_one();
    }

    pub(crate) fn close(&self) {
        self.state.lock().closed = true;
        self.notifier.notify_one();
    }

    fn take(&self) -> Option<Vec<Job>> {
        let mut state = self.state.lock();
        loop {
            if state.closed {
                return None;
            }
            if !state.jobs.is_empty() {
                return Some(mem::take(&mut state.jobs));
            }
            self.notifier.wait(&mut state);
        }
    }
}

/// The snapshot thread.
pub(crate) struct SnapshotThread {
    pub(crate) queue: Arc<Queue>,
    pub(crate) shared: Arc<Shared>,
    pub(crate) files: BTreeMap<GroupId, Files>,
}

/// The snapshots of one group that are sent and received.
pub(crate) struct Files {
    replica: Arc<Replica>,
    spools: Spools,
    receiver: Receiver,
}

impl Files {
    fn new(replica: Arc<Replica>) -> Self {
        let dir = group_dir(&replica.node.config.data_dir, replica.group).join("snapshots");
        Self { replica, spools: Spools::new(dir.clone()), receiver: Receiver::new(dir) }
    }
}

impl SnapshotThread {
    /// Runs until the queue is closed.
    pub(crate) fn run(mut self) -> Result<(), String> {
        while let Some(jobs) = self.queue.take() {
            for job in jobs {
                self.work(job)?;
            }
        }
        Ok(())
    }

    /// A group's files; `None` if the group is not on this node, in which case no reply is awaited.
    fn files(&mut self, group: GroupId) -> Option<&mut Files> {
        Some(match self.files.entry(group) {
            Entry::Occupied(files) => files.into_mut(),
            Entry::Vacant(place) => place.insert(Files::new(self.shared.replicas.get(group)?)),
        })
    }

    fn work(&mut self, job: Job) -> Result<(), String> {
        let group = job.group();
        let Some(files) = self.files(group) else {
            return Ok(());
        };
        let Files { replica, spools, receiver } = files;
        let engine = &*replica.engine;
        let compresses = replica.node.config.engine_compression;
        let answer = match job {
            Job::Read { group, request } => match spools.read(engine, request, compresses) {
                Ok(chunk) => Control::ChunkRead(group, chunk),
                Err(error) => {
                    let to = request.to;
                    tracing::warn!("could not read a snapshot for {to}: {error}; trying again");
                    Control::SnapshotFailed(group, SnapshotFailure::Read { to })
                }
            },
            Job::Release { to, snapshot, .. } => {
                spools.release(to, snapshot);
                return Ok(());
            }
            Job::Store { group, snapshot, offset, data } => {
                match receiver.store(snapshot, offset, &data) {
                    Ok(bytes) => Control::ChunkStored { group, snapshot, bytes },
                    Err(error) => {
                        tracing::warn!("could not store a snapshot chunk: {error}");
                        // A partial snapshot must not keep a full disk full.
                        receiver.discard(snapshot);
                        Control::SnapshotFailed(group, SnapshotFailure::Receive { snapshot })
                    }
                }
            }
            Job::Install { snapshot, base, .. } => install(replica, receiver, snapshot, &base)?,
            Job::Discard { snapshot, .. } => {
                receiver.discard(snapshot);
                return Ok(());
            }
            Job::Forget(_) => {
                receiver.forget();
                return Ok(());
            }
            Job::Leave(_) => {
                self.files.remove(&group);
                return Ok(());
            }
        };
        self.shared.inbox.control(answer);
        Ok(())
    }
}

/// Installs a snapshot that has arrived, and returns the result for the Raft thread.
fn install(
    replica: &Replica,
    receiver: &mut Receiver,
    snapshot: SnapshotId,
    base: &LogBase,
) -> Result<Control, String> {
    let (group, index) = (replica.group, base.index);
    replica.is_installing.store(true, Ordering::Release);
    let installed = receiver.install(&*replica.engine, group, snapshot, base);
    replica.is_installing.store(false, Ordering::Release);
    Ok(match installed? {
        Ok(()) => {
            Arc::clone(&replica.engine).warm_up();
            Control::Installed { group, snapshot, index }
        }
        Err(error) => {
            tracing::warn!("could not install a snapshot: {error}; asking again");
            Control::SnapshotFailed(group, SnapshotFailure::Receive { snapshot })
        }
    })
}
