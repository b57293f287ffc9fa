//! Sends an archiver's requests to the nodes that can answer them.

use core::sync::atomic::Ordering;
use core::time::Duration;
use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use listen::Boxed;
use parking_lot::Mutex;
use stdx::{GroupId, LogIndex, NodeId};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

use crate::archive::handle::ArchiveHandle;
use crate::archive::request::{
    ArchiveError, ArchivedBackup, BackupProgress, GroupState, Progress, Request, Upload, Uploaded,
    take_all, take_index,
};
use crate::archive::session::Session;
use crate::ids::HOME_GROUP;
use crate::transport::frame::{Kind, take_chunk};
use crate::transport::session::PeerSession;

/// The timeout of a snapshot's requests. The first may wait for a checkpoint.
const SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(240);

/// The interval at which a client's request for a full backup is repeated.
const BACKUP_POLL: Duration = Duration::from_millis(100);
/// That request fails once no leader has answered for this long.
const LEADERLESS_MAX: Duration = Duration::from_secs(30);

pub(super) type States = BTreeMap<GroupId, GroupState>;

/// A session with one node.
#[derive(Debug)]
pub(super) enum Link {
    Local(Box<Session>),
    /// It connects with its first request.
    Remote(NodeId, Option<Box<PeerSession>>),
}

impl Link {
    /// After an error the link must be dropped, because the reply may still arrive.
    pub(super) fn ask<'a>(
        &'a mut self,
        archive: &'a ArchiveHandle,
        request: Request,
    ) -> Boxed<'a, Result<Bytes, ArchiveError>> {
        let limit = match request {
            Request::Entries { .. } | Request::Upload(_) | Request::UploadResult => {
                archive.node.config().execute_timeout
            }
            Request::Snapshot { .. } | Request::Chunk => SNAPSHOT_TIMEOUT,
            _ => archive.node.config().leader_wait,
        };
        Box::pin(async move { timeout(limit, self.exchange(archive, request)).await? })
    }

    async fn exchange(
        &mut self,
        archive: &ArchiveHandle,
        request: Request,
    ) -> Result<Bytes, ArchiveError> {
        let peer = match self {
            Self::Local(session) => return session.answer(archive, request).await,
            Self::Remote(_, Some(peer)) => peer,
            Self::Remote(node, none) => {
                let opened =
                    PeerSession::open(archive.node.transport(), *node, Kind::Archive, |_| ());
                none.insert(Box::new(opened.await?))
            }
        };
        Ok(peer.ask(&request.encode()).await?)
    }
}

#[derive(Clone, Debug)]
pub(crate) struct Client {
    pub(super) archive: ArchiveHandle,
    idle: Arc<Mutex<BTreeMap<NodeId, Link>>>,
}

impl Client {
    pub(crate) fn new(archive: ArchiveHandle) -> Self {
        Self { archive, idle: Arc::default() }
    }

    pub(super) fn is_leader(&self) -> bool {
        let archive = &self.archive;
        archive.node.home.replica.published.is_leading()
            && !archive.node.shared().shutting_down.load(Ordering::Acquire)
    }

    /// Reads each group's state linearizably, with one request per node.
    pub(super) async fn states(
        &self,
        groups: &[GroupId],
        request: fn(Vec<GroupId>) -> Request,
    ) -> Result<States, ArchiveError> {
        let mut shares = BTreeMap::<NodeId, Vec<GroupId>>::new();
        for group in groups {
            let node = self.leader_first(*group).first().copied().ok_or_else(|| down(*group))?;
            shares.entry(node).or_default().push(*group);
        }
        let (mut asked, mut states) = (JoinSet::new(), States::new());
        for (node, groups) in shares {
            let (client, request) = (self.clone(), request(groups.clone()));
            asked.spawn(async move { (groups, client.ask(node, request).await) });
        }
        // One node's failure must not cancel the request that resumes another.
        let mut answers = Vec::new();
        while let Some(answered) = asked.join_next().await {
            answers.push(answered?);
        }
        for (groups, reply) in answers {
            let mut reply = reply?;
            for group in groups {
                states.insert(group, GroupState::decode(&mut reply)?);
            }
        }
        Ok(states)
    }

    pub(super) async fn entries(
        &self,
        group: GroupId,
        from: LogIndex,
        to: LogIndex,
    ) -> Result<Option<Vec<Bytes>>, ArchiveError> {
        let mut outcome = Err(down(group));
        for node in self.hosts(group) {
            match self.ask(node, Request::Entries { group, from, to }).await {
                Ok(reply) if reply.is_empty() => outcome = Ok(None),
                Ok(mut reply) => return Ok(Some(take_all(&mut reply, take_chunk)?)),
                // A replica that stays behind must not keep the archive from starting over.
                Err(error) => outcome = outcome.or(Err(error)),
            }
        }
        outcome
    }

    pub(super) async fn snapshot(
        &self,
        group: GroupId,
        from: LogIndex,
    ) -> Result<(LogIndex, Link), ArchiveError> {
        let mut failure = down(group);
        for node in self.hosts(group) {
            let mut link = self.link(node);
            let reply = link.ask(&self.archive, Request::Snapshot { group, from }).await;
            match reply {
                Ok(mut reply) => return Ok((take_index(&mut reply)?, link)),
                Err(error) => failure = at(node, &error),
            }
        }
        Err(failure)
    }

    /// Has a node upload a segment, and waits for that while this node is the archiver.
    pub(super) async fn upload(
        &self,
        node: NodeId,
        upload: Upload,
    ) -> Result<Uploaded, ArchiveError> {
        let mut link = self.take_link(node);
        let mut reply = link.ask(&self.archive, Request::Upload(upload)).await?;
        while reply.is_empty() {
            if !self.is_leader() {
                return Err(ArchiveError::new("another node has become the archiver"));
            }
            reply = link.ask(&self.archive, Request::UploadResult).await?;
        }
        self.idle.lock().insert(node, link);
        Ok(Uploaded::decode(&mut reply)?)
    }

    /// Asks the archiver for a full backup, and waits until that can be restored.
    pub(crate) async fn backup(&self) -> Result<ArchivedBackup, ArchiveError> {
        let (mut asked_ms, mut answered_at) = (u64::MAX, Instant::now());
        loop {
            let reply = match self.archive.node.leader_of(HOME_GROUP) {
                Some(leader) => self.ask(leader, Request::Backup { asked_ms }).await,
                None => Err(ArchiveError::new("the cluster has no leader")),
            };
            match reply.and_then(|mut it| Ok(BackupProgress::decode(&mut it)?)) {
                Ok(BackupProgress::Pending { asked_ms: date_ms }) => {
                    (asked_ms, answered_at) = (date_ms, Instant::now());
                }
                Ok(BackupProgress::Done(backup)) => return Ok(backup),
                Ok(BackupProgress::Failed(reason)) => return Err(ArchiveError::new(reason)),
                Err(error) if answered_at.elapsed() >= LEADERLESS_MAX => return Err(error),
                Err(error) => tracing::debug!("cannot ask for a full backup: {error}"),
            }
            sleep(BACKUP_POLL).await;
        }
    }

    /// Tells each peer how far its own groups are archived.
    pub(super) fn announce(&self, progress: &Progress) {
        let mut shares = BTreeMap::<NodeId, BTreeMap<_, _>>::new();
        for (group, index) in &progress.indexes {
            for node in self.hosts(*group) {
                shares.entry(node).or_default().insert(*group, *index);
            }
        }
        for (node, indexes) in shares {
            let point = progress.point.clone();
            self.tell(node, Request::Progress(Progress { point, indexes, ..*progress }));
        }
    }

    pub(super) fn tell_peers(&self, request: &Request) {
        self.hosts(HOME_GROUP).into_iter().for_each(|node| self.tell(node, request.clone()));
    }

    /// Does not wait for the peer: one that misses this retains more log, or knows fewer cuts.
    fn tell(&self, node: NodeId, request: Request) {
        if node != self.archive.node.id() {
            let client = self.clone();
            self.archive.node.transport().spawn(async move {
                if let Err(error) = client.ask(node, request).await {
                    tracing::debug!("cannot announce a restore point: {error}");
                }
            });
        }
    }

    async fn ask(&self, node: NodeId, request: Request) -> Result<Bytes, ArchiveError> {
        let mut link = self.take_link(node);
        let reply = link.ask(&self.archive, request).await.map_err(|error| at(node, &error))?;
        self.idle.lock().insert(node, link);
        Ok(reply)
    }

    fn take_link(&self, node: NodeId) -> Link {
        let idle = self.idle.lock().remove(&node);
        idle.unwrap_or_else(|| self.link(node))
    }

    fn link(&self, node: NodeId) -> Link {
        let is_own = node == self.archive.node.id();
        if is_own { Link::Local(Box::default()) } else { Link::Remote(node, None) }
    }

    /// As [`Self::hosts`], but the group's leader comes before this node.
    pub(super) fn leader_first(&self, group: GroupId) -> Vec<NodeId> {
        let (mut hosts, leader) = (self.hosts(group), self.archive.node.leader_of(group));
        hosts.sort_by_key(|node| Some(*node) != leader);
        hosts
    }

    /// The live nodes with a replica of a group, this node first.
    fn hosts(&self, group: GroupId) -> Vec<NodeId> {
        let known = self.archive.node.shards.known();
        let placed = known.as_ref().and_then(|it| it.configuration.groups.get(&group));
        let mut hosts = match group {
            HOME_GROUP => Vec::from_iter(
                self.archive.node.home.replica.published.snapshot().membership.members(),
            ),
            _ => placed.into_iter().flat_map(shard_core::Group::hosts).collect(),
        };
        let (own, live) = (self.archive.node.id(), self.archive.node.transport().live_nodes());
        hosts.retain(|node| *node == own || live.contains(node));
        hosts.sort_by_key(|node| *node != own);
        hosts
    }
}

fn down(group: GroupId) -> ArchiveError {
    ArchiveError::new(format!("no node of group {} is reachable", group.get()))
}

fn at(node: NodeId, error: &ArchiveError) -> ArchiveError {
    ArchiveError::new(format!("node {}: {error}", node.get()))
}
