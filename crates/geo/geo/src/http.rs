//! The monitoring port: metrics, health checks and the region's console.

mod console;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use actors::ActorRef;
use geo_core::{Access, PeerStatus, Warning};
use listen::{Alpn, Boxed, Listener};
use monitor::{Console, Exposition, Port, Refusal, Reply, Request, Service, label};
use serde_json::Value;

use crate::actors::{Health, HubMessage};
use crate::journal::Failures;
use crate::local::Local;
use crate::redis::Statistics;
use crate::security::Security;
use crate::users::{Authenticator, Denial};

/// The sources of the monitoring pages.
#[derive(Clone, Debug)]
pub(crate) struct Monitor {
    pub(crate) hub: ActorRef<HubMessage>,
    pub(crate) local: Local,
    pub(crate) disk: Arc<Failures>,
    pub(crate) security: Security,
    pub(crate) authenticator: Authenticator,
    pub(crate) redis: Arc<Statistics>,
    pub(crate) expired: Arc<AtomicU64>,
}

impl Monitor {
    pub(crate) async fn serve(self, listener: Listener, shutdown: Boxed<'static, ()>) {
        let port = Port::new(listener, self.security.entrance(Alpn::Http1));
        port.run(Arc::new(self), shutdown).await;
    }

    async fn counted_health(&self) -> Result<Health, Refusal> {
        Ok(self.local.complete(self.health().await?, false).await)
    }

    async fn health(&self) -> Result<Health, Refusal> {
        let health = self.hub.ask(HubMessage::Health).await;
        health.map_err(|_| Refusal::unavailable("the region is stopping"))
    }
}

impl Service for Monitor {
    /// A region that is partitioned from the others is ready: serving then is its purpose.
    fn check_ready(&self) -> Reply<'_, ()> {
        Box::pin(async move {
            match self.health().await?.access {
                Access::Loading => Err(Refusal::unavailable(Warning::Loading)),
                Access::NameTaken => Err(Refusal::unavailable(Warning::NameTaken)),
                Access::CatchingUp | Access::Full if self.disk.is_recent() => {
                    Err(Refusal::unavailable("writes to the disk fail"))
                }
                Access::CatchingUp | Access::Full => Ok(()),
            }
        })
    }

    fn ready_text(&self) -> &'static str {
        "ready"
    }

    fn metrics(&self) -> Reply<'_, Exposition> {
        Box::pin(async move { Ok(Metrics(self.counted_health().await?, self).render()) })
    }

    fn authorize<'a>(&'a self, request: &'a Request) -> Reply<'a, ()> {
        Box::pin(async move {
            request.refuse_foreign_host(self.authenticator.users().are_in_use())?;
            let (peer, credentials) = (request.peer().clone(), request.credentials());
            let caller = self.authenticator.identify(peer, credentials).await;
            let allowed = caller.and_then(|caller| caller.allow("info", &[]));
            allowed.map_err(|denial| match denial {
                Denial::Anonymous | Denial::Credentials => Refusal::unauthenticated(denial),
                Denial::Forbidden(_) => Refusal::forbidden(denial),
                Denial::Busy(_) | Denial::Unavailable(_) => Refusal::unavailable(denial),
            })
        })
    }

    fn console(&self) -> Option<Console> {
        Some(console::CONSOLE)
    }

    fn query<'a>(&'a self, name: &'a str, request: &'a Request) -> Reply<'a, Value> {
        Box::pin(async move {
            self.authorize(request).await?;
            match name {
                "state" => Ok(console::state(&self.counted_health().await?, self)),
                _ => Err(Refusal::not_found("there is no such page")),
            }
        })
    }
}

/// The `/metrics` page.
struct Metrics<'a>(Health, &'a Monitor);

/// A metric with one sample for each other region: name, help and value.
type PeerMetric = (&'static str, &'static str, fn(&PeerStatus) -> f64);

const PEER_METRICS: [PeerMetric; 5] = [
    ("peer_up", "1 if the region is reachable", |peer| u8::from(peer.is_heard).into()),
    ("peer_refused", "always 0: no timestamp is refused", |_| 0.0),
    ("peer_lag_changes", "Changes it has not acknowledged", |peer| peer.lacks.0 as f64),
    ("peer_lag_seconds", "Age of its oldest unacknowledged change", |peer| {
        peer.lacks.1 as f64 / 1e3
    }),
    ("peer_clock_offset_seconds", "How far its clock is ahead", |peer| {
        peer.ahead_ms.map_or(f64::NAN, |ms| ms as f64 / 1e3)
    }),
];

impl Metrics<'_> {
    /// The metrics without labels: name, help and value.
    #[rustfmt::skip]
    fn samples(&self) -> [(&'static str, &'static str, u64); 14] {
        let Self(health, monitor) = self;
        let (status, redis) = (&health.status, &monitor.redis);
        let is_loading = health.access == Access::Loading;
        let users = monitor.authenticator.users().iter().len();
        let load = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        [
            ("keys", "Keys of all types", status.keys),
            ("tombstones", "Tombstones awaiting collection", status.deleted),
            ("conflicts", "Recorded write conflicts", status.conflicts),
            ("loading", "1 while the region loads the store", is_loading.into()),
            ("can_spend", "1 if the region may spend", status.is_confirmed.into()),
            ("warnings", "Warnings about replication", health.warnings.len() as u64),
            ("sent_bytes_total", "Bytes sent to other regions", status.told_bytes.1),
            ("sent_packets_total", "Packets sent to other regions", status.packets),
            ("malformed_packets_total", "Malformed packets quarantined", health.set_aside),
            ("disk_failures_total", "Failed writes to the log", monitor.disk.count()),
            ("users", "Users, including `default`", users as u64),
            ("resp_connections", "Open Redis connections", load(&redis.clients)),
            ("resp_commands_total", "Redis requests received", load(&redis.commands)),
            ("expired_keys_total", "Expired keys reclaimed here", load(&monitor.expired)),
        ]
    }

    fn render(&self) -> Exposition {
        let mut text = Exposition::default();
        for (name, help, value) in self.samples() {
            text.value(&format!("kontiki_geo_{name}"), help, value);
        }
        for (name, help, value) in PEER_METRICS {
            let name = format!("kontiki_geo_{name}");
            text.head(&name, "gauge", help);
            for peer in &self.0.status.peers {
                text.sample(&name, &label("peer", &peer.region), value(peer));
            }
        }
        text
    }
}
