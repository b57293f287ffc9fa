//! The monitoring port: `/metrics` in the Prometheus text format, `/healthz` and `/readyz`.

use core::fmt::{self, Write as _};
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use actors::ActorRef;
use axum::Router;
use axum::extract::connect_info::Connected;
use axum::extract::{ConnectInfo, State};
use axum::http::{HeaderMap, HeaderValue, StatusCode, header};
use axum::response::{IntoResponse as _, Response};
use axum::routing::get;
use axum::serve::IncomingStream;
use geo_core::{Access, PeerStatus, Warning};
use listen::grpc::Peer;
use listen::{Arrivals, Boxed, Listener, Speech, Stream};

use crate::actors::{Health, HubMessage};
use crate::journal::Failures;
use crate::redis::Statistics;
use crate::security::Security;
use crate::users::{Authenticator, Denial};

const METRICS_TYPE: &str = "text/plain; version=0.0.4; charset=utf-8";

/// The sources of the monitoring pages.
#[derive(Clone, Debug)]
pub(crate) struct Monitor {
    pub(crate) hub: ActorRef<HubMessage>,
    pub(crate) disk: Arc<Failures>,
    pub(crate) security: Security,
    pub(crate) authenticator: Authenticator,
    pub(crate) redis: Arc<Statistics>,
    pub(crate) expired: Arc<AtomicU64>,
}

struct Incoming(Arrivals);

#[derive(Clone)]
struct Caller(Peer);

impl Monitor {
    pub(crate) async fn serve(self, listener: Listener, shutdown: Boxed<'static, ()>) {
        let arrivals = Arrivals::new(listener, self.security.entrance(Speech::Http1));
        let router = Router::new()
            .route("/metrics", get(metrics))
            .route("/healthz", get(async || "ok\n"))
            .route("/readyz", get(readyz))
            .with_state(self);
        let service = router.into_make_service_with_connect_info::<Caller>();
        let served = axum::serve(Incoming(arrivals), service).with_graceful_shutdown(shutdown);
        if let Err(error) = served.await {
            tracing::error!("the HTTP listener failed: {error}");
        }
    }
}

/// A region that is partitioned from the others is ready: serving then is its purpose.
async fn readyz(State(monitor): State<Monitor>) -> Response {
    let health = monitor.hub.ask(HubMessage::Health).await;
    match health.map(|health| health.access) {
        Err(_) => unavailable("the region is stopping"),
        Ok(Access::Loading) => unavailable(Warning::Loading),
        Ok(Access::NameTaken) => unavailable(Warning::NameTaken),
        Ok(Access::Full) if monitor.disk.is_recent() => unavailable("writes to the disk fail"),
        Ok(Access::Full) => "ready\n".into_response(),
    }
}

async fn metrics(
    State(monitor): State<Monitor>,
    ConnectInfo(Caller(peer)): ConnectInfo<Caller>,
    headers: HeaderMap,
) -> Response {
    let credentials = headers
        .get(header::AUTHORIZATION)
        .map(HeaderValue::as_bytes);
    let caller = monitor.authenticator.identify(peer, credentials).await;
    if let Err(denial) = caller.and_then(|caller| caller.allow("info", &[])) {
        let (text, challenge) = (format!("{denial}\n"), "Basic realm=\"kontiki\"");
        return match denial {
            Denial::Anonymous | Denial::Credentials => {
                let challenge = [(header::WWW_AUTHENTICATE, challenge)];
                (StatusCode::UNAUTHORIZED, challenge, text).into_response()
            }
            Denial::Forbidden(_) => (StatusCode::FORBIDDEN, text).into_response(),
            Denial::Busy(_) | Denial::Unavailable(_) => unavailable(denial),
        };
    }
    let Ok(health) = monitor.hub.ask(HubMessage::Health).await else {
        return unavailable("the region is stopping");
    };
    let page = Metrics(health, monitor).to_string();
    ([(header::CONTENT_TYPE, METRICS_TYPE)], page).into_response()
}

fn unavailable(why: impl fmt::Display) -> Response {
    (StatusCode::SERVICE_UNAVAILABLE, format!("{why}\n")).into_response()
}

/// The `/metrics` page.
struct Metrics(Health, Monitor);

/// A metric with one sample for each other region: name, help and value.
type PeerMetric = (&'static str, &'static str, fn(&PeerStatus) -> f64);

const PEER_METRICS: [PeerMetric; 5] = [
    ("peer_up", "1 if the region is heard", |peer| {
        u8::from(peer.is_heard).into()
    }),
    (
        "peer_refused",
        "1 if its timestamps are in the future",
        |peer| u8::from(peer.is_refused).into(),
    ),
    (
        "peer_lag_changes",
        "Changes it has not acknowledged",
        |peer| peer.lacks.0 as f64,
    ),
    (
        "peer_lag_seconds",
        "Age of its oldest unacknowledged change",
        |peer| peer.lacks.1 as f64 / 1e3,
    ),
    (
        "peer_clock_offset_seconds",
        "How far its clock is ahead",
        |peer| peer.ahead_ms.map_or(f64::NAN, |ms| ms as f64 / 1e3),
    ),
];

impl Metrics {
    /// The metrics without labels: name, help and value.
    #[rustfmt::skip]
    fn samples(&self) -> [(&'static str, &'static str, u64); 14] {
        let Self(health, monitor) = self;
        let (status, redis) = (&health.status, &monitor.redis);
        let is_loading = health.access == Access::Loading;
        let users = monitor.authenticator.users().iter().len();
        let load = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        [
            ("keys", "Keys that hold a value", status.keys),
            ("tombstones", "Deletions that are not collected yet", status.deleted),
            ("conflicts", "Conflicts that are remembered", status.conflicts),
            ("loading", "1 while the region loads the store", is_loading.into()),
            ("can_spend", "1 if the region may spend", status.is_confirmed.into()),
            ("warnings", "Warnings about replication", health.warnings.len() as u64),
            ("sent_bytes_total", "Bytes sent to other regions", status.told_bytes.1),
            ("sent_packets_total", "Packets sent to other regions", status.packets),
            ("malformed_packets_total", "Packets that were set aside", health.set_aside),
            ("disk_failures_total", "Failed writes to the log", monitor.disk.count()),
            ("users", "Users, including `default`", users as u64),
            ("resp_connections", "Open Redis connections", load(&redis.clients)),
            ("resp_commands_total", "Redis requests received", load(&redis.commands)),
            ("expired_keys_total", "Expired keys reclaimed here", load(&monitor.expired)),
        ]
    }
}

impl fmt::Display for Metrics {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let status = &self.0.status;
        for (name, help, value) in self.samples() {
            describe(f, name, help)?;
            writeln!(f, "kontiki_geo_{name} {value}")?;
        }
        for (name, help, value) in PEER_METRICS {
            describe(f, name, help)?;
            for peer in &status.peers {
                write!(f, "kontiki_geo_{name}{{peer=\"")?;
                for character in peer.region.chars() {
                    match character {
                        '"' | '\\' => write!(f, "\\{character}")?,
                        '\n' => f.write_str("\\n")?,
                        _ => f.write_char(character)?,
                    }
                }
                writeln!(f, "\"}} {}", value(peer))?;
            }
        }
        Ok(())
    }
}

fn describe(f: &mut fmt::Formatter<'_>, name: &str, help: &str) -> fmt::Result {
    let kind = if name.ends_with("_total") {
        "counter"
    } else {
        "gauge"
    };
    writeln!(f, "# HELP kontiki_geo_{name} {help}")?;
    writeln!(f, "# TYPE kontiki_geo_{name} {kind}")
}

impl axum::serve::Listener for Incoming {
    type Io = Stream;
    type Addr = SocketAddr;

    async fn accept(&mut self) -> (Stream, SocketAddr) {
        self.0.next().await
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        Ok(self.0.local_addr())
    }
}

impl Connected<IncomingStream<'_, Incoming>> for Caller {
    fn connect_info(stream: IncomingStream<'_, Incoming>) -> Self {
        Self(tonic::transport::server::Connected::connect_info(
            stream.io(),
        ))
    }
}
