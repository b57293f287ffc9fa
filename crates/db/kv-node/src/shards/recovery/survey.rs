//! Asks the surviving nodes what their replicas hold, before a recovery changes anything.
//!
//! The peer answers the first item of a [`PeerSession`] with one chunk, which is a [`Survey`].

use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet};

use bytes::{Bytes, BytesMut};
use kv_core::SlotSet;
use prost::Message as _;
use shard_core::{CONTROLLER, LogEnd, ReplicaReport, ReplicaReports};
use stdx::{GroupId, LogIndex, NodeId, Term};
use tokio::task::{JoinSet, spawn_blocking};
use tokio::time::timeout;

use crate::error::describe;
use crate::ids::HOME_GROUP;
use crate::replica::state::Replica;
use crate::shards::handle::NodeHandle;
use crate::survivor::online::{Outlook, end_of};
use crate::transport::frame::{FrameError, Kind};
use crate::transport::session::{Connection, PeerSession, SessionError};

/// A node may have to read the log since its last checkpoint.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(8);

#[derive(prost::Message)]
struct Survey {
    #[prost(message, repeated, tag = "1")]
    replicas: Vec<Report>,
}

/// A [`ReplicaReport`], with its group.
#[derive(prost::Message)]
struct Report {
    #[prost(uint64, tag = "1")]
    group: u64,
    #[prost(uint64, tag = "2")]
    term: u64,
    #[prost(uint64, tag = "3")]
    index: u64,
    #[prost(uint64, repeated, tag = "4")]
    voters: Vec<u64>,
    #[prost(uint64, repeated, tag = "5")]
    outgoing_voters: Vec<u64>,
    #[prost(bool, tag = "6")]
    may_vote: bool,
    /// As [`SlotSet::encode`] writes them.
    #[prost(bytes = "bytes", tag = "7")]
    slots: Bytes,
    #[prost(uint64, tag = "8")]
    date_ms: u64,
    #[prost(bool, tag = "9")]
    is_restoring: bool,
}

impl Report {
    /// Waits for the disk and the engine.
    fn of(replica: &Replica) -> Result<Self, SessionError> {
        let log = replica.node.log().ok_or_else(|| SessionError::refused("it has stopped"))?;
        let unreadable = |error| SessionError::refused(describe(&error));
        let end = end_of(&*replica.engine, &*log, replica.group).map_err(unreadable)?;
        let mut outlook = Outlook::of(&replica.data.blocking_view());
        outlook.read(&*log, replica.group).map_err(unreadable)?;
        let (raft, mut slots) = (replica.published.snapshot(), BytesMut::new());
        outlook.slots.encode(&mut slots);
        Ok(Self {
            group: replica.group.get(),
            term: end.term.get(),
            index: end.index.get(),
            voters: raft.membership.voters.iter().map(|it| it.get()).collect(),
            outgoing_voters: raft.membership.outgoing.iter().map(|it| it.get()).collect(),
            may_vote: !raft.is_forgetful,
            slots: slots.freeze(),
            date_ms: outlook.time.date_of(outlook.time.now_ms()),
            is_restoring: replica.summary().is_restoring,
        })
    }

    fn parse(self) -> Result<(GroupId, ReplicaReport), SessionError> {
        let quorums = [self.voters, self.outgoing_voters].into_iter().filter(|it| !it.is_empty());
        let report = ReplicaReport {
            end: LogEnd { term: Term::new(self.term), index: LogIndex::new(self.index) },
            quorums: quorums.map(|it| it.into_iter().map(NodeId::new).collect()).collect(),
            may_vote: self.may_vote,
            slots: SlotSet::decode(&mut &self.slots[..]).map_err(|_| SessionError::UNEXPECTED)?,
            date_ms: self.date_ms,
            is_restoring: self.is_restoring,
        };
        Ok((GroupId::new(self.group), report))
    }
}

/// The reports of those of these nodes that answer.
pub(super) async fn ask_all(node: &NodeHandle, peers: BTreeSet<NodeId>) -> ReplicaReports {
    let questions = (&peers & &node.transport().live_nodes()).into_iter().map(|peer| {
        let asked = timeout(ANSWER_TIMEOUT, ask(node.clone(), peer));
        async move { (peer, asked.await.unwrap_or(Err(SessionError::Silent(peer)))) }
    });
    let mut reports = ReplicaReports::new();
    for (peer, answer) in questions.collect::<JoinSet<_>>().join_all().await {
        match answer {
            Ok(replicas) => drop(reports.insert(peer, replicas)),
            Err(error) => tracing::warn!("cannot ask {peer} for its replicas: {error}"),
        }
    }
    reports
}

async fn ask(
    node: NodeHandle,
    peer: NodeId,
) -> Result<BTreeMap<GroupId, ReplicaReport>, SessionError> {
    let survey = if peer == node.id() {
        own(&node).await?
    } else {
        let mut session = PeerSession::open(node.transport(), peer, Kind::Survey, |_| ()).await?;
        Survey::decode(session.receive().await?).map_err(|_| SessionError::UNEXPECTED)?
    };
    survey.replicas.into_iter().map(Report::parse).collect()
}

async fn own(node: &NodeHandle) -> Result<Survey, SessionError> {
    let mut replicas = node.shared().replicas.all();
    replicas.retain(|it| ![CONTROLLER, HOME_GROUP].contains(&it.group) && !it.is_retired());
    let reports = spawn_blocking(move || replicas.iter().map(|it| Report::of(it)).collect()).await;
    Ok(Survey { replicas: reports.unwrap_or_else(|error| Err(SessionError::refused(error)))? })
}

/// Answers another node's survey.
pub(crate) async fn answer_survey(
    node: &NodeHandle,
    hello: Bytes,
    connection: Connection,
) -> Result<(), FrameError> {
    let mut peer = PeerSession::accept(node.transport(), hello, connection).await?;
    let outcome = async { peer.send(&own(node).await?.encode_to_vec()).await }.await;
    peer.close(outcome).await
}
