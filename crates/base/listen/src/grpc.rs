//! Adapters between these connections and `tonic`, for servers and clients.
//!
//! `tonic` compiles its whole HTTP/2 stack again for each type of connection or service, and in
//! each crate. The functions here box both, so that the stack is compiled once.

use core::convert::Infallible;
use core::error::Error;
use core::fmt::Display;
use core::future::Future;
use core::pin::Pin;
use core::task::{Context, Poll, ready};
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpStream, ToSocketAddrs};
use tokio_stream::StreamExt as _;
use tonic::body::Body;
use tonic::codegen::http::{Request, Response, Uri};
use tonic::codegen::{Bytes, Service, StdError};
use tonic::service::Routes;
use tonic::transport::server::Connected;
use tonic::transport::{self, Channel, Endpoint, Server};
use tower::util::{BoxCloneService, BoxService};
use tower::{Layer, ServiceExt as _};

use crate::{Arrivals, Boxed, Identity, Stream, Tls};

/// The client of a gRPC call, found among the request's extensions.
#[derive(Clone, Debug, Default)]
pub struct Peer {
    /// The client's address.
    pub address: Option<SocketAddr>,
    /// The address that it connected to.
    pub local: Option<SocketAddr>,
    /// The identity in its certificate.
    pub identity: Option<Arc<Identity>>,
}

impl Connected for Stream {
    type ConnectInfo = Peer;

    fn connect_info(&self) -> Peer {
        Peer {
            address: self.peer_addr().ok(),
            local: self.socket().local_addr().ok(),
            identity: self.identity().cloned().map(Arc::new),
        }
    }
}

/// An accepted connection: a [`Stream`], or a wrapper of one.
pub trait Io:
    AsyncRead + AsyncWrite + Connected<ConnectInfo = Peer> + Send + Unpin + 'static
{
}

impl<T> Io for T where
    T: AsyncRead + AsyncWrite + Connected<ConnectInfo = Peer> + Send + Unpin + 'static
{
}

/// An accepted connection of any type.
pub type BoxedIo = Box<dyn Io>;

impl Connected for BoxedIo {
    type ConnectInfo = Peer;

    fn connect_info(&self) -> Peer {
        (**self).connect_info()
    }
}

impl futures_core::Stream for Arrivals {
    type Item = Result<Stream, Infallible>;

    fn poll_next(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let (stream, _) = ready!(self.get_mut().poll_arrival(context));
        Poll::Ready(Some(Ok(stream)))
    }
}

/// Serves `routes` behind `layer` until `shutdown`, then finishes the calls in flight. Dropping the
/// future closes the connections in the same way.
pub fn serve<'a, S, B>(
    settings: Server,
    layer: &impl Layer<Routes, Service = S>,
    routes: Routes,
    incoming: impl futures_core::Stream<Item = Result<impl Io, Infallible>> + Send + 'a,
    shutdown: impl Future<Output = ()> + Send + 'a,
) -> Boxed<'a, Result<(), transport::Error>>
where
    S: Service<Request<Body>, Response = Response<B>, Error = Infallible, Future: Send>
        + Clone
        + Send
        + 'static,
    B: tonic::codegen::Body<Data = Bytes, Error: Into<StdError>> + Send + 'static,
{
    let service = layer.layer(routes.prepare());
    let service = service.map_response(|response: Response<B>| response.map(Body::new));
    let incoming = incoming.map(|Ok(io)| Ok::<BoxedIo, _>(Box::new(io)));
    serve_boxed(settings, BoxCloneService::new(service), Box::pin(incoming), Box::pin(shutdown))
}

fn serve_boxed<'a>(
    settings: Server,
    service: BoxCloneService<Request<Body>, Response<Body>, Infallible>,
    incoming: Pin<Box<dyn futures_core::Stream<Item = Result<BoxedIo, Infallible>> + Send + 'a>>,
    shutdown: Boxed<'a, ()>,
) -> Boxed<'a, Result<(), transport::Error>> {
    Box::pin(settings.serve_with_incoming_shutdown(service, incoming, shutdown))
}

/// Opens TLS connections to one server, and picks up renewed certificates.
#[derive(Clone, Debug)]
pub struct Connector<P = String> {
    /// The TLS configuration, with the trusted CA.
    pub tls: Tls,
    /// The server: `host:port`, or addresses that were resolved earlier.
    pub place: P,
    /// The `host:port` for which the server's certificate must be valid.
    pub name: Arc<str>,
}

impl Connector {
    /// A connector for `host:port`.
    #[must_use]
    pub fn new(tls: Tls, address: &str) -> Self {
        Self { tls, place: address.to_owned(), name: address.into() }
    }
}

impl<P: ToSocketAddrs + Clone + Send + Sync + 'static> Service<Uri> for Connector<P> {
    type Response = TokioIo<Stream>;
    type Error = io::Error;
    type Future = Pin<Box<dyn Future<Output = io::Result<TokioIo<Stream>>> + Send>>;

    fn poll_ready(&mut self, _context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, _uri: Uri) -> Self::Future {
        let Self { tls, place, name } = self.clone();
        Box::pin(async move {
            let stream = TcpStream::connect(place).await?;
            stream.set_nodelay(true)?;
            tls.encrypt(stream, &name).await.map(TokioIo::new)
        })
    }
}

/// The endpoint at `host:port`. TLS is added by a [`Connector`].
///
/// # Errors
///
/// When the address is malformed.
pub fn endpoint(address: impl Display) -> Result<Endpoint, transport::Error> {
    Endpoint::from_shared(format!("http://{address}"))
}

/// Connects to an endpoint: with TLS if there is a connector.
///
/// # Errors
///
/// When the connection or its handshake fails; see [`distrust`].
pub async fn connect<P: ToSocketAddrs + Clone + Send + Sync + 'static>(
    endpoint: &Endpoint,
    connector: Option<Connector<P>>,
) -> Result<Channel, transport::Error> {
    match connector {
        Some(connector) => connect_boxed(endpoint, BoxService::new(connector)).await,
        None => connect_plaintext(endpoint).await,
    }
}

fn connect_boxed(
    endpoint: &Endpoint,
    connector: BoxService<Uri, TokioIo<Stream>, io::Error>,
) -> Boxed<'_, Result<Channel, transport::Error>> {
    Box::pin(endpoint.connect_with_connector(connector))
}

/// Connects to an endpoint without TLS.
#[must_use]
pub fn connect_plaintext(endpoint: &Endpoint) -> Boxed<'_, Result<Channel, transport::Error>> {
    Box::pin(endpoint.connect())
}

/// A channel to the endpoint at `address` that connects on first use, with TLS if it is given.
#[must_use]
pub fn connect_lazy(endpoint: &Endpoint, address: &str, tls: Option<&Tls>) -> Channel {
    match tls {
        Some(tls) => endpoint
            .connect_with_connector_lazy(BoxService::new(Connector::new(tls.clone(), address))),
        None => endpoint.connect_lazy(),
    }
}

/// Why the TLS handshake failed, if that is the cause of an error.
#[must_use]
pub fn distrust(error: &(dyn Error + 'static)) -> Option<String> {
    let causes = stdx::error::chain(error).filter_map(|cause| cause.downcast_ref::<io::Error>());
    let mut invalid = causes.filter(|cause| cause.kind() == io::ErrorKind::InvalidData);
    invalid.next().map(ToString::to_string)
}
