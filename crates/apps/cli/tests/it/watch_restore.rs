//! A watch across a real backup and restore: it ends with an error, and never skips changes.

use std::fs;
use std::path::Path;

use rustix::process::Signal;

use crate::cluster::{Cluster, Process, run};
use crate::shards::shard;

fn succeed(cluster: &Cluster, words: &[&str]) {
    let output = run(&[words, &["--endpoint", &cluster.endpoints()]].concat());
    assert!(output.status.success(), "{words:?}: {output:?}");
}

/// Writes `count` keys, each in its own revision.
fn write(cluster: &Cluster, prefix: &str, count: usize) {
    let client = redis::Client::open(cluster.resp_url(0)).unwrap();
    let mut connection = client.get_connection().unwrap();
    for number in 0..count {
        let mut set = redis::cmd("SET");
        let set = set.arg(format!("{prefix}{number}")).arg("x");
        set.exec(&mut connection).unwrap();
    }
}

fn watch(cluster: &Cluster, log: &Path, start: &[&str]) -> Process {
    let endpoints = cluster.endpoints();
    let words = ["watch", "--json", "--timeout=60", "--endpoint", &endpoints];
    let args = words.iter().chain(start).map(|word| (*word).to_owned());
    Process::start(&args.collect::<Vec<_>>(), log)
}

fn next_change(watch: &mut Process) -> serde_json::Value {
    serde_json::from_str(&watch.next_line().unwrap()).unwrap()
}

/// The watch must print no further change, and fail with a hint.
fn assert_fails(mut watch: Process, log: &Path, reason: &str) {
    assert_eq!(watch.next_line(), None);
    assert_eq!(watch.wait(), Some(2));
    let error = fs::read_to_string(log).unwrap();
    assert!(error.contains(reason), "{error}");
    assert!(error.contains("`kontiki list`"), "{error}");
}

/// The restored cluster has the old one's name and address, and has passed the watch's revision.
fn assert_replacement_is_detected(is_sharded: bool) {
    const KEYS: usize = 12;
    let directory = tempfile::tempdir().unwrap();
    let path = |name: &str| directory.path().join(name);
    let backup = path("backup").display().to_string();
    let mut cluster = Cluster::start(directory.path(), 1);
    let add_group = |cluster: &Cluster| {
        if is_sharded {
            shard(cluster, &["join", "2", "--nodes", "1"]);
        }
    };
    add_group(&cluster);
    write(&cluster, "old-", KEYS);
    succeed(&cluster, &["backup", &backup]);
    let mut running = watch(&cluster, &path("running.log"), &["--from", "1"]);
    let changes: Vec<_> = (0..KEYS).map(|_| next_change(&mut running)).collect();
    let last = &changes[KEYS - 1];
    let from = (last["from"].as_str()).map_or_else(|| last["revision"].to_string(), str::to_owned);
    let saved = ["--from", &from, "--origin", last["origin"].as_str().unwrap()];
    let mut resumed = watch(&cluster, &path("resumed.log"), &saved);
    assert_eq!(next_change(&mut resumed)["origin"], last["origin"]);
    drop(resumed);

    running.signal(Signal::STOP);
    cluster.kill_node(0);
    fs::remove_dir_all(cluster.data_dir(0)).unwrap();
    cluster.start_node(0);
    cluster.wait_ready(0);
    add_group(&cluster);
    succeed(&cluster, &["restore", &backup]);
    write(&cluster, "new-", 8 * KEYS);
    running.signal(Signal::CONT);
    let late = watch(&cluster, &path("late.log"), &saved);
    assert_fails(running, &path("running.log"), "another cluster");
    assert_fails(late, &path("late.log"), "another cluster");
}

#[test]
fn a_watch_fails_when_a_restored_cluster_replaces_its_own() {
    assert_replacement_is_detected(false);
}

#[test]
fn a_watch_of_several_groups_fails_when_a_restored_cluster_replaces_its_own() {
    assert_replacement_is_detected(true);
}

/// A restore produces no changes, so the watch would miss all of its keys.
#[test]
fn a_watch_fails_when_a_backup_is_restored_under_it() {
    let directory = tempfile::tempdir().unwrap();
    let backup = directory.path().join("backup").display().to_string();
    let cluster = Cluster::start(directory.path(), 1);
    write(&cluster, "old-", 1);
    succeed(&cluster, &["backup", &backup]);
    succeed(&cluster, &["del", "old-0"]);
    let log = directory.path().join("watch.log");
    let mut running = watch(&cluster, &log, &["--from", "1"]);
    for kind in ["put", "delete"] {
        assert_eq!(next_change(&mut running)["type"], kind);
    }
    succeed(&cluster, &["restore", &backup]);
    write(&cluster, "new-", 1);
    assert_fails(running, &log, "revision");
}

#[test]
fn an_origin_needs_a_revision_and_must_be_hexadecimal() {
    for (start, hint) in [
        (&["--origin", "00"][..], "--from"),
        (&["--from", "1", "--origin", "0g"], "copy the field"),
        (&["--from", "1", "--origin", "000"], "copy the field"),
        (&["--from", "1", "--origin", ""], "copy the field"),
    ] {
        let output = run(&[&["watch"], start].concat());
        let error = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.code(), Some(2), "{start:?}: {error}");
        assert!(error.contains(hint), "{start:?}: {error}");
    }
}
