//! Linearizable reads of idle groups that do not wake them.
//!
//! A read barrier for every cut would keep all groups from quiescing. This is `ReadIndex` outside
//! the Raft core instead. A leader that has applied its whole log has every write that was
//! acknowledged until then, unless a later term had a leader. That is ruled out if a majority is
//! still in its term afterwards. One request to each peer covers all groups.

use core::mem::take;
use std::collections::{BTreeMap, BTreeSet};

use bytes::{BufMut as _, Bytes, BytesMut};
use stdx::{GroupId, NodeId, Term};
use tokio::sync::oneshot;
use tokio::task::JoinSet;
use tokio::time::timeout;

use crate::archive::handle::ArchiveHandle;
use crate::archive::request::{ArchiveError, Request, take_all};
use crate::ids::HOME_GROUP;
use crate::replica::inbox::{Admin, Control, RaftPosition};
use crate::transport::frame::{Kind, take_u64};
use crate::transport::session::PeerSession;

pub(super) type RaftPositions = BTreeMap<GroupId, RaftPosition>;

/// The positions of those of these groups that are idle, and that this node leads.
pub(super) async fn leaders(archive: &ArchiveHandle, groups: &[GroupId]) -> RaftPositions {
    let (node, state) = (&archive.node, &archive.state);
    let is_idle = |group: &GroupId| {
        // The home group never quiesces.
        let replica = node.shared().replicas.get(*group).filter(|_| *group != HOME_GROUP);
        replica.is_some_and(|it| state.is_idle(*group, it.published.applied()))
    };
    let idle = Vec::from_iter(groups.iter().copied().filter(is_idle));
    let mut found = positions(archive, &idle).await;
    found.retain(|_, it| it.is_leader && !it.membership.is_joint());
    found
}

/// The sessions in which a leader asks its followers for their terms.
#[derive(Debug, Default)]
pub(super) struct Followers(BTreeMap<NodeId, PeerSession>);

impl Followers {
    /// The groups in which a majority is still in the term that this node led.
    pub(super) async fn confirm(
        &mut self,
        archive: &ArchiveHandle,
        led: &RaftPositions,
    ) -> BTreeSet<GroupId> {
        let (own, live) = (archive.node.id(), archive.node.transport().live_nodes());
        let mut shares = BTreeMap::<NodeId, Vec<GroupId>>::new();
        for (group, position) in led {
            let voters = position.membership.voters.iter();
            for node in voters.filter(|it| **it != own && live.contains(it)) {
                shares.entry(*node).or_default().push(*group);
            }
        }
        // The rest of the request's time is for barriers.
        let limit = archive.node.config().leader_wait / 4;
        let (mut sessions, mut asked) = (take(&mut self.0), JoinSet::new());
        for (node, groups) in shares {
            let asking = ask(archive.clone(), node, sessions.remove(&node), groups);
            asked.spawn(async move { (node, timeout(limit, asking).await) });
        }
        let mut terms = BTreeMap::new();
        for (node, answer) in asked.join_all().await {
            match answer.map_err(ArchiveError::from).flatten() {
                Ok((session, found)) => {
                    self.0.insert(node, session);
                    terms.extend(found.into_iter().map(|(group, term)| ((group, node), term)));
                }
                Err(error) => tracing::debug!("cannot ask {node} for its terms: {error}"),
            }
        }
        let is_confirmed = |group: GroupId, position: &RaftPosition| {
            let agrees = |node| node == own || terms.get(&(group, node)) == Some(&position.term);
            let voters = &position.membership.voters;
            voters.iter().filter(|node| agrees(**node)).count() > voters.len() / 2
        };
        led.iter().filter(|(group, it)| is_confirmed(**group, it)).map(|it| *it.0).collect()
    }
}

/// The reply to [`Request::Terms`].
pub(super) async fn terms(archive: &ArchiveHandle, groups: &[GroupId]) -> Bytes {
    let (found, mut reply) = (positions(archive, groups).await, BytesMut::new());
    groups
        .iter()
        .for_each(|group| reply.put_u64_le(found.get(group).map_or(0, |it| it.term.get())));
    reply.freeze()
}

async fn ask(
    archive: ArchiveHandle,
    node: NodeId,
    session: Option<PeerSession>,
    groups: Vec<GroupId>,
) -> Result<(PeerSession, Vec<(GroupId, Term)>), ArchiveError> {
    let mut session = match session {
        Some(session) => session,
        None => PeerSession::open(archive.node.transport(), node, Kind::Archive, |_| ()).await?,
    };
    let mut reply = session.ask(&Request::Terms(groups.clone()).encode()).await?;
    let terms: Vec<u64> = take_all(&mut reply, take_u64)?;
    Ok((session, groups.into_iter().zip(terms.into_iter().map(Term::new)).collect()))
}

/// Omits the groups that this node has no replica of.
async fn positions(archive: &ArchiveHandle, groups: &[GroupId]) -> RaftPositions {
    let answers = Vec::from_iter(groups.iter().map(|group| {
        let (answer, answered) = oneshot::channel();
        archive.node.shared().inbox.control(Control::Admin(*group, Admin::Position { answer }));
        (*group, answered)
    }));
    let mut found = RaftPositions::new();
    for (group, answered) in answers {
        found.extend(answered.await.ok().map(|position| (group, position)));
    }
    found
}
