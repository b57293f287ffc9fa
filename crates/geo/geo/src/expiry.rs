//! Drives the reclamation of expired keys, and decides up to which time that is safe.

use core::time::Duration;
use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use actors::ActorRef;
use geo_core::{Life, PeerStatus, Warning};
use geo_redis::{Progress, Reclaimer};
use tokio::time::{Instant, sleep};

use crate::actors::{Health, HubMessage, Mode, Wall};
use crate::local::Local;

const INTERVAL: Duration = Duration::from_secs(1);

/// A moment becomes the horizon once replication has been healthy for this many intervals after
/// it. That exceeds the time in which a silent region is noticed, plus [`LAG_MS_MAX`].
const HEALTHY_INTERVALS: usize = 15;

/// Replication is healthy if no change has been unacknowledged for longer, in either direction.
const LAG_MS_MAX: u64 = 5_000;

/// Steps per interval while they find little to delete.
const STEPS: usize = 8;

/// The reclamation task of a region.
pub(crate) struct Expiry {
    pub(crate) local: Local,
    pub(crate) hub: ActorRef<HubMessage>,
    pub(crate) clock: Wall,
    /// The number of keys reclaimed.
    pub(crate) expired: Arc<AtomicU64>,
}

impl Expiry {
    /// Runs until the region stops.
    pub(crate) async fn run(self, life: Life) {
        let mut reclaimer = Reclaimer::new(life);
        let mut healthy_since_ms = VecDeque::new();
        while let Ok(health) = self.hub.ask(HubMessage::Health).await {
            let now_ms = (self.clock)().saturating_add_signed(health.status.correction_ms);
            let has_stepped_back = healthy_since_ms.back().is_some_and(|last| *last > now_ms);
            if has_stepped_back || !is_healthy(&health) {
                healthy_since_ms.clear();
            }
            healthy_since_ms.push_back(now_ms);
            let (started, mut idle_steps) = (Instant::now(), 0);
            let is_due = healthy_since_ms.len() > HEALTHY_INTERVALS;
            let horizon_ms = healthy_since_ms.pop_front_if(|_| is_due);
            while let Some(horizon_ms) = horizon_ms
                && idle_steps < STEPS
                && started.elapsed() < INTERVAL * 4
            {
                let state = (reclaimer, Progress::default());
                let stepped = self.local.transact_with(Mode::Write, state, move |it, keys| {
                    it.1 = it.0.step(keys, horizon_ms);
                });
                let Some(((next, progress), outcome)) = stepped.await else {
                    // The reclaimer was lost with its clock, so later timestamps cannot be
                    // guaranteed.
                    return tracing::error!("expired keys are not reclaimed until the next start");
                };
                reclaimer = next;
                if outcome.is_err() {
                    break;
                }
                self.expired.fetch_add(progress.expired as u64, Ordering::Relaxed);
                idle_steps += usize::from(!progress.is_behind);
            }
            sleep(INTERVAL).await;
        }
    }
}

fn is_healthy(health: &Health) -> bool {
    let is_current = |it: &PeerStatus| it.is_heard && it.has.1.max(it.lacks.1) <= LAG_MS_MAX;
    // A region of another store can never write to this one.
    let is_harmless = |it: &Warning| matches!(it, Warning::OtherStore(_));
    health.warnings.iter().all(is_harmless) && health.status.peers.iter().all(is_current)
}
