//! Streams a group's snapshot from a peer, on a dedicated connection to avoid head-of-line
//! blocking.
//!
//! The requester sends its hello and its request in one item. The replies are the chunks of
//! `shards::supply`; an empty chunk from the requester signals this replica's turn.

use core::time::Duration;

use bytes::{BufMut, Bytes};
use listen::{ReadHalf, WriteHalf};
use stdx::{GroupId, NodeId};
use tokio::io::AsyncWriteExt;
use tokio::sync::{mpsc, oneshot};
use tokio::time::sleep;

use crate::node::handle::ReplicaHandle;
use crate::shards::supply::{CHUNKS_MAX, Chunk, Source};
use crate::transport::frame::{
    FrameError, HEADER_BYTES, ItemBuilder, ItemReader, Kind, put_chunk, take_chunk, take_u64,
};
use crate::transport::peers::Transport;
use crate::transport::stream::open;

/// A source is given up after this many seconds without heartbeats. A frozen process keeps its
/// connections, and on them it looks like one that writes a long checkpoint.
const SILENT_SECONDS_MAX: u32 = 20;

/// Fetches a group's snapshot from a peer, and forwards it through `source`.
pub(crate) async fn fetch(transport: &Transport, node: NodeId, group: GroupId, source: Source) {
    let chunks = source.chunks.clone();
    let failure = tokio::select! {
        asked = ask(transport, node, group, source) => asked.err().map(|it| format!("{node}: {it}")),
        () = silence(|| transport.live_nodes().contains(&node)) => {
            Some(format!("{node} has not responded for {SILENT_SECONDS_MAX} s"))
        }
    };
    if let Some(text) = failure {
        // The requester may be gone.
        drop(chunks.send(Err(text.into())).await);
    }
}

/// Returns once a peer has stayed silent. It counts checks, so a pause of this node counts as one.
pub(crate) async fn silence(is_live: impl Fn() -> bool) {
    let mut seconds = 0;
    while seconds < SILENT_SECONDS_MAX {
        sleep(Duration::from_secs(1)).await;
        seconds = if is_live() { 0 } else { seconds + 1 };
    }
}

async fn ask(
    transport: &Transport,
    node: NodeId,
    group: GroupId,
    source: Source,
) -> Result<(), FrameError> {
    let Source { barrier, turn, chunks } = source;
    let mut item = ItemBuilder::new(Kind::Fetch);
    item.body().put_u64_le(group.get());
    put_chunk(item.body(), &barrier);
    item.body().put_slice(&transport.hello(node)[HEADER_BYTES..]);
    let (mut reader, mut writer) = open(transport, node, item.finish()).await?;
    if !pass_on(&mut reader, &chunks).await? || turn.await.is_err() {
        return Ok(());
    }
    writer.write_all(&chunk(&[])).await?;
    writer.flush().await?;
    while pass_on(&mut reader, &chunks).await? {}
    Ok(())
}

/// Forwards one chunk. Returns false at the end; the snapshot's reader detects truncation.
async fn pass_on(
    reader: &mut ItemReader<ReadHalf>,
    chunks: &mpsc::Sender<Chunk>,
) -> Result<bool, FrameError> {
    match reader.next().await {
        Ok((Kind::Chunk, body)) => Ok(chunks.send(Ok(body)).await.is_ok()),
        Ok((Kind::Refusal, text)) => {
            let text = String::from_utf8_lossy(&text);
            Err(FrameError::Refused(text.into()))
        }
        Ok(_) => Err(FrameError::Malformed { what: "an item in a snapshot stream" }),
        Err(FrameError::Closed) => Ok(false),
        Err(error) => Err(error),
    }
}

fn chunk(bytes: &[u8]) -> Bytes {
    let mut item = ItemBuilder::new(Kind::Chunk);
    item.body().put_slice(bytes);
    item.finish()
}

fn refusal(text: &str) -> Bytes {
    let mut item = ItemBuilder::new(Kind::Refusal);
    item.body().put_slice(text.as_bytes());
    item.finish()
}

/// Serves a peer's snapshot request until the peer disconnects.
pub(crate) async fn answer_fetch(
    home: &ReplicaHandle,
    mut body: Bytes,
    reader: &mut ItemReader<ReadHalf>,
    mut writer: WriteHalf,
) -> Result<(), FrameError> {
    let group = GroupId::new(take_u64(&mut body)?);
    let barrier = take_chunk(&mut body)?;
    if let Err(error) = home.transport.check_hello(Kind::Hello, body, None) {
        writer.write_all(&refusal(&error.to_string())).await?;
        writer.shutdown().await?;
        return Err(error);
    }
    let (turn, its_turn) = oneshot::channel();
    let (sender, mut chunks) = mpsc::channel(CHUNKS_MAX);
    let source = Source { barrier, turn: its_turn, chunks: sender };
    match home.of_group(group) {
        Some(handle) => source.spawn(&handle),
        None => drop(source.chunks.try_send(Err("it has no replica".into()))),
    }
    let mut turn = Some(turn);
    loop {
        tokio::select! {
            next = chunks.recv() => match next {
                Some(Ok(bytes)) => {
                    writer.write_all(&chunk(&bytes)).await?;
                    writer.flush().await?;
                }
                Some(Err(text)) => {
                    writer.write_all(&refusal(&text)).await?;
                    return Ok(writer.shutdown().await?);
                }
                None => return Ok(writer.shutdown().await?),
            },
            item = reader.next() => match (item?, turn.take()) {
                ((Kind::Chunk, _), Some(turn)) => {
                    let _is_there = turn.send(());
                }
                _ => return Err(FrameError::Malformed { what: "an item after a snapshot request" }),
            },
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::Instant;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_an_unbroken_silence_ends_a_fetch() {
        let began = Instant::now();
        silence(|| [15, 30].contains(&began.elapsed().as_secs())).await;
        assert_eq!(began.elapsed().as_secs(), 50);
    }
}
