//! How far a watch of all keys lags behind batches that write them at a steady rate.
//!
//! Each value holds the time at which its write was due, so an event carries its own latency. Every
//! write must arrive exactly once.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use hdrhistogram::Histogram;
use kontiki::kv_client::KvClient;
use kontiki::operation::Operation as Kind;
use kv_proto::kv::v1 as kontiki;
use serde_json::json;
use tokio::sync::oneshot;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until, timeout};
use tonic::transport::{Channel, Endpoint};

use crate::calls::{BATCH, check};
use crate::run::{Random, TIMER_SLACK};
use crate::{Events, key, summary, value};

/// How long a watch may take to catch up after the last write.
const DEADLINE: Duration = Duration::from_secs(60);

/// The start and end of a run.
#[derive(Clone, Copy, Debug)]
struct Times {
    began: Instant,
    /// The end of the warm-up.
    warm: Instant,
    end: Instant,
}

/// The writers' statistics.
struct Written {
    /// All writes, those of the warm-up included.
    all: u64,
    counted: u64,
    latency: Histogram<u64>,
}

pub async fn run(args: Events) -> Result<()> {
    let mut watch = connect(&args.endpoint).await?;
    let changes = watch.watch(kontiki::WatchRequest::default()).await?;
    let mut changes = changes.into_inner();
    let begun = changes.message().await?;
    ensure!(begun.is_some(), "the watch has ended");
    let began = Instant::now();
    let warm = began + Duration::from_secs_f64(args.warmup);
    let end = warm + Duration::from_secs_f64(args.seconds);
    let times = Times { began, warm, end };
    let (tell, mut total) = oneshot::channel();
    let watching = tokio::spawn(async move {
        let mut seen = Seen::new()?;
        let mut expected = None;
        while expected != Some(seen.all) {
            tokio::select! {
                biased;
                written = &mut total, if expected.is_none() => expected = Some(written?),
                answer = changes.message() => {
                    let answer = answer?.context("the watch has ended")?;
                    seen.take(&answer.changes, times)?;
                }
            }
        }
        anyhow::Ok(seen)
    });
    let written = write(&args, times).await?;
    let stopped = Instant::now();
    let notified = tell.send(written.all);
    let seen = timeout(DEADLINE, watching).await;
    let seen = seen.context("events are missing")???;
    ensure!(notified.is_ok(), "the watch ended before the writes");
    let mut found = summary(seen.in_time, 0, args.seconds, &seen.latency);
    found["written_per_second"] = json!(written.counted as f64 / args.seconds);
    found["write_p99_us"] = json!(written.latency.value_at_quantile(0.99));
    found["behind_us"] = json!(seen.last.saturating_duration_since(stopped).as_micros() as u64);
    println!("{found}");
    Ok(())
}

async fn connect(endpoint: &str) -> Result<KvClient<Channel>> {
    let endpoint = Endpoint::from_shared(format!("http://{endpoint}"))?;
    let channel = endpoint.tcp_nodelay(true).connect().await?;
    Ok(KvClient::new(channel))
}

/// The watch's statistics.
struct Seen {
    all: u64,
    /// Events that arrived between the warm-up and the end.
    in_time: u64,
    latency: Histogram<u64>,
    last: Instant,
}

impl Seen {
    fn new() -> Result<Self> {
        Ok(Self { all: 0, in_time: 0, latency: Histogram::new(3)?, last: Instant::now() })
    }

    fn take(&mut self, changes: &[kontiki::Change], times: Times) -> Result<()> {
        self.last = Instant::now();
        let now = (self.last - times.began).as_micros() as u64;
        let warm = (times.warm - times.began).as_micros() as u64;
        for change in changes {
            let due = change.value.get(..16).and_then(|it| str::from_utf8(it).ok());
            let due = due.and_then(|it| u64::from_str_radix(it, 16).ok());
            let due = due.context("another client writes, too")?;
            if due >= warm {
                self.latency.record(now.saturating_sub(due))?;
            }
        }
        let count = changes.len() as u64;
        self.all += count;
        if (times.warm..times.end).contains(&self.last) {
            self.in_time += count;
        }
        Ok(())
    }
}

/// Writes until the end; each client has its part of the schedule.
async fn write(args: &Events, times: Times) -> Result<Written> {
    let connection = connect(&args.endpoint).await?;
    let mut clients = JoinSet::new();
    for client in 0..args.clients {
        clients.spawn(write_batches(connection.clone(), args.clone(), client, times));
    }
    let mut total = Written { all: 0, counted: 0, latency: Histogram::new(3)? };
    while let Some(written) = clients.join_next().await {
        let written = written??;
        total.all += written.all;
        total.counted += written.counted;
        total.latency.add(written.latency)?;
    }
    Ok(total)
}

async fn write_batches(
    mut connection: KvClient<Channel>,
    args: Events,
    client: u64,
    times: Times,
) -> Result<Written> {
    let mut written = Written { all: 0, counted: 0, latency: Histogram::new(3)? };
    let mut random = Random(client.wrapping_add(1).wrapping_mul(0x9e37_79b9_7f4a_7c15) | 1);
    let pause = Duration::from_secs_f64(args.clients as f64 * BATCH as f64 / args.rate);
    let mut due = times.began + pause.mul_f64(client as f64 / args.clients as f64);
    while due < times.end {
        sleep_until(due).await;
        let woke = Instant::now();
        let from = if woke > due + TIMER_SLACK { due } else { woke };
        let stamp = (from - times.began).as_micros() as u64;
        let operations = (0..BATCH).map(|_| {
            let put = kontiki::PutRequest {
                key: key(random.next() % args.keys).into(),
                value: value(args.value_bytes, stamp).into(),
                ..kontiki::PutRequest::default()
            };
            kontiki::Operation { operation: Some(Kind::Put(put)) }
        });
        let operations = operations.collect();
        let answer = connection.batch(kontiki::BatchRequest { operations }).await?;
        check(answer.into_inner())?;
        written.all += BATCH;
        if due >= times.warm {
            written.latency.record(from.elapsed().as_micros() as u64)?;
            // Replies after the end are not counted, which exposes a missed target rate.
            written.counted += if Instant::now() < times.end { BATCH } else { 0 };
        }
        due += pause;
    }
    Ok(written)
}
