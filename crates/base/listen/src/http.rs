//! The HTTP server behind every web page and monitoring port.

use std::io;
use std::net::SocketAddr;

use axum::Router;
use axum::extract::connect_info::Connected;
use axum::serve::IncomingStream;

use crate::grpc::{BoxedIo, Peer};
use crate::{Arrivals, Boxed, Stream};

/// The client of a request. Handlers extract it with `ConnectInfo`.
#[derive(Clone, Debug)]
pub struct Client {
    /// The source of its connection.
    pub origin: Origin,
    /// The same client as a gRPC service would see it, with its certificate's identity.
    pub peer: Peer,
}

/// A connection's peer address, and whether it is encrypted.
#[derive(Clone, Copy, Debug)]
pub struct Origin {
    /// The client's address.
    pub address: SocketAddr,
    /// Whether the connection uses TLS.
    pub is_encrypted: bool,
}

/// Serves until `shutdown`, then finishes the requests in flight.
#[must_use]
pub fn serve(
    router: Router,
    arrivals: Arrivals,
    shutdown: Boxed<'static, ()>,
) -> Boxed<'static, io::Result<()>> {
    serve_wrapped(router, arrivals, Box::new(|it| Box::new(it)), shutdown)
}

/// As [`serve`], but every connection passes through `wrap`.
#[must_use]
pub fn serve_wrapped(
    router: Router,
    arrivals: Arrivals,
    wrap: Box<dyn Fn(Stream) -> BoxedIo + Send>,
    shutdown: Boxed<'static, ()>,
) -> Boxed<'static, io::Result<()>> {
    let service = router.into_make_service_with_connect_info::<Client>();
    let server = axum::serve(Incoming { arrivals, wrap }, service);
    Box::pin(server.with_graceful_shutdown(shutdown).into_future())
}

/// Adapts the listener to `axum`.
struct Incoming {
    arrivals: Arrivals,
    wrap: Box<dyn Fn(Stream) -> BoxedIo + Send>,
}

impl axum::serve::Listener for Incoming {
    type Io = BoxedIo;
    type Addr = Origin;

    async fn accept(&mut self) -> (BoxedIo, Origin) {
        let (stream, address) = self.arrivals.next().await;
        let is_encrypted = stream.is_encrypted();
        ((self.wrap)(stream), Origin { address, is_encrypted })
    }

    fn local_addr(&self) -> io::Result<Origin> {
        Ok(Origin { address: self.arrivals.local_addr(), is_encrypted: false })
    }
}

impl Connected<IncomingStream<'_, Incoming>> for Client {
    fn connect_info(stream: IncomingStream<'_, Incoming>) -> Self {
        Self { origin: *stream.remote_addr(), peer: (**stream.io()).connect_info() }
    }
}
