//! Sharding on real processes: slots migrate while nodes are killed, and each request takes effect
//! once.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use kv_core::hash_slot;
use redis::{AsyncConnectionConfig, RedisError};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use crate::cluster::{Cluster, DEADLINE, Process, run, wait_until};
use crate::line::read_metrics;

const CLIENTS: usize = 4;
const ANSWER_MAX: Duration = Duration::from_secs(5);

/// Tries the nodes in turn until one replies.
async fn ask(urls: &[String], first: usize, words: &[&str]) -> i64 {
    let deadline = Instant::now() + DEADLINE;
    for at in first.. {
        let asked = async {
            let config = AsyncConnectionConfig::new()
                .set_connection_timeout(Some(ANSWER_MAX))
                .set_response_timeout(Some(ANSWER_MAX));
            let client = redis::Client::open(&*urls[at % urls.len()])?;
            let mut connection =
                client.get_multiplexed_async_connection_with_config(&config).await?;
            let mut command = redis::cmd(words[0]);
            command.arg(&words[1..]);
            command.query_async(&mut connection).await
        };
        let error: RedisError = match asked.await {
            Ok(answer) => return answer,
            Err(error) => error,
        };
        assert!(Instant::now() < deadline, "{words:?}: {error}");
        sleep(Duration::from_millis(20)).await;
    }
    unreachable!("the loop has no end")
}

/// Increments counters with idempotency keys, until told to stop.
async fn count(urls: Vec<String>, client: usize, stop: Arc<AtomicBool>) -> BTreeMap<String, i64> {
    let mut sums = BTreeMap::new();
    for nth in 0_usize.. {
        if stop.load(Ordering::Relaxed) {
            break;
        }
        let (key, token) = (format!("{client}-{}", nth % 40), format!("{client}.{nth}"));
        let words = ["KONTIKI.ONCE", &token, "INCR", &key];
        let answer = ask(&urls, client + nth, &words).await;
        let sum = sums.entry(key).or_insert(0);
        *sum += 1;
        assert_eq!(answer, *sum, "a request was lost, or took effect twice");
    }
    sums
}

pub(crate) fn shard(cluster: &Cluster, args: &[&str]) {
    let endpoints = cluster.endpoints();
    let more = ["--endpoint", &endpoints, "--timeout", "60"];
    let ran = run(&[&["shard"], args, &more].concat());
    let error = String::from_utf8_lossy(&ran.stderr);
    assert_eq!(ran.status.code(), Some(0), "{args:?}: {error}");
}

/// `TestConcurrent3_5B`, `TestRecoverCtrler5B`: the node that drives a migration may die during it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn slots_move_whole_while_nodes_are_killed() {
    let directory = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::start(directory.path(), 3);
    let urls: Vec<String> = (0..3).map(|at| cluster.resp_url(at)).collect();
    let stop = Arc::<AtomicBool>::default();
    let mut clients = JoinSet::new();
    for client in 0..CLIENTS {
        clients.spawn(count(urls.clone(), client, Arc::clone(&stop)));
    }
    for (group, victim) in [(2, 0), (3, 1), (4, 2)] {
        let group = group.to_string();
        shard(&cluster, &["join", &group, "--nodes", "1,2,3", "--detach"]);
        cluster.kill_node(victim);
        cluster.start_node(victim);
        cluster.wait_ready(victim);
        shard(&cluster, &["balance"]);
    }
    // All of them at once.
    for at in 0..3 {
        cluster.kill_node(at);
    }
    for at in 0..3 {
        cluster.start_node(at);
    }
    for at in 0..3 {
        cluster.wait_ready(at);
    }
    shard(&cluster, &["leave", "2"]);
    stop.store(true, Ordering::Relaxed);
    let sums = clients.join_all().await;
    let mut total = 0;
    for (key, sum) in sums.into_iter().flatten() {
        assert_eq!(ask(&urls, 0, &["INCRBY", &key, "0"]).await, sum, "{key}");
        total += 1;
    }
    assert_eq!(ask(&urls, 1, &["DBSIZE"]).await, total);
    cluster.stop();
}

/// What a command printed, whatever its exit code.
fn printed(cluster: &Cluster, args: &[&str]) -> String {
    let endpoints = cluster.endpoints();
    let ran = run(&[args, &["--endpoint", &endpoints, "--timeout", "60"]].concat());
    String::from_utf8(ran.stdout).unwrap()
}

/// A client that waits for a migration, or queries it, sees its progress, and then a summary.
#[test]
fn slots_in_flight_are_reported_until_they_arrive() {
    let directory = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::start(directory.path(), 3);
    shard(&cluster, &["join", "2", "--nodes", "3"]);
    let mut keys = (0..).map(|number| format!("key-{number}"));
    let key = keys.find(|key| hash_slot(key.as_bytes()) < 200);
    let key = key.expect("some key is there");
    printed(&cluster, &["put", &key, &"v".repeat(100_000)]);
    // The target group is down.
    cluster.kill_node(2);
    shard(&cluster, &["move", "0-99", "2", "--detach"]);
    let mut status = String::new();
    wait_until("the slots set out", || {
        status = printed(&cluster, &["status"]);
        status.contains("moving  from group 1: 0 of 100 slots, 0 B of about ")
    });
    let json: serde_json::Value =
        serde_json::from_str(&printed(&cluster, &["status", "--json"])).unwrap();
    let leaving = &json["leaving"][0];
    assert_eq!((&leaving["group"], &leaving["slots_left"]), (&1.into(), &100.into()));
    let endpoints = cluster.endpoints();
    let args = ["shard", "move", "0-199", "2", "--timeout", "60", "--endpoint", &endpoints];
    let log = directory.path().join("move.log");
    let mut moving = Process::start(&args.map(str::to_owned), &log);
    wait_until("a line without a terminal", || {
        let log = std::fs::read_to_string(&log).unwrap();
        log.contains("0 of 200 slots, 0 B of about ")
    });
    cluster.start_node(2);
    cluster.wait_ready(2);
    let moved = moving.wait_for_line("200 slots with ").unwrap_or_default();
    assert!(moved.contains("; each was unavailable for "), "{moved}");
    assert_eq!(moving.wait(), Some(0));
    assert!(!printed(&cluster, &["status"]).contains("moving"));
    cluster.stop();
}

/// The nodes of every group but the first.
fn nodes_of_groups(cluster: &Cluster) -> Vec<Vec<u64>> {
    let query = printed(cluster, &["shard", "query", "--json"]);
    let query: serde_json::Value = serde_json::from_str(&query).unwrap();
    let groups = query["groups"].as_array().unwrap().iter().skip(1);
    let nodes = groups.map(|group| {
        let nodes = group["nodes"].as_array().unwrap().iter();
        nodes.map(|node| node.as_u64().unwrap()).collect()
    });
    nodes.collect()
}

#[test]
fn an_empty_node_gets_its_part_of_the_groups_and_another_one_goes() {
    let directory = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::start(directory.path(), 4);
    for (at, zone) in ["a", "a", "b", "b"].into_iter().enumerate() {
        cluster.interrupt_node(at);
        cluster.start_node_with(at, &[format!("--zone={zone}")]);
        cluster.wait_ready(at);
    }
    wait_until("all zones are known", || {
        printed(&cluster, &["status"]).contains("zones  a: 1, 2; b: 3, 4")
    });
    for group in ["2", "3"] {
        shard(&cluster, &["join", group, "--nodes", "1,2"]);
    }
    let endpoints = cluster.endpoints();
    let plan = ["shard", "plan", "--endpoint", &endpoints, "balance", "--nodes"];
    let plan = String::from_utf8(run(&plan).stdout).unwrap();
    assert_eq!(plan.matches(" from the nodes 1,2 to ").count(), 2, "{plan}");
    shard(&cluster, &["balance", "--nodes"]);
    let groups = nodes_of_groups(&cluster);
    let apart = |nodes: &[u64]| matches!(nodes, [1 | 2, 3 | 4]);
    assert!(groups.iter().all(|nodes| apart(nodes)), "{groups:?}");
    assert_ne!(groups[0][0], groups[1][0]);
    assert_ne!(groups[0][1], groups[1][1]);
    // A new group is placed on the least loaded nodes.
    shard(&cluster, &["join", "4", "--replicas", "2"]);
    assert!(apart(&nodes_of_groups(&cluster)[2]));
    let drained = printed(&cluster, &["shard", "drain", "4"]);
    assert!(drained.ends_with("node 4 can be removed: `kontiki member remove 4`\n"), "{drained}");
    let groups = nodes_of_groups(&cluster);
    assert!(groups.iter().all(|nodes| matches!(nodes[..], [1 | 2, 3])), "{groups:?}");
    let removed = printed(&cluster, &["member", "remove", "4"]);
    assert!(removed.starts_with("node 4 is no longer a member"), "{removed}");
}

/// Waits until the running nodes report `groups` quiesced groups, and each at least a third.
fn wait_for_quiescence(cluster: &Cluster, groups: u64) {
    wait_until("groups that quiesce", || {
        let running = (0..cluster.len()).filter(|at| cluster.runs(*at));
        let counts: Vec<u64> = running
            .map(|at| {
                let metrics = read_metrics(cluster.port(at, 2));
                let count =
                    metrics.lines().find_map(|it| it.strip_prefix("kontiki_groups_dozing "));
                count.map_or(0, |it| it.parse().unwrap())
            })
            .collect();
        counts.iter().sum::<u64>() == groups && counts.iter().all(|it| *it >= groups / 3)
    });
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn idle_groups_quiesce_and_elect_new_leaders_without_requests() {
    let directory = tempfile::tempdir().unwrap();
    // A group quiesces after four times this long.
    let mut cluster = Cluster::start_with(directory.path(), 3, &["--election-timeout=500ms"]);
    let urls: Vec<String> = (0..3).map(|at| cluster.resp_url(at)).collect();
    shard(&cluster, &["plan", "join", "2", "--count", "9"]);
    shard(&cluster, &["join", "2", "--count", "9"]);
    wait_for_quiescence(&cluster, 9);
    cluster.kill_node(1);
    wait_for_quiescence(&cluster, 9);
    for key in (0..50).map(|it| it.to_string()) {
        assert_eq!(ask(&urls, 0, &["KONTIKI.ONCE", &key, "INCR", &key]).await, 1);
    }
    cluster.start_node(1);
    cluster.wait_ready(1);
    wait_for_quiescence(&cluster, 9);
    assert_eq!(ask(&urls, 1, &["DBSIZE"]).await, 50);
    cluster.stop();
}

#[test]
fn nodes_restart_in_turn_and_no_request_fails() {
    let directory = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::start(directory.path(), 3);
    shard(&cluster, &["join", "2", "--count", "6"]);
    wait_for_quiescence(&cluster, 6);
    for at in 0..3 {
        let client = redis::Client::open(cluster.resp_url((at + 1) % 3)).unwrap();
        let mut connection = client.get_connection().unwrap();
        std::thread::scope(|scope| {
            let restart = scope.spawn(|| {
                cluster.interrupt_node(at);
                cluster.start_node(at);
                cluster.wait_ready(at);
            });
            for key in (0..).take_while(|_| !restart.is_finished()) {
                let set = redis::cmd("SET").arg(key).arg(1).exec(&mut connection);
                set.unwrap_or_else(|error| panic!("while node {} restarts: {error}", at + 1));
            }
        });
        // A restarted node refuses all votes for as long as an earlier promise could last.
        wait_for_quiescence(&cluster, 6);
    }
    cluster.stop();
}

#[test]
fn a_node_without_a_replica_knows_who_leads_the_group_and_who_follows_on_a_dead_one() {
    let directory = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::start(directory.path(), 4);
    shard(&cluster, &["join", "2", "--nodes", "2,3,4"]);
    let endpoint = cluster.grpc(0);
    let leader = || {
        let query = run(&["shard", "query", "--json", "--endpoint", &endpoint]).stdout;
        let query = serde_json::from_slice::<serde_json::Value>(&query).ok()?;
        query["groups"][1]["leader"].as_u64()
    };
    let never = run(&["shard", "query", "99", "--endpoint", &endpoint]).stderr;
    assert!(never.starts_with(b"error: configuration 99 does not exist"));
    wait_until("the planned leader", || leader() == Some(2));
    cluster.kill_node(1);
    wait_until("its successor", || matches!(leader(), Some(3 | 4)));
}
