//! Dedicated connections for long transfers, so that no Raft message waits behind one.

use core::time::Duration;
use std::io;

use bytes::{Buf, BufMut, Bytes};
use kv_core::{Piece, Revision};
use listen::{ReadHalf, WriteHalf};
use socket2::{SockRef, TcpKeepalive};
use stdx::{LogIndex, NodeId};
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::transport::dial::dial_either;
use crate::transport::frame::{
    FrameError, ItemBuilder, ItemReader, Kind, PREFACE, put_chunk, take_chunk, take_u64,
};
use crate::transport::link::{CONNECT_TIMEOUT, prepare};
use crate::transport::peers::Transport;

/// The idle time before a keepalive probe, and between probes.
const KEEPALIVE: Duration = Duration::from_secs(5);

/// Opens a dedicated connection to a peer. The first item carries a request besides the hello.
pub(crate) async fn open(
    transport: &Transport,
    node: NodeId,
    first: Bytes,
) -> Result<(ItemReader<ReadHalf>, WriteHalf), FrameError> {
    let unknown = || FrameError::Refused("its address is not known yet".into());
    let address = transport.address(node).ok_or_else(unknown)?;
    let dialled = timeout(CONNECT_TIMEOUT, dial_either(transport.tls(), &address)).await;
    let stream = dialled.map_err(io::Error::from)??;
    prepare(stream.socket())?;
    keep_alive(stream.socket())?;
    let (reader, mut writer) = stream.into_split();
    writer.write_all(&PREFACE).await?;
    writer.write_all(&first).await?;
    writer.flush().await?;
    Ok((ItemReader::new(reader), writer))
}

/// Detects a peer that has lost power while this side sends nothing.
pub(super) fn keep_alive(socket: &TcpStream) -> io::Result<()> {
    let keepalive = TcpKeepalive::new().with_time(KEEPALIVE).with_interval(KEEPALIVE);
    SockRef::from(socket).set_tcp_keepalive(&keepalive)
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
