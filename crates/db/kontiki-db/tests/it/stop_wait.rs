//! `--stop-wait`, under the signals that a `StatefulSet`'s rolling update and its deletion send.

use std::fs;

use testkit::{DEADLINE, Process, eventually};

use crate::cluster::{Cluster, connect};

fn start(size: u16) -> Cluster {
    let mut cluster = Cluster::stopped(size, "--stop-wait 1h", Vec::new());
    cluster.has_log_files = true;
    (0..size.into()).for_each(|at| cluster.restart(at));
    cluster.leader();
    cluster
}

fn node(cluster: &mut Cluster, at: usize) -> &mut Process {
    cluster.nodes[at].as_mut().unwrap()
}

/// Kills a node, and waits until the first and the last know that a group lacks a replica.
fn kill(cluster: &mut Cluster, at: usize) {
    cluster.nodes[at] = None;
    for observer in [0, cluster.nodes.len() - 1] {
        eventually("a missing replica", || {
            cluster.metric(observer, "groups_under_replicated") >= Some(1.0)
        });
    }
}

/// Asks a node to stop, and returns once it has announced that it waits, and still serves.
fn ask_to_stop_in_vain(cluster: &mut Cluster, at: usize) {
    node(cluster, at).signal("-TERM");
    let log = cluster.dir.path().join(format!("log-{}", at + 1));
    eventually("the wait", || fs::read_to_string(&log).unwrap().contains("not stopping yet"));
    let port = cluster.port + 3 * u16::try_from(at).unwrap();
    let mut connection = connect(port, DEADLINE).unwrap();
    eventually("a write", || redis::cmd("SET").arg("key").arg(1).exec(&mut connection).is_ok());
}

fn ends(cluster: &mut Cluster, at: usize) {
    eventually("the stop", || node(cluster, at).has_ended());
    assert_eq!(node(cluster, at).wait(), Some(0));
}

#[test]
fn a_node_stops_only_once_the_one_that_is_down_has_returned() {
    let mut cluster = start(3);
    cluster.run("status --wait 60s").unwrap();
    kill(&mut cluster, 1);
    ask_to_stop_in_vain(&mut cluster, 2);
    cluster.restart(1);
    ends(&mut cluster, 2);
    assert_eq!(cluster.ask::<i32>("GET key"), 1);
}

#[test]
fn a_data_group_holds_back_a_node_that_the_home_group_could_spare() {
    let mut cluster = start(5);
    cluster.run("shard join 2 --nodes 1,2,5 --timeout 60").unwrap();
    cluster.run("status --wait 60s").unwrap();
    kill(&mut cluster, 1);
    ask_to_stop_in_vain(&mut cluster, 4);
    // A node outside that group is not held back.
    node(&mut cluster, 3).signal("-TERM");
    ends(&mut cluster, 3);
    assert!(!node(&mut cluster, 4).has_ended());
}

#[test]
fn nodes_that_are_all_asked_to_stop_do_not_wait_for_each_other() {
    let mut cluster = start(3);
    cluster.run("status --wait 60s").unwrap();
    node(&mut cluster, 1).signal("-TERM");
    ends(&mut cluster, 1);
    kill(&mut cluster, 1);
    ask_to_stop_in_vain(&mut cluster, 2);
    node(&mut cluster, 0).signal("-TERM");
    ends(&mut cluster, 0);
    ends(&mut cluster, 2);
}
