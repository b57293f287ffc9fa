//! YCSB's core workloads A, B, C and F, with each record stored as one value.
//!
//! A pool of clients, each with one operation in flight, shares one [`Schedule`]. They run on one
//! thread, to leave the other cores to the servers.

use std::num::{NonZeroU32, NonZeroU64, NonZeroUsize};
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result};
use clap::ValueEnum;
use hdrhistogram::Histogram;
use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};
use rand_distr::{Distribution as _, Zipf};
use tokio::task::JoinSet;

use crate::{System, key, random_value, summary};

mod client;
mod schedule;

use client::Client;
use schedule::Schedule;

/// YCSB draws a rank among this many items, whatever the number of records, and hashes it to a
/// record. The hottest record therefore always gets 3.8 % of the operations.
const ZIPF_ITEMS: f64 = 1e10;
const ZIPF_EXPONENT: f64 = 0.99;

#[derive(clap::Args, Clone, Debug)]
pub struct Args {
    #[arg(long, value_enum)]
    workload: Workload,
    /// `resp` or `etcd`.
    #[arg(long, value_enum)]
    system: System,
    #[arg(long)]
    endpoint: String,
    #[arg(long, default_value = "128")]
    clients: NonZeroUsize,
    /// The number of records that `fill` wrote.
    #[arg(long, default_value = "100000")]
    keys: NonZeroU64,
    #[arg(long, default_value_t = 1_000)]
    value_bytes: usize,
    /// As for `fill`.
    #[arg(long)]
    period: Option<NonZeroUsize>,
    #[arg(long, default_value_t = 10.0)]
    seconds: f64,
    /// Seconds of load before the measurement.
    #[arg(long, default_value_t = 2.0)]
    warmup: f64,
    /// Offer this many operations per second in an open loop, instead of a closed loop.
    #[arg(long)]
    rate: Option<NonZeroU32>,
}

#[derive(Clone, Copy, Debug, Eq, PartialEq, ValueEnum)]
enum Workload {
    /// 50 % reads, 50 % updates.
    A,
    /// 95 % reads, 5 % updates.
    B,
    /// Only reads.
    C,
    /// 50 % reads, 50 % reads followed by an update of the same record.
    F,
}

impl Workload {
    const fn update_share(self) -> f64 {
        match self {
            Self::A | Self::F => 0.5,
            Self::B => 0.05,
            Self::C => 0.0,
        }
    }
}

pub fn run(args: Args) -> Result<()> {
    let mut runtime = tokio::runtime::Builder::new_current_thread();
    runtime.enable_all().build()?.block_on(measure(args))
}

async fn measure(args: Args) -> Result<()> {
    let clients = Client::pool(args.system, &args.endpoint, args.clients.get()).await;
    let clients = clients.with_context(|| format!("cannot connect to {}", args.endpoint))?;
    let warmup = Duration::try_from_secs_f64(args.warmup)?;
    let duration = Duration::try_from_secs_f64(args.seconds)?;
    let schedule = Arc::new(Schedule::new(args.rate, warmup, duration));
    let mut tasks = JoinSet::new();
    // A run that repeated the keys of the last one would find them all cached.
    let first_seed = u64::from(std::process::id()) << 32;
    for (seed, client) in (first_seed..).zip(clients) {
        tasks.spawn(work(client, args.clone(), Arc::clone(&schedule), seed));
    }
    schedule.pace().await?;
    let (mut operations, mut latency) = (0, Histogram::new(3)?);
    while let Some(done) = tasks.join_next().await {
        let (completed, seen) = done??;
        operations += completed;
        latency.add(seen)?;
    }
    for waited in schedule.backlog() {
        latency.record(waited.as_micros().try_into()?)?;
    }
    println!("{}", summary(operations, 0, args.seconds, &latency));
    Ok(())
}

/// Runs one client. Returns the operations that it completed within the measurement, and the
/// latencies of those that were due within it. Any failed operation ends the run.
async fn work(
    mut client: Client,
    args: Args,
    schedule: Arc<Schedule>,
    seed: u64,
) -> Result<(u64, Histogram<u64>)> {
    let mut random = SmallRng::seed_from_u64(seed);
    let ranks = Zipf::new(ZIPF_ITEMS, ZIPF_EXPONENT)?;
    let (mut completed, mut latency) = (0, Histogram::new(3)?);
    while let Some(due) = schedule.next().await {
        let key = key(record(ranks.sample(&mut random), args.keys));
        let updates = random.random_bool(args.workload.update_share());
        if !updates || args.workload == Workload::F {
            client.read(&key, args.value_bytes).await?;
        }
        if updates {
            let value = random_value(args.value_bytes, args.period, random.random());
            client.update(key, value).await?;
        }
        let now = Instant::now();
        completed += u64::from(schedule.measures(now));
        if schedule.measures(due) {
            latency.record((now - due).as_micros().try_into()?)?;
        }
    }
    Ok((completed, latency))
}

/// Scatters ranks, which start at 1, over the records with FNV-1a.
fn record(rank: f64, records: NonZeroU64) -> u64 {
    let bytes = (rank as u64 - 1).to_le_bytes();
    let hash = bytes.iter().fold(0xcbf2_9ce4_8422_2325_u64, |hash, byte| {
        (hash ^ u64::from(*byte)).wrapping_mul(0x100_0000_01b3)
    });
    hash % records
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_hottest_records_get_the_shares_of_ycsb() {
        const DRAWS: u32 = 400_000;
        // The sum of 1 / rank^0.99 over all items.
        const ZETA: f64 = 26.469;
        let ranks = Zipf::new(ZIPF_ITEMS, ZIPF_EXPONENT).unwrap();
        let (mut random, records) = (SmallRng::seed_from_u64(1), 100_000);
        let mut counts = vec![0_u32; records as usize];
        for _ in 0..DRAWS {
            let rank = ranks.sample(&mut random);
            counts[record(rank, NonZeroU64::new(records).unwrap()) as usize] += 1;
        }
        counts.sort_unstable_by(|a, b| b.cmp(a));
        for (rank, count) in (1..=3).zip(&counts) {
            let expected = f64::from(DRAWS) / f64::from(rank).powf(ZIPF_EXPONENT) / ZETA;
            assert!(
                (f64::from(*count) / expected - 1.0).abs() < 0.05,
                "{rank}: {count}"
            );
        }
        assert!(
            counts[counts.len() / 2] > 0,
            "the tail reaches most records"
        );
    }
}
