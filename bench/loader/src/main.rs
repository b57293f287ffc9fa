//! Load generator: unary gRPC calls to Kontiki and etcd, and bulk loading.
//!
//! `put` and `get` run in a closed loop (each client sends its next request when the previous one
//! is answered) or, with `--rate`, in an open loop (requests are due on a schedule whether or not
//! the system keeps up, and latency counts from then, which avoids coordinated omission). `--help`
//! describes the other workloads. The result is one line of JSON.

use anyhow::Result;
use clap::{Parser, Subcommand, ValueEnum};
use hdrhistogram::Histogram;
use serde_json::{Value, json};

mod calls;
mod events;
mod failover;
mod fill;
mod locks;
mod pairs;
mod pipe;
mod run;
mod session;
mod single;
mod steady;
mod transactions;
mod watches;
mod ycsb;

use run::{Random, Work};

/// Load generator for Kontiki and the systems it is compared with.
#[derive(Debug, Parser)]
struct Args {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Write random keys.
    Put(Load),
    /// Read random keys.
    Get(Load),
    /// Read and write random keys.
    Mix(Mix),
    /// Compare three keys with their versions and put them, in one transaction.
    Txn(Load),
    /// Write random keys, alternately with and without an idempotency session.
    Sessions(Load),
    /// Write the keys 0..N in order.
    Fill(Fill),
    /// Read one key over RESP, one read after the other, from several servers in turn.
    Single(Single),
    /// Write a key and read it, again and again, over RESP on one connection.
    Pairs(Pairs),
    /// Write at a steady rate over RESP, in an open loop.
    Steady(Steady),
    /// Watch keys while something else writes them.
    Watches(Watches),
    /// Watch all keys while batches write them at a steady rate.
    Events(Events),
    /// Repeatedly acquire and release a lock.
    Locks(Locks),
    /// Kill the leader of a Kontiki cluster, and measure the failover.
    Failover(failover::Failover),
    /// Run a YCSB core workload on the keys that `fill` wrote.
    Ycsb(ycsb::Args),
}

/// The protocol to use.
#[derive(Clone, Copy, Debug, ValueEnum)]
enum System {
    /// `kontiki.kv.v1.Kv`.
    Kontiki,
    /// `kontiki.kv.v1.Kv/Batch`, 100 operations in each call; each counts as one.
    KontikiBatch,
    /// `kontiki.kv.v1.Kv/Pipeline`: one stream per client, one operation in each message.
    KontikiPipeline,
    /// The same, with one stream for all clients of a connection.
    KontikiSharedPipeline,
    /// `etcdserverpb.KV`.
    Etcd,
    /// Redis's protocol; for `fill` and `ycsb` only.
    Resp,
}

#[derive(clap::Args, Clone, Debug)]
struct Load {
    #[arg(long, value_enum)]
    system: System,
    /// `host:port` of each node; clients are spread over them.
    #[arg(long, value_delimiter = ',', required = true)]
    endpoints: Vec<String>,
    #[arg(long, default_value_t = 256)]
    clients: usize,
    /// The number of connections that the clients share.
    #[arg(long, default_value_t = 16)]
    connections: usize,
    #[arg(long, default_value_t = 64)]
    value_bytes: usize,
    /// Keys are drawn from 0 to this.
    #[arg(long, default_value_t = 1_000_000)]
    keys: u64,
    #[arg(long, default_value_t = 10.0)]
    seconds: f64,
    /// Seconds of load before the measurement.
    #[arg(long, default_value_t = 2.0)]
    warmup: f64,
    /// Offer this many requests per second in an open loop, instead of a closed loop.
    #[arg(long)]
    rate: Option<f64>,
}

#[derive(clap::Args, Clone, Debug)]
struct Mix {
    #[command(flatten)]
    load: Load,
    /// The percentage of reads.
    #[arg(long, default_value_t = 90, value_parser = clap::value_parser!(u64).range(1..100))]
    reads: u64,
}

#[derive(clap::Args, Clone, Debug)]
struct Fill {
    #[arg(long, value_enum)]
    system: System,
    #[arg(long)]
    endpoint: String,
    #[arg(long, default_value_t = 1_000_000)]
    keys: u64,
    #[arg(long, default_value_t = 64)]
    value_bytes: usize,
    /// The number of passes over all keys.
    #[arg(long, default_value_t = 1)]
    passes: u64,
    /// Pad values with random characters, so that they hardly compress.
    #[arg(long)]
    random: bool,
    /// With --random: repeat this many bytes, to which a value then compresses, as in db_bench.
    #[arg(long)]
    period: Option<std::num::NonZeroUsize>,
    /// The number of pipelines that each RESP connection may repeat after an error reply.
    #[arg(long, default_value_t = 0)]
    retries: u64,
    /// Send one `MSET` in place of each pipeline of `SET`s.
    #[arg(long)]
    mset: bool,
}

#[derive(clap::Args, Clone, Debug)]
struct Single {
    /// `host:port` of each server.
    #[arg(long, value_delimiter = ',', required = true)]
    endpoints: Vec<String>,
    #[arg(long, default_value_t = 10.0)]
    seconds: f64,
    /// Reads a second, of all servers together.
    #[arg(long, default_value_t = 800.0)]
    rate: f64,
    /// Read this many keys of an earlier `fill` in turn, instead of one key that is never changed.
    #[arg(long)]
    keys: Option<std::num::NonZeroU64>,
}

#[derive(clap::Args, Clone, Debug)]
struct Pairs {
    #[arg(long)]
    endpoint: String,
    #[arg(long, default_value_t = 1_000_000)]
    keys: u64,
    #[arg(long, default_value_t = 64)]
    value_bytes: usize,
    #[arg(long, default_value_t = 10.0)]
    seconds: f64,
    /// Seconds of load before the measurement.
    #[arg(long, default_value_t = 2.0)]
    warmup: f64,
}

#[derive(clap::Args, Clone, Debug)]
struct Steady {
    /// Only keys in these hash slots.
    #[arg(long, default_value = "0-16383")]
    slots: kv_core::SlotSet,
    #[arg(long)]
    endpoint: String,
    #[arg(long, default_value_t = 50)]
    clients: u64,
    /// Writes that a client sends at once.
    #[arg(long, default_value_t = 16)]
    pipeline: u64,
    /// Writes a second, of all clients together.
    #[arg(long, default_value_t = 30_000.0)]
    rate: f64,
    #[arg(long, default_value_t = 1_000_000)]
    keys: u64,
    #[arg(long, default_value_t = 64)]
    value_bytes: usize,
    #[arg(long, default_value_t = 10.0)]
    seconds: f64,
}

#[derive(clap::Args, Clone, Debug)]
struct Watches {
    /// `host:port` of a node's gRPC listener.
    #[arg(long)]
    endpoint: String,
    #[arg(long, default_value_t = 1_000)]
    watches: u64,
    /// The number of keys. Each watch covers an equal share, rounded down to a power of ten.
    #[arg(long, default_value_t = 1_000_000)]
    keys: u64,
    #[arg(long, default_value_t = 10.0)]
    seconds: f64,
}

#[derive(clap::Args, Clone, Debug)]
struct Events {
    /// `host:port` of a node's gRPC listener.
    #[arg(long)]
    endpoint: String,
    /// Writes a second, of all clients together.
    #[arg(long, default_value_t = 100_000.0)]
    rate: f64,
    #[arg(long, default_value_t = 16)]
    clients: u64,
    #[arg(long, default_value_t = 1_000_000)]
    keys: u64,
    #[arg(long, default_value_t = 64)]
    value_bytes: usize,
    #[arg(long, default_value_t = 10.0)]
    seconds: f64,
    /// Seconds of load before the measurement.
    #[arg(long, default_value_t = 2.0)]
    warmup: f64,
}

#[derive(clap::Args, Clone, Debug)]
struct Locks {
    #[arg(long, value_enum)]
    system: System,
    #[arg(long)]
    endpoint: String,
    #[arg(long, default_value_t = 10.0)]
    seconds: f64,
    /// Seconds of load before the measurement.
    #[arg(long, default_value_t = 2.0)]
    warmup: f64,
}

/// The key with this number, in redis-benchmark's format.
fn key(number: u64) -> Vec<u8> {
    format!("key:{number:012}").into_bytes()
}

/// A value that differs between writes.
fn value(bytes: usize, number: u64) -> Vec<u8> {
    let mut value = format!("{number:016x}").into_bytes();
    value.resize(bytes, b'x');
    value
}

/// A value with the same start as [`value`], padded with random printable characters. It repeats
/// after `period` bytes.
fn random_value(bytes: usize, period: Option<std::num::NonZeroUsize>, number: u64) -> Vec<u8> {
    let mut random = Random(number.wrapping_mul(0x9e37_79b9_7f4a_7c15) | 1);
    let mut value = value(period.map_or(bytes, |it| it.get().min(bytes)), number);
    for word in value.chunks_mut(8).skip(2) {
        let characters = random.next().to_le_bytes().map(|byte| b'0' + byte % 64);
        word.copy_from_slice(&characters[..word.len()]);
    }
    while value.len() < bytes {
        value.extend_from_within(..value.len().min(bytes - value.len()));
    }
    value
}

/// Summarizes the operation counts, duration and latency of a run.
fn summary(operations: u64, errors: u64, seconds: f64, latency: &Histogram<u64>) -> Value {
    let us = |quantile: f64| latency.value_at_quantile(quantile);
    json!({
        "operations": operations,
        "errors": errors,
        "seconds": seconds,
        "per_second": operations as f64 / seconds,
        "p50_us": us(0.5),
        "p99_us": us(0.99),
        "p999_us": us(0.999),
    })
}

#[tokio::main]
async fn main() -> Result<()> {
    match Args::parse().command {
        Command::Put(load) => run::run(load, Work::Mix(0)).await,
        Command::Get(load) => run::run(load, Work::Mix(100)).await,
        Command::Mix(mix) => run::run(mix.load, Work::Mix(mix.reads)).await,
        Command::Txn(load) => run::run(load, Work::Transactions).await,
        Command::Sessions(load) => run::run(load, Work::Sessions).await,
        Command::Fill(args) => fill::run(&args).await,
        Command::Single(args) => tokio::task::spawn_blocking(move || single::run(&args)).await?,
        Command::Pairs(args) => tokio::task::spawn_blocking(move || pairs::run(&args)).await?,
        Command::Steady(args) => steady::run(args).await,
        Command::Watches(args) => watches::run(args).await,
        Command::Events(args) => events::run(args).await,
        Command::Locks(args) => locks::run(args).await,
        Command::Failover(args) => failover::run(args).await,
        Command::Ycsb(args) => tokio::task::spawn_blocking(move || ycsb::run(args)).await?,
    }
}
