//! Streams a group's snapshot from a peer, in a [`PeerSession`].
//!
//! The replies are the chunks of `shards::supply`. An empty chunk from the requester signals this
//! replica's turn.

use bytes::{BufMut as _, Bytes};
use stdx::{GroupId, NodeId};
use tokio::sync::{mpsc, oneshot};

use crate::shards::handle::NodeHandle;
use crate::shards::supply::{CHUNKS_MAX, Chunk, Source};
use crate::transport::frame::{FrameError, Kind, put_chunk, take_chunk, take_u64};
use crate::transport::peers::Transport;
use crate::transport::session::{Connection, PeerSession, SessionError};

/// Fetches a group's snapshot from a peer, and forwards it through `source`.
pub(crate) async fn fetch(transport: &Transport, node: NodeId, group: GroupId, source: Source) {
    let chunks = source.chunks.clone();
    if let Err(error) = ask(transport, node, group, source).await {
        // The requester may be gone.
        drop(chunks.send(Err(format!("{node}: {error}").into())).await);
    }
}

async fn ask(
    transport: &Transport,
    node: NodeId,
    group: GroupId,
    source: Source,
) -> Result<(), SessionError> {
    let Source { barrier, turn, chunks } = source;
    let opening = PeerSession::open(transport, node, Kind::Fetch, |request| {
        request.put_u64_le(group.get());
        put_chunk(request, &barrier);
    });
    let mut peer = opening.await?;
    if !pass_on(&mut peer, &chunks).await? || turn.await.is_err() {
        return Ok(());
    }
    peer.send(&[]).await?;
    while pass_on(&mut peer, &chunks).await? {}
    Ok(())
}

/// Forwards one chunk. Returns false at the end; the snapshot's reader detects truncation.
async fn pass_on(
    peer: &mut PeerSession,
    chunks: &mpsc::Sender<Chunk>,
) -> Result<bool, SessionError> {
    match peer.receive().await {
        Ok(chunk) => Ok(chunks.send(Ok(chunk)).await.is_ok()),
        Err(SessionError::Broken(FrameError::Closed)) => Ok(false),
        Err(error) => Err(error),
    }
}

/// Serves a peer's snapshot request until the peer disconnects.
pub(crate) async fn answer_fetch(
    node: &NodeHandle,
    mut body: Bytes,
    connection: Connection,
) -> Result<(), FrameError> {
    let (group, barrier) = (GroupId::new(take_u64(&mut body)?), take_chunk(&mut body)?);
    let mut peer = PeerSession::accept(node.transport(), body, connection).await?;
    let outcome = serve(node, group, barrier, &mut peer).await;
    peer.close(outcome).await
}

async fn serve(
    node: &NodeHandle,
    group: GroupId,
    barrier: Bytes,
    peer: &mut PeerSession,
) -> Result<(), SessionError> {
    let handle = node.of_group(group).ok_or_else(|| SessionError::refused("it has no replica"))?;
    let (turn, its_turn) = oneshot::channel();
    let (sender, mut chunks) = mpsc::channel(CHUNKS_MAX);
    Source { barrier, turn: its_turn, chunks: sender }.spawn(&handle);
    let mut turn = Some(turn);
    loop {
        tokio::select! {
            next = chunks.recv() => match next {
                Some(chunk) => peer.send(&chunk.map_err(SessionError::refused)?).await?,
                None => return Ok(()),
            },
            signal = peer.receive() => {
                signal?;
                let _is_there = turn.take().ok_or(SessionError::UNEXPECTED)?.send(());
            }
        }
    }
}
