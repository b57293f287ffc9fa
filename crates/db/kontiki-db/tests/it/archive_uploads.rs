//! The groups' own nodes upload the archive: who sends the bytes, and what happens if they cannot.

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, mpsc};
use std::{fs, thread};

use stdx::Prng;
use testkit::{DEADLINE, eventually};

use crate::cluster::{Cluster, Environment, connect};
use crate::stores::{Latency, Request, Store};

const URL: &str = "s3://data/archive";
const MIB: usize = 1 << 20;

/// The key and the slot of each node's own group, and the size of the key's value. The largest
/// value is streamed, and not sent with one request.
const KEYS: [(&str, u16, usize); 3] =
    [("a", 15_495, MIB), ("b", 3_300, 2 * MIB), ("c", 7_365, 5 * MIB)];

/// A request that writes an object.
#[derive(Clone, Debug)]
struct Put {
    node: usize,
    path: String,
    bytes: usize,
}

impl Put {
    fn of(request: &Request) -> Option<Self> {
        let number = |name: &str| request.headers.get(name)?.parse().ok();
        let (node, bytes) = (number("x-amz-security-token")?, number("content-length")?);
        (request.method == "PUT").then(|| Self { node, path: request.path.clone(), bytes })
    }
}

/// A store that records the nodes' writes. `before` sees each of them first.
fn recording_store(
    before: impl Fn(&Put, &mut Request) + Send + Sync + 'static,
) -> (Store, Arc<Mutex<Vec<Put>>>) {
    let puts = Arc::new(Mutex::new(Vec::new()));
    let seen = Arc::clone(&puts);
    let store = Store::start_with(Latency::None, move |request| {
        if let Some(put) = Put::of(request) {
            before(&put, request);
            seen.lock().unwrap().push(put);
        }
        true
    });
    (store, puts)
}

/// Three nodes, each with the only replica of one group. Group 1 has no slots.
fn one_group_on_each_node(flags: &str, environment: Environment) -> Cluster {
    let cluster = Cluster::start(3, &format!("{flags} --archive-interval 200ms"), environment);
    let change = |words: String| cluster.run(&format!("shard {words} --timeout 60")).unwrap();
    (1..=3).for_each(|node| drop(change(format!("join {} --nodes {node}", node + 1))));
    change("leave 1".to_owned());
    (2..).zip(KEYS).for_each(|(group, (_, slot, _))| drop(change(format!("move {slot} {group}"))));
    cluster
}

/// Bytes that do not compress.
fn noise(bytes: usize) -> Vec<u8> {
    let mut value = vec![0; bytes];
    Prng::from_seed(bytes as u64).fill(&mut value);
    value
}

fn set(cluster: &Cluster, key: &str, bytes: usize) {
    let mut connection = connect(cluster.port, DEADLINE).unwrap();
    redis::cmd("SET").arg(key).arg(noise(bytes)).exec(&mut connection).unwrap();
}

fn set_keys(cluster: &Cluster) {
    KEYS.iter().for_each(|(key, _, bytes)| set(cluster, key, *bytes));
}

/// Takes a full backup into the archive, and returns the arguments that restore it.
fn full_backup(cluster: &Cluster) -> String {
    let output = cluster.run("backup --to-archive").unwrap();
    output.lines().find_map(|it| it.strip_prefix("kontiki ")).unwrap().to_owned()
}

/// Waits until all writes are archived, and returns the arguments that restore them.
fn latest(cluster: &Cluster, location: &str) -> String {
    cluster.until_archived(location, cluster.now());
    let (_, time) = cluster.periods(location, "restorable").pop().unwrap();
    format!("restore {location} --to {time}")
}

#[track_caller]
fn restores(cluster: &Cluster, line: &str, keys: &[(&str, u16, usize)]) {
    cluster.ask::<()>("FLUSHALL");
    cluster.run(line).unwrap();
    for (key, _, bytes) in keys {
        assert!(cluster.ask::<Vec<u8>>(&format!("GET {key}")) == noise(*bytes), "{line}: {key}");
    }
}

/// All files under a directory that have this extension, in order.
fn files(dir: &Path, extension: &str) -> Vec<PathBuf> {
    let paths = fs::read_dir(dir).into_iter().flatten().map(|it| it.unwrap().path());
    let all = paths.flat_map(|it| if it.is_dir() { files(&it, extension) } else { vec![it] });
    let mut found = Vec::from_iter(all.filter(|it| it.extension() == Some(extension.as_ref())));
    found.sort();
    found
}

#[test]
fn each_node_uploads_the_log_and_the_snapshot_of_its_own_group() {
    let (store, puts) = recording_store(|_, _| ());
    let cluster = one_group_on_each_node(&format!("--archive {URL}"), store.environment());
    full_backup(&cluster);
    let take_puts = || std::mem::take(&mut *puts.lock().unwrap());
    let each_node_sent_its_value = |puts: Vec<Put>| {
        for (node, (_, _, bytes)) in (1..).zip(KEYS) {
            let sent: usize = puts.iter().filter(|it| it.node == node).map(|it| it.bytes).sum();
            assert!((bytes..bytes + MIB / 2).contains(&sent), "node {node}: {puts:#?}");
        }
    };
    take_puts();
    set_keys(&cluster);
    let from_log = latest(&cluster, URL);
    each_node_sent_its_value(take_puts());
    let restore = full_backup(&cluster);
    each_node_sent_its_value(take_puts());

    // Idle groups and small writes need no file besides that of the point.
    cluster.ask::<()>("MSET {a}small 1 {b}small 2 {c}small 3");
    let with_small = latest(&cluster, URL);
    cluster.until_archived(URL, cluster.now());
    let puts = take_puts();
    assert!(puts.iter().all(|it| !it.path.ends_with(".segment")), "{puts:#?}");

    cluster.run(&format!("backup list {URL} --verify")).unwrap();
    [from_log, restore, with_small].iter().for_each(|line| restores(&cluster, line, &KEYS));
    assert_eq!(cluster.ask::<Vec<i32>>("MGET {a}small {b}small {c}small"), [1, 2, 3]);
}

#[test]
fn another_replica_replaces_a_killed_uploader_whose_late_write_changes_nothing() {
    let (blocked, uploaders) = mpsc::sync_channel(1);
    let (release, released) = mpsc::sync_channel::<()>(0);
    let (is_armed, released) = (Arc::new(AtomicBool::new(false)), Mutex::new(released));
    let seen = Arc::clone(&is_armed);
    let (store, puts) = recording_store(move |put, _| {
        if put.bytes >= MIB && seen.swap(false, Ordering::SeqCst) {
            blocked.send(put.node).unwrap();
            released.lock().unwrap().recv().unwrap();
        }
    });
    let flags = format!("--archive {URL} --archive-interval 200ms");
    let mut cluster = Cluster::start(4, &flags, store.environment());
    cluster.run("shard join 2 --nodes 2,3,4 --timeout 60").unwrap();
    cluster.run("shard leave 1 --timeout 60").unwrap();
    full_backup(&cluster);
    let large = || {
        let puts = puts.lock().unwrap();
        Vec::from_iter(puts.iter().filter(|it| it.bytes >= MIB).map(|it| it.node))
    };

    // First the upload of the log, and then that of a snapshot.
    let mut lines = Vec::new();
    for is_log in [true, false] {
        puts.lock().unwrap().clear();
        is_armed.store(true, Ordering::SeqCst);
        if is_log {
            set(&cluster, "a", MIB);
        }
        let mut nodes = std::mem::take(&mut cluster.nodes);
        cluster.nodes = nodes.iter().map(|_| None).collect();
        let killed = thread::scope(|scope| {
            let backup = (!is_log).then(|| scope.spawn(|| full_backup(&cluster)));
            let killed = uploaders.recv_timeout(DEADLINE).unwrap();
            nodes[killed - 1] = None;
            lines.extend(backup.map(|it| it.join().unwrap()));
            killed
        });
        cluster.nodes = nodes;
        lines.push(latest(&cluster, URL));
        // Node 1 has no replica, so it could only have relayed the bytes.
        let others = large();
        assert!(!others.is_empty() && !others.contains(&1) && killed != 1, "{killed} {others:?}");
        release.send(()).unwrap();
        eventually("the late write", || large().contains(&killed));
        cluster.restart(killed - 1);
        cluster.run("status --wait 60s").unwrap();
    }
    cluster.run(&format!("backup list {URL} --verify")).unwrap();
    lines.iter().for_each(|line| restores(&cluster, line, &KEYS[..1]));
}

#[test]
fn idle_groups_quiesce_while_they_are_archived_and_lose_no_write_to_a_frozen_leader() {
    let cluster = Cluster::start(3, "--archive archive --archive-interval 200ms", Vec::new());
    cluster.run("shard join 2 --count 4 --timeout 60").unwrap();
    let quiesced = |node| cluster.metric(node, "groups_dozing").unwrap_or(0.0);
    let until_quiesced = || eventually("quiescence", || (0..3).map(quiesced).sum::<f64>() >= 4.0);
    until_quiesced();
    latest(&cluster, "archive");
    // It still believes that it leads its groups when it continues.
    let frozen = (1..3).find(|node| quiesced(*node) > 0.0).unwrap();
    cluster.nodes[frozen].as_ref().unwrap().signal("-STOP");
    let keys = "a b c d e f g h i j k l";
    keys.split(' ').for_each(|key| cluster.ask::<()>(&format!("SET {key} 1")));
    cluster.nodes[frozen].as_ref().unwrap().signal("-CONT");
    let restore = latest(&cluster, "archive");
    until_quiesced();
    restores(&cluster, &restore, &[]);
    assert_eq!(cluster.ask::<usize>(&format!("EXISTS {keys}")), 12);
}

#[test]
fn the_leader_uploads_for_nodes_that_may_not_write_to_the_store() {
    let writer = Arc::new(Mutex::new(None));
    let seen = Arc::clone(&writer);
    let (store, _) = recording_store(move |put, request| {
        let mut writer = seen.lock().unwrap();
        if !put.path.ends_with(".segment") {
            *writer = Some(put.node);
        } else if *writer != Some(put.node) {
            request.headers.remove("authorization");
        }
    });
    let cluster = one_group_on_each_node(&format!("--archive {URL}"), store.environment());
    set_keys(&cluster);
    let restore = full_backup(&cluster);
    cluster.run(&format!("backup list {URL} --verify")).unwrap();
    restores(&cluster, &restore, &KEYS);
}

#[test]
fn a_directory_that_is_not_shared_has_the_whole_archive_on_the_leader() {
    let cluster = one_group_on_each_node("--archive archive-{id}", Vec::new());
    full_backup(&cluster);
    set_keys(&cluster);
    let restore = full_backup(&cluster);
    cluster.run(&format!("backup list {} --verify", restore.split(' ').nth(1).unwrap())).unwrap();
    for dir in (1..=3).map(|id| cluster.dir.path().join(format!("archive-{id}"))) {
        let has_led = !files(&dir, "owner").is_empty();
        assert!(has_led || files(&dir, "segment").is_empty(), "{}", dir.display());
    }
    restores(&cluster, &restore, &KEYS);
}

#[test]
fn a_missing_segment_is_named_and_leads_to_a_full_backup() {
    let mut cluster = one_group_on_each_node("--archive archive", Vec::new());
    let root = cluster.dir.path().join("archive");
    full_backup(&cluster);
    set_keys(&cluster);
    // First a segment of a point, and then one of a full backup.
    for _ in 0..2 {
        cluster.until_archived("archive", cluster.now());
        cluster.nodes.fill_with(|| None);
        let mut segments = files(&root, "segment");
        let is_large = |it: &mut PathBuf| fs::metadata(it).unwrap().len() >= MIB as u64;
        let lost = segments.extract_if(.., is_large).last().unwrap();
        fs::remove_file(&lost).unwrap();
        let name = lost.file_name().unwrap().to_str().unwrap();
        cluster.refuses("restore archive --to latest --output copy", name);
        cluster.refuses("backup list archive --verify", ".segment");
        let listed = cluster.run("backup list archive").unwrap();
        let last = listed.lines().rfind(|it| !it.starts_with("warning:"));
        assert!(last.is_some_and(|it| it.starts_with("gap")), "{listed}");
        let fulls = files(&root, "full").len();
        (0..3).for_each(|node| cluster.restart(node));
        eventually("a full backup", || files(&root, "full").len() > fulls);
        cluster.until_archived("archive", cluster.now());
    }
    restores(&cluster, &latest(&cluster, "archive"), &KEYS);
}

#[test]
fn retention_deletes_segments_and_the_leftovers_of_failed_uploads() {
    let flags = "--archive archive --archive-retention 500ms";
    let mut cluster = one_group_on_each_node(flags, Vec::new());
    let root = cluster.dir.path().join("archive");
    set_keys(&cluster);
    full_backup(&cluster);
    let mut old = files(&root, "segment");
    let last = old.last().unwrap().clone();
    let other_hour = last.parent().unwrap().with_file_name("0000003600000");
    fs::create_dir(&other_hour).unwrap();
    for leftover in [
        last.with_extension("segment.part"),
        other_hour.join("0000003600000-0000000000000001.1.segment"),
    ] {
        fs::write(&leftover, "unfinished").unwrap();
        old.push(leftover);
    }
    let mut restore = String::new();
    eventually("a deletion", || {
        // The oldest point that is kept then has segments too.
        set_keys(&cluster);
        restore = full_backup(&cluster);
        old.iter().all(|it| !it.exists())
    });
    restores(&cluster, &restore, &KEYS);
    cluster.nodes.fill_with(|| None);
    cluster.run("backup list archive --verify").unwrap();
}

#[test]
fn a_full_backup_on_request_does_not_wait_for_the_interval_and_names_its_failure() {
    let mut cluster = Cluster::start(1, "", Vec::new());
    cluster.refuses("backup --to-archive", "runs without --archive");
    cluster.refuses("backup s3://data/elsewhere --to-archive", "cannot be used with");
    fs::write(cluster.dir.path().join("file"), "").unwrap();
    cluster.flags = "--archive file".to_owned();
    cluster.restart(0);
    cluster.leader();
    cluster.refuses("backup --to-archive", "cannot archive to file");
    cluster.flags = "--archive archive --archive-interval 1h".to_owned();
    cluster.restart(0);
    cluster.leader();
    full_backup(&cluster);
    set_keys(&cluster);
    restores(&cluster, &full_backup(&cluster), &KEYS);
    assert_eq!(files(cluster.dir.path(), "segment"), Vec::<PathBuf>::new());
}
