//! Streams replies from pins, on this node or a peer.
//!
//! A peer is asked in a [`PeerSession`]. For reads, the first item names the group, and a chunk has
//! the reads, which the peer pins. For logged commands, which have their pins already, a chunk has
//! the ids of those. The peer confirms with an empty chunk, and answers each further chunk with
//! pieces. A piece that exceeds an item continues in the next chunk.

use core::time::Duration;
use std::sync::Arc;

use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};
use engine::{Engine, PinnedView, ReadView};
use group_core::{Freshness, ReadSet};
use kv_core::streamed::{self, Piece, Sink};
use kv_core::{Batch, DecodeError, Reply, ReplyError};
use stdx::{GroupId, NodeId};
use tokio::sync::mpsc;
use tokio::time::timeout;

use crate::replica::handle::ReplicaHandle;
use crate::replica::shared::Shared;
use crate::shards::handle::NodeHandle;
use crate::transport::frame::{FrameError, HEADER_BYTES, ITEM_BYTES_MAX, Kind, take_u64};
use crate::transport::peers::Transport;
use crate::transport::session::{Connection, PeerSession, SessionError};

/// The pieces that wait for the client.
const PIECES_MAX: usize = 4;

/// The size at which a chunk for a peer takes no further piece.
const CHUNK_BYTES_AIM: usize = 1 << 20;

/// How long a read waits for one of a replica's threads.
const TURN_WAIT_MAX: Duration = Duration::from_secs(30);

/// Ends the reply of a logged command whose pin is gone. The next replies still follow.
pub(crate) const LOST: Piece = Piece::Failed(Reply::Error(ReplyError::Undecided));

type Sender = mpsc::Sender<Result<Piece, String>>;

/// The pieces of some replies from one node, in order. Dropping it releases their pins.
pub(crate) enum PieceStream {
    Local(mpsc::Receiver<Result<Piece, String>>),
    /// With the rest of the last chunk.
    Remote(Box<PeerSession>, Bytes),
}

impl PieceStream {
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
        let pinned = pinned?;
        Self::spawn(move |sender| {
            produce(&reads, pinned, sender);
            drop(turn);
        })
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

    /// Claims the pins of logged commands on this node. Fails if it has none of them.
    ///
    /// Unlike a read, this takes no permit: the commands have run, and must not be refused. A
    /// connection has one claim at a time.
    pub(crate) fn claim_local(node: &Shared, ids: &[u64]) -> Result<Self, String> {
        let replicas = node.replicas.all();
        let claim =
            |id: &u64| replicas.iter().find_map(|it| it.unclaimed.as_ref()?.claim(&it.engine, *id));
        let claimed: Vec<_> = ids.iter().map(claim).collect();
        if claimed.iter().all(Option::is_none) {
            return Err(format!("{} does not have its pin", node.identity.node));
        }
        Self::spawn(move |sender| repeat(claimed, &sink(sender)))
    }

    /// The same at a peer.
    pub(crate) async fn claim_remote(
        transport: &Transport,
        node: NodeId,
        ids: &[u64],
    ) -> Result<Self, String> {
        let opened = PeerSession::open(transport, node, Kind::Claim, |_| {}).await;
        let mut peer = Box::new(opened.map_err(text)?);
        let request: Vec<_> = ids.iter().flat_map(|id| id.to_le_bytes()).collect();
        let chunk = peer.ask(&request).await.map_err(text)?;
        Ok(Self::Remote(peer, chunk))
    }

    /// The producer waits for the client, and so must not occupy a blocking thread of the runtime.
    fn spawn(producer: impl FnOnce(&Sender) + Send + 'static) -> Result<Self, String> {
        let (sender, pieces) = mpsc::channel(PIECES_MAX);
        let thread = std::thread::Builder::new().name("large-reply".to_owned());
        thread.spawn(move || producer(&sender)).map(|_| Self::Local(pieces)).map_err(text)
    }

    pub(crate) async fn next(&mut self) -> Result<Piece, String> {
        match self {
            Self::Local(pieces) => pieces.recv().await.ok_or("the read has ended early")?,
            Self::Remote(peer, chunk) => loop {
                let mut rest = chunk.clone();
                match Piece::decode(&mut rest) {
                    Err(DecodeError::Truncated { .. }) => {}
                    piece => {
                        *chunk = rest;
                        return piece.map_err(text);
                    }
                }
                let more = peer.ask(&[]).await.map_err(text)?;
                *chunk = if chunk.is_empty() { more } else { [&chunk[..], &more].concat().into() };
            },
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

fn sink(sender: &Sender) -> Sink {
    let pieces = sender.clone();
    Arc::new(move |piece| match piece {
        Some(piece) => pieces.blocking_send(Ok(piece)).is_ok(),
        None => !pieces.is_closed(),
    })
}

fn produce(reads: &Batch, mut pinned: PinnedView, sender: &Sender) {
    let sink = sink(sender);
    for (read, _) in reads.each() {
        match streamed::read(&read, &mut pinned, &sink) {
            Ok(true) => {}
            Ok(false) => return,
            // The client may have gone.
            Err(error) => return drop(sender.blocking_send(Err(text(error)))),
        }
    }
}

/// Repeats logged commands, and releases each pin after its reply.
fn repeat(claimed: Vec<Option<(Batch, PinnedView)>>, sink: &Sink) {
    for claim in claimed {
        let repeated = claim.and_then(|(batch, mut pinned)| {
            let outcome = streamed::repeat(&batch.each().next()?.0, &mut pinned, sink);
            outcome.inspect_err(|error| tracing::warn!("a large reply is lost: {error}")).ok()
        });
        if !repeated.unwrap_or_else(|| sink(Some(LOST))) {
            return;
        }
    }
}

/// Serves the claim of a peer until it disconnects.
pub(crate) async fn answer_claim(
    node: &NodeHandle,
    hello: Bytes,
    connection: Connection,
) -> Result<(), FrameError> {
    let mut peer = PeerSession::accept(node.transport(), hello, connection).await?;
    let serving = async {
        let mut request = peer.receive().await?;
        let ids: Vec<_> = core::iter::from_fn(|| request.try_get_u64_le().ok()).collect();
        let stream =
            PieceStream::claim_local(node.shared(), &ids).map_err(SessionError::Refused)?;
        send_pieces(stream, &mut peer).await
    };
    let outcome = serving.await;
    peer.close(outcome).await
}

/// Serves the reads of a peer until it disconnects.
pub(crate) async fn answer_read(
    node: &NodeHandle,
    mut body: Bytes,
    connection: Connection,
) -> Result<(), FrameError> {
    let group = GroupId::new(take_u64(&mut body)?);
    let mut peer = PeerSession::accept(node.transport(), body, connection).await?;
    let outcome = serve(node, group, &mut peer).await;
    peer.close(outcome).await
}

async fn serve(
    node: &NodeHandle,
    group: GroupId,
    peer: &mut PeerSession,
) -> Result<(), SessionError> {
    let reads = Batch::decode(peer.receive().await?).map_err(SessionError::refused)?;
    let replica = node.near(group).ok_or_else(|| SessionError::refused("the group has moved"))?;
    let opened = PieceStream::local(&replica, reads, Freshness::Linearizable).await;
    send_pieces(opened.map_err(SessionError::Refused)?, peer).await
}

async fn send_pieces(mut stream: PieceStream, peer: &mut PeerSession) -> Result<(), SessionError> {
    let mut chunk = BytesMut::new();
    loop {
        peer.ask(&chunk.split_to(chunk.len().min(ITEM_BYTES_MAX - HEADER_BYTES))).await?;
        while chunk.is_empty()
            || chunk.len() < CHUNK_BYTES_AIM
                && matches!(&stream, PieceStream::Local(pieces) if !pieces.is_empty())
        {
            stream.next().await.map_err(SessionError::Refused)?.encode(&mut chunk);
        }
    }
}

pub(crate) fn text(error: impl core::fmt::Display) -> String {
    error.to_string()
}
