//! Fault injection into real processes: clients use every frontend while nodes are killed, paused,
//! partitioned and replaced, disks fill and clocks are wrong. The history must be linearizable, no
//! client may see half of a transaction or write with a stale fencing token, and a watch must
//! deliver each change once. Transactions must be strictly serializable, a queue must lose no job,
//! and all replicas must hold the same bytes.
//!
//! `cargo xtask chaos` runs it for minutes, on emulated machines, and adds [`episodes`]. It passes
//! its flags as variables such as `KONTIKI_CHAOS_SEED`. `KONTIKI_CHAOS_DIRECTORY` is an empty
//! directory for the node logs, the histories and the summary.

mod appends;
mod breaker;
mod clients;
mod disks;
mod episodes;
mod fleet;
mod frontends;
mod history;
mod holders;
mod large;
mod lost_disks;
mod machines;
mod mover;
mod pipelines;
mod queues;
mod serializable;
mod watcher;

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::BufWriter;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use sim::Plan;
use sim::linear::Verdict;
use stdx::Prng;
use tokio::task::JoinSet;

use self::breaker::Breaker;
use self::clients::{Load, Pairs};
use self::frontends::{Frontend, Lines, Redis};
use self::history::Outcome;
pub(crate) use self::machines::Machines;
use self::watcher::Watcher;
use crate::cluster::{Cluster, LINE_ADDRESS, log_of};
use crate::shards::shard;

/// Time between two faults, on average. An election takes about one second.
const GAP: Duration = Duration::from_secs(3);
/// How long overlapping faults are injected before each episode.
const ROUND: Duration = Duration::from_secs(20);
/// How long the clients may take to finish once all faults are healed.
const FINISH_MAX: Duration = Duration::from_secs(180);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_answer_can_be_explained_whatever_breaks() {
    let seconds = setting("KONTIKI_CHAOS_SECONDS", 12);
    let seed = setting("KONTIKI_CHAOS_SEED", 1);
    let count = u16::try_from(setting("KONTIKI_CHAOS_NODES", 3)).expect("a few nodes");
    let groups = setting("KONTIKI_CHAOS_GROUPS", 1);
    let kept = std::env::var_os("KONTIKI_CHAOS_DIRECTORY").map(PathBuf::from);
    let temporary = tempfile::tempdir().unwrap();
    let directory = kept.as_deref().unwrap_or_else(|| temporary.path());
    println!("seed {seed}, {seconds} s, {count} nodes");
    let mut prng = Prng::from_seed(!seed);
    let cluster = start_cluster(directory, count, groups);
    let load = Load::new(
        Duration::from_secs(2) / u32::try_from(setting("KONTIKI_CHAOS_RATE", 100)).unwrap(),
    );
    let addresses: Vec<String> = (0..cluster.len()).map(|at| cluster.grpc(at)).collect();
    let beside =
        tokio::spawn(watch_and_move(Arc::clone(&load), frontends::grpc(&addresses), groups, seed));
    let clients = start_clients(&cluster, &load, &mut prng);
    let mut appenders = JoinSet::new();
    for number in 0..4 {
        let redis = Redis::of(&cluster, "append", number);
        appenders.spawn(appends::append(Arc::clone(&load), redis, number as u64, prng.split()));
    }
    let queue = [0, 1, 2].map(|nth| Redis::of(&cluster, "queue", nth));
    let queue = queues::run(Arc::clone(&load), queue, prng.split());
    let workers = (0..fleet::WORKERS).map(|nth| Redis::of(&cluster, "fleet", nth)).collect();
    let fleet =
        fleet::run(Arc::clone(&load), Redis::of(&cluster, "fleet", 0), workers, prng.split());
    let queue = tokio::spawn(async { <[String; 2]>::from(tokio::join!(queue, fleet)).join(" ") });

    let mut breaker = Breaker::new(cluster, groups);
    let episodes = inject(&mut breaker, &load, directory, seed, Duration::from_secs(seconds)).await;
    // While the clients still write.
    episodes::verify(&breaker.cluster);
    load.end();
    let ended = async { tokio::join!(clients.join_all(), appenders.join_all(), queue, beside) };
    let ended = tokio::time::timeout(FINISH_MAX, ended).await;
    let (_, transactions, queue, beside) = ended.expect("a healed cluster serves every client");
    let beside = beside.expect("every change was delivered once");
    let queue = queue.expect("every job was taken once");
    clients::read_all(&load, &frontends::grpc(&addresses)).await;
    let (redis, file) =
        (Redis::of(&breaker.cluster, "last", 0), directory.join("transactions.jsonl"));
    let transactions = appends::check(&load, redis, transactions.concat(), &file).await;
    let done = breaker.stop().await;
    let locks = load.held.check();
    let mut summary = summary(&load, &done, &beside);
    summary.push_str(&format!("{locks} lock acquisitions. {transactions} {queue}\n{episodes}"));
    println!("\n{summary}");

    if let Some(kept) = &kept {
        let file = File::create(kept.join("history.jsonl")).expect("a file for the history");
        load.history.write(BufWriter::new(file)).unwrap();
    }
    match load.history.check() {
        Verdict::Linearizable => {
            println!("the history is linearizable");
        }
        verdict => panic!("seed {seed}: {verdict:?}"),
    }
    if let Some(kept) = &kept {
        fs::write(kept.join("summary.md"), summary).expect("a file for the summary");
    }
}

fn start_cluster(directory: &Path, count: u16, groups: u64) -> Cluster {
    let machines = Machines::new(directory, count).map(Machines::with_faulty_disks);
    let mut args = vec![format!("--line-listen={LINE_ADDRESS}")];
    if machines.is_some() {
        args.push("--insecure-listen".to_owned());
        args.push(format!("--checkpoint-dirty={}KiB", episodes::CHECKPOINT_BYTES >> 10));
    }
    let args: Vec<&str> = args.iter().map(String::as_str).collect();
    let cluster = Cluster::start_on(machines, directory, count, &args);
    if groups > 1 {
        shard(&cluster, &["join", "2", "--count", &(groups - 1).to_string()]);
    }
    if let Ok(policy) = std::env::var("KONTIKI_CHAOS_LEASE") {
        crate::leases::choose(&cluster, &policy);
    }
    cluster
}

/// Alternates between rounds of overlapping faults and episodes, and heals everything. Returns a
/// summary of the episodes in prose.
async fn inject(
    breaker: &mut Breaker,
    load: &Load,
    directory: &Path,
    seed: u64,
    duration: Duration,
) -> String {
    let (mut prng, weights) = (Prng::from_seed(seed), breaker::weights(breaker.cluster.machines()));
    println!("faults: {weights}");
    let names =
        std::env::var("KONTIKI_CHAOS_EPISODES").unwrap_or_else(|_| episodes::ALL.to_owned());
    if breaker.cluster.machines().is_none() || breaker.cluster.len() < 3 || names == "none" {
        breaker.run(&Plan::draw(&mut prng, &weights, duration, GAP)).await;
        check_logs(directory, breaker.cluster.len(), breaker.cluster.len());
        return String::new();
    }
    let (began, mut played) = (Instant::now(), BTreeMap::<_, u32>::new());
    let mut intact = breaker.cluster.len();
    for name in names.split(',').cycle().take_while(|_| began.elapsed() < duration) {
        breaker.run(&Plan::draw(&mut prng, &weights, ROUND.min(duration), GAP)).await;
        println!("episode {name} after {:.0?}", began.elapsed());
        // A disk's load must stay in one group.
        let _no_migrations = match name.ends_with("-disk") {
            true => Some(load.migrations.lock().await),
            false => None,
        };
        if matches!(name, "bit-flip" | "truncation") {
            intact = episodes::first_damaged(&breaker.cluster);
        }
        episodes::play(name, breaker, &mut prng.split()).await;
        check_logs(directory, breaker.cluster.len(), intact);
        *played.entry(name).or_default() += 1;
    }
    let played = Vec::from_iter(played.iter().map(|(name, times)| format!("{name} {times}")));
    format!("Episodes: {}.\n", played.join(", "))
}

/// No node has panicked, and none of the first `intact` has found damage. Clients would notice
/// neither, because a node is restarted and repairs itself.
fn check_logs(directory: &Path, nodes: usize, intact: usize) {
    for at in 0..nodes {
        for line in log_of(directory, at).lines() {
            let is_damaged = at < intact && line.contains("this node can't read its data");
            assert!(!is_damaged && !line.contains("panicked at"), "node {}: {line}", at + 1);
        }
    }
}

/// Watches all keys and, with several groups, migrates slots. Returns a summary in prose.
async fn watch_and_move(
    load: Arc<Load>,
    client: kv::client::Client,
    groups: u64,
    seed: u64,
) -> String {
    if groups == 1 {
        return Watcher::default().run(load, client).await.sentence();
    }
    let (watcher, moves) = tokio::join!(
        Watcher::default().run_on_groups(Arc::clone(&load), client.clone()),
        mover::move_slots(load, client, groups, Prng::from_seed(seed))
    );
    let watched = watcher.sentence();
    format!("{moves} slot migrations between {groups} groups. {watched}")
}

fn setting(name: &str, default: u64) -> u64 {
    let value = std::env::var(name).ok();
    value.and_then(|text| text.parse().ok()).unwrap_or(default)
}

/// Starts two clients per frontend, each at a different node.
fn start_clients(cluster: &Cluster, load: &Arc<Load>, prng: &mut Prng) -> JoinSet<()> {
    let all = |frontend| -> Vec<String> {
        (0..cluster.len()).map(|at| cluster.address(at, frontend)).collect()
    };
    let mut clients = JoinSet::new();
    let pipelining = Redis::of(cluster, "pipeline", 0);
    clients.spawn(pipelines::send_pipelines(Arc::clone(load), pipelining));
    let mixing = Redis::of(cluster, "mixed", 1);
    clients.spawn(pipelines::send_mixed_pipelines(Arc::clone(load), mixing, prng.split()));
    for number in 0..2 {
        let redis = |name: &str| Redis::of(cluster, name, number);
        let name = |frontend: &str| format!("{frontend} {number}");
        let frontends = [
            (name("redis"), Frontend::Redis(redis("redis"))),
            (name("once"), Frontend::Once(redis(&name("once")), 0)),
            (name("grpc"), Frontend::Grpc(frontends::grpc(&all(1)))),
            (name("line"), Frontend::Line(Lines::new(all(3), number % cluster.len()))),
        ];
        for (name, frontend) in frontends {
            clients.spawn(clients::use_keys(Arc::clone(load), name, frontend, prng.split()));
        }
        clients.spawn(holders::count_under_locks(
            Arc::clone(load),
            name("lock"),
            all(1),
            prng.split(),
        ));
        let pairs = [
            (name("txn"), Pairs::Grpc(frontends::grpc(&all(1)))),
            (name("multi"), Pairs::Redis(redis("multi"))),
        ];
        for (name, pairs) in pairs {
            clients.spawn(clients::use_pairs(Arc::clone(load), name, pairs, prng.split()));
        }
    }
    clients
}

/// Each kind of client (the first word of its name) and its description.
const CLIENTS: [(&str, &str); 8] = [
    ("redis", "Redis commands"),
    ("once", "`KONTIKI.ONCE`"),
    ("grpc", "gRPC, the Rust client"),
    ("line", "line protocol"),
    ("txn", "pairs of keys, `Txn`"),
    ("multi", "pairs of keys, `MULTI`"),
    ("lock", "lock holders that pause"),
    ("last", "every key, at the end"),
];

/// Summarizes the run as a table.
fn summary(load: &Load, done: &BTreeMap<&'static str, u32>, beside: &str) -> String {
    let mut text = String::from(
        "| clients | answered | comparison failed, or fenced off | not executed | unknown |\n| --- | ---: | ---: | ---: | ---: |\n",
    );
    let counts = load.history.summary();
    for (kind, what) in CLIENTS {
        let count = |outcome| {
            let outcomes = counts.get(kind);
            outcomes.and_then(|it| it.get(&outcome)).copied().unwrap_or(0)
        };
        let [ok, refused, failed, unknown] =
            [Outcome::Ok, Outcome::Refused, Outcome::Failed, Outcome::Unknown].map(count);
        text.push_str(&format!("| {what} | {ok} | {refused} | {failed} | {unknown} |\n"));
    }
    let done: Vec<String> = done.iter().map(|(what, times)| format!("{what} {times}")).collect();
    text.push_str(&format!(
        "\nFaults: {}. The longest time without a write was {:.1} s. {beside}\n",
        done.join(", "),
        load.history.longest_pause(),
    ));
    text
}
