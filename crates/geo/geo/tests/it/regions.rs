//! Test fixtures: regions with latency between them, and clients of their actors.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::{Duration, UNIX_EPOCH};

use geo::{Always, Client, Clock, Options, Server, proto as pb};
pub(crate) use testkit::clock::eventually;
use tokio::time::Instant;

use crate::relay::Relay;

/// One-way latency between two regions, as in the original.
pub(crate) const LATENCY: Duration = Duration::from_millis(200);

/// A write reaches the region's other actors within this time.
pub(crate) const LOCAL: Duration = Duration::from_millis(500);
/// A write reaches other regions within this time.
pub(crate) const REMOTE: Duration = Duration::from_millis(2_000);

/// A region, and the relay through which other regions reach it.
pub(crate) struct Region {
    pub(crate) server: Server,
    pub(crate) relay: Relay,
    /// Added to its wall clock.
    pub(crate) clock_ms: Arc<AtomicI64>,
}

impl Region {
    pub(crate) async fn start(name: &str, actors: usize, joins: &[&Self]) -> Self {
        Self::start_in(name, actors, joins, None).await
    }

    pub(crate) async fn start_in(
        name: &str,
        actors: usize,
        joins: &[&Self],
        dir: Option<&Path>,
    ) -> Self {
        Self::start_with(name, actors, joins, |options| {
            options.data_dir = dir.map(Path::to_owned);
        })
        .await
    }

    pub(crate) async fn start_with(
        name: &str,
        actors: usize,
        joins: &[&Self],
        change: impl FnOnce(&mut Options),
    ) -> Self {
        let started = Self::try_start_with(name, actors, joins, change).await;
        started.unwrap()
    }

    pub(crate) async fn try_start_with(
        name: &str,
        actors: usize,
        joins: &[&Self],
        change: impl FnOnce(&mut Options),
    ) -> Result<Self, geo::StartError> {
        let relay = Relay::ahead(LATENCY);
        let mut options = Options::new(name, 0, actors);
        options.advertise = Some(relay.address());
        options.joins = joins.iter().map(|region| region.relay.address()).collect();
        let clock_ms = Arc::new(AtomicI64::new(0));
        options.clock = skewed(&clock_ms);
        change(&mut options);
        let server = Server::start(options).await?;
        relay.lead(&server.address());
        Ok(Self { server, relay, clock_ms })
    }

    pub(crate) fn client(&self, actor: usize) -> Client {
        Client::new(Always::new(&self.server.actors()[actor].to_string()))
    }

    pub(crate) fn clients(&self) -> Vec<Client> {
        (0..self.server.actors().len()).map(|actor| self.client(actor)).collect()
    }

    /// The strings in memory, including those that have expired.
    pub(crate) async fn stored_values(&self) -> usize {
        let table = self.server.actor(0).ask(geo::actors::QueryMessage::Inspect).await;
        table.unwrap().live(geo_core::Space::Value)
    }

    pub(crate) async fn status(&self) -> pb::StatusResponse {
        let mut stub = self.client(0).stub().unwrap();
        stub.status(pb::StatusRequest {}).await.unwrap().into_inner()
    }

    /// Waits until it is in contact with this many peers.
    pub(crate) async fn meet(&self, count: usize) {
        eventually(Duration::from_secs(10), "regions meet", async || {
            let regions = self.status().await.regions;
            regions.iter().filter(|region| region.connected).count() == count
        })
        .await;
    }

    /// The peak message rate between two of its actors, or from one to itself, counted as in the
    /// original.
    pub(crate) fn rate(&self, alive: Duration) -> f64 {
        let messages = self.server.traffic().into_iter().map(|traffic| traffic.messages).max();
        messages.unwrap_or(0) as f64 / (alive.as_secs_f64() + 1.1).floor()
    }
}

/// The test's wall clock, real or virtual, plus an adjustable offset.
fn skewed(by: &Arc<AtomicI64>) -> Clock {
    let by = Arc::clone(by);
    Arc::new(move || {
        let since = testkit::clock::system_time().duration_since(UNIX_EPOCH);
        let now_ms = u64::try_from(since.unwrap().as_millis()).unwrap();
        now_ms.saturating_add_signed(by.load(Ordering::Relaxed))
    })
}

/// Fully connected regions named `a`, `b` and so on.
pub(crate) async fn regions(count: usize, actors: usize) -> Vec<Region> {
    let mut regions: Vec<Region> = Vec::new();
    for name in ["a", "b", "c", "d"].iter().take(count) {
        let joins: Vec<&Region> = regions.iter().collect();
        let region = Region::start(name, actors, &joins).await;
        regions.push(region);
    }
    for region in &regions {
        region.meet(count - 1).await;
    }
    regions
}

/// Waits until a key has a value for all of these clients.
pub(crate) async fn all_see(clients: &[Client], key: &str, value: &str, within: Duration) {
    let start = Instant::now();
    for client in clients {
        let left = within.saturating_sub(start.elapsed());
        eventually(left, &format!("{key} is {value}"), async || {
            client.get(key.to_owned()).await.unwrap().as_deref() == Some(value.as_bytes())
        })
        .await;
    }
}

/// All keys and values that an actor has.
pub(crate) async fn everything(client: &Client) -> Vec<(String, String)> {
    let mut all = Vec::new();
    let mut after = bytes::Bytes::new();
    loop {
        let (entries, more) = client.list("", after).await.unwrap();
        after = entries.last().map(|(key, _)| key.clone()).unwrap_or_default();
        let text = |bytes: bytes::Bytes| String::from_utf8(bytes.to_vec()).unwrap();
        all.extend(entries.into_iter().map(|(key, value)| (text(key), text(value))));
        if !more {
            return all;
        }
    }
}
