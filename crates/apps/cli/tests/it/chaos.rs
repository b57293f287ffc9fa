//! Fault injection into real processes: clients use every frontend while nodes are killed, paused,
//! partitioned and replaced, disks fill and clocks are wrong. The history must be linearizable, no
//! client may see half of a transaction or write with a stale fencing token, and a watch must
//! deliver each change once.
//!
//! `cargo xtask chaos` runs it for minutes, on emulated machines. Environment:
//! `KONTIKI_CHAOS_SECONDS`, `KONTIKI_CHAOS_SEED`, `KONTIKI_CHAOS_NODES`, `KONTIKI_CHAOS_GROUPS`,
//! `KONTIKI_CHAOS_LEASE` (a policy), `KONTIKI_CHAOS_DIRECTORY` (an empty directory for the node
//! logs, the history and the summary).

mod breaker;
mod clients;
mod frontends;
mod history;
mod holders;
mod machines;
mod mover;
mod pipelines;
mod watcher;

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::BufWriter;
use std::path::PathBuf;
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
use crate::cluster::{Cluster, LINE_ADDRESS};
use crate::shards::shard;

/// Time between two faults, on average. An election takes about one second.
const GAP: Duration = Duration::from_secs(3);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_answer_can_be_explained_whatever_breaks() {
    let seconds = setting("KONTIKI_CHAOS_SECONDS", 12);
    let seed = setting("KONTIKI_CHAOS_SEED", 1);
    let count = u16::try_from(setting("KONTIKI_CHAOS_NODES", 3)).expect("a few nodes");
    let groups = setting("KONTIKI_CHAOS_GROUPS", 1);
    let kept = std::env::var_os("KONTIKI_CHAOS_DIRECTORY").map(PathBuf::from);
    let temporary = tempfile::tempdir().unwrap();
    let directory = kept.as_deref().unwrap_or_else(|| temporary.path());
    let machines = Machines::new(directory, count);
    let weights = breaker::weights(machines.as_ref());
    println!("seed {seed}, {seconds} s, {count} nodes, faults: {weights}");
    let mut prng = Prng::from_seed(seed);
    let plan = Plan::draw(&mut prng, &weights, Duration::from_secs(seconds), GAP);

    let mut args = vec![format!("--line-listen={LINE_ADDRESS}")];
    if machines.is_some() {
        args.push("--insecure-listen".to_owned());
    }
    let args: Vec<&str> = args.iter().map(String::as_str).collect();
    let cluster = Cluster::start_on(machines, directory, count, &args);
    if groups > 1 {
        shard(&cluster, &["join", "2", "--count", &(groups - 1).to_string()]);
    }
    if let Ok(policy) = std::env::var("KONTIKI_CHAOS_LEASE") {
        crate::leases::choose(&cluster, &policy);
    }
    let load = Load::new();
    let addresses: Vec<String> = (0..cluster.len()).map(|at| cluster.grpc(at)).collect();
    let beside =
        tokio::spawn(watch_and_move(Arc::clone(&load), frontends::grpc(&addresses), groups, seed));
    let mut clients = start_clients(&cluster, &load, &mut prng);

    let mut breaker = Breaker::new(cluster, groups);
    let began = Instant::now();
    breaker.run(&plan).await;
    println!("mended after {:.1} s", began.elapsed().as_secs_f64());
    load.end();
    while let Some(ended) = clients.join_next().await {
        ended.expect("a client goes on whatever happens");
    }
    let beside = beside.await.expect("every change was told, once");
    clients::read_all(&load, &frontends::grpc(&addresses)).await;
    let done = breaker.stop().await;
    let locks = load.held.check();
    let mut summary = summary(&load, &done, &beside);
    summary.push_str(&format!("{locks} lock acquisitions.\n"));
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
    let urls: Vec<String> = (0..cluster.len()).map(|at| cluster.resp_url(at)).collect();
    let mut clients = JoinSet::new();
    let pipelining = Redis::new("pipeline", urls.clone(), 0);
    clients.spawn(pipelines::send_pipelines(Arc::clone(load), pipelining));
    for number in 0..2 {
        let redis = |name: &str| Redis::new(name, urls.clone(), number % cluster.len());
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
