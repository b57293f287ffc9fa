//! Connections as the server for gRPC wants them: those that are encrypted, and those that aren't.

use core::pin::Pin;
use core::task::{Context, Poll};
use std::io;

use kv_node::visitors::{Connections, CountedStream, Door};
use listen::Stream;
use tokio::net::TcpStream;
use tokio::sync::mpsc;

/// All connections of clients. It ends with the plain ones.
pub(super) struct Incoming {
    pub(super) plain: mpsc::Receiver<TcpStream>,
    /// Those that are more than a socket.
    pub(super) others: Option<mpsc::Receiver<Stream>>,
    pub(super) connections: Connections,
}

impl Incoming {
    fn receive(&self, stream: impl Into<Stream>) -> io::Result<CountedStream> {
        Ok(self.connections.receive(Door::Grpc, stream.into()))
    }
}

impl tokio_stream::Stream for Incoming {
    type Item = io::Result<CountedStream>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        if let Poll::Ready(next) = self.plain.poll_recv(context) {
            return Poll::Ready(next.map(|stream| self.receive(stream)));
        }
        if let Some(others) = &mut self.others
            && let Poll::Ready(Some(stream)) = others.poll_recv(context)
        {
            return Poll::Ready(Some(self.receive(stream)));
        }
        Poll::Pending
    }
}
