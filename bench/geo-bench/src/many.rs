//! A million keys change in one region while another one joins.

use std::process::Stdio;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use bytes::Bytes;
use geo::proto as pb;
use geo::{Always, Client};
use hdrhistogram::Histogram;
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::process::{Child, Command};
use tokio::sync::{mpsc, watch};
use tokio::time::sleep;
use tokio_stream::wrappers::ReceiverStream;

use crate::{BATCH, VALUE, WINDOW};

/// The timeout for all regions to converge.
const DEADLINE: Duration = Duration::from_secs(120);

/// A region in a child process.
struct Region {
    child: Child,
    port: u16,
}

impl Region {
    async fn start(name: &str, port: u16, joins: &[u16]) -> Result<Self> {
        let mut command = Command::new(std::env::current_exe()?);
        command.args(["serve", "--region", name, "--port", &port.to_string()]);
        if !joins.is_empty() {
            let joins: Vec<String> = joins
                .iter()
                .map(|port| format!("127.0.0.1:{port}"))
                .collect();
            command.args(["--join", &joins.join(",")]);
        }
        let mut child = command.stdout(Stdio::piped()).kill_on_drop(true).spawn()?;
        let output = child.stdout.take().context("the output is piped")?;
        let line = BufReader::new(output).lines().next_line().await?;
        ensure!(line.is_some(), "{name} doesn't start");
        Ok(Self { child, port })
    }

    fn client(&self) -> Client {
        Client::new(Always::new(&format!("127.0.0.1:{}", self.port + 1)))
    }

    /// Its peak memory use, in megabytes.
    fn peak_mb(&self) -> Result<f64> {
        let id = self.child.id().context("the process has exited")?;
        let status = std::fs::read_to_string(format!("/proc/{id}/status"))?;
        let line = status.lines().find_map(|line| line.strip_prefix("VmHWM:"));
        let kib = line.and_then(|line| line.split_whitespace().next());
        Ok(kib.context("Linux says it")?.parse::<f64>()? / 1e3)
    }

    async fn status(&self) -> Result<pb::StatusResponse> {
        let mut stub = self.client().stub()?;
        Ok(stub.status(pb::StatusRequest {}).await?.into_inner())
    }
}

pub(crate) async fn run(port: u16, keys: u64) -> Result<serde_json::Value> {
    let writes = Region::start("writes", port, &[]).await?;
    let reads = Region::start("reads", port + 10, &[port]).await?;
    reads.client().put("read", "v").await?;
    sleep(Duration::from_secs(2)).await;
    let (over, is_over) = watch::channel(false);
    let reading = tokio::spawn(read(reads.client(), is_over));

    let start = Instant::now();
    let writing = tokio::spawn(write(writes.client(), keys));
    let joins = Region::start("joins", port + 20, &[port, port + 10]).await?;
    writing.await??;
    let written = start.elapsed();
    for region in [&writes, &reads, &joins] {
        // The hub counts the region's keys; they reach its actor within half a second.
        while region.status().await?.keys <= keys {
            ensure!(start.elapsed() < DEADLINE, "regions did not converge");
            sleep(Duration::from_millis(20)).await;
        }
    }
    let agreed = start.elapsed();
    over.send_replace(true);
    let latencies = reading.await??;
    let mut sent = 0;
    for region in [&writes, &reads, &joins] {
        sent += region.status().await?.sent_bytes;
    }
    // Every key had to be replicated to two regions.
    let changed = keys * 2 * (16 + VALUE.len() as u64);
    let peaks = [writes.peak_mb()?, reads.peak_mb()?, joins.peak_mb()?];
    Ok(serde_json::json!({
        "written_s": written.as_secs_f64(),
        "agreed_s": agreed.as_secs_f64(),
        "read_p99_ms": latencies.value_at_quantile(0.99) as f64 / 1e6,
        "read_max_ms": latencies.max() as f64 / 1e6,
        "sent_for_each_byte": sent as f64 / changed as f64,
        "peak_mb": peaks.into_iter().fold(0.0, f64::max),
    }))
}

async fn write(client: Client, keys: u64) -> Result<()> {
    let mut stub = client.stub()?;
    let (requests, sent) = mpsc::channel(WINDOW);
    let sending = tokio::spawn(async move {
        for batch in 0..keys.div_ceil(BATCH) {
            let operation = |at| {
                let key = format!("key:{:012}", batch * BATCH + at).into();
                let value = Bytes::from_static(VALUE);
                pb::Operation {
                    operation: Some(pb::operation::Operation::Put(pb::Entry { key, value })),
                }
            };
            let request = pb::PipelineRequest {
                operations: (0..BATCH).map(operation).collect(),
                session: Bytes::new(),
            };
            if requests.send(request).await.is_err() {
                return;
            }
        }
    });
    let mut answers = stub.pipeline(ReceiverStream::new(sent)).await?.into_inner();
    while let Some(answer) = answers.message().await? {
        ensure!(answer.error.is_empty(), "{}", answer.error);
    }
    sending.await?;
    Ok(())
}

/// Reads a key every two milliseconds, and records the latencies.
async fn read(client: Client, is_over: watch::Receiver<bool>) -> Result<Histogram<u64>> {
    let mut latencies = Histogram::new(3)?;
    while !*is_over.borrow() {
        let start = Instant::now();
        ensure!(client.get("read").await?.is_some(), "a key is gone");
        latencies.record(start.elapsed().as_nanos() as u64)?;
        sleep(Duration::from_millis(2)).await;
    }
    Ok(latencies)
}
