//! Throttles slot migration: full speed on an idle cluster, and little impact under client load.
//!
//! The load on the two groups' nodes is not known, but commit latency reflects it.

use core::mem;
use core::sync::atomic::Ordering;
use core::time::Duration;

use kv_core::Change;
use stdx::LogIndex;
use tokio::time::{Instant, sleep};

use crate::replica::handle::ReplicaHandle;
use crate::shards::handle::NodeHandle;

/// A longer commit latency indicates contention, even if no entry has been faster.
const USUAL: Duration = Duration::from_millis(10);

/// The longest pause, which guarantees progress under any load.
const PAUSE_MAX: Duration = Duration::from_millis(250);

/// Clients are assumed for this long at the start, which is enough to see a request under load.
const CLIENTS_ASSUMED: Duration = Duration::from_millis(4);

/// More requests are expected for this long after a request.
const CLIENTS_EXPECTED: Duration = Duration::from_millis(50);

/// The limits on the work per entry. Other requests wait while it is applied, and every entry costs
/// a sync.
#[derive(Clone, Copy, Debug)]
pub(super) struct Limits {
    /// Bytes of records that are copied.
    pub(super) bytes: usize,
    /// The number of such entries in flight.
    pub(super) in_flight: usize,
    /// Records that are dropped.
    pub(super) dropped: u64,
}

impl Limits {
    /// Less than a millisecond of a Raft thread. With so few entries in flight, the rate falls as
    /// the commit latency rises. Twice the size is faster, but on saturated CPUs it multiplies the
    /// p99 of clients. Records must be dropped as fast as they are copied, because the next slots
    /// wait for that.
    const LOADED: Self = Self { bytes: 64 << 10, in_flight: 2, dropped: 1_536 };
    /// Batches of twice this size cost more CPU time.
    const IDLE: Self = Self { bytes: 256 << 10, in_flight: 16, dropped: 4_096 };
}

/// The approximate size of one migration. Client writes to it during the copy must be tracked, and
/// are sent twice.
pub(super) fn migration_bytes(node: &NodeHandle) -> u64 {
    match node.shards.had_clients.load(Ordering::Relaxed) {
        true => 16 << 20,
        false => 32 << 20,
    }
}

/// The throttle of one migration.
pub(super) struct Throttle<'h> {
    node: &'h NodeHandle,
    handle: &'h ReplicaHandle,
    /// A value that changes with every client request at this node.
    turn: u32,
    /// The first revision not yet checked for client writes, from any node, to this group.
    revision: LogIndex,
    /// Clients are assumed to be active until then.
    clients_until: Instant,
    delay: QueueingDelay,
}

impl<'h> Throttle<'h> {
    pub(super) fn new(node: &'h NodeHandle, handle: &'h ReplicaHandle) -> Self {
        Self {
            node,
            handle,
            turn: node.shards.requests.turn(),
            revision: handle.replica.engine.history().next(),
            clients_until: Instant::now() + CLIENTS_ASSUMED,
            delay: QueueingDelay::default(),
        }
    }

    fn has_clients(&mut self) -> bool {
        let (shared, now) = (&self.handle.replica, Instant::now());
        let (turn, history) = (self.node.shards.requests.turn(), shared.engine.history());
        // Only the keys matter, so the values of patched strings are not built.
        let changes = history.unresolved_since(mem::replace(&mut self.revision, history.next()), 1);
        let changes = changes.and_then(|it| it.resolve_under(None));
        let is_unchanged = changes.is_ok_and(|it| {
            it.revisions.iter().all(|it| Change::all(&it.changes).all(|it| it.key().is_none()))
        });
        let is_seen = mem::replace(&mut self.turn, turn) != turn || !is_unchanged;
        if is_seen {
            self.clients_until = now + CLIENTS_EXPECTED;
        }
        let has_clients = now < self.clients_until;
        // The initial assumption is no evidence for the next migration.
        if is_seen || !has_clients {
            self.node.shards.had_clients.store(is_seen, Ordering::Relaxed);
        }
        has_clients
    }

    /// The limits for the next entry.
    pub(super) fn limits(&mut self) -> Limits {
        if self.has_clients() { Limits::LOADED } else { Limits::IDLE }
    }

    /// Pauses if there are clients and the last entry's latency, `took`, shows queueing.
    pub(super) async fn pause(&mut self, took: Duration) {
        let pause = self.delay.pause_after(took);
        if !pause.is_zero() && self.has_clients() {
            sleep(pause).await;
        }
    }
}

/// The records that one entry drops. A replica reads the evicted ones, and their sizes are not
/// known, so the count follows the latency.
#[derive(Debug)]
pub(super) struct DropCount {
    count: u64,
    fastest: Duration,
}

impl DropCount {
    /// Latency also has other causes, which must not stop the work.
    const LEAST: u64 = 256;
    /// An entry that takes this much longer than the fastest one has too many records.
    const SLOW: Duration = Duration::from_millis(100);

    pub(super) const fn new() -> Self {
        Self { count: Self::LEAST, fastest: Duration::MAX }
    }

    pub(super) fn at_most(&mut self, limit: u64) -> u64 {
        self.count = self.count.min(limit);
        self.count
    }

    pub(super) fn record(&mut self, took: Duration) {
        self.fastest = self.fastest.min(took);
        self.count = match took > self.fastest + Self::SLOW {
            true => (self.count / 2).max(Self::LEAST),
            false => self.count * 2,
        };
    }
}

/// Estimates the latency that other traffic adds to an entry.
#[derive(Debug)]
struct QueueingDelay {
    /// The lowest latency of any entry.
    fastest: Duration,
}

impl Default for QueueingDelay {
    fn default() -> Self {
        Self { fastest: USUAL }
    }
}

impl QueueingDelay {
    /// Twice the added latency.
    fn pause_after(&mut self, took: Duration) -> Duration {
        self.fastest = self.fastest.min(took);
        let added = took.saturating_sub(2 * self.fastest);
        (2 * added).min(PAUSE_MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_dropped_records_follow_their_cost() {
        let last_count = |micros_each: u64| {
            let mut count = DropCount::new();
            for _ in 0..20 {
                let records = count.at_most(4_096);
                count.record(Duration::from_micros(5_000 + records * micros_each));
            }
            count.at_most(4_096)
        };
        assert_eq!(last_count(2), 4_096);
        assert!(last_count(1_000) <= 512);
    }

    #[test]
    fn the_pause_grows_with_what_others_add() {
        let ms = Duration::from_millis;
        let mut delay = QueueingDelay::default();
        for (took, pause) in [(8, 0), (4, 0), (8, 0), (20, 24), (5, 0), (900, 250)] {
            assert_eq!(delay.pause_after(ms(took)), ms(pause), "{took}");
        }
        // Even the first sample may include queueing delay.
        assert_eq!(QueueingDelay::default().pause_after(ms(50)), ms(60));
    }
}
