//! Kills a leader, and counts successful operations before, during and after the failover.
//!
//! Reads and writes are sent to the current leader in an open loop. Once the old leader is dead,
//! all nodes are polled for the new one every few milliseconds. Nothing is retried, so failures and
//! stalls are visible. Times are in milliseconds since the kill.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use kv_proto::admin::v1::admin_client::AdminClient;
use kv_proto::admin::v1::{Role, StatusRequest};
use kv_proto::kv::v1::kv_client::KvClient;
use kv_proto::kv::v1::{GetRequest, PutRequest};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::json;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until, timeout_at};
use tonic::transport::{Channel, Endpoint};

use crate::run::Random;
use crate::{key, value};

/// Successes are counted in buckets of this length.
const BUCKET_MS: u64 = 10;
/// The interval between polls for the leader.
const ASK_PAUSE: Duration = Duration::from_millis(5);
/// A read that was this fast needed no round trip to another region.
const AT_ONCE: Duration = Duration::from_millis(10);
/// Reads within this time of the new leader's election show what it serves immediately.
const NEW_LEADER_SPAN: Duration = Duration::from_secs(1);
/// How long to wait for outstanding replies at the end.
const LAST_ANSWERS: Duration = Duration::from_secs(2);
const NO_LEADER: usize = usize::MAX;

#[derive(clap::Args, Clone, Debug)]
pub struct Failover {
    /// `host:port` of the leader's gRPC listener, then those of the other nodes.
    #[arg(long, value_delimiter = ',', required = true)]
    endpoints: Vec<String>,
    /// The leader's process ID.
    #[arg(long)]
    pid: i32,
    /// Reads per second, of uniformly random keys.
    #[arg(long, default_value_t = 1_000)]
    reads: u32,
    /// Writes a second.
    #[arg(long, default_value_t = 200)]
    writes: u32,
    #[arg(long, default_value_t = 10_000)]
    keys: u64,
    /// Seconds before the kill.
    #[arg(long, default_value_t = 1.0)]
    before: f64,
    /// Seconds after the kill.
    #[arg(long, default_value_t = 4.0)]
    after: f64,
}

/// The outcome of one operation.
#[derive(Clone, Copy, Debug)]
struct Attempt {
    write: bool,
    sent: Instant,
    /// The index of the node that it was sent to.
    to: usize,
    /// When it succeeded.
    done: Option<Instant>,
}

/// When a node was first seen to lead after the kill.
type Found = (Instant, usize);

pub async fn run(args: Failover) -> Result<()> {
    let mut channels = Vec::new();
    for endpoint in &args.endpoints {
        let endpoint = Endpoint::from_shared(format!("http://{endpoint}"))?.tcp_nodelay(true);
        channels.push(endpoint.connect().await.context("cannot connect")?);
    }
    let old = AdminClient::new(channels[0].clone())
        .status(StatusRequest {})
        .await?
        .into_inner();
    if old.role() != Role::Leader {
        bail!("{} does not lead", args.endpoints[0]);
    }
    let leader = Arc::new(AtomicUsize::new(0));
    let start = Instant::now();
    let kill_at = start + Duration::from_secs_f64(args.before);
    let end = kill_at + Duration::from_secs_f64(args.after);
    let load = tokio::spawn(load(
        args.clone(),
        channels.clone(),
        Arc::clone(&leader),
        end,
    ));
    sleep_until(kill_at).await;
    let pid = Pid::from_raw(args.pid).context("not a valid process ID")?;
    let killed = Instant::now();
    kill_process(pid, Signal::KILL).context("cannot kill the leader")?;
    leader.store(NO_LEADER, Ordering::Release);
    let mut watchers = JoinSet::new();
    for (node, channel) in channels.into_iter().enumerate().skip(1) {
        watchers.spawn(watch(node, channel, old.term, Arc::clone(&leader)));
    }
    // No further election is expected; the series would show one.
    let found = timeout_at(end, watchers.join_next()).await;
    let found = found.ok().flatten().transpose()?;
    let attempts = load.await??;
    println!("{}", tell(&args, &attempts, killed, found));
    Ok(())
}

/// Polls a node until it leads a newer term.
async fn watch(node: usize, channel: Channel, old_term: u64, leader: Arc<AtomicUsize>) -> Found {
    let mut client = AdminClient::new(channel);
    loop {
        if let Ok(status) = client.status(StatusRequest {}).await {
            let status = status.into_inner();
            if status.role() == Role::Leader && status.term > old_term {
                leader.store(node, Ordering::Release);
                return (Instant::now(), node);
            }
        }
        sleep(ASK_PAUSE).await;
    }
}

/// Sends operations on schedule, and collects their outcomes.
async fn load(
    args: Failover,
    channels: Vec<Channel>,
    leader: Arc<AtomicUsize>,
    end: Instant,
) -> Result<Vec<Attempt>> {
    let start = Instant::now();
    let mut random = Random(0x9e37_79b9_7f4a_7c15);
    let (mut reads, mut writes) = (0, 0);
    let mut calls = JoinSet::new();
    let mut attempts = Vec::new();
    while Instant::now() < end {
        let passed = start.elapsed().as_secs_f64();
        let due = |rate: u32| (passed * f64::from(rate)) as u64;
        let (reads_due, writes_due) = (due(args.reads) - reads, due(args.writes) - writes);
        (reads, writes) = (reads + reads_due, writes + writes_due);
        let to = leader.load(Ordering::Acquire);
        for number in 0..reads_due + writes_due {
            let attempt = Attempt {
                write: number >= reads_due,
                sent: Instant::now(),
                to,
                done: None,
            };
            let key = random.next() % args.keys;
            match channels.get(to) {
                Some(channel) => drop(calls.spawn(call(attempt, key, channel.clone()))),
                None => attempts.push(attempt),
            }
        }
        while let Some(attempt) = calls.try_join_next() {
            attempts.push(attempt?);
        }
        sleep(Duration::from_millis(1)).await;
    }
    while let Ok(Some(attempt)) = timeout_at(end + LAST_ANSWERS, calls.join_next()).await {
        attempts.push(attempt?);
    }
    Ok(attempts)
}

async fn call(attempt: Attempt, number: u64, channel: Channel) -> Attempt {
    let mut client = KvClient::new(channel);
    let key = key(number).into();
    let succeeded = if attempt.write {
        let value = value(64, number).into();
        let request = PutRequest {
            key,
            value,
            ..PutRequest::default()
        };
        client.put(request).await.is_ok()
    } else {
        let request = GetRequest {
            key,
            ..GetRequest::default()
        };
        client.get(request).await.is_ok()
    };
    Attempt {
        done: succeeded.then(Instant::now),
        ..attempt
    }
}

fn tell(
    args: &Failover,
    attempts: &[Attempt],
    killed: Instant,
    found: Option<Found>,
) -> serde_json::Value {
    let buckets = ((args.before + args.after) * 1_000.0) as u64 / BUCKET_MS;
    let first = killed - Duration::from_secs_f64(args.before);
    let series = |write: bool| {
        let mut series = vec![0_u32; buckets as usize];
        for done in attempts
            .iter()
            .filter(|it| it.write == write)
            .filter_map(|it| it.done)
        {
            let bucket = done.saturating_duration_since(first).as_millis() as u64 / BUCKET_MS;
            if let Some(count) = series.get_mut(bucket as usize) {
                *count += 1;
            }
        }
        series
    };
    let after_kill = |at: Instant| at.saturating_duration_since(killed).as_secs_f64() * 1_000.0;
    let first_success = |write: bool| {
        let after = attempts
            .iter()
            .filter(|it| it.write == write && it.sent > killed);
        after.filter_map(|it| it.done).min().map(after_kill)
    };
    let at_once = found.and_then(|(since, leader)| {
        let asked: Vec<&Attempt> = attempts
            .iter()
            .filter(|it| !it.write && it.to == leader && it.sent < since + NEW_LEADER_SPAN)
            .collect();
        let quick = |it: &&&Attempt| it.done.is_some_and(|done| done - it.sent <= AT_ONCE);
        let served = asked.iter().filter(quick).count();
        (!asked.is_empty()).then(|| served as f64 / asked.len() as f64)
    });
    json!({
        "bucket_ms": BUCKET_MS,
        "first_ms": -args.before * 1_000.0,
        "reads": series(false),
        "writes": series(true),
        "leader": found.map(|(_, node)| node),
        "leader_ms": found.map(|(at, _)| after_kill(at)),
        "read_ms": first_success(false),
        "write_ms": first_success(true),
        "served_at_once": at_once,
    })
}
