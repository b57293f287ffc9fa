//! Listings, `KEYS` and `DBSIZE` of a filled database, and how long they delay a writer.

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::TcpStream;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail, ensure};
use hdrhistogram::Histogram;
use kv_proto::kv::v1::ListRequest;
use kv_proto::kv::v1::kv_client::KvClient;
use serde_json::{Value, json};
use tokio::task::{block_in_place, spawn_blocking};
use tonic::transport::{Channel, Endpoint};

use crate::{Listing, key};

const PAGE_KEYS: u64 = 100;

/// Enough for a writer to share a server thread with the reader.
const WRITERS: usize = 4;

/// Between a writer's reply and its next write.
const WRITE_PAUSE: Duration = Duration::from_millis(2);

/// Numbers the keys that writers create.
static CREATED: AtomicU64 = AtomicU64::new(0);

pub async fn run(args: Listing) -> Result<()> {
    ensure!(args.keys > PAGE_KEYS, "--keys must exceed {PAGE_KEYS}");
    let channel = Endpoint::from_shared(format!("http://{}", args.grpc))?;
    let mut client = KvClient::new(channel.connect().await?);
    if args.only_first {
        page(&mut client, 0).await?;
        println!("{{}}");
        return Ok(());
    }
    let (period, mut resp) = (Duration::from_secs_f64(args.seconds), connect(&args.resp)?);
    let idle = async {
        tokio::time::sleep(period).await;
        Ok(json!({}))
    };
    let idle = beside_writers(&args, idle).await?;
    let first = pages(&mut client, args.keys, Duration::ZERO);
    let first = beside_writers(&args, first).await?;
    let later = beside_writers(&args, pages(&mut client, args.keys, period)).await?;
    let mut report = json!({"idle": idle, "first": first, "pages": later});
    for (name, command, period) in [
        ("keys", "KEYS *", Duration::ZERO),
        ("dbsize", "DBSIZE", period),
    ] {
        let read = repeat(period, async |_| {
            let count = block_in_place(|| count(&mut resp, command))?;
            ensure!(count >= args.keys, "{command} found only {count} keys");
            Ok(())
        });
        report[name] = beside_writers(&args, read).await?;
    }
    println!("{report}");
    Ok(())
}

/// Runs a read while clients create keys. Adds their slowest write to its report.
async fn beside_writers(
    args: &Listing,
    read: impl Future<Output = Result<Value>>,
) -> Result<Value> {
    let (is_done, mut writers) = (Arc::<AtomicBool>::default(), Vec::new());
    let connections: Result<Vec<_>> = (0..WRITERS).map(|_| connect(&args.resp)).collect();
    for connection in connections? {
        let is_done = Arc::clone(&is_done);
        writers.push(spawn_blocking(move || write_until(connection, &is_done)));
    }
    let report = read.await;
    is_done.store(true, Ordering::Relaxed);
    let (mut report, mut slowest) = (report?, Duration::ZERO);
    for writer in writers {
        slowest = slowest.max(writer.await??);
    }
    report["write_max_ms"] = json!(slowest.as_secs_f64() * 1e3);
    Ok(report)
}

/// Returns the latency of the slowest write.
fn write_until(mut connection: BufReader<TcpStream>, is_done: &AtomicBool) -> Result<Duration> {
    let mut slowest = Duration::ZERO;
    while !is_done.load(Ordering::Relaxed) {
        let (process, number) = (std::process::id(), CREATED.fetch_add(1, Ordering::Relaxed));
        let began = Instant::now();
        let reply = call(&mut connection, &format!("SET new:{process}:{number} 1"))?;
        slowest = slowest.max(began.elapsed());
        ensure!(reply == "+OK", "a write was refused: {reply}");
        std::thread::sleep(WRITE_PAUSE);
    }
    Ok(slowest)
}

/// Repeats a read for a period, and at least once.
async fn repeat(period: Duration, mut read: impl AsyncFnMut(u64) -> Result<()>) -> Result<Value> {
    let (end, mut latency) = (Instant::now() + period, Histogram::<u64>::new(3)?);
    while latency.is_empty() || Instant::now() < end {
        let began = Instant::now();
        read(latency.len()).await?;
        latency.record(u64::try_from(began.elapsed().as_micros())?)?;
    }
    let ms = |quantile| latency.value_at_quantile(quantile) as f64 / 1e3;
    Ok(json!({"p50_ms": ms(0.5), "p99_ms": ms(0.99)}))
}

async fn pages(client: &mut KvClient<Channel>, keys: u64, period: Duration) -> Result<Value> {
    repeat(period, async |round| {
        let scattered = round.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 16;
        page(client, scattered % (keys - PAGE_KEYS)).await
    })
    .await
}

/// Lists and checks the page after a key.
async fn page(client: &mut KvClient<Channel>, after: u64) -> Result<()> {
    let request = ListRequest {
        prefix: b"key:".to_vec().into(),
        after: key(after).into(),
        limit: u32::try_from(PAGE_KEYS)?,
        ..ListRequest::default()
    };
    let entries = client.list(request).await?.into_inner().entries;
    let expected = (after + 1..=after + PAGE_KEYS).map(key);
    let is_right = entries.iter().map(|it| it.key.to_vec()).eq(expected);
    ensure!(is_right, "the page after key {after} is wrong");
    Ok(())
}

fn connect(endpoint: &str) -> Result<BufReader<TcpStream>> {
    let stream = TcpStream::connect(endpoint).with_context(|| endpoint.to_owned())?;
    stream.set_nodelay(true)?;
    Ok(BufReader::with_capacity(1 << 20, stream))
}

/// Sends an inline command, and returns the first line of the reply.
fn call(connection: &mut BufReader<TcpStream>, command: &str) -> Result<String> {
    let request = format!("{command}\r\n");
    connection.get_mut().write_all(request.as_bytes())?;
    let mut line = String::new();
    connection.read_line(&mut line)?;
    Ok(line.trim_end().to_owned())
}

/// An integer reply, or the length of an array of strings.
fn count(connection: &mut BufReader<TcpStream>, command: &str) -> Result<u64> {
    let mut line = call(connection, command)?;
    let count: u64 = match line.split_at_checked(1) {
        Some((":", count)) => return Ok(count.parse()?),
        Some(("*", count)) => count.parse()?,
        _ => bail!("{command}: {line}"),
    };
    let mut key = Vec::new();
    for _ in 0..count {
        line.clear();
        connection.read_line(&mut line)?;
        let length: usize = line.trim_start_matches('$').trim_end().parse()?;
        key.resize(length + 2, 0);
        connection.read_exact(&mut key)?;
    }
    Ok(count)
}
