//! Runs [`Evictor`] on a node. Nothing here runs unless `maxmemory` is set.
//!
//! The leader of the home group asks all leaders for their groups' sizes, and tells every node whether
//! to admit writes. Above the limit it samples keys, ranks them by the accesses at all nodes, and
//! deletes the coldest through the log.

use core::sync::atomic::{AtomicBool, Ordering};
use core::time::Duration;
use std::sync::Arc;

use bytes::Bytes;
use kv_core::eviction::{ExpiringKeys, ExpiryCursor, Limit, Pressure, Usage};
use kv_core::{Batch, Command, Reply};
use push_core::wire::{Request, Response};
use shard_core::eviction::{EvictionHost, Evictor, GroupSize, IDLE_PERIOD};
use stdx::{GroupId, Instant};
use tokio::time::{sleep, timeout};

use crate::api::{Database, Freshness, QueryError};
use crate::clock;
use crate::eviction::{expiring, sizes};
use crate::push::handle::Bus;

/// A node that owes a response for this long is left out, unless half an election timeout is longer.
const SILENCE_MAX: Duration = Duration::from_millis(500);

/// Follows the settings. Never returns.
pub(crate) async fn run(database: Database) {
    let state = &database.bus.hub.eviction;
    let mut limits = state.limit.subscribe();
    loop {
        let limit = *limits.borrow_and_update();
        state.fit_table();
        if limit.bytes > 0 {
            tokio::select! {
                () = evict(&database, limit) => {}
                () = report_changes(&database.bus) => {}
            }
        }
        // The node owns the sender.
        drop(limits.changed().await);
    }
}

/// Returns when the settings have changed.
async fn evict(database: &Database, limit: Limit) {
    let (home, hub) = (&database.node.home, &database.bus.hub);
    let state = &hub.eviction;
    let is_complete = Arc::<AtomicBool>::default();
    let host = Host { database: database.clone(), is_complete: Arc::clone(&is_complete) };
    let mut evictor = Evictor::new(host, limit, stdx::random_id());
    // Each measurement asks all nodes, so a large cluster whose data fits stops until it changes.
    let may_quiesce = || {
        hub.is_large()
            && is_complete.load(Ordering::Relaxed)
            && home.replica.published.is_leading()
            && state.limit() == limit
            && state.pressure() == Pressure::Admit
            && state.used_bytes().is_some_and(|it| limit.excess(it) == 0)
    };
    while state.limit() == limit {
        let was_leading = home.replica.published.is_leading();
        let round = evictor.round().await;
        let is_idle = was_leading && matches!(round, Ok(Some(IDLE_PERIOD)));
        let pause = round.unwrap_or_else(|error| {
            tracing::debug!("cannot evict keys: {error}");
            Some(IDLE_PERIOD)
        });
        if let Some(pause) = pause {
            sleep(pause).await;
        }
        while is_idle
            && may_quiesce()
            && timeout(IDLE_PERIOD, state.measure.notified()).await.is_err()
        {}
    }
}

/// Wakes a quiescent evictor while this node's last report is outdated, or its writes wait for a
/// decision. Never returns.
async fn report_changes(Bus { hub, node }: &Bus) {
    let (home, state) = (&node.home, &hub.eviction);
    loop {
        sleep(IDLE_PERIOD).await;
        if !hub.is_large() {
            continue;
        }
        let (positions, is_waiting) = (sizes::positions(node), state.pressure() != Pressure::Admit);
        let is_due = state.reported.lock().as_ref().is_none_or(|(at, reported)| {
            clock::now().since(*at) >= IDLE_PERIOD && (is_waiting || *reported != positions)
        });
        match home.replica.published.leadership().leader.filter(|_| is_due) {
            Some(leader) if leader == node.id() => state.request_measurement(),
            // If it is lost, the report is still outdated at the next check.
            Some(leader) => drop(hub.send(leader, &Request::Measure).await),
            None => {}
        }
    }
}

struct Host {
    database: Database,
    /// Every live node took part in the last measurement.
    is_complete: Arc<AtomicBool>,
}

impl Host {
    /// Writes near the limit wait for the next decision, so that must not wait for a frozen node.
    async fn ask_peers(&self, request: &Request) -> Vec<Response> {
        let Bus { hub, node } = &self.database.bus;
        let silence_max = SILENCE_MAX.max(node.config().raft.election_timeout_min / 2);
        hub.ask_responsive(request, silence_max).await
    }
}

impl EvictionHost for Host {
    type Error = QueryError;

    fn now(&self) -> Instant {
        clock::now()
    }

    async fn sleep(&self, pause: Duration) {
        sleep(pause).await;
    }

    fn is_leading(&self) -> bool {
        self.database.node.home.replica.published.is_leading()
    }

    async fn limit(&self) -> Result<Limit, QueryError> {
        self.database.node.home.read_barrier().await?;
        Ok(Limit::of(&self.database.node.home.replica.system_records()))
    }

    async fn sizes(&self, step: u64) -> Vec<GroupSize> {
        let (Bus { hub, node }, request) = (&self.database.bus, Request::Sizes(step));
        let (responses, own) =
            tokio::join!(self.ask_peers(&request), sizes::report(node, &hub.eviction, step));
        let is_complete =
            responses.len() + 1 >= self.database.node.home.transport.live_nodes().len();
        self.is_complete.store(is_complete, Ordering::Relaxed);
        let reports = responses.iter().map(|it| &it.counts).chain([&own]);
        reports.flat_map(|it| sizes::parse(it, step)).collect()
    }

    async fn usage(&self, hashes: Vec<u64>) -> Vec<Usage> {
        let (hub, mut usages) = (&self.database.bus.hub, vec![Usage::NEVER; hashes.len()]);
        let mut reports = vec![hub.eviction.usage(&hashes)];
        let responses = self.ask_peers(&Request::Usage(hashes)).await;
        reports.extend(responses.into_iter().map(|it| it.counts));
        for report in reports {
            for (usage, &[idle_ms, count]) in usages.iter_mut().zip(report.as_chunks::<2>().0) {
                usage.add(Usage { idle_ms, count });
            }
        }
        usages
    }

    fn announce(&self, limit: Limit, pressure: Pressure, used_bytes: u64) {
        let hub = &self.database.bus.hub;
        let decision = [limit.version, pressure as u64, used_bytes, hub.eviction.evicted_keys()];
        hub.eviction.decide(decision);
        // The next measurement follows on the same links. The link to a silent node fails soon.
        drop(hub.broadcast(&Request::Pressure(decision)));
    }

    fn evicted(&self, count: u64) {
        self.database.bus.hub.eviction.evicted_keys.fetch_add(count, Ordering::Relaxed);
    }

    async fn scan(
        &self,
        group: GroupId,
        cursor: u64,
        count: u64,
    ) -> Result<Vec<Bytes>, QueryError> {
        let mut scan = Batch::new();
        scan.push(&Command::Scan { cursor, count, pattern: b"" });
        let replies = self.database.ask(group, scan).await?;
        let [Reply::Transaction(step)] = &replies[..] else { return Ok(Vec::new()) };
        let [_, Reply::Listing(page)] = &step.replies[..] else { return Ok(Vec::new()) };
        Ok(page.items.iter().map(|it| it.key.clone()).collect())
    }

    async fn expiring(&self, group: GroupId, from: ExpiryCursor) -> ExpiringKeys {
        let own = expiring::report(&self.database.node, group, from.clone()).await;
        if !own.names.is_empty() {
            return expiring::parse(own);
        }
        let reports = self.ask_peers(&Request::Expiring(group, from)).await;
        expiring::parse(reports.into_iter().find(|it| !it.names.is_empty()).unwrap_or(own))
    }

    async fn ask(&self, group: GroupId, reads: Batch) -> Result<Vec<Reply>, QueryError> {
        Ok(self.database.ask(group, reads).await?)
    }

    async fn run(&self, batch: Batch) -> Result<Vec<Reply>, QueryError> {
        if batch.is_read_only() {
            return Ok(self.database.reads(Freshness::Linearizable).query(batch).await?.0);
        }
        Ok(self.database.execute(batch).await?)
    }
}
