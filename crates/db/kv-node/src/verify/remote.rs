//! A verification at a peer, in a [`PeerSession`].
//!
//! The peer confirms the first item with an empty chunk. Each later chunk has a step's number. The
//! peer answers it with a chunk, or with a refusal that ends the session.

use bytes::{BufMut as _, Bytes};
use stdx::{GroupId, NodeId};

use crate::shards::handle::NodeHandle;
use crate::transport::frame::{FrameError, Kind, take_u64};
use crate::transport::peers::Transport;
use crate::transport::session::{Connection, PeerSession, SessionError};
use crate::verify::session::{Session, Step};

/// Opens the coordinator's end.
pub(super) async fn open(
    transport: &Transport,
    node: NodeId,
    group: GroupId,
    id: u64,
) -> Result<PeerSession, SessionError> {
    let opening = PeerSession::open(transport, node, Kind::Verify, |request| {
        request.put_u64_le(group.get());
        request.put_u64_le(id);
    });
    let mut peer = opening.await?;
    peer.receive().await?;
    Ok(peer)
}

/// Runs a coordinator's steps until it disconnects.
pub(crate) async fn answer_verify(
    node: &NodeHandle,
    mut body: Bytes,
    connection: Connection,
) -> Result<(), FrameError> {
    let (group, id) = (GroupId::new(take_u64(&mut body)?), take_u64(&mut body)?);
    let mut peer = PeerSession::accept(node.transport(), body, connection).await?;
    let outcome = serve(node, group, id, &mut peer).await;
    peer.close(outcome).await
}

async fn serve(
    node: &NodeHandle,
    group: GroupId,
    id: u64,
    peer: &mut PeerSession,
) -> Result<(), SessionError> {
    let mut session = Session::open(node, group, id).await.map_err(SessionError::Refused)?;
    let mut reply = Bytes::new();
    loop {
        let step = Step::decode(&peer.ask(&reply).await?).ok_or(SessionError::UNEXPECTED)?;
        reply = tokio::select! {
            reply = session.run(step) => reply.map_err(SessionError::Refused)?,
            ended = peer.receive() => return ended.and(Err(SessionError::UNEXPECTED)),
        };
    }
}
