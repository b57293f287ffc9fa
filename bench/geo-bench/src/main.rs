//! Load generator for the geo store: in-process, through gRPC streams, and on three regions.
//!
//! Half of the operations read and half write. There are 100,000 keys of 16 bytes, and values have
//! 64 bytes. `serve` runs a region as `kontiki geo serve` does, so that the server and the load are
//! separate processes.

mod many;

use std::time::{Duration, Instant};

use actors::Reply;
use anyhow::{Context as _, Result, bail, ensure};
use bytes::Bytes;
use clap::{Parser, Subcommand};
use geo::actors::{Batch, Operation, QueryMessage};
use geo::proto as pb;
use geo::{Always, Client, Options, Server};
use mimalloc::MiMalloc;
use tokio::sync::mpsc;
use tokio::time::{MissedTickBehavior, interval, sleep};
use tokio_stream::wrappers::ReceiverStream;

// The same allocator as the product.
#[global_allocator]
static ALLOCATOR: MiMalloc = MiMalloc;

const KEYS: u64 = 100_000;
const VALUE: &[u8; 64] = &[b'v'; 64];
/// Operations per batch, and batches in flight per client.
const BATCH: u64 = 100;
const WINDOW: usize = 16;

/// Load for the geo store.
#[derive(Debug, Parser)]
struct Args {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Run a region; prints `ready`.
    Serve {
        #[arg(long)]
        region: String,
        #[arg(long)]
        port: u16,
        #[arg(long, value_delimiter = ',')]
        join: Vec<String>,
    },
    /// Operations inside the server's process.
    Inside {
        #[arg(long, default_value_t = 10)]
        seconds: u64,
    },
    /// Operations through gRPC streams, one for each actor named.
    Streams {
        #[arg(long, value_delimiter = ',')]
        at: Vec<String>,
        #[arg(long, default_value_t = 10)]
        seconds: u64,
    },
    /// Puts at a fixed rate, spread over regions, and the time until the regions converge.
    Regions {
        #[arg(long, value_delimiter = ',')]
        at: Vec<String>,
        #[arg(long, default_value_t = 100_000)]
        rate: u64,
        #[arg(long, default_value_t = 10)]
        seconds: u64,
    },
    /// A bulk write in one region while another joins, and the read latency in a third.
    Many {
        /// The first port to use.
        #[arg(long)]
        port: u16,
        #[arg(long, default_value_t = 1_000_000)]
        keys: u64,
    },
}

#[tokio::main(flavor = "multi_thread", worker_threads = 2)]
async fn main() -> Result<()> {
    let report = match Args::parse().command {
        Command::Serve { region, port, join } => {
            let mut options = Options::new(&region, port, 1);
            options.joins = join;
            let mut server = Server::start(options).await?;
            println!("ready");
            server.failed().await;
            bail!("the region has failed");
        }
        Command::Inside { seconds } => inside(seconds).await?,
        Command::Streams { at, seconds } => streams(at, seconds).await?,
        Command::Regions { at, rate, seconds } => regions(at, rate, seconds).await?,
        Command::Many { port, keys } => many::run(port, keys).await?,
    };
    println!("{report}");
    Ok(())
}

/// Maps a number to a key, with a multiplicative sequence that spreads well enough.
fn key(number: u64) -> Bytes {
    let key = number.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 20;
    format!("key:{:012}", key % KEYS).into()
}

async fn inside(seconds: u64) -> Result<serde_json::Value> {
    let server = Server::start(Options::new("bench", 0, 2)).await?;
    let mut clients = Vec::new();
    for at in 0..2 {
        let actor = server.actor(at).clone();
        clients.push(tokio::spawn(async move {
            let keys: Vec<Bytes> = (0..KEYS).map(key).collect();
            let value = Bytes::from_static(VALUE);
            let end = Instant::now() + Duration::from_secs(seconds);
            let (mut done, mut number) = (0, 0_usize);
            let mut waiting = std::collections::VecDeque::new();
            while Instant::now() < end {
                let operation = |at: u64| {
                    let key = keys[(number + at as usize * 7) % keys.len()].clone();
                    if at.is_multiple_of(2) {
                        Operation::Get(key)
                    } else {
                        Operation::Put(key, Some(value.clone()))
                    }
                };
                let operations = (0..BATCH).map(operation).collect();
                number += 1_013;
                let (reply, answer) = Reply::channel();
                let session = geo_core::Session::default();
                let batch = Batch {
                    session,
                    operations,
                    reply,
                };
                actor
                    .send(QueryMessage::Run(batch))
                    .await
                    .context("the actor is gone")?;
                waiting.push_back(answer);
                if waiting.len() == WINDOW {
                    let answer = waiting.pop_front().context("one waits")?;
                    ensure!(answer.await?.is_ok(), "an operation was refused");
                    done += BATCH;
                }
            }
            Ok::<_, anyhow::Error>(done)
        }));
    }
    let mut done = 0;
    for client in clients {
        done += client.await??;
    }
    Ok(serde_json::json!({ "per_second": done as f64 / seconds as f64 }))
}

fn request(number: u64, only_puts: bool) -> pb::PipelineRequest {
    use pb::operation::Operation;
    let operation = |at: u64| {
        let key = key(number * BATCH + at);
        let operation = if at.is_multiple_of(2) && !only_puts {
            Operation::Get(key)
        } else {
            let value = Bytes::from_static(VALUE);
            Operation::Put(pb::Entry { key, value })
        };
        pb::Operation {
            operation: Some(operation),
        }
    };
    pb::PipelineRequest {
        operations: (0..BATCH).map(operation).collect(),
        session: Bytes::new(),
    }
}

async fn streams(at: Vec<String>, seconds: u64) -> Result<serde_json::Value> {
    ensure!(!at.is_empty(), "say with --at where the actors are");
    let mut clients = Vec::new();
    for (stream, address) in at.into_iter().enumerate() {
        clients.push(tokio::spawn(async move {
            let mut stub = Client::new(Always::new(&address)).stub()?;
            let (requests, sent) = mpsc::channel(WINDOW);
            let sending = tokio::spawn(async move {
                let end = Instant::now() + Duration::from_secs(seconds);
                let mut number = stream as u64 * 1_000_000;
                while Instant::now() < end && requests.send(request(number, false)).await.is_ok() {
                    number += 1;
                }
            });
            let mut answers = stub.pipeline(ReceiverStream::new(sent)).await?.into_inner();
            let mut done = 0;
            while let Some(answer) = answers.message().await? {
                ensure!(answer.error.is_empty(), "{}", answer.error);
                done += answer.results.len() as u64;
            }
            sending.await?;
            Ok::<_, anyhow::Error>(done)
        }));
    }
    let mut done = 0;
    for client in clients {
        done += client.await??;
    }
    Ok(serde_json::json!({ "per_second": done as f64 / seconds as f64 }))
}

async fn regions(at: Vec<String>, rate: u64, seconds: u64) -> Result<serde_json::Value> {
    let share = rate / BATCH / at.len() as u64;
    let mut clients = Vec::new();
    for (region, address) in at.iter().enumerate() {
        let address = address.clone();
        clients.push(tokio::spawn(async move {
            let mut stub = Client::new(Always::new(&address)).stub()?;
            let (requests, sent) = mpsc::channel(1_024);
            let sending = tokio::spawn(async move {
                // Open loop: 100 times a second, regardless of replies.
                let mut ticks = interval(Duration::from_millis(10));
                ticks.set_missed_tick_behavior(MissedTickBehavior::Burst);
                let (mut number, mut due) = (region as u64 * 1_000_000, 0);
                for tick in 1..=seconds * 100 {
                    ticks.tick().await;
                    while due < share * tick / 100 {
                        if requests.send(request(number, true)).await.is_err() {
                            return;
                        }
                        (number, due) = (number + 1, due + 1);
                    }
                }
            });
            let mut answers = stub.pipeline(ReceiverStream::new(sent)).await?.into_inner();
            let mut done = 0;
            while let Some(answer) = answers.message().await? {
                ensure!(answer.error.is_empty(), "{}", answer.error);
                done += answer.results.len() as u64;
            }
            sending.await?;
            let client = Client::new(Always::new(&address));
            client.put(format!("last:{region}"), "v").await?;
            Ok::<_, anyhow::Error>(done)
        }));
    }
    let start = Instant::now();
    let mut done = 0;
    for client in clients {
        done += client.await??;
    }
    let (took, ended) = (start.elapsed(), Instant::now());
    for address in &at {
        let client = Client::new(Always::new(address));
        for region in 0..at.len() {
            while client.get(format!("last:{region}")).await?.is_none() {
                ensure!(
                    ended.elapsed() < Duration::from_secs(60),
                    "regions did not converge"
                );
                sleep(Duration::from_millis(5)).await;
            }
        }
    }
    Ok(serde_json::json!({
        "per_second": done as f64 / took.as_secs_f64(),
        "converged_ms": ended.elapsed().as_secs_f64() * 1e3,
    }))
}
