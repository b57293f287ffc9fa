//! Lasting faults. Each is injected alone into a healthy cluster, so that there is a definite answer
//! to what must still work.

use std::fs;
use std::time::{Duration, Instant};

use kv::client::StatusResponse;
use kv_core::{SLOT_COUNT, hash_slot};
use kv_proto::admin::v1::Role;
use redis::{AsyncConnectionConfig, Cmd, InfoDict};
use stdx::Prng;
use testkit::clock::{eventually, within};
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::TcpStream;
use tokio::time::sleep;

use super::breaker::Breaker;
use super::clients::UNWATCHED;
use super::disks;
use super::frontends::{Answer, Redis};
use super::machines::Machines;
use crate::cluster::{Cluster, DEADLINE, client_of, log_of, run};
use crate::verify::{command, verify_all};

pub(super) const ALL: &str =
    "power-loss,broken-link,narrow-link,isolation,eviction,bit-flip,truncation,slow-disk,full-disk";

/// Nodes write a checkpoint after this much data, so that hundreds take a minute.
pub(super) const CHECKPOINT_BYTES: usize = 64 << 10;
/// The duration of a disk's fault. A count of checkpoints must not fit into a byte.
const CHECKPOINTS: u64 = 400;
/// A full disk has room for checkpoints and two segments of the log, but not to compact its data.
const BALLAST_MEGABYTES: u32 = 64;
const LEFT_MEGABYTES: u32 = 40;
const SLOW_SYNC: Duration = Duration::from_millis(20);
/// A link stays broken for longer than the nodes need to notice, and leases to expire.
const BROKEN_MIN: Duration = Duration::from_secs(6);
/// A value that occupies a narrow link for longer than an election timeout.
const NARROW_MEGABITS: u32 = 80;
const LARGE_VALUE_BYTES: usize = 14_000_000;
/// The room that `maxmemory` leaves for cached values of 1 MiB, and how many are written.
const CACHE_MEGABYTES: usize = 16;
const CACHED_VALUES: usize = 96;

/// The nodes from this position on may get damaged files. Damage can stay latent, so they are the
/// same minority throughout a run.
pub(super) fn first_damaged(cluster: &Cluster) -> usize {
    cluster.len() / 2 + 1
}

/// Runs an episode, which ends with a healthy cluster.
pub(super) async fn play(name: &str, breaker: &mut Breaker, prng: &mut Prng) {
    breaker.await_replicas().await;
    let (cluster, is_sharded) = (&mut breaker.cluster, breaker.groups > 1);
    every_node_serves(cluster).await;
    let intact = prng.index(first_damaged(cluster));
    match name {
        "power-loss" => {
            breaker.lose_power();
            breaker.mend().await;
        }
        "broken-link" => break_each_link(cluster, prng).await,
        "narrow-link" => write_over_narrow_links(cluster, is_sharded, prng).await,
        "eviction" => overfill_cache(cluster, prng).await,
        "isolation" => isolate(cluster, prng.index(cluster.len())).await,
        "bit-flip" | "truncation" => damage(cluster, name == "truncation", prng).await,
        "slow-disk" => {
            write_through_checkpoints(cluster, intact, |it| it.delay_syncs(intact, SLOW_SYNC))
                .await;
            machines(cluster).delay_syncs(intact, Duration::ZERO);
        }
        "full-disk" => fill_disk(cluster, intact, prng).await,
        _ => panic!("there is no episode {name}: choose among {ALL}"),
    }
    every_node_serves(&breaker.cluster).await;
    verify(&breaker.cluster);
}

/// Compares the replicas, unless the binary is of a release that cannot.
pub(super) fn verify(cluster: &Cluster) {
    if std::env::var_os("KONTIKI_CHAOS_BINARY").is_some()
        && !run(&["verify", "--help"]).status.success()
    {
        return println!("this binary cannot compare replicas");
    }
    verify_all(cluster, &[], 0);
}

const fn machines(cluster: &Cluster) -> &Machines {
    cluster.machines().expect("episodes run on emulated machines")
}

/// Whether a node accepts a write in each sixteenth of the slots, and reads it.
async fn serves(cluster: &Cluster, at: usize) -> bool {
    let mut redis = Redis::new("probe", vec![cluster.resp_url(at)], 0);
    for part in 0..16 {
        let mut keys = (0..).map(|number| format!("{UNWATCHED}probe/{number}"));
        let key = keys.find(|it| hash_slot(it.as_bytes()) / (SLOT_COUNT / 16) == part).unwrap();
        if redis.run_all::<()>(redis::pipe().set(&key, at).get(&key)).await != Answer::Done(()) {
            return false;
        }
    }
    true
}

async fn every_node_serves(cluster: &Cluster) {
    for at in 0..cluster.len() {
        let what = format!("node {} serves every key", at + 1);
        eventually(DEADLINE, &what, async || serves(cluster, at).await).await;
    }
}

/// With any one link down, in one direction or both, every node serves every key.
async fn break_each_link(cluster: &Cluster, prng: &mut Prng) {
    let mut ring = Vec::from_iter(0..cluster.len());
    prng.shuffle(&mut ring);
    for (&from, &to) in ring.iter().zip(ring.iter().cycle().skip(1)) {
        let began = Instant::now();
        machines(cluster).cut(from, to);
        if prng.chance(1, 2) {
            machines(cluster).cut(to, from);
        }
        sleep(BROKEN_MIN).await;
        every_node_serves(cluster).await;
        println!("link {}-{}: all keys served after {:.1?}", from + 1, to + 1, began.elapsed());
        machines(cluster).heal();
        every_node_serves(cluster).await;
    }
}

/// Each node stores a large value at the first attempt, and no election is held. With several groups
/// the controller moves leaders at any time, so terms prove nothing.
async fn write_over_narrow_links(cluster: &Cluster, is_sharded: bool, prng: &mut Prng) {
    let term = async || cluster.statuses().await.iter().flatten().map(|it| it.term).max();
    let (before, key) = (term().await, format!("{UNWATCHED}large"));
    let mut value = vec![0; LARGE_VALUE_BYTES];
    machines(cluster).limit_rate(Some(NARROW_MEGABITS));
    for at in 0..cluster.len() {
        prng.fill(&mut value);
        let config = AsyncConnectionConfig::new().set_response_timeout(Some(DEADLINE));
        let client = redis::Client::open(cluster.resp_url(at)).unwrap();
        let connection = client.get_multiplexed_async_connection_with_config(&config).await;
        let (mut connection, began) = (connection.unwrap(), Instant::now());
        Cmd::set(&key, &value).exec_async(&mut connection).await.unwrap();
        println!("node {} stored the large value in {:.1?}", at + 1, began.elapsed());
        let stored: Vec<u8> = Cmd::get(&key).query_async(&mut connection).await.unwrap();
        assert!(stored == value, "node {} returns another value", at + 1);
    }
    assert!(is_sharded || term().await == before, "a large value has caused an election");
    machines(cluster).limit_rate(None);
    write(&mut Redis::of(cluster, "large", 0), &Cmd::del(key)).await;
}

/// Eviction keeps the limit while a node restarts. The other clients' keys have no time to live, so
/// their histories show if it takes one of those.
async fn overfill_cache(cluster: &mut Cluster, prng: &mut Prng) {
    let mut redis = Redis::of(cluster, "cache", 0);
    let configure = |bytes: usize, policy: &str| {
        let mut command = redis::cmd("CONFIG");
        command.arg(&["SET", "maxmemory", &bytes.to_string(), "maxmemory-policy", policy]);
        command
    };
    let policy = ["volatile-lru", "volatile-lfu", "volatile-random", "volatile-ttl"][prng.index(4)];
    // Only with a limit does `used_memory` mean the size of the data.
    write(&mut redis, &configure(1 << 40, policy)).await;
    let limit = used_memory(&mut redis).await + (CACHE_MEGABYTES << 20);
    write(&mut redis, &configure(limit, policy)).await;
    let keys = Vec::from_iter((0..CACHED_VALUES).map(|it| format!("{UNWATCHED}cached/{it}")));
    for (nth, key) in keys.iter().enumerate() {
        if nth == CACHED_VALUES / 2 {
            let at = prng.index(cluster.len());
            cluster.kill_node(at);
            cluster.start_node(at);
        }
        write(&mut redis, &Cmd::set_ex(key, vec![b'x'; 1 << 20], 3_600)).await;
    }
    let what = format!("{policy} keeps the limit");
    eventually(DEADLINE, &what, async || used_memory(&mut redis).await <= limit).await;
    write(&mut redis, &Cmd::del(&keys)).await;
    write(&mut redis, &configure(0, "noeviction")).await;
}

async fn used_memory(redis: &mut Redis) -> usize {
    let mut used = None;
    eventually(DEADLINE, "the size of the data", async || {
        if let Answer::Done(info) = redis.run::<InfoDict>(redis::cmd("INFO").arg("memory")).await {
            used = info.get("used_memory");
        }
        used.is_some()
    })
    .await;
    used.unwrap()
}

/// An isolated node disconnects the clients that wait for it to send something.
async fn isolate(cluster: &Cluster, at: usize) {
    let mut waiting = Vec::new();
    for (requests, awaited) in [
        ("HELLO 3\r\nCLIENT TRACKING ON\r\nGET cached\r\n", "_\r\n"),
        ("SUBSCRIBE news\r\n", ":1\r\n"),
        ("PING\r\nBLPOP empty 0\r\n", "+PONG\r\n"),
    ] {
        // After an earlier outage, the node disconnects such clients for a moment longer.
        eventually(DEADLINE, requests, async || {
            let mut stream =
                BufReader::new(TcpStream::connect(cluster.address(at, 0)).await.unwrap());
            stream.write_all(requests.as_bytes()).await.unwrap();
            let mut replies = String::new();
            while !replies.ends_with(awaited) {
                let read = within(requests, stream.read_line(&mut replies)).await;
                if !read.is_ok_and(|bytes| bytes > 0) || replies.contains("\n-") {
                    return false;
                }
            }
            waiting.push((requests, stream));
            true
        })
        .await;
    }
    let began = Instant::now();
    for other in (0..cluster.len()).filter(|other| *other != at) {
        machines(cluster).cut(at, other);
        machines(cluster).cut(other, at);
    }
    for (requests, mut stream) in waiting {
        let what = format!("isolated node {} disconnects the client of {requests:?}", at + 1);
        let _closed_or_reset = within(&what, stream.read_to_end(&mut Vec::new())).await;
        println!("{what} after {:.1?}", began.elapsed());
    }
    machines(cluster).heal();
}

/// A node with a damaged file serves correct data again, or exits with an error and is replaced.
async fn damage(cluster: &mut Cluster, truncates: bool, prng: &mut Prng) {
    // One after the other: the cluster's minority may be a group's majority.
    for at in first_damaged(cluster)..cluster.len() {
        cluster.kill_node(at);
        disks::damage(&cluster.data_dir(at), truncates, prng);
        cluster.start_node(at);
        let what = format!("node {} is a voter that serves, or exits", at + 1);
        let is_decided = async || {
            let is_voter =
                |it: &StatusResponse| it.degraded_groups.is_empty() && it.role() != Role::Learner;
            cluster.has_ended(at)
                || serves(cluster, at).await
                    && cluster.statuses().await[at].as_ref().is_some_and(is_voter)
        };
        eventually(DEADLINE, &what, is_decided).await;
        if cluster.has_ended(at) {
            println!("node {} refuses to start, and is replaced", at + 1);
            cluster.kill_node(at);
            fs::remove_dir_all(cluster.data_dir(at)).unwrap();
            cluster.start_node(at);
            let replaced = command(cluster, &["member", "replace", &(at + 1).to_string()]);
            assert_eq!(replaced.0, Some(0), "{}", replaced.1);
        }
    }
}

/// A node that has no room to compact keeps running, and can still open its directory afterwards.
async fn fill_disk(cluster: &mut Cluster, at: usize, prng: &mut Prng) {
    let mut redis = Redis::of(cluster, "ballast", at);
    let tag = hosted_tag(cluster, at).await;
    let keys = Vec::from_iter((0..BALLAST_MEGABYTES).map(|it| format!("{tag}/stored/{it}")));
    let mut value = vec![0; 1 << 20];
    for key in &keys {
        prng.fill(&mut value);
        write(&mut redis, &Cmd::set(key, &value)).await;
    }
    every_node_serves(cluster).await;
    // Filled repeatedly, because the node makes room by shortening its log.
    write_through_checkpoints(cluster, at, |it| it.fill_disk(at, LEFT_MEGABYTES)).await;
    let log = log_of(&machines(cluster).directory, at);
    assert!(log.contains("compaction failed"), "the fault was too weak: compaction had room");
    // Runs pile up only after the last compaction that fitted.
    write_through_checkpoints(cluster, at, |it| it.fill_disk(at, LEFT_MEGABYTES)).await;
    cluster.kill_node(at);
    machines(cluster).free_disk(at);
    cluster.start_node(at);
    write(&mut redis, &Cmd::del(&keys)).await;
}

/// A prefix of keys whose slot has a replica at this node.
async fn hosted_tag(cluster: &Cluster, at: usize) -> String {
    let (client, mut groups) = (client_of([cluster.grpc(at)]), Vec::new());
    eventually(DEADLINE, "the slot migrations end", async || {
        groups = client.shards(None).await.committed().unwrap().groups;
        groups.iter().all(|it| it.slots == it.wanted)
    })
    .await;
    groups.retain(|it| it.nodes.contains(&(at as u64 + 1)));
    let is_hosted = |tag: &String| {
        let slot = u32::from(hash_slot(tag.as_bytes()));
        groups.iter().flat_map(|it| &it.slots).any(|it| (it.first..=it.last).contains(&slot))
    };
    (0..1_000).map(|it| format!("{UNWATCHED}{{{it}}}")).find(is_hosted).expect("the node has slots")
}

/// The cluster accepts writes, and a node with a faulty disk keeps writing checkpoints.
async fn write_through_checkpoints(cluster: &Cluster, at: usize, fault: impl Fn(&Machines)) {
    let mut redis = Redis::of(cluster, "churn", at + 1);
    let key = format!("{}/changing", hosted_tag(cluster, at).await);
    let set = Cmd::set_ex(key, vec![b'x'; CHECKPOINT_BYTES], 10);
    let (first, mut advanced) = (checkpoints(cluster, at).await, Instant::now());
    let mut count = first;
    while count < first + CHECKPOINTS {
        assert!(advanced.elapsed() < DEADLINE, "node {} writes no checkpoints", at + 1);
        fault(machines(cluster));
        for _ in 0..10 {
            write(&mut redis, &set).await;
            sleep(Duration::from_millis(50)).await;
        }
        let now = checkpoints(cluster, at).await;
        assert!(now >= count, "node {} has restarted", at + 1);
        if now > count {
            (count, advanced) = (now, Instant::now());
        }
    }
}

async fn write(redis: &mut Redis, command: &Cmd) {
    let is_done = async || redis.run::<()>(command).await == Answer::Done(());
    eventually(DEADLINE, "the cluster accepts a write", is_done).await;
}

async fn checkpoints(cluster: &Cluster, at: usize) -> u64 {
    let address = cluster.address(at, 2);
    let fetch = move || testkit::http::exchange(address, "GET /metrics HTTP/1.0\r\n\r\n");
    let text = tokio::task::spawn_blocking(fetch).await.unwrap().expect("the node runs");
    let count = text.lines().find_map(|line| line.strip_prefix("kontiki_checkpoints_total "));
    count.expect(&text).parse().unwrap()
}
