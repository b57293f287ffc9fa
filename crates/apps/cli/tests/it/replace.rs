//! Replacing a node that lost its data, and what operators see in the meantime.

use std::process::Output;

use crate::cluster::{Cluster, Process, free_ports, log_of, run, wait_until};
use crate::console::get;
use crate::line::read_metrics;
use crate::shards::shard;

const KEYS: [&str; 3] = ["a", "b", "c"];

fn command(cluster: &Cluster, args: &[&str]) -> Output {
    run(&[args, &["--endpoint", &cluster.endpoints(), "--timeout", "60"]].concat())
}

fn printed(cluster: &Cluster, args: &[&str]) -> String {
    let ran = command(cluster, args);
    assert!(ran.status.success(), "{args:?}: {ran:?}");
    String::from_utf8(ran.stdout).unwrap()
}

fn wait_for_status(cluster: &Cluster, is_wanted: impl Fn(&str) -> bool) -> Output {
    let mut last = None;
    wait_until("the status", || {
        let ran = last.insert(command(cluster, &["status"]));
        is_wanted(&String::from_utf8_lossy(&ran.stdout))
    });
    last.unwrap()
}

/// The reply of the first node to `GET /readyz`.
fn readyz(cluster: &Cluster) -> String {
    get(cluster.port(0, 2), "/readyz", "Host: localhost")
}

fn cluster_info(cluster: &Cluster) -> String {
    let mut client = redis::Client::open(cluster.resp_url(0)).unwrap();
    redis::cmd("CLUSTER").arg("INFO").query(&mut client).unwrap()
}

fn sharded(directory: &std::path::Path, nodes: &str) -> Cluster {
    let cluster = Cluster::start(directory, 3);
    shard(&cluster, &["join", "2", "--nodes", nodes, "--count", "2"]);
    for key in KEYS {
        printed(&cluster, &["put", key, key]);
    }
    cluster
}

#[test]
fn one_command_replaces_a_wiped_node_and_restores_every_replica() {
    let directory = tempfile::tempdir().unwrap();
    let mut cluster = sharded(directory.path(), "1,2,3");
    cluster.kill_node(2);
    std::fs::remove_dir_all(cluster.data_dir(2)).unwrap();
    cluster.start_node(2);
    wait_for_status(&cluster, |status| {
        status.contains("node 3 has lost its data: run `kontiki member replace 3`")
            && status.contains("under-replicated (2 of 3 replicas): groups 1, 2, 3")
    });
    let replaced = printed(&cluster, &["member", "replace", "3"]);
    assert!(replaced.starts_with("node 3 is replaced"), "{replaced}");
    wait_for_status(&cluster, |status| !status.contains("under-replicated"));
    // Every group now needs the new node for its majority.
    cluster.kill_node(0);
    for key in KEYS {
        assert_eq!(printed(&cluster, &["get", key]).trim_end(), key);
        printed(&cluster, &["put", key, "new"]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_starts_from_an_earlier_copy_is_refused_until_it_is_replaced() {
    let directory = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::start(directory.path(), 3);
    printed(&cluster, &["put", "before", "the copy"]);
    cluster.settle().await;
    let at = (cluster.leader().await.unwrap() + 1) % 3;
    let (id, data, copy) = (at + 1, cluster.data_dir(at), directory.path().join("copy"));
    cluster.kill_node(at);
    let copied = std::process::Command::new("cp").arg("-a").arg(&data).arg(&copy).status();
    assert!(copied.unwrap().success());
    cluster.start_node(at);
    // With the other follower down, a write needs this node's acknowledgement.
    let other = (at + 1) % 3;
    cluster.settle().await;
    cluster.kill_node(other);
    printed(&cluster, &["put", "after", "the copy"]);
    cluster.start_node(other);
    cluster.settle().await;

    cluster.kill_node(at);
    std::fs::remove_dir_all(&data).unwrap();
    std::fs::rename(&copy, &data).unwrap();
    cluster.start_node(at);
    let advice = format!("node {id} has lost its data: run `kontiki member replace {id}`");
    wait_for_status(&cluster, |status| status.contains(&advice));
    for node in 0..3 {
        wait_until("every node has logged the fence", || {
            log_of(directory.path(), node).contains("it lacks writes that it acknowledged")
        });
    }
    wait_until("the node is not ready", || {
        get(cluster.port(at, 2), "/readyz", "Host: localhost").contains(" 503 ")
    });

    cluster.kill_node(at);
    std::fs::rename(&data, &copy).unwrap();
    cluster.start_node(at);
    printed(&cluster, &["member", "replace", &id.to_string()]);
    cluster.kill_node(other);
    printed(&cluster, &["put", "the new node", "votes"]);
    assert_eq!(printed(&cluster, &["get", "after"]).trim_end(), "the copy");
}

#[test]
fn a_replacement_that_would_leave_no_live_majority_changes_nothing() {
    let directory = tempfile::tempdir().unwrap();
    let mut cluster = sharded(directory.path(), "1,2,3");
    cluster.kill_node(2);
    wait_for_status(&cluster, |status| {
        status.contains("under-replicated (2 of 3 replicas): groups 1, 2, 3")
    });
    let refused = command(&cluster, &["member", "replace", "2"]);
    let errors = String::from_utf8_lossy(&refused.stderr);
    assert!(errors.contains("node 3 is down: start it"), "{errors}");
    for key in KEYS {
        printed(&cluster, &["put", key, "new"]);
    }
}

#[test]
fn a_node_that_still_runs_is_not_replaced_by_one_elsewhere() {
    let directory = tempfile::tempdir().unwrap();
    let cluster = Cluster::start(directory.path(), 3);
    let elsewhere = format!("127.0.0.1:{}", free_ports(1));
    let refused = command(&cluster, &["member", "replace", "3", &elsewhere]);
    let errors = String::from_utf8_lossy(&refused.stderr);
    assert!(errors.contains("node 3 is still running at"), "{errors}");

    let (_, address) = errors.split_once("running at ").unwrap();
    let address = address.split_whitespace().next().unwrap();
    let refused = command(&cluster, &["member", "replace", "2", address]);
    let errors = String::from_utf8_lossy(&refused.stderr);
    assert!(errors.contains("node 3 is running at"), "{errors}");
}

#[test]
fn a_member_that_missed_a_replacement_follows_the_replaced_node() {
    let directory = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::start(directory.path(), 5);
    for at in 0..5 {
        wait_until("every node knows its peers", || {
            let known = std::fs::read_to_string(cluster.data_dir(at).join("STORES"));
            known.is_ok_and(|it| it.lines().count() == 5)
        });
    }
    cluster.kill_node(1);
    cluster.kill_node(4);
    std::fs::remove_dir_all(cluster.data_dir(4)).unwrap();
    cluster.start_node(4);
    printed(&cluster, &["member", "replace", "5"]);
    wait_until("node 5 leads", || {
        let ran = command(&cluster, &["member", "transfer", "5"]);
        ran.status.success()
    });
    printed(&cluster, &["put", "key", "new"]);
    cluster.start_node(1);
    wait_until("node 2 catches up", || {
        let ran = run(&["get", "key", "--stale", "--endpoint", &cluster.grpc(1)]);
        ran.stdout.starts_with(b"new")
    });
}

#[test]
fn a_wiped_majority_does_not_form_an_empty_cluster() {
    let directory = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::start(directory.path(), 3);
    printed(&cluster, &["put", "a", "old"]);
    // The survivor can only refuse the directories that it has met.
    wait_until("node 3 knows its peers", || {
        let known = std::fs::read_to_string(cluster.data_dir(2).join("STORES"));
        known.is_ok_and(|it| it.lines().count() == 3)
    });
    for node in [0, 1] {
        cluster.kill_node(node);
        std::fs::remove_dir_all(cluster.data_dir(node)).unwrap();
    }
    for node in [0, 1] {
        cluster.start_node(node);
    }
    // A short timeout, because `status` waits for a survivor that still believes that it leads.
    wait_until("both abstain", || {
        let ran = run(&["status", "--endpoint", &cluster.endpoints(), "--timeout", "2"]);
        let status = String::from_utf8_lossy(&ran.stdout);
        let abstains = |id| format!("node {id} does not vote, because node 3 has recorded");
        status.contains(&abstains(1)) && status.contains(&abstains(2))
    });
    // The write waits for a leader through several election timeouts.
    let endpoint = cluster.address(0, 1);
    let refused = run(&["put", "a", "new", "--endpoint", &endpoint, "--timeout", "5"]);
    assert!(!refused.status.success(), "{refused:?}");
    assert!(readyz(&cluster).contains(" 503 "));
}

#[test]
fn status_and_top_name_a_node_of_another_cluster_at_the_address_of_a_member() {
    let directory = tempfile::tempdir().unwrap();
    let mut ours = Cluster::start(&directory.path().join("ours"), 3);
    let mut theirs = Cluster::start(&directory.path().join("theirs"), 3);
    printed(&theirs, &["put", "a", "theirs"]);
    wait_until("their node 3 has data", || {
        run(&["get", "a", "--stale", "--endpoint", &theirs.grpc(2)]).status.success()
    });
    ours.kill_node(2);
    theirs.kill_node(2);
    wait_for_status(&ours, |it| it.contains("node 1 leads") || it.contains("node 2 leads"));
    let peers = format!("--peers=1={},2={},3={}", theirs.grpc(0), theirs.grpc(1), theirs.grpc(2));
    let data = format!("--data-dir={}", theirs.data_dir(2).display());
    let listen = format!("--grpc-listen={}", ours.grpc(2));
    let any = ["--resp-listen=127.0.0.1:0", "--http-listen=127.0.0.1:0"];
    let words = ["serve", "--node-id=3", &peers, &data, &listen, any[0], any[1]].map(str::to_owned);
    let mut moved = Process::start(&words, &directory.path().join("moved.log"));
    moved.wait_for_line("ready").unwrap();
    for endpoints in [ours.grpc(0), ours.endpoints()] {
        for name in ["status", "top"] {
            let ran = run(&[name, "--endpoint", &endpoints, "--timeout", "60"]);
            let text = String::from_utf8_lossy(&ran.stdout);
            assert!(text.contains("node 3 does not answer: node 3 of another cluster"), "{ran:?}");
            assert!(!text.contains(&theirs.grpc(0)) && ran.status.code() == Some(1), "{ran:?}");
        }
    }
}

#[test]
fn unavailable_groups_show_everywhere() {
    let directory = tempfile::tempdir().unwrap();
    let mut cluster = sharded(directory.path(), "1,3");
    wait_until("readiness", || readyz(&cluster).contains(" 200 "));
    assert!(cluster_info(&cluster).contains("cluster_state:ok"));
    cluster.kill_node(2);
    let line = "unavailable (1 of 2 replicas): groups 2, 3 with 10922 slots";
    let status = wait_for_status(&cluster, |status| status.contains(line));
    assert_eq!(status.status.code(), Some(1));
    wait_until("no readiness", || readyz(&cluster).contains("10922 slots are unavailable"));
    assert!(readyz(&cluster).contains(" 503 "));
    wait_until("partial readiness", || {
        get(cluster.port(0, 2), "/readyz?partly=1", "Host: localhost").contains(" 200 ")
    });
    let info = cluster_info(&cluster);
    assert!(info.contains("cluster_state:fail"), "{info}");
    assert!(info.contains("cluster_slots_fail:10922"), "{info}");
    assert!(info.contains("cluster_groups_under_replicated:1"), "{info}");
    let metrics = read_metrics(cluster.port(0, 2));
    assert!(metrics.contains("\nkontiki_groups_unavailable 2\n"), "{metrics}");
    let refused = command(&cluster, &["member", "replace", "3"]);
    let error = String::from_utf8_lossy(&refused.stderr);
    assert!(error.contains("group 2 has no majority"), "{error}");
}

#[test]
fn a_restarted_node_is_partly_ready_only_once_it_has_caught_up() {
    let directory = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::start(directory.path(), 3);
    cluster.kill_node(2);
    printed(&cluster, &["put", "first", "value"]);
    let mut client = redis::Client::open(cluster.resp_url(0)).unwrap();
    for number in 0..40 {
        let set = redis::Cmd::set(number, vec![b'x'; 1 << 20]);
        wait_until("a write", || set.exec(&mut client).is_ok());
    }
    printed(&cluster, &["put", "last", "value"]);
    cluster.start_node(2);
    cluster.wait_ready(2);
    wait_until("partial readiness", || {
        get(cluster.port(2, 2), "/readyz?partly=1", "Host: localhost").contains(" 200 ")
    });
    cluster.kill_node(0);
    cluster.kill_node(1);
    let ran = run(&["get", "last", "--stale", "--endpoint", &cluster.grpc(2)]);
    assert!(ran.stdout.starts_with(b"value"), "{ran:?}");
}

#[test]
fn up_is_ready_only_when_slots_have_settled() {
    let directory = tempfile::tempdir().unwrap();
    let port = free_ports(9);
    let args = crate::up::command(directory.path(), port, &["--groups", "3"]);
    let mut up = Process::start(&args, &directory.path().join("log"));
    up.wait_for_line("ready").unwrap();
    let endpoint = format!("127.0.0.1:{}", port + 3);
    let query = run(&["shard", "query", "--json", "--endpoint", &endpoint]);
    let query: serde_json::Value = serde_json::from_slice(&query.stdout).unwrap();
    assert_eq!(query["groups"].as_array().unwrap().len(), 3);
    assert_eq!(query["unsettled"], 0);
    up.signal(rustix::process::Signal::TERM);
    assert_eq!(up.wait(), Some(0));
}
