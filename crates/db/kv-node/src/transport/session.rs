//! A session between two nodes, on a dedicated connection.
//!
//! The first item names the kind of session, and has the opener's request and hello. Every later
//! item is a chunk, or a refusal with its reason. Verification, the archive, backups and large
//! replies give the chunks their meaning.

use core::time::Duration;

use bytes::{BufMut as _, Bytes, BytesMut};
use listen::{ReadHalf, WriteHalf};
use stdx::NodeId;
use thiserror::Error;
use tokio::io::AsyncWriteExt as _;
use tokio::time::sleep;

use crate::transport::frame::{FrameError, HEADER_BYTES, ItemBuilder, ItemReader, Kind};
use crate::transport::peers::Transport;
use crate::transport::stream;

/// A peer is given up after this many seconds without heartbeats. A frozen process keeps its
/// connections, and on them it looks like one that writes a long checkpoint.
const SILENT_SECONDS_MAX: u32 = 20;

/// Both halves of a dedicated connection.
pub(crate) type Connection = (ItemReader<ReadHalf>, WriteHalf);

/// Why a session, or one of its requests, has failed.
#[derive(Debug, Error)]
pub(crate) enum SessionError {
    #[error("it is unreachable: {0}")]
    Unreachable(FrameError),
    #[error("node {} has not responded for {SILENT_SECONDS_MAX} s", .0.get())]
    Silent(NodeId),
    /// The serving node cannot answer, for this reason.
    #[error("{0}")]
    Refused(String),
    #[error(transparent)]
    Broken(#[from] FrameError),
}

impl SessionError {
    /// The error for an item that the session does not expect.
    pub(crate) const UNEXPECTED: Self =
        Self::Broken(FrameError::Malformed { what: "an item of a session" });

    pub(crate) fn refused(reason: impl core::fmt::Display) -> Self {
        Self::Refused(reason.to_string())
    }
}

/// One end of a session.
pub(crate) struct PeerSession {
    transport: Transport,
    peer: NodeId,
    reader: ItemReader<ReadHalf>,
    writer: WriteHalf,
}

impl PeerSession {
    /// Connects to a peer. `request` writes the fields that precede the hello.
    pub(crate) async fn open(
        transport: &Transport,
        peer: NodeId,
        kind: Kind,
        request: impl FnOnce(&mut BytesMut),
    ) -> Result<Self, SessionError> {
        let mut first = ItemBuilder::new(kind);
        request(first.body());
        first.body().put_slice(&transport.hello(peer)[HEADER_BYTES..]);
        let opened = stream::open(transport, peer, first.finish()).await;
        let (reader, writer) = opened.map_err(SessionError::Unreachable)?;
        Ok(Self { transport: transport.clone(), peer, reader, writer })
    }

    /// Accepts a connection whose first item ends with `hello`, or tells the peer why it does not.
    pub(crate) async fn accept(
        transport: &Transport,
        hello: Bytes,
        (reader, mut writer): Connection,
    ) -> Result<Self, FrameError> {
        match transport.check_hello(Kind::Hello, hello, None) {
            Ok(peer) => Ok(Self { transport: transport.clone(), peer, reader, writer }),
            Err(error) => {
                write(&mut writer, Kind::Refusal, error.to_string().as_bytes()).await?;
                writer.shutdown().await?;
                Err(error)
            }
        }
    }

    pub(crate) async fn send(&mut self, chunk: &[u8]) -> Result<(), SessionError> {
        Ok(write(&mut self.writer, Kind::Chunk, chunk).await?)
    }

    /// Refuses one request. The session stays open.
    pub(crate) async fn refuse(&mut self, reason: &str) -> Result<(), SessionError> {
        Ok(write(&mut self.writer, Kind::Refusal, reason.as_bytes()).await?)
    }

    /// Waits for the peer's next chunk, for as long as the peer is live. Cancel safe.
    pub(crate) async fn receive(&mut self) -> Result<Bytes, SessionError> {
        let Self { transport, peer, reader, .. } = self;
        tokio::select! {
            item = reader.next() => match item? {
                (Kind::Chunk, body) => Ok(body),
                (Kind::Refusal, why) => Err(SessionError::refused(String::from_utf8_lossy(&why))),
                _ => Err(SessionError::UNEXPECTED),
            },
            () = silence(|| transport.live_nodes().contains(peer)) => {
                Err(SessionError::Silent(*peer))
            }
        }
    }

    /// Sends a request, and waits for its reply.
    pub(crate) async fn ask(&mut self, request: &[u8]) -> Result<Bytes, SessionError> {
        self.send(request).await?;
        self.receive().await
    }

    /// Closes the serving end, and tells the peer the reason of a refusal.
    pub(crate) async fn close(
        mut self,
        outcome: Result<(), SessionError>,
    ) -> Result<(), FrameError> {
        match outcome {
            Ok(()) => {}
            Err(SessionError::Broken(FrameError::Closed)) => return Ok(()),
            Err(SessionError::Broken(error)) => return Err(error),
            Err(reason) => {
                write(&mut self.writer, Kind::Refusal, reason.to_string().as_bytes()).await?;
            }
        }
        Ok(self.writer.shutdown().await?)
    }
}

impl core::fmt::Debug for PeerSession {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        f.debug_struct("PeerSession").field("peer", &self.peer).finish_non_exhaustive()
    }
}

async fn write(writer: &mut WriteHalf, kind: Kind, body: &[u8]) -> Result<(), FrameError> {
    let mut item = ItemBuilder::new(kind);
    item.body().put_slice(body);
    writer.write_all(&item.finish()).await?;
    Ok(writer.flush().await?)
}

/// Returns once a peer has stayed silent. It counts checks, so a pause of this node counts as one.
async fn silence(is_live: impl Fn() -> bool) {
    let mut seconds = 0;
    while seconds < SILENT_SECONDS_MAX {
        sleep(Duration::from_secs(1)).await;
        seconds = if is_live() { 0 } else { seconds + 1 };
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
