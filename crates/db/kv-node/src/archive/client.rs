//! Sends an archiver's requests to the nodes that can answer them.

use core::time::Duration;
use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use listen::Boxed;
use parking_lot::Mutex;
use stdx::{GroupId, LogIndex, NodeId};
use tokio::task::JoinSet;
use tokio::time::timeout;

use crate::archive::request::{ArchiveError, GroupState, Request, take_all, take_index};
use crate::archive::session::Session;
use crate::ids::HOME_GROUP;
use crate::node::handle::ReplicaHandle;
use crate::transport::frame::{Kind, take_chunk};
use crate::transport::session::PeerSession;

/// The timeout of a snapshot's requests. The first may wait for a checkpoint.
const SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(240);

pub(super) type States = BTreeMap<GroupId, GroupState>;

/// A session with one node.
#[derive(Debug)]
pub(super) enum Link {
    Local(Session),
    /// It connects with its first request.
    Remote(NodeId, Option<Box<PeerSession>>),
}

impl Link {
    /// After an error the link must be dropped, because the reply may still arrive.
    pub(super) fn ask<'a>(
        &'a mut self,
        home: &'a ReplicaHandle,
        request: Request,
    ) -> Boxed<'a, Result<Bytes, ArchiveError>> {
        let limit = match request {
            Request::Entries { .. } => home.node().config.execute_timeout,
            Request::Snapshot { .. } | Request::Chunk => SNAPSHOT_TIMEOUT,
            _ => home.node().config.leader_wait,
        };
        Box::pin(async move { timeout(limit, self.exchange(home, request)).await? })
    }

    async fn exchange(
        &mut self,
        home: &ReplicaHandle,
        request: Request,
    ) -> Result<Bytes, ArchiveError> {
        let peer = match self {
            Self::Local(session) => return session.answer(home, request).await,
            Self::Remote(_, Some(peer)) => peer,
            Self::Remote(node, none) => {
                let opened = PeerSession::open(&home.transport, *node, Kind::Archive, |_| ());
                none.insert(Box::new(opened.await?))
            }
        };
        Ok(peer.ask(&request.encode()).await?)
    }
}

#[derive(Clone, Debug)]
pub(super) struct Client {
    pub(super) home: ReplicaHandle,
    idle: Arc<Mutex<BTreeMap<NodeId, Link>>>,
}

impl Client {
    pub(super) fn new(home: ReplicaHandle) -> Self {
        Self { home, idle: Arc::default() }
    }

    /// Reads each group's state linearizably, with one request per node.
    pub(super) async fn states(
        &self,
        groups: &[GroupId],
        request: fn(Vec<GroupId>) -> Request,
    ) -> Result<States, ArchiveError> {
        let mut shares = BTreeMap::<NodeId, Vec<GroupId>>::new();
        for group in groups {
            let hosts = self.hosts(*group);
            let leader = self.home.node().leader_of(*group).filter(|it| hosts.contains(it));
            let node = leader.or_else(|| hosts.first().copied()).ok_or_else(|| down(*group))?;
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
            let reply = link.ask(&self.home, Request::Snapshot { group, from }).await;
            match reply {
                Ok(mut reply) => return Ok((take_index(&mut reply)?, link)),
                Err(error) => failure = at(node, &error),
            }
        }
        Err(failure)
    }

    /// Does not wait for the peers: one that misses this retains more log, or knows fewer cuts.
    pub(super) fn tell_peers(&self, request: &Request) {
        let own = self.home.node();
        for node in self.hosts(HOME_GROUP).into_iter().filter(|it| *it != own.identity.node) {
            let (client, request) = (self.clone(), request.clone());
            self.home.transport.spawn(async move {
                if let Err(error) = client.ask(node, request).await {
                    tracing::debug!("cannot announce a restore point: {error}");
                }
            });
        }
    }

    async fn ask(&self, node: NodeId, request: Request) -> Result<Bytes, ArchiveError> {
        let idle = self.idle.lock().remove(&node);
        let mut link = idle.unwrap_or_else(|| self.link(node));
        let reply = link.ask(&self.home, request).await.map_err(|error| at(node, &error))?;
        self.idle.lock().insert(node, link);
        Ok(reply)
    }

    fn link(&self, node: NodeId) -> Link {
        let is_own = node == self.home.node().identity.node;
        if is_own { Link::Local(Session::default()) } else { Link::Remote(node, None) }
    }

    /// The live nodes with a replica of a group, this node first.
    fn hosts(&self, group: GroupId) -> Vec<NodeId> {
        let known = self.home.node().shards.known();
        let placed = known.as_ref().and_then(|it| it.configuration.groups.get(&group));
        let mut hosts = match group {
            HOME_GROUP => {
                Vec::from_iter(self.home.replica.published.snapshot().membership.members())
            }
            _ => placed.into_iter().flat_map(shard_core::Group::hosts).collect(),
        };
        let (own, live) = (self.home.node().identity.node, self.home.transport.live_nodes());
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
