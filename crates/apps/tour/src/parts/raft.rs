//! The leader is killed under load. Every acknowledged write must survive, and the laboratory's
//! checker must find the clients' history linearizable.

use std::time::Instant;

use anyhow::Result;
use cli_base::counted::counted;
use kv_client::client::{Client, Consistency, Expiry, Outcome};
use serde::Serialize;
use stdx::Prng;

use crate::cluster::{Cluster, NODES};
use crate::load::{CLIENTS, Load, Workload};
use crate::parts::Tour;

/// The rounds before the kill, and again after it.
const ROUNDS: u64 = 100;

/// The number of keys that all clients overwrite and read. They would expose a stale read.
const SHARED_KEYS: u64 = 3;

pub(super) async fn run(Tour { shell, report, plants_fault }: Tour<'_>) -> Result<()> {
    let mut cluster = Cluster::start(shell).await?;
    let origin = Instant::now();
    let mut load = Load::start(|number| Ok(Recorder::new(cluster.client()?, number, origin)))?;
    load.advance(ROUNDS).await?;
    let old = cluster.leader().await?.node_id;
    report.step(format!(
        "{CLIENTS} clients write to {NODES} nodes. Node {old} leads, and serves reads under its lease."
    ));

    cluster.kill(old);
    let killed = Instant::now();
    let new = cluster.leader().await?.node_id;
    let seconds = killed.elapsed().as_secs_f64();
    report.step(format!("Killed node {old}. Node {new} took over after {seconds:.1} s."));
    load.advance(ROUNDS).await?;
    let clients = load.stop().await?;

    let acknowledged = Vec::from_iter(clients.iter().flat_map(|client| &client.acknowledged));
    if plants_fault && let Some(key) = acknowledged.first() {
        shell.run(&format!("del {key} --endpoint {}", cluster.endpoint())).await?;
        report.planted("deleted a key outside the recorded history.");
    }
    let (mut reader, mut missing) = (Recorder::new(cluster.client()?, 0, origin), 0);
    for key in &acknowledged {
        missing += u64::from(reader.get(key).await?.as_ref() != Some(key));
    }
    let writes = counted(acknowledged.len() as u64, "acknowledged insert");
    report.check(missing == 0, format!("{missing} of {writes} are missing"));

    let history = clients.iter().chain([&reader]).flat_map(|client| &client.history);
    let lines = history.map(serde_json::to_string).collect::<Result<Vec<_>, _>>()?;
    shell.write("history.jsonl", &lines.join("\n"))?;
    let (is_linearizable, _) = shell.output("sim check history.jsonl").await?.answer()?;
    let verdict = if is_linearizable { "linearizable" } else { "not linearizable" };
    let operations = counted(lines.len() as u64, "operation");
    report.check(is_linearizable, format!("the history of {operations} is {verdict}"));
    Ok(())
}

/// A client that records its operations.
#[derive(Debug)]
struct Recorder {
    client: Client,
    number: u64,
    prng: Prng,
    /// Time zero of the history.
    origin: Instant,
    history: Vec<Operation>,
    /// The keys that this client has inserted. Each is written once, with its name as its value.
    acknowledged: Vec<String>,
}

/// A line of the input of `kontiki sim check`.
#[derive(Debug, Serialize)]
struct Operation {
    process: u64,
    op: &'static str,
    key: String,
    value: Option<String>,
    start_ns: u128,
    end_ns: u128,
    outcome: &'static str,
}

impl Recorder {
    const fn new(client: Client, number: u64, origin: Instant) -> Self {
        let prng = Prng::from_seed(number);
        Self { client, number, prng, origin, history: Vec::new(), acknowledged: Vec::new() }
    }

    /// Returns whether the write was acknowledged.
    async fn put(&mut self, key: &str, value: &str) -> bool {
        let call = self.call("put", key);
        let written = self.client.put(key.to_owned(), value.to_owned(), Expiry::Never).await;
        let outcome = match written {
            Outcome::Committed(()) => "ok",
            Outcome::Rejected(_) => "failed",
            Outcome::Unknown(_) => "unknown",
        };
        self.record(Operation { value: Some(value.to_owned()), outcome, ..call });
        written == Outcome::Committed(())
    }

    async fn get(&mut self, key: &str) -> Result<Option<String>> {
        let call = self.call("get", key);
        let found = self.client.get(key.to_owned(), Consistency::Linearizable).await?;
        let value = found.map(|found| String::from_utf8(found.value.into())).transpose()?;
        self.record(Operation { value: value.clone(), outcome: "ok", ..call });
        Ok(value)
    }

    /// An operation that starts now.
    fn call(&self, op: &'static str, key: &str) -> Operation {
        let (process, key, now) = (self.number, key.to_owned(), self.origin.elapsed().as_nanos());
        Operation { process, op, key, value: None, start_ns: now, end_ns: now, outcome: "unknown" }
    }

    /// Records an operation that ends now.
    fn record(&mut self, operation: Operation) {
        self.history.push(Operation { end_ns: self.origin.elapsed().as_nanos(), ..operation });
    }

    fn shared_key(&mut self) -> String {
        format!("shared/{}", self.prng.below(SHARED_KEYS))
    }
}

impl Workload for Recorder {
    async fn round(&mut self) -> Result<()> {
        let unique = format!("client-{}/{}", self.number, self.history.len());
        let (written, read) = (self.shared_key(), self.shared_key());
        self.put(&written, &unique).await;
        self.get(&read).await?;
        if self.put(&unique, &unique).await {
            self.acknowledged.push(unique);
        }
        Ok(())
    }
}
