//! Answers an archiver's requests from this node's replicas.
//!
//! A peer opens a [`PeerSession`], and sends each request as a chunk. The reply is a chunk or a
//! refusal.

use core::fmt;
use core::sync::atomic::Ordering;
use core::time::Duration;
use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use engine::SnapshotSource;
use stdx::{GroupId, LogIndex};
use tokio::sync::oneshot;
use tokio::task::{JoinSet, spawn_blocking};
use tokio::time::{Instant, sleep};
use wal::ReadError;

use crate::archive::handle::ArchiveHandle;
use crate::archive::idle::{self, Followers, RaftPositions};
use crate::archive::request::{ArchiveError, BackupProgress, GroupState, Request};
use crate::archive::upload::RunningUpload;
use crate::log_entry::KIND_DATA;
use crate::replica::handle::ReplicaHandle;
use crate::replica::inbox::{Admin, Control};
use crate::replica::state::Replica;
use crate::shards::backoff::Backoff;
use crate::transport::frame::{FrameError, put_chunk};
use crate::transport::session::{Connection, PeerSession, SessionError};

/// The approximate size of a reply with entries, or with a chunk of a snapshot.
const REPLY_BYTES: usize = 1 << 20;

/// The time between two checks whether a paused group has applied its log. Writes wait meanwhile.
const DRAIN_POLL: Duration = Duration::from_millis(1);

type States = BTreeMap<GroupId, GroupState>;

/// The state of one connection.
#[derive(Default)]
pub(super) struct Session {
    snapshot: Option<Box<dyn SnapshotSource>>,
    upload: Option<RunningUpload>,
    followers: Followers,
}

impl Session {
    pub(super) async fn answer(
        &mut self,
        archive: &ArchiveHandle,
        request: Request,
    ) -> Result<Bytes, ArchiveError> {
        match request {
            Request::States(groups) => {
                let read = read(archive, &groups).await?;
                self.confirm(archive, &groups, read).await
            }
            Request::Pause(groups) => {
                drain(archive, &groups).await?;
                // A cut uses these only if they equal the confirmed states of its `Resume`.
                Ok(encode(&groups, &read(archive, &groups).await?.0))
            }
            Request::Resume(groups) => {
                let read = read(archive, &groups).await;
                groups.iter().for_each(|group| drop(pause(archive, *group, Duration::ZERO)));
                self.confirm(archive, &groups, read?).await
            }
            Request::Terms(groups) => Ok(idle::terms(archive, &groups).await),
            Request::Cut(cut) => {
                let (node, state) = (&archive.node, &archive.state);
                state.queue(cut, node.shared().applied_bytes.load(Ordering::Relaxed));
                Ok(Bytes::new())
            }
            Request::Entries { group, from, to } => entries(archive, group, from, to).await,
            Request::Snapshot { group, from } => {
                let replica = caught_up(archive, group, from).await?;
                let snapshot = spawn_blocking(move || replica.engine.snapshot()).await??;
                let index = self.snapshot.insert(snapshot).index();
                Ok(Bytes::copy_from_slice(&index.get().to_le_bytes()))
            }
            Request::Chunk => {
                let snapshot = self.snapshot.take();
                let mut snapshot =
                    snapshot.ok_or_else(|| ArchiveError::new("no snapshot is open"))?;
                let read = spawn_blocking(move || {
                    let mut chunk = Vec::with_capacity(REPLY_BYTES);
                    snapshot.append_to(&mut chunk, REPLY_BYTES)?;
                    std::io::Result::Ok(((!chunk.is_empty()).then_some(snapshot), chunk))
                });
                let (rest, chunk) = read.await??;
                self.snapshot = rest;
                Ok(chunk.into())
            }
            Request::Progress(progress) => {
                let (node, state) = (&archive.node, &archive.state);
                state.advance(progress, node.shared().applied_bytes.load(Ordering::Relaxed));
                Ok(Bytes::new())
            }
            Request::Upload(upload) => {
                self.upload = Some(archive.state.uploads.start(upload)?);
                self.upload_result().await
            }
            Request::UploadResult => self.upload_result().await,
            Request::Backup { asked_ms } => Ok(backup(archive, asked_ms)?.encode()),
        }
    }

    /// Makes the states of idle groups linearizable too, if necessary by reading them again.
    async fn confirm(
        &mut self,
        archive: &ArchiveHandle,
        groups: &[GroupId],
        (mut found, idle): (States, RaftPositions),
    ) -> Result<Bytes, ArchiveError> {
        let confirmed = self.followers.confirm(archive, &idle).await;
        let is_current = |group: &GroupId| {
            confirmed.contains(group) && found[group].index >= idle[group].last_index
        };
        let doubtful = Vec::from_iter(idle.keys().copied().filter(|group| !is_current(group)));
        if !doubtful.is_empty() {
            found.extend(states(archive, &doubtful, &RaftPositions::new()).await?);
        }
        Ok(encode(groups, &found))
    }

    async fn upload_result(&mut self) -> Result<Bytes, ArchiveError> {
        let mut upload = self.upload.take().ok_or_else(|| ArchiveError::new("no upload runs"))?;
        let uploaded = upload.poll().await?;
        self.upload = uploaded.is_none().then_some(upload);
        Ok(uploaded.map(|it| it.encode()).unwrap_or_default())
    }
}

impl fmt::Debug for Session {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Session").finish_non_exhaustive()
    }
}

/// Serves a peer's archiver until it disconnects.
pub(crate) async fn answer_archiver(
    archive: &ArchiveHandle,
    hello: Bytes,
    connection: Connection,
) -> Result<(), FrameError> {
    let mut peer = PeerSession::accept(archive.node.transport(), hello, connection).await?;
    let outcome = serve(archive, &mut peer).await;
    peer.close(outcome).await
}

async fn serve(archive: &ArchiveHandle, peer: &mut PeerSession) -> Result<(), SessionError> {
    let mut session = Session::default();
    loop {
        let request = Request::decode(&mut peer.receive().await?)?;
        match session.answer(archive, request).await {
            Ok(reply) => peer.send(&reply).await?,
            Err(error) => peer.refuse(&error.to_string()).await?,
        }
    }
}

fn backup(archive: &ArchiveHandle, asked_ms: u64) -> Result<BackupProgress, ArchiveError> {
    let (node, state) = (&archive.node, &archive.state);
    if !archive.node.home.replica.published.is_leading() {
        return Err(ArchiveError::new("it is not the leader"));
    }
    if !state.is_enabled() {
        let id = node.id().get();
        return Ok(BackupProgress::Failed(format!(
            "the leader, node {id}, runs without --archive"
        )));
    }
    Ok(state.on_demand.lock().ask(asked_ms, archive.node.home.replica.date_ms()))
}

fn local(archive: &ArchiveHandle, group: GroupId) -> Result<ReplicaHandle, ArchiveError> {
    archive
        .node
        .of_group(group)
        .ok_or_else(|| ArchiveError::new(format!("it has no replica of {group}")))
}

fn pause(
    archive: &ArchiveHandle,
    group: GroupId,
    duration: Duration,
) -> oneshot::Receiver<LogIndex> {
    let (answer, answered) = oneshot::channel();
    archive.node.shared().inbox.control(Control::Admin(group, Admin::Pause { duration, answer }));
    answered
}

/// Pauses the groups' proposals, and waits for the entries in flight.
async fn drain(archive: &ArchiveHandle, groups: &[GroupId]) -> Result<(), ArchiveError> {
    // If the archiver fails, the pause expires before a waiting write gives up.
    let limit = archive.node.config().leader_wait / 2;
    // The position of a group that takes longer may be stable all the same.
    let deadline = Instant::now() + limit / 2;
    let answers = Vec::from_iter(groups.iter().map(|it| (*it, pause(archive, *it, limit))));
    for (group, answer) in answers {
        let replica = local(archive, group)?.replica;
        let last = answer.await?;
        while replica.published.applied() < last && Instant::now() < deadline {
            sleep(DRAIN_POLL).await;
        }
    }
    Ok(())
}

/// The groups' states, and the positions of the idle ones, whose states are not confirmed yet.
async fn read(
    archive: &ArchiveHandle,
    groups: &[GroupId],
) -> Result<(States, RaftPositions), ArchiveError> {
    let idle = idle::leaders(archive, groups).await;
    Ok((states(archive, groups, &idle).await?, idle))
}

/// Reads the groups' states, linearizably except for the `idle` ones.
async fn states(
    archive: &ArchiveHandle,
    groups: &[GroupId],
    idle: &RaftPositions,
) -> Result<States, ArchiveError> {
    let (mut replicas, mut barriers) = (Vec::new(), JoinSet::new());
    for group in groups {
        let handle = local(archive, *group)?;
        replicas.push(Arc::clone(&handle.replica));
        if !idle.contains_key(group) {
            barriers.spawn(async move { (handle.replica.group, handle.read_barrier().await) });
        }
    }
    while let Some(confirmed) = barriers.join_next().await {
        let (group, confirmed) = confirmed?;
        confirmed.map_err(|error| ArchiveError::new(format!("{group}: {error}")))?;
    }
    let read = move || replicas.iter().map(|it| (it.group, state_of(it))).collect();
    Ok(spawn_blocking(read).await?)
}

fn encode(groups: &[GroupId], states: &States) -> Bytes {
    let mut reply = BytesMut::new();
    groups.iter().for_each(|group| states[group].encode(&mut reply));
    reply.freeze()
}

fn state_of(replica: &Replica) -> GroupState {
    let data_bytes = replica.engine.stats().data_bytes;
    let view = replica.engine.view_between_entries();
    let flags = [
        (GroupState::LACKS_SLOTS, view.slots().is_some() && !view.has_all_slots()),
        (GroupState::RESTORING, view.is_restoring()),
    ];
    let flags = flags.into_iter().map(|(flag, is_set)| flag * u64::from(is_set)).sum();
    GroupState { index: view.applied(), now_ms: view.machine().now_ms(), data_bytes, flags }
}

/// Waits until an entry is applied and on this node's disk. Until then the log on disk may hold
/// another entry with that index, which was never committed.
async fn caught_up(
    archive: &ArchiveHandle,
    group: GroupId,
    index: LogIndex,
) -> Result<Arc<Replica>, ArchiveError> {
    let replica = local(archive, group)?.replica;
    let mut backoff = Backoff::new(archive.node.config().leader_wait / 2);
    loop {
        let status = replica.published.snapshot();
        if status.applied.min(status.durable) >= index {
            return Ok(replica);
        }
        if !backoff.wait().await {
            return Err(ArchiveError::new(format!("its replica of {group} is behind")));
        }
    }
}

async fn entries(
    archive: &ArchiveHandle,
    group: GroupId,
    from: LogIndex,
    to: LogIndex,
) -> Result<Bytes, ArchiveError> {
    if caught_up(archive, group, to).await?.published.snapshot().first_index > from {
        return Ok(Bytes::new());
    }
    let log = archive.node.shared().log().ok_or_else(|| ArchiveError::new("it has stopped"))?;
    let read = spawn_blocking(move || {
        let entries = match log.entries(group, from, to, REPLY_BYTES) {
            Err(ReadError::Compacted { .. }) => Vec::new(),
            other => other?,
        };
        let bytes = entries.iter().map(|entry| size_of::<u32>() + entry.payload.len());
        let mut reply = BytesMut::with_capacity(bytes.sum());
        for entry in entries {
            put_chunk(&mut reply, if entry.kind == KIND_DATA { &entry.payload[..] } else { &[] });
        }
        Ok::<_, ReadError>(reply.freeze())
    });
    Ok(read.await??)
}
