//! Snapshots of all groups at a write barrier: from the local replica, or else from a peer.
//!
//! ```text
//! replica                    backup coordinator
//! writes a checkpoint
//! approximate size      -->
//!                       <--  its turn: groups go in the order of their numbers, so that two
//!                            backups cannot deadlock
//! ready                 -->
//!                            sets the write barrier
//! snapshot at barrier   -->  ..
//! ```

pub(crate) mod remote;

use core::time::Duration;
use std::io::{self, Read};
use std::sync::Arc;
use std::time::Instant;

use bytes::{Buf, Bytes};
use engine::{EngineError, Waiting};
use listen::Boxed;
use stdx::{GroupId, NodeId};
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinSet;
use tokio::time::timeout;

use crate::error::ExecuteError;
use crate::replica::handle::ReplicaHandle;
use crate::replica::state::Replica;
use crate::shards::router::Router;
use crate::shards::state::with_data;

/// Attempts at a write barrier that holds in all groups.
const ATTEMPTS: usize = 3;

/// How long a replica may take to write a checkpoint.
const PREPARING_MAX: Duration = Duration::from_secs(240);

/// How long it may then take to become ready.
const READY_MAX: Duration = Duration::from_secs(30);

/// How long a replica waits for the barrier at most.
const BARRIER_WAIT_MAX: Duration = Duration::from_secs(60);

/// The size of a chunk, and the number of queued chunks.
const CHUNK_BYTES: usize = 256 << 10;
pub(crate) const CHUNKS_MAX: usize = 8;

/// The chunks that a coordinator queues for all groups together. Each gets at least one.
const ALL_CHUNKS_MAX: usize = 256;

/// A chunk from a replica, or an error message.
pub(crate) type Chunk = Result<Bytes, Box<str>>;

/// The sending end, at a replica.
#[derive(Debug)]
pub(crate) struct Source {
    pub(crate) barrier: Bytes,
    pub(crate) turn: oneshot::Receiver<()>,
    pub(crate) chunks: mpsc::Sender<Chunk>,
}

impl Source {
    /// Streams a replica's snapshot until the receiver is dropped.
    ///
    /// All groups of a backup wait for each other, and there may be more of them than the runtime
    /// has blocking threads. So each gets a thread of its own.
    pub(crate) fn spawn(self, handle: &ReplicaHandle) {
        let (replica, chunks) = (Arc::clone(&handle.replica), self.chunks.clone());
        let thread = std::thread::Builder::new().name("backup-group".to_owned());
        if let Err(error) = thread.spawn(move || self.serve(&replica)) {
            drop(chunks.try_send(Err(format!("cannot start a thread: {error}").into())));
        }
    }

    fn serve(self, replica: &Replica) {
        let Self { barrier, turn, chunks } = self;
        if let Err(error) = send(replica, &barrier, turn, &chunks) {
            drop(chunks.blocking_send(Err(error.to_string().into())));
        }
    }
}

fn send(
    replica: &Replica,
    barrier: &[u8],
    turn: oneshot::Receiver<()>,
    chunks: &mpsc::Sender<Chunk>,
) -> Result<(), EngineError> {
    let engine = &replica.engine;
    engine.checkpoint()?;
    let data_bytes = engine.stats().data_bytes.to_le_bytes();
    let about = Bytes::copy_from_slice(&data_bytes);
    if chunks.blocking_send(Ok(about)).is_err() || turn.blocking_recv().is_err() {
        return Ok(());
    }
    let began = Instant::now();
    let mut wait = |waiting| match waiting {
        Waiting::Ready => chunks.blocking_send(Ok(Bytes::new())).is_ok(),
        // The engine writes no other checkpoint during this wait, and a retired replica never
        // applies the barrier.
        Waiting::Still => {
            !chunks.is_closed() && !replica.is_retired() && began.elapsed() < BARRIER_WAIT_MAX
        }
    };
    let Some(mut snapshot) = engine.snapshot_of_halt(barrier, &mut wait)? else {
        let text = "the write barrier was not reached in time, or a flush followed it";
        drop(chunks.blocking_send(Err(text.into())));
        return Ok(());
    };
    loop {
        let mut chunk = Vec::with_capacity(CHUNK_BYTES);
        let mut some = snapshot.by_ref().take(CHUNK_BYTES as u64);
        let read = some.read_to_end(&mut chunk);
        read.map_err(EngineError::SnapshotRead)?;
        if chunk.is_empty() || chunks.blocking_send(Ok(chunk.into())).is_err() {
            return Ok(());
        }
    }
}

/// The receiving end: a reader of one group's snapshot.
#[derive(Debug)]
pub(crate) struct Supply {
    turn: Option<oneshot::Sender<()>>,
    chunks: mpsc::Receiver<Chunk>,
    chunk: Bytes,
    /// The approximate size of the keys and values.
    pub(crate) data_bytes: u64,
}

impl Supply {
    /// Creates both ends, for one of this many groups.
    fn new(barrier: &Bytes, groups: usize) -> (Source, Self) {
        let (turn, its_turn) = oneshot::channel();
        let (sender, chunks) = mpsc::channel((ALL_CHUNKS_MAX / groups).clamp(1, CHUNKS_MAX));
        let source = Source { barrier: barrier.clone(), turn: its_turn, chunks: sender };
        let supply = Self { turn: Some(turn), chunks, chunk: Bytes::new(), data_bytes: 0 };
        (source, supply)
    }

    async fn next(&mut self, duration: Duration) -> Result<Bytes, SupplyError> {
        match timeout(duration, self.chunks.recv()).await {
            Ok(Some(Ok(chunk))) => Ok(chunk),
            Ok(Some(Err(text))) => Err(SupplyError::Failed(text)),
            Ok(None) => Err(SupplyError::Failed("the node disconnected".into())),
            Err(_) => Err(SupplyError::Failed("timed out".into())),
        }
    }

    async fn prepared(&mut self) -> Result<(), SupplyError> {
        let mut about = self.next(PREPARING_MAX).await?;
        self.data_bytes = about.try_get_u64_le().unwrap_or(0);
        Ok(())
    }

    async fn ready(&mut self) -> Result<(), SupplyError> {
        // The next step detects a source that has gone.
        if let Some(turn) = self.turn.take() {
            let _is_there = turn.send(());
        }
        self.next(READY_MAX).await.map(drop)
    }

    /// Waits for the first chunk, which shows that the replica has applied the barrier.
    async fn begun(&mut self) -> Result<(), SupplyError> {
        self.chunk = self.next(BARRIER_WAIT_MAX + READY_MAX).await?;
        Ok(())
    }
}

impl Read for Supply {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        while self.chunk.is_empty() {
            self.chunk = match self.chunks.blocking_recv() {
                Some(chunk) => chunk.map_err(|text| io::Error::other(String::from(text)))?,
                None => return Ok(0),
            };
        }
        let count = self.chunk.len().min(into.len());
        self.chunk.copy_to_slice(&mut into[..count]);
        Ok(count)
    }
}

/// Why a snapshot of all groups could not be taken.
#[derive(Clone, Debug, thiserror::Error)]
pub enum SupplyError {
    /// The write barrier could not be set.
    #[error(transparent)]
    Execute(#[from] ExecuteError),
    /// No replica of a group provided a snapshot.
    #[error("could not get a snapshot of group {}: {reason}", group.get())]
    Missing {
        /// The group.
        group: GroupId,
        /// The last failure.
        reason: Box<str>,
    },
    /// A transfer failed.
    #[error("{0}")]
    Failed(Box<str>),
    /// The write barrier did not hold in all groups at once.
    #[error("the write barrier did not hold in all groups at once: try again")]
    Restless,
}

impl Router {
    /// Snapshots of all groups at one instant, the home group's first. They contain every write
    /// acknowledged before, and each cross-shard transaction entirely or not at all.
    pub(crate) fn supplies(&self) -> Boxed<'_, Result<Vec<Supply>, SupplyError>> {
        Box::pin(async move {
            let mut failure = SupplyError::Restless;
            'attempts: for _ in 0..ATTEMPTS {
                self.groups().until_remapped().await;
                let id =
                    [stdx::random_id().to_le_bytes(), stdx::random_id().to_le_bytes()].concat();
                let barrier = Bytes::from(id);
                let groups = with_data(&self.controller.certain_shards().await?.configuration);
                let mut preparing = JoinSet::new();
                for (nth, group) in groups.iter().copied().enumerate() {
                    let (router, barrier, count) = (self.clone(), barrier.clone(), groups.len());
                    preparing
                        .spawn(async move { (nth, router.prepare(group, &barrier, count).await) });
                }
                let mut prepared = preparing.join_all().await;
                prepared.sort_by_key(|(nth, _)| *nth);
                let supplies = prepared.into_iter().map(|(_, supply)| supply);
                let mut supplies = supplies.collect::<Result<Vec<_>, _>>()?;
                // From here on, a replica that leaves its group fails only this attempt.
                for supply in &mut supplies {
                    if let Err(error) = supply.ready().await {
                        failure = error;
                        continue 'attempts;
                    }
                }
                // If it were cancelled with the request, writes would wait for the barrier's timeout.
                let (router, halted) = (self.clone(), groups.clone());
                let held =
                    tokio::spawn(
                        async move { router.groups().run_barrier(&barrier, &halted).await },
                    );
                if !held.await.unwrap_or(Err(ExecuteError::Unknown))? {
                    continue;
                }
                for supply in &mut supplies {
                    if let Err(error) = supply.begun().await {
                        failure = error;
                        continue 'attempts;
                    }
                }
                // Slots may have moved to a group that joined during the checkpoints.
                let needed = with_data(&self.controller.certain_shards().await?.configuration);
                if needed.iter().all(|group| groups.contains(group)) {
                    return Ok(supplies);
                }
            }
            Err(failure)
        })
    }

    /// Finds a replica that has written its checkpoint, for one of `count` groups.
    async fn prepare(
        &self,
        group: GroupId,
        barrier: &Bytes,
        count: usize,
    ) -> Result<Supply, SupplyError> {
        if let Some(here) = self.groups().node.of_group(group) {
            let (source, mut supply) = Supply::new(barrier, count);
            source.spawn(&here);
            supply.prepared().await?;
            return Ok(supply);
        }
        let known = self.groups().known_shards()?;
        let nodes = known.configuration.groups.get(&group);
        let mut nodes: Vec<NodeId> = nodes.map_or_else(Vec::new, |group| group.nodes.clone());
        // A frozen node accepts the connection, and looks like one that writes a long checkpoint.
        let live = self.groups().node.transport().live_nodes();
        nodes.sort_by_key(|node| !live.contains(node));
        let mut reason = "no node has it".into();
        let own = self.node().id();
        for node in nodes.into_iter().filter(|node| *node != own) {
            let (source, mut supply) = Supply::new(barrier, count);
            let transport = self.groups().node.transport().clone();
            self.node()
                .transport()
                .spawn(async move { remote::fetch(&transport, node, group, source).await });
            match supply.prepared().await {
                Ok(()) => return Ok(supply),
                Err(error) => reason = error.to_string().into(),
            }
        }
        Err(SupplyError::Missing { group, reason })
    }
}
