//! `kontiki recover` without directories: five nodes, of which two are lost with a group's majority.

use std::fs;
use std::process::Stdio;

use backup::archive::Timestamp;
use kv_core::hash_slot;
use rustix::process::{Pid, Signal, kill_process};
use testkit::{DEADLINE, Process, eventually};

use crate::cluster::{Cluster, connect};

const KEYS: usize = 300;

/// Group 2 is on these nodes, and has the upper half of the slots. Every key has its name as its
/// value, on all replicas.
fn sharded(flags: &str, nodes: &str) -> Cluster {
    let mut cluster = Cluster::stopped(5, flags, Vec::new());
    cluster.has_log_files = true;
    (0..5).for_each(|node| cluster.restart(node));
    cluster.leader();
    cluster.run(&format!("shard join 2 --nodes {nodes} --timeout 60")).unwrap();
    cluster.run("shard move 0-8191 1 --timeout 60").unwrap();
    cluster.run("shard move 8192-16383 2 --timeout 60").unwrap();
    let pairs = Vec::from_iter(keys().map(|key| format!("{key} {key}")));
    cluster.ask::<()>(&format!("MSET {}", pairs.join(" ")));
    cluster.run("verify --timeout 60").unwrap();
    cluster
}

fn keys() -> impl Iterator<Item = String> {
    (0..KEYS).map(|number| format!("key{number}"))
}

/// Keys of group 2.
fn upper_keys(prefix: &str) -> impl Iterator<Item = String> {
    let keys = (0..1_000).map(move |number| format!("{prefix}{number}"));
    keys.filter(|key| hash_slot(key.as_bytes()) >= 8_192)
}

#[track_caller]
fn assert_all_keys(cluster: &Cluster) {
    let keys = Vec::from_iter(keys());
    assert_eq!(cluster.ask::<Vec<String>>(&format!("MGET {}", keys.join(" "))), keys);
}

/// Kills nodes, and returns what a recovery would keep once the others have noticed that.
fn lose(cluster: &mut Cluster, ids: &[usize]) -> String {
    ids.iter().for_each(|id| cluster.nodes[id - 1] = None);
    let ids = Vec::from_iter(ids.iter().map(usize::to_string)).join(",");
    let mut report = Err(String::new());
    eventually("a dry run", || {
        report = cluster.run(&format!("recover --lost {ids} --dry-run"));
        report.is_ok()
    });
    report.unwrap()
}

/// A sharded cluster is restored to the last point before a time, so only a point has all writes.
fn next_restore_point(cluster: &Cluster) -> Timestamp {
    cluster.until_archived("archive", cluster.now());
    cluster.periods("archive", "restorable").last().unwrap().1
}

fn signal(cluster: &Cluster, id: usize, signal: Signal) {
    let pid = Pid::from_child(&cluster.nodes[id - 1].as_ref().unwrap().0);
    kill_process(pid, signal).unwrap();
}

#[test]
fn a_recovered_group_keeps_its_keys_and_its_archive_and_bans_the_lost_nodes() {
    let mut cluster = sharded("--archive archive --archive-interval 100ms", "3,4,5");
    let [expired, lasting, later] = ["a", "b", "c"].map(|it| upper_keys(it).next().unwrap());
    cluster.ask::<()>(&format!("SET {lasting} 1 EX 1000"));
    let before = next_restore_point(&cluster);
    cluster.ask::<()>(&format!("SET {expired} 1 PX 2000"));
    let written = cluster.now();
    cluster.run("verify --timeout 60").unwrap();
    cluster.refuses("recover --lost 4,5", "node 4 is running");
    cluster.refuses("recover --lost 9", "node 9 is not a member");

    let report = lose(&mut cluster, &[4, 5]);
    assert!(report.contains("group 2 (8,192 slots): node 3 has it up to revision"), "{report}");
    cluster.refuses("recover --lost 4", "node 5 has a replica of group 2, and does not answer");
    eventually("the end of the last lease", || {
        let mut pages = (0..3).map(|node| cluster.page(node, "/readyz").unwrap_or_default());
        pages.all(|page| page.contains("8192 slots are unavailable"))
    });
    cluster.refuses("member replace 4", "kontiki recover --lost");
    eventually("the deadline", || cluster.now().0 > written.0 + 2_000);
    let said = cluster.run("recover --lost 4,5").unwrap();
    assert!(said.contains("group 3 has the slots of group 2"), "{said}");
    assert_all_keys(&cluster);
    assert_eq!(cluster.ask::<i32>(&format!("EXISTS {expired}")), 0);
    assert!((700..=998).contains(&cluster.ask::<i32>(&format!("TTL {lasting}"))));
    assert!(cluster.run("recover --lost 4,5").unwrap().contains("no group needs a recovery"));

    // Together they would be a majority of the old group.
    for attempt in ["by the others", "by its directory"] {
        [3, 4].into_iter().for_each(|node| cluster.restart(node));
        for node in [3, 4] {
            assert_eq!(cluster.nodes[node].as_mut().unwrap().wait(), Some(2), "{attempt}");
            let log = fs::read_to_string(cluster.dir.path().join(format!("log-{}", node + 1)));
            assert!(log.unwrap().contains(&format!("has declared node {} lost", node + 1)));
        }
    }
    for id in [4, 5] {
        fs::remove_dir_all(cluster.dir.path().join(format!("data-{id}"))).unwrap();
        cluster.restart(id - 1);
        cluster.run(&format!("member replace {id} --timeout 60")).unwrap();
    }
    cluster.ask::<()>(&format!("SET {later} 1"));
    let after = next_restore_point(&cluster);
    (0..5).for_each(|node| cluster.restart(node));
    cluster.run("status --wait 60s").unwrap();
    cluster.run("verify --timeout 60").unwrap();
    for (time, count) in [(before, 0), (after, 1)] {
        cluster.rewind("archive", time);
        assert_all_keys(&cluster);
        assert_eq!(cluster.ask::<i32>(&format!("EXISTS {later}")), count);
    }
}

#[test]
fn an_interrupted_recovery_continues_from_the_most_advanced_survivor() {
    // Two replicas are not a majority of four.
    let mut cluster = sharded("", "2,3,4,5");
    cluster.nodes[2] = None;
    let recent = Vec::from_iter(upper_keys("recent").take(20));
    recent.iter().for_each(|key| cluster.ask::<()>(&format!("SET {key} 1")));
    [3, 4].into_iter().for_each(|node| cluster.nodes[node] = None);
    // Node 3 could catch up with node 2 if that still led. Neither has applied its log now.
    cluster.restart(1);
    cluster.restart(2);
    let report = lose(&mut cluster, &[4, 5]);
    assert!(report.contains("node 2 has it") && !report.contains("no surviving"), "{report}");

    let mut command = cluster.command("recover --lost 4,5");
    command.env("KONTIKI_ENDPOINT", format!("127.0.0.1:{}", cluster.port + 1));
    let running = Process(command.stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap());
    let group = cluster.dir.path().join("data-2/groups/2");
    eventually("node 2 stops its replica", || {
        !group.join("GROUP").exists() || group.join("STOPPED").exists()
    });
    drop(running);
    (0..3).for_each(|node| cluster.restart(node));
    eventually("the same command", || cluster.run("recover --lost 4,5").is_ok());
    assert_all_keys(&cluster);
    assert_eq!(cluster.ask::<usize>(&format!("EXISTS {}", recent.join(" "))), recent.len());
    cluster.run("verify --group 3 --timeout 60").unwrap();
    eventually("the old replica is deleted", || !group.join("engine").exists());
}

#[test]
fn slots_that_no_survivor_has_are_emptied_only_by_force() {
    let mut cluster = sharded("", "4,5");
    let report = lose(&mut cluster, &[4, 5]);
    assert!(
        report.contains("The keys of the slots 8192-16383 are on no surviving node"),
        "{report}"
    );
    cluster.refuses("recover --lost 4,5", "--force");

    // The refusal has changed nothing.
    [3, 4].into_iter().for_each(|node| cluster.restart(node));
    assert_all_keys(&cluster);
    [4, 5].into_iter().for_each(|id| signal(&cluster, id, Signal::STOP));
    eventually("they count as down", || cluster.run("recover --lost 4,5 --dry-run").is_ok());
    let said = cluster.run("recover --lost 4,5 --force").unwrap();
    assert!(said.contains("the slots 8192-16383 have lost their keys"), "{said}");
    let lower = keys().filter(|key| hash_slot(key.as_bytes()) < 8_192).count();
    assert_eq!(cluster.ask::<usize>("DBSIZE"), lower);
    cluster.ask::<()>(&format!("SET {} 1", upper_keys("new").next().unwrap()));

    // They were only frozen, and still are a whole group.
    for id in [4, 5] {
        signal(&cluster, id, Signal::CONT);
        assert_eq!(cluster.nodes[id - 1].as_mut().unwrap().wait(), Some(2));
        assert!(connect(cluster.port + 3 * u16::try_from(id - 1).unwrap(), DEADLINE).is_err());
    }
}

#[test]
fn a_cluster_without_a_leader_is_sent_to_the_recovery_from_directories() {
    let mut cluster = Cluster::start(3, "", Vec::new());
    [1, 2].into_iter().for_each(|node| cluster.nodes[node] = None);
    eventually("the refusal", || {
        let refusal = cluster.run("recover --lost 2,3 --timeout 1").unwrap_err();
        refusal.contains("the cluster has no leader") && refusal.contains("survivors' directories")
    });
}
