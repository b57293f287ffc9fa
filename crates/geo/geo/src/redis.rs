//! The Redis listener.
//!
//! All connections use the region's first actor. A client therefore sees the acknowledged writes of
//! every other Redis client of the region at once, which connection pools rely on.

mod connection;
mod scripts;

use core::time::Duration;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use actors::ActorRef;
use geo_core::GAP;
use geo_redis::Settings;
use listen::{Alpn, Arrivals, ClientQuotas, Listener, ListenerPolicy};
use tokio::io::AsyncWriteExt as _;
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use crate::actors::{HubMessage, Mode};
use crate::local::Local;
use crate::security::Security;
use crate::users::Authenticator;
pub(crate) use scripts::{Workers, scripting};

/// Concurrent connections, as in Redis.
const CLIENTS_MAX: usize = 10_000;

/// Slow scripts that run at once. Each has a thread, and a copy of the recent changes.
pub(crate) const REHEARSALS_MAX: usize = 2;

/// How long connections wait after a restart for the region to compare its clock with its peers'.
/// Until then, a wrong clock would hide live keys and give new ones wrong deadlines. It must exceed
/// the wait for silent peers, after which an isolated region discounts its downtime.
const CLOCK_WAIT: Duration = geo_core::CONTACT_WAIT.saturating_mul(2);

/// Counters for `INFO` and `/metrics`.
#[derive(Debug, Default)]
pub(crate) struct Statistics {
    pub(crate) clients: AtomicU64,
    pub(crate) commands: AtomicU64,
}

/// The state that all connections share.
#[derive(Debug)]
pub(crate) struct Frontend {
    pub(crate) local: Local,
    pub(crate) hub: ActorRef<HubMessage>,
    pub(crate) authenticator: Authenticator,
    pub(crate) statistics: Arc<Statistics>,
    pub(crate) expired: Arc<AtomicU64>,
    pub(crate) quotas: Option<ClientQuotas>,
    pub(crate) settings: Arc<Settings>,
    pub(crate) workers: Arc<Workers>,
    /// Has [`REHEARSALS_MAX`] permits.
    pub(crate) rehearsals: Arc<Semaphore>,
    pub(crate) is_durable: bool,
    pub(crate) started: Instant,
}

impl Frontend {
    /// Serves until it is dropped, which closes all connections.
    pub(crate) async fn serve(self, listener: Listener, security: Security) {
        let opened = Instant::now();
        while opened.elapsed() < CLOCK_WAIT
            && self.local.transact(Mode::Inspect, |keys| keys.is_catching_up()).await == Ok(true)
        {
            sleep(GAP).await;
        }
        let entrance = ListenerPolicy {
            refusal: "-ERR this port requires TLS\r\n",
            ..security.client_entrance(Alpn::Other)
        };
        let mut arrivals = Arrivals::new(listener, entrance);
        let (frontend, mut connections) = (Arc::new(self), JoinSet::new());
        let mut last_id = 0;
        loop {
            tokio::select! {
                Some(ended) = connections.join_next() => {
                    if let Err(error) = ended {
                        tracing::error!("a Redis connection failed: {error}");
                    }
                }
                (mut stream, _) = arrivals.next() => {
                    if connections.len() < CLIENTS_MAX {
                        last_id += 1;
                        connections.spawn(connection::serve(Arc::clone(&frontend), stream, last_id));
                    } else {
                        // The send buffer of a new connection has room, so this does not wait.
                        let refusal = b"-ERR max number of clients reached\r\n";
                        let _gone = stream.write_all(refusal).await.is_err();
                    }
                }
            }
            let clients = &frontend.statistics.clients;
            clients.store(connections.len() as u64, Ordering::Relaxed);
        }
    }
}
