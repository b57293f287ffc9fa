//! Merges plaintext and TLS connections into one stream for the gRPC server.

use core::convert::Infallible;
use core::pin::Pin;
use core::task::{Context, Poll};

use kv_node::api::visitors::{Connections, CountedStream, Frontend};
use listen::Stream;
use tokio::net::TcpStream;
use tokio::sync::mpsc;

/// The stream of client connections. It ends when `plain` does.
pub(super) struct Incoming {
    pub(super) plain: mpsc::Receiver<TcpStream>,
    /// Connections that wrap their socket, such as TLS ones.
    pub(super) others: Option<mpsc::Receiver<Stream>>,
    pub(super) connections: Connections,
}

impl Incoming {
    fn receive(&self, stream: impl Into<Stream>) -> CountedStream {
        self.connections.receive(Frontend::Grpc, stream.into())
    }
}

impl tokio_stream::Stream for Incoming {
    type Item = Result<CountedStream, Infallible>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        if let Poll::Ready(next) = self.plain.poll_recv(context) {
            return Poll::Ready(next.map(|stream| Ok(self.receive(stream))));
        }
        if let Some(others) = &mut self.others
            && let Poll::Ready(Some(stream)) = others.poll_recv(context)
        {
            return Poll::Ready(Some(Ok(self.receive(stream))));
        }
        Poll::Pending
    }
}
