//! The HTTP frontend: Prometheus metrics, health checks and the web console.

mod console;
mod help;
mod metrics;
mod page;

use core::future::Future;
use core::time::Duration;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use axum::extract::connect_info::Connected;
use axum::extract::{ConnectInfo, State};
use axum::http::{HeaderMap, StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use axum::serve::IncomingStream;
use kv_node::visitors::{Connections, CountedStream, Door};
use listen::{Arrivals, Boxed, Demand, HTTP_REFUSAL, Listener, Reach, Speech};
use thiserror::Error;

use crate::page::{Page, Peer, host_of};
pub use page::{Recorder, Sources};

/// How often histograms are condensed, so that they don't grow between scrapes.
const UPKEEP: Duration = Duration::from_secs(5);

/// Why the HTTP frontend could not start or stopped.
#[derive(Debug, Error)]
pub enum HttpError {
    /// The port can't be had.
    #[error("no port for metrics and health")]
    Listen(#[source] listen::Error),
    /// Serving failed.
    #[error("the HTTP listener failed")]
    Serve(#[source] io::Error),
}

/// A bound listener that does not serve yet.
#[derive(Debug)]
pub struct HttpServer(Listener);

/// The listener as `axum` wants it.
struct Incoming(Arrivals, Connections);

impl axum::serve::Listener for Incoming {
    type Io = CountedStream;
    type Addr = SocketAddr;

    async fn accept(&mut self) -> (CountedStream, SocketAddr) {
        let (stream, peer) = self.0.next().await;
        (self.1.receive(Door::Http, stream), peer)
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        Ok(self.0.local_addr())
    }
}

impl Connected<IncomingStream<'_, Incoming>> for Peer {
    fn connect_info(stream: IncomingStream<'_, Incoming>) -> Self {
        Self {
            address: *stream.remote_addr(),
            local: stream.io().stream().socket().local_addr().ok(),
            identity: stream.io().stream().identity().cloned().map(Arc::new),
        }
    }
}

impl HttpServer {
    /// Listens on `host:port`; port 0 takes a free one. Called on the runtime that serves.
    ///
    /// # Errors
    ///
    /// When the address can't be listened on.
    pub fn bind(address: &str, reach: Reach) -> Result<Self, HttpError> {
        listen::bind(address, reach)
            .and_then(listen::Socket::listener)
            .map(Self)
            .map_err(HttpError::Listen)
    }

    /// The listener's address, with the port that the system chose.
    #[must_use]
    pub const fn local_addr(&self) -> SocketAddr {
        self.0.local_addr()
    }

    /// Serves until `shutdown`, then finishes the requests in flight.
    ///
    /// # Errors
    ///
    /// When serving fails.
    pub async fn serve(
        self,
        sources: impl Into<Sources>,
        shutdown: impl Future<Output = ()> + Send + 'static,
    ) -> Result<(), HttpError> {
        let sources = sources.into();
        listen::serve_until(shutdown, |stopped| self.serve_all(sources, stopped)).await
    }

    fn serve_all(
        self,
        sources: Sources,
        shutdown: Boxed<'static, ()>,
    ) -> Boxed<'static, Result<(), HttpError>> {
        Box::pin(async move {
            let upkeep = upkeep(sources.recorder.clone());
            let visitors = sources.handle.admission().connections().clone();
            let entrance = sources
                .handle
                .admission()
                .entrance(Speech::Http1, HTTP_REFUSAL);
            let page = Arc::new(Page {
                sources,
                http: self.0.local_addr(),
            });
            let router = console::routes()
                .route("/", get(index))
                .route("/metrics", get(metrics))
                .route("/healthz", get(healthz))
                .route("/readyz", get(readyz))
                .with_state(page);
            let service = router.into_make_service_with_connect_info::<Peer>();
            let arrivals = Arrivals::new(self.0, entrance);
            let server =
                axum::serve(Incoming(arrivals, visitors), service).with_graceful_shutdown(shutdown);
            tokio::select! {
                served = server => served.map_err(HttpError::Serve),
                () = upkeep => Ok(()),
            }
        })
    }
}

/// Condenses histograms, for ever.
async fn upkeep(recorder: Option<Recorder>) {
    let mut tick = tokio::time::interval(UPKEEP);
    loop {
        tick.tick().await;
        if let Some(Recorder(recorder)) = &recorder {
            recorder.run_upkeep();
        }
    }
}

const TEXT: (header::HeaderName, &str) = (header::CONTENT_TYPE, "text/plain; charset=utf-8");

/// The console for a browser, and a list of addresses for other clients.
async fn index(
    State(page): State<Arc<Page>>,
    peer: ConnectInfo<Peer>,
    headers: HeaderMap,
) -> Result<Response, Response> {
    page.check_info(&peer, &headers).await?;
    let accepted = headers.get(header::ACCEPT).and_then(|it| it.to_str().ok());
    if accepted.is_some_and(|it| it.contains("text/html")) {
        return Ok(console::index());
    }
    let status = page.sources.handle.monitor().status();
    let tls = page.sources.handle.admission().tls();
    let encrypts = tls.is_some_and(|tls| tls.demand() == Demand::Always);
    let (scheme, redis, line) = if encrypts {
        let line = "openssl s_client -quiet -CAfile ca.crt ";
        ("https", "redis-cli --tls --cacert ca.crt", line)
    } else {
        ("http", "redis-cli", "nc ")
    };
    let host = host_of(&headers);
    let at = |address: SocketAddr| {
        let host = host.map_or_else(|| address.ip().to_string(), str::to_owned);
        (host, address.port())
    };
    let resp = page
        .sources
        .resp_address
        .map_or_else(String::new, |address| {
            let (host, port) = at(address);
            format!("Redis     {redis} -h {host} -p {port}\n")
        });
    let line = status.line.address.map_or_else(String::new, |address| {
        let ((host, port), between) = (at(address), if encrypts { ':' } else { ' ' });
        format!("lines     {line}{host}{between}{port}\n")
    });
    let ((grpc, grpc_port), (http, http_port)) = (at(page.sources.grpc_address), at(page.http));
    let leader = status
        .leader
        .map_or_else(|| "nobody".to_owned(), |leader| leader.to_string());
    let text = format!(
        "Kontiki {}: node {} of cluster {}, {}, led by {leader}.\n\n\
         {resp}\
         {line}\
         gRPC      {grpc}:{grpc_port}, services kontiki.kv.v1.Kv and kontiki.admin.v1.Admin, with reflection\n\
         metrics   {scheme}://{http}:{http_port}/metrics for Prometheus\n\
         health    {scheme}://{http}:{http_port}/healthz while the process lives, /readyz while it can serve\n",
        env!("CARGO_PKG_VERSION"),
        status.node_id,
        status.cluster_id,
        status.role.name(),
    );
    Ok(([TEXT], text).into_response())
}

async fn metrics(
    State(page): State<Arc<Page>>,
    peer: ConnectInfo<Peer>,
    headers: HeaderMap,
) -> Result<impl IntoResponse, Response> {
    page.check_info(&peer, &headers).await?;
    let mut text = metrics::render(&page.sources);
    if let Some(Recorder(recorder)) = &page.sources.recorder {
        help::append_described(&mut text, &recorder.render());
    }
    let kind = (
        header::CONTENT_TYPE,
        "text/plain; version=0.0.4; charset=utf-8",
    );
    Ok(([kind], text))
}

async fn healthz() -> &'static str {
    "ok\n"
}

async fn readyz(State(page): State<Arc<Page>>) -> Response {
    match page.sources.handle.monitor().check_ready() {
        Ok(()) => (StatusCode::OK, "ok\n").into_response(),
        Err(reason) => (StatusCode::SERVICE_UNAVAILABLE, reason + "\n").into_response(),
    }
}
