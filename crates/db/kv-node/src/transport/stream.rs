//! Dedicated connections for long transfers, so that no Raft message waits behind one.

use std::io;

use bytes::{Buf, BufMut, Bytes};
use kv_core::{Piece, Revision};
use listen::{ReadHalf, WriteHalf};
use stdx::{LogIndex, NodeId};
use tokio::io::AsyncWriteExt;
use tokio::time::timeout;

use crate::transport::dial::{Attempt, CONNECT_TIMEOUT, keep_alive, prepare};
use crate::transport::frame::{
    FrameError, ItemBuilder, ItemReader, Kind, PREFACE, put_chunk, take_chunk, take_u64,
};
use crate::transport::peers::Transport;
use crate::transport::relay;

/// Opens a dedicated connection to a peer. The first item carries a request besides the hello.
pub(crate) async fn open(
    transport: &Transport,
    node: NodeId,
    first: Bytes,
) -> Result<(ItemReader<ReadHalf>, WriteHalf), FrameError> {
    let unknown = || FrameError::Refused("its address is not known yet".into());
    let address = transport.address(node).ok_or_else(unknown)?;
    // The link probes the peer, also one that shares no group with this node.
    let link = transport.link(node).map(|it| std::sync::Arc::clone(&it.streams));
    let mut route = transport.routes().watch(node);
    let relay = *route.borrow_and_update();
    let connect = |attempt| relay::connect(transport, (node, &address), relay, attempt);
    let dialled = async {
        match connect(Attempt::First).await {
            // The first attempt's error is the more relevant one.
            Err(error) => connect(Attempt::Second).await.map_err(|_| error),
            connected => connected,
        }
    };
    let stream = timeout(CONNECT_TIMEOUT, dialled).await.map_err(io::Error::from)??;
    prepare(stream.socket())?;
    keep_alive(stream.socket())?;
    let (reader, mut writer) = stream.into_split();
    writer.write_all(&PREFACE).await?;
    writer.write_all(&first).await?;
    writer.flush().await?;
    let mut reader = ItemReader::new(reader);
    (reader.route, reader.link) = (Some(route), link);
    Ok((reader, writer))
}

pub(crate) fn put_revisions(piece: &Piece) -> Bytes {
    let mut item = ItemBuilder::new(Kind::Chunk);
    let body = item.body();
    body.put_u64_le(piece.through.get());
    for revision in &piece.revisions {
        body.put_u64_le(revision.index.get());
        put_chunk(body, &revision.changes);
    }
    item.finish()
}

pub(crate) fn take_revisions(mut body: Bytes) -> Result<Piece, FrameError> {
    let through = LogIndex::new(take_u64(&mut body)?);
    let mut revisions = Vec::new();
    while body.has_remaining() {
        revisions.push(Revision {
            index: LogIndex::new(take_u64(&mut body)?),
            changes: take_chunk(&mut body)?,
        });
    }
    Ok(Piece { revisions, through })
}
