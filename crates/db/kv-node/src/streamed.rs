//! Streams the replies to reads from a pinned view of one replica, on this node or a peer.
//!
//! A peer is asked in a [`PeerSession`]. The first item names the group, and a chunk has the
//! reads. The peer confirms its pin with an empty chunk, and answers each further chunk with pieces.

use core::time::Duration;
use std::sync::Arc;

use bytes::{BufMut as _, Bytes, BytesMut};
use engine::{Engine, PinnedView, ReadView};
use group_core::{Freshness, ReadSet};
use kv_core::Batch;
use kv_core::streamed::{self, Piece, Sink};
use stdx::{GroupId, NodeId};
use tokio::sync::mpsc;
use tokio::time::timeout;

use crate::node::handle::ReplicaHandle;
use crate::transport::frame::{FrameError, Kind, take_u64};
use crate::transport::peers::Transport;
use crate::transport::session::{Connection, PeerSession, SessionError};

/// The pieces that wait for the client.
const PIECES_MAX: usize = 4;

/// The size at which a chunk for a peer takes no further piece.
const CHUNK_BYTES_AIM: usize = 1 << 20;

/// How long a read waits for one of a replica's threads.
const TURN_WAIT_MAX: Duration = Duration::from_secs(30);

/// The pieces of the replies of one group, in order. Dropping it ends the read.
pub(crate) enum GroupStream {
    Local(mpsc::Receiver<Result<Piece, String>>),
    /// With the rest of the last chunk.
    Remote(Box<PeerSession>, Bytes),
}

impl GroupStream {
    /// Returns once the keys are pinned at this node's replica.
    pub(crate) async fn local(
        handle: &ReplicaHandle,
        reads: Batch,
        freshness: Freshness,
    ) -> Result<Self, String> {
        let turn = Arc::clone(&handle.replica.blocking_permits.streams).acquire_owned();
        let turn = timeout(TURN_WAIT_MAX, turn).await.ok().and_then(Result::ok);
        let turn = turn.ok_or("too many large replies are being sent")?;
        if handle.replica.fresh_view_now(freshness, || ReadSet::of(&reads)).is_none() {
            handle.barrier_for(freshness).await.map_err(text)?;
        }
        let engine = Arc::clone(&handle.replica.engine);
        let pinning = handle.replica.read(move |view| (pin(engine, view, &reads), reads));
        let (pinned, reads) = pinning.await;
        let (pinned, (sender, pieces)) = (pinned?, mpsc::channel(PIECES_MAX));
        // It waits for the client, and so must not occupy one of the runtime's blocking threads.
        let thread = std::thread::Builder::new().name("large-reply".to_owned());
        let spawned = thread.spawn(move || {
            produce(&reads, pinned, &sender);
            drop(turn);
        });
        spawned.map(|_| Self::Local(pieces)).map_err(text)
    }

    /// The same at a peer.
    pub(crate) async fn remote(
        transport: &Transport,
        (node, group): (NodeId, GroupId),
        reads: &Batch,
    ) -> Result<Self, String> {
        let name_group = |first: &mut BytesMut| first.put_u64_le(group.get());
        let opened = PeerSession::open(transport, node, Kind::Read, name_group).await;
        let (mut peer, mut request) = (Box::new(opened.map_err(text)?), BytesMut::new());
        reads.encode(&mut request);
        let chunk = peer.ask(&request).await.map_err(text)?;
        Ok(Self::Remote(peer, chunk))
    }

    pub(crate) async fn next(&mut self) -> Result<Piece, String> {
        match self {
            Self::Local(pieces) => pieces.recv().await.ok_or("the read has ended early")?,
            Self::Remote(peer, chunk) => {
                if chunk.is_empty() {
                    *chunk = peer.ask(&[]).await.map_err(text)?;
                }
                Piece::decode(chunk).map_err(text)
            }
        }
    }
}

fn pin(engine: Arc<dyn Engine>, view: &ReadView<'_>, reads: &Batch) -> Result<PinnedView, String> {
    let mut keys = Vec::new();
    for (read, _) in reads.each() {
        view.machine().refusal(&read).map_or(Ok(()), Err).map_err(text)?;
        read.for_each_key(&mut |key| keys.push(key));
    }
    PinnedView::new(engine, view, &keys).map_err(text)
}

fn produce(reads: &Batch, mut pinned: PinnedView, sender: &mpsc::Sender<Result<Piece, String>>) {
    let pieces = sender.clone();
    let sink: Sink = Arc::new(move |piece| match piece {
        Some(piece) => pieces.blocking_send(Ok(piece)).is_ok(),
        None => !pieces.is_closed(),
    });
    for (read, _) in reads.each() {
        match streamed::read(&read, &mut pinned, &sink) {
            Ok(true) => {}
            Ok(false) => return,
            // The client may have gone.
            Err(error) => return drop(sender.blocking_send(Err(text(error)))),
        }
    }
}

/// Serves a peer until it disconnects.
pub(crate) async fn answer_read(
    home: &ReplicaHandle,
    mut body: Bytes,
    connection: Connection,
) -> Result<(), FrameError> {
    let group = GroupId::new(take_u64(&mut body)?);
    let mut peer = PeerSession::accept(&home.transport, body, connection).await?;
    let outcome = serve(home, group, &mut peer).await;
    peer.close(outcome).await
}

async fn serve(
    home: &ReplicaHandle,
    group: GroupId,
    peer: &mut PeerSession,
) -> Result<(), SessionError> {
    let reads = Batch::decode(peer.receive().await?).map_err(SessionError::refused)?;
    let replica = home.near(group).ok_or_else(|| SessionError::refused("the group has moved"))?;
    let opened = GroupStream::local(&replica, reads, Freshness::Linearizable).await;
    let (mut stream, mut chunk) = (opened.map_err(SessionError::Refused)?, BytesMut::new());
    loop {
        peer.ask(&chunk).await?;
        chunk.clear();
        while chunk.is_empty()
            || chunk.len() < CHUNK_BYTES_AIM
                && matches!(&stream, GroupStream::Local(pieces) if !pieces.is_empty())
        {
            stream.next().await.map_err(SessionError::Refused)?.encode(&mut chunk);
        }
    }
}

pub(crate) fn text(error: impl core::fmt::Display) -> String {
    error.to_string()
}
