//! The registry of client connections on all frontends, for metrics and `CLIENT LIST`.

use core::pin::Pin;
use core::task::{Context, Poll};
use std::collections::BTreeMap;
use std::io::{self, IoSlice};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Instant;

use listen::Stream;
use listen::grpc::Peer;
use parking_lot::Mutex;
use stdx::NodeId;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tonic::transport::server::Connected;

/// The default limit on the connections of one frontend.
pub const CLIENTS_MAX: usize = 10_000;

/// A frontend.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Frontend {
    /// RESP.
    Redis,
    /// gRPC.
    Grpc,
    /// Metrics and health.
    Http,
    /// The line protocol.
    Line,
}

impl Frontend {
    /// All frontends, in the order of [`CountsByFrontend`].
    pub const ALL: [Self; 4] = [Self::Redis, Self::Grpc, Self::Http, Self::Line];

    /// The frontend's name in metrics and lists.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Redis => "redis",
            Self::Grpc => "grpc",
            Self::Http => "http",
            Self::Line => "line",
        }
    }
}

/// A frontend's connection counts since the node started.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct ConnectionCounts {
    /// Clients that are connected.
    pub active: u64,
    /// Clients that have disconnected, for any reason.
    pub dropped: u64,
}

/// The counts of each frontend, in the order of [`Frontend::ALL`].
pub type CountsByFrontend = [ConnectionCounts; Frontend::ALL.len()];

/// A client that is connected.
#[derive(Clone, Debug)]
pub struct Entry {
    /// Unique within the node.
    pub id: u64,
    /// The frontend.
    pub frontend: Frontend,
    /// The client's address.
    pub peer: Option<SocketAddr>,
    /// The address that it connected to.
    pub local: Option<SocketAddr>,
    /// When it connected.
    pub since: Instant,
}

/// The registry of open connections. Clones share it.
#[derive(Clone, Debug, Default)]
pub struct Connections(Arc<Mutex<Book>>);

#[derive(Debug, Default)]
struct Book {
    last_id: u64,
    by_frontend: CountsByFrontend,
    present: BTreeMap<u64, Entry>,
}

/// Keeps a connection registered until it is dropped.
#[derive(Debug)]
pub struct Registration {
    /// The id of its [`Entry`].
    pub id: u64,
    visitors: Connections,
}

impl Connections {
    /// Each node has its own range of ids, so that `CLIENT TRACKING REDIRECT` or `CLIENT KILL` with
    /// an id from another node finds no client. They stay below 2^53, which JavaScript needs.
    pub(crate) fn of(node: NodeId) -> Self {
        Self(Arc::new(Mutex::new(Book {
            last_id: (node.get().wrapping_sub(1) % 4_096) << 40,
            ..Book::default()
        })))
    }

    /// Registers a connection until the result is dropped.
    #[must_use]
    pub fn enter(
        &self,
        frontend: Frontend,
        peer: Option<SocketAddr>,
        local: Option<SocketAddr>,
    ) -> Registration {
        let mut book = self.0.lock();
        book.last_id += 1;
        let id = book.last_id;
        book.by_frontend[frontend as usize].active += 1;
        let entry = Entry { id, frontend, peer, local, since: Instant::now() };
        book.present.insert(id, entry);
        Registration { id, visitors: self.clone() }
    }

    /// Counts a connection while it is open.
    pub fn receive(&self, frontend: Frontend, stream: Stream) -> CountedStream {
        let (peer, local) = (stream.peer_addr().ok(), stream.socket().local_addr().ok());
        CountedStream { stream, _visit: self.enter(frontend, peer, local) }
    }

    /// The connection counts of each frontend.
    #[must_use]
    pub fn counts(&self) -> CountsByFrontend {
        self.0.lock().by_frontend
    }

    /// All open connections, oldest first.
    #[must_use]
    pub fn list(&self) -> Vec<Entry> {
        self.0.lock().present.values().cloned().collect()
    }
}

impl Drop for Registration {
    fn drop(&mut self) {
        let mut book = self.visitors.0.lock();
        if let Some(entry) = book.present.remove(&self.id) {
            let counts = &mut book.by_frontend[entry.frontend as usize];
            counts.active -= 1;
            counts.dropped += 1;
        }
    }
}

/// A connection that is counted.
#[derive(Debug)]
pub struct CountedStream {
    stream: Stream,
    _visit: Registration,
}

impl CountedStream {
    /// The connection.
    pub const fn stream(&self) -> &Stream {
        &self.stream
    }
}

impl AsyncRead for CountedStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(context, buf)
    }
}

impl AsyncWrite for CountedStream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(context, buf)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bufs: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(context, bufs)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}

impl Connected for CountedStream {
    type ConnectInfo = Peer;

    fn connect_info(&self) -> Peer {
        self.stream().connect_info()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn active_and_closed_connections_are_counted_by_frontend() {
        let visitors = Connections::default();
        let first = visitors.enter(Frontend::Grpc, None, None);
        let second = visitors.enter(Frontend::Line, None, None);
        drop(first);
        let by_frontend = visitors.counts();
        let [redis, grpc, _, line] = by_frontend;
        assert_eq!(redis, ConnectionCounts::default());
        assert_eq!((grpc.active, grpc.dropped), (0, 1));
        assert_eq!((line.active, line.dropped), (1, 0));
        let listed: Vec<u64> = visitors.list().iter().map(|entry| entry.id).collect();
        assert_eq!(listed, [second.id]);
    }
}
