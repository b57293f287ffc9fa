//! The idle timeout: closes the connections that have waited too long for a request.
//!
//! One task ticks the timers of all connections, so that a request costs no reading of the clock,
//! and a changed timeout also reaches the connections that are already idle.

use core::sync::atomic::{AtomicU64, Ordering};
use core::time::Duration;

use tokio::time::sleep;

use crate::clients::Client;
use crate::session::Frontend;

/// Zero while a connection runs a request. Otherwise one more than the ticks since it began to wait.
#[derive(Debug, Default)]
pub(super) struct IdleTimer(AtomicU64);

impl IdleTimer {
    #[inline]
    pub(super) fn start(&self) {
        self.0.store(1, Ordering::Relaxed);
    }

    #[inline]
    pub(super) fn stop(&self) {
        self.0.store(0, Ordering::Relaxed);
    }

    /// Returns the whole seconds for which the connection has certainly waited, if it waits.
    fn tick(&self) -> Option<u64> {
        let advance = |ticks: u64| (ticks > 0).then_some(ticks + 1);
        let before = self.0.fetch_update(Ordering::Relaxed, Ordering::Relaxed, advance);
        before.ok().map(|ticks| ticks - 1)
    }
}

/// Enforces the frontend's timeout. Never returns.
pub(super) async fn close_idle_clients(frontend: &Frontend) {
    loop {
        sleep(Duration::from_secs(1)).await;
        let timeout = frontend.idle_timeout_seconds.load(Ordering::Relaxed);
        if timeout == 0 {
            continue;
        }
        for client in frontend.clients.list() {
            if client.idle_timer.tick().is_some_and(|it| it >= timeout) && !is_listening(&client) {
                tracing::debug!("closing Redis client {}, which is idle", client.id);
                client.stop();
            }
        }
    }
}

/// Subscribers and monitors are exempt, as in Redis.
fn is_listening(client: &Client) -> bool {
    let pushes = client.pushes.lock();
    pushes.is_subscribed() || pushes.is_monitor
}
