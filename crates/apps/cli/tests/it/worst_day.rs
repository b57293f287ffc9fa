//! Recovery from damaged files and lost majorities: surviving data is used, and losses are
//! reported.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};

use kv::client::{Client, Consistency, Expiry, Listing};
use kv_core::{SlotSet, hash_slot};

use crate::cluster::{Cluster, Process, client_of, free_ports, log_of, run, wait_until};
use crate::shards::shard;

/// Runs a command without a cluster, and returns its standard output and error.
fn kontiki(words: &[&str], code: i32) -> (String, String) {
    let output = run(words);
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    let (out, errors) = (text(&output.stdout), text(&output.stderr));
    assert_eq!(output.status.code(), Some(code), "{words:?}: {out}{errors}");
    (out, errors)
}

async fn fill(client: &Client, range: std::ops::Range<u32>) {
    for number in range {
        let value = format!("{number} {}", "x".repeat(10_000));
        let put = client.put(format!("key:{number}"), value, Expiry::Never);
        put.await.committed().unwrap();
    }
}

async fn all(client: &Client) -> BTreeMap<Vec<u8>, (Vec<u8>, u64)> {
    let mut found = BTreeMap::new();
    let mut listing = Listing::default();
    loop {
        let page = client.list(&listing).await.unwrap();
        for (key, value) in page.entries {
            let value = value.unwrap();
            found.insert(key.to_vec(), (value.value.to_vec(), value.version));
        }
        listing.after = page.next;
        if listing.after.is_none() {
            return found;
        }
    }
}

/// The largest file below a directory whose name matches `wanted`.
fn largest(dir: &Path, wanted: &dyn Fn(&str) -> bool) -> PathBuf {
    let mut found = Vec::new();
    let mut dirs = vec![dir.to_path_buf()];
    while let Some(dir) = dirs.pop() {
        for entry in fs::read_dir(dir).unwrap() {
            let entry = entry.unwrap();
            let path = entry.path();
            if path.is_dir() {
                dirs.push(path);
            } else if wanted(&path.to_string_lossy()) {
                found.push((entry.metadata().unwrap().len(), path));
            }
        }
    }
    found.into_iter().max().expect("there is one").1
}

fn flip(file: &Path, at: usize) {
    let mut bytes = fs::read(file).unwrap();
    bytes[at] ^= 0x10;
    fs::write(file, bytes).unwrap();
}

fn text(path: &Path) -> &str {
    path.to_str().unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_survivor_becomes_a_cluster_of_its_own() {
    let directory = tempfile::tempdir().unwrap();
    let mut old = Cluster::start(&directory.path().join("old"), 3);
    fill(&client_of((0..3).map(|at| old.grpc(at))), 0..50).await;
    old.settle().await;
    let expected = all(&client_of([old.grpc(0)])).await;
    let (one, two) = (old.data_dir(0), old.data_dir(1));
    let new = directory.path().join("new");
    let into = new.join("node-1");
    fs::create_dir(&new).unwrap();

    let (_, errors) = kontiki(&["recover", text(&one), "--into", text(&into)], 2);
    assert!(errors.contains("in use by another process"), "{errors}");
    for at in 0..3 {
        old.kill_node(at);
    }
    let both = ["recover", text(&one), text(&two), "--into", text(&into)];
    let (_, errors) = kontiki(&both, 2);
    assert!(errors.contains("2 of 3 nodes are here"), "{errors}");
    assert!(errors.contains("nothing is lost"), "{errors}");
    let (_, errors) = kontiki(&["recover", text(&one), "--into", text(&into)], 2);
    assert!(errors.contains("no directory is named for these members: 2,3"), "{errors}");
    let (_, errors) = kontiki(&["recover", text(&one), "--lost=2,3", "--into", text(&two)], 2);
    assert!(errors.contains("exists and is not empty"), "{errors}");
    let (_, errors) = kontiki(&["recover", text(&new), "--into", text(&into)], 2);
    assert!(errors.contains("holds no node's data"), "{errors}");
    assert!(!into.exists());

    // The target is a link to an empty directory elsewhere.
    let disk = directory.path().join("disk");
    fs::create_dir(&disk).unwrap();
    std::os::unix::fs::symlink(&disk, &into).unwrap();
    let (out, errors) = kontiki(&["recover", text(&one), "--lost=2,3", "--into", text(&into)], 0);
    assert!(disk.join("engine").exists());
    assert!(errors.contains("WARNING: WRITES MAY BE MISSING"), "{errors}");
    assert!(errors.contains("the other nodes (2, 3)"), "{errors}");
    assert!(out.contains(&format!("--node-id 1 --data-dir {}", text(&into))), "{out}");
    assert_eq!(fs::read_dir(&new).unwrap().count(), 1, "nothing else is left");

    let cluster = Cluster::start(&new, 1);
    let client = client_of([cluster.grpc(0)]);
    assert!(all(&client).await == expected, "not what the survivor had");
    fill(&client, 50..60).await;
    cluster.stop();
}

#[tokio::test(flavor = "multi_thread")]
async fn every_survivor_is_read_or_declared_lost_and_no_directory_is_emptied() {
    let directory = tempfile::tempdir().unwrap();
    let mut old = Cluster::start(directory.path(), 5);
    let client = client_of((1..5).map(|at| old.grpc(at)));
    fill(&client, 0..5).await;
    old.settle().await;
    old.kill_node(0);
    fill(&client, 5..10).await;
    let mut statuses = client.status_of_all().await.into_iter();
    let leader = statuses.find_map(|it| it.1.ok().filter(|it| it.leader == it.node_id)).unwrap();
    (1..5).for_each(|at| old.kill_node(at));
    let (lagging, ahead) =
        (old.data_dir(0), old.data_dir(usize::try_from(leader.node_id).unwrap() - 1));
    let lost = (2..=5).filter(|it| *it != leader.node_id).map(|it| it.to_string());
    let flags = ["--in-place", "--move-aside", "--lost", &Vec::from_iter(lost).join(",")];

    let (_, errors) = kontiki(&[&["recover", text(&lagging)], &flags[..]].concat(), 2);
    assert!(errors.contains(&format!("members: {}; nothing was", leader.node_id)), "{errors}");
    let (_, errors) =
        kontiki(&[&["recover", text(&lagging), text(&ahead)], &flags[..]].concat(), 0);
    assert!(errors.contains(": 10 keys as of"), "{errors}");
    for dir in [&lagging, &ahead] {
        assert!(dir.with_extension("before-recovery").join("IDENTITY").is_file());
    }
    assert!(!ahead.exists());
}

/// Each group is recovered from a node that has it, and all are merged into one group.
#[tokio::test(flavor = "multi_thread")]
async fn what_is_left_of_several_groups_becomes_one() {
    let directory = tempfile::tempdir().unwrap();
    let mut old = Cluster::start(&directory.path().join("old"), 3);
    fill(&client_of((0..3).map(|at| old.grpc(at))), 0..50).await;
    shard(&old, &["join", "2", "--nodes", "1,2,3"]);
    shard(&old, &["join", "3", "--nodes", "1"]);
    fill(&client_of((0..3).map(|at| old.grpc(at))), 40..90).await;
    old.settle().await;
    let expected = all(&client_of([old.grpc(0)])).await;
    for at in 0..3 {
        old.kill_node(at);
    }
    let new = directory.path().join("new");
    let into = new.join("node-1");
    fs::create_dir(&new).unwrap();
    let (one, two) = (old.data_dir(0), old.data_dir(1));
    let (_, errors) = kontiki(&["recover", text(&two), "--lost=1,3", "--into", text(&into)], 2);
    assert!(errors.contains("are in none of these directories"), "{errors}");
    assert!(errors.contains("hint: name the directories of more"), "{errors}");
    assert!(!into.exists());
    let (_, errors) = kontiki(&["recover", text(&one), "--lost=2,3", "--into", text(&into)], 0);
    assert!(errors.contains("WARNING: WRITES MAY BE MISSING"), "{errors}");
    assert_eq!(fs::read_dir(&new).unwrap().count(), 1);
    let cluster = Cluster::start(&new, 1);
    let client = client_of([cluster.grpc(0)]);
    assert!(all(&client).await == expected, "not what the groups had");
    fill(&client, 90..95).await;
    cluster.stop();
}

/// Writes the same number to two keys atomically, in slots of any groups, until no node answers.
/// Returns each pair's last acknowledged number.
async fn write_pairs(url: String, pairs: u64) -> Vec<u64> {
    let mut written = vec![0; usize::try_from(pairs).unwrap()];
    let client = redis::Client::open(url).unwrap();
    let mut connection = client.get_multiplexed_async_connection().await.unwrap();
    for number in 1.. {
        let pair = number % pairs;
        let mut set = redis::cmd("MSET");
        for side in ["left", "right"] {
            set.arg(format!("{side}:{pair}")).arg(number);
        }
        if set.query_async::<()>(&mut connection).await.is_err() {
            break;
        }
        written[usize::try_from(pair).unwrap()] = number;
    }
    written
}

/// Starts the node that `recover` made, and reads everything.
async fn recovered(out: &str, into: &Path) -> (Process, Client, BTreeMap<Vec<u8>, Vec<u8>>) {
    let (_, node) = out.split_once("--node-id ").unwrap();
    let node = node.split(' ').next().unwrap();
    let port = free_ports(3);
    let mut words =
        vec!["serve".to_owned(), format!("--node-id={node}"), format!("--data-dir={}", text(into))];
    for (at, frontend) in ["resp", "grpc", "http"].iter().enumerate() {
        let port = port + u16::try_from(at).unwrap();
        words.push(format!("--{frontend}-listen=127.0.0.1:{port}"));
    }
    let mut process = Process::start(&words, &into.with_extension("log"));
    assert!(process.wait_for_line("ready").is_some());
    let client = client_of([format!("127.0.0.1:{}", port + 1)]);
    let found = all(&client).await.into_iter();
    let found = found.map(|(key, (value, _))| (key, value));
    (process, client, found.collect())
}

/// All nodes die during slot migrations and cross-shard transactions. Recovery from all directories
/// keeps everything; without one group, its slots are empty and the others intact.
#[tokio::test(flavor = "multi_thread")]
async fn groups_killed_during_migrations_and_transactions_become_one() {
    const PAIRS: u64 = 12;
    let directory = tempfile::tempdir().unwrap();
    let mut old = Cluster::start(&directory.path().join("old"), 3);
    shard(&old, &["join", "2", "--nodes", "1,2,3"]);
    shard(&old, &["join", "3", "--nodes", "3"]);
    fill(&client_of((0..3).map(|at| old.grpc(at))), 0..60).await;
    let writer = tokio::spawn(write_pairs(old.resp_url(0), PAIRS));
    for round in 0..5 {
        let to = ["2", "1"][round % 2];
        shard(&old, &["move", "0-7000", to, "--detach"]);
    }
    for at in 0..3 {
        old.kill_node(at);
    }
    let written = writer.await.unwrap();
    assert!(written.iter().all(|number| *number > 0), "{written:?}");
    let number = |found: &BTreeMap<Vec<u8>, Vec<u8>>, side: &str, pair: usize| {
        let value = found.get(format!("{side}:{pair}").as_bytes())?;
        Some(String::from_utf8_lossy(value).parse::<u64>().unwrap())
    };

    let [one, two, three] = [0, 1, 2].map(|at| old.data_dir(at));
    let into = directory.path().join("whole");
    let words = [text(&one), text(&two), text(&three), "--into", text(&into)];
    let (out, _) = kontiki(&[&["recover", "--force"], &words[..]].concat(), 0);
    let (_process, _, found) = recovered(&out, &into).await;
    assert_eq!(found.len() as u64, 60 + 2 * PAIRS);
    for (pair, last) in written.iter().enumerate() {
        let left = number(&found, "left", pair);
        assert_eq!(left, number(&found, "right", pair), "pair {pair} is halved");
        assert!(left >= Some(*last), "pair {pair}: {left:?} after {last}");
    }

    // The third group was on the third node alone.
    let into = directory.path().join("part");
    let words = [text(&one), text(&two), "--lost=3", "--into", text(&into)];
    let (_, errors) = kontiki(&[&["recover"], &words[..]].concat(), 2);
    assert!(errors.contains("that is a majority"), "{errors}");
    let (out, errors) = kontiki(&[&["recover", "--force"], &words[..]].concat(), 0);
    let (_, lost) = errors.split_once("the slots ").expect("it says what is lost");
    let lost: SlotSet = lost.split(' ').next().unwrap().parse().unwrap();
    // A third of all slots, less those among the first 7,001 that have migrated to other groups.
    assert!((3_922..=5_462).contains(&lost.len()), "{lost}");
    let (_process, client, found) = recovered(&out, &into).await;
    let is_lost = |key: &str| lost.contains(hash_slot(key.as_bytes()));
    for key in (0..60).map(|number| format!("key:{number}")) {
        assert_eq!(found.contains_key(key.as_bytes()), !is_lost(&key), "{key}");
    }
    for (pair, last) in written.iter().enumerate() {
        let sides = ["left", "right"].map(|side| number(&found, side, pair));
        match sides {
            [Some(left), Some(right)] => assert!(left == right && left >= *last, "pair {pair}"),
            [left, right] => {
                assert_eq!(left.is_none(), is_lost(&format!("left:{pair}")));
                assert_eq!(right.is_none(), is_lost(&format!("right:{pair}")));
            }
        }
    }
    // Lost keys can be written again.
    fill(&client, 0..60).await;
    assert!(all(&client).await.len() >= 60);
}

#[tokio::test(flavor = "multi_thread")]
async fn one_group_that_has_lost_its_majority_is_reason_to_recover() {
    let directory = tempfile::tempdir().unwrap();
    let mut old = Cluster::start(&directory.path().join("old"), 3);
    shard(&old, &["join", "2", "--nodes", "2,3"]);
    fill(&client_of((0..3).map(|at| old.grpc(at))), 0..60).await;
    for at in 0..3 {
        old.kill_node(at);
    }
    let [one, two, three] = [0, 1, 2].map(|at| old.data_dir(at));
    let into = directory.path().join("new");
    let (_, errors) = kontiki(&["recover", text(&two), text(&three), "--into", text(&into)], 2);
    assert!(errors.contains("that is a majority"), "{errors}");
    let (out, _) =
        kontiki(&["recover", text(&one), text(&two), "--lost=3", "--into", text(&into)], 0);
    let (_process, _, found) = recovered(&out, &into).await;
    assert_eq!(found.len(), 60);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_survivor_with_a_damaged_log_gives_what_stands_before_the_damage() {
    let directory = tempfile::tempdir().unwrap();
    let mut old = Cluster::start(&directory.path().join("old"), 1);
    fill(&client_of([old.grpc(0)]), 0..50).await;
    old.kill_node(0);
    let log = largest(&old.data_dir(0), &|name| name.contains("segment-"));
    flip(&log, 300_000);
    let before = fs::read(&log).unwrap();
    let new = directory.path().join("new");
    fs::create_dir(&new).unwrap();
    let into = new.join("node-1");
    let node = old.data_dir(0);
    let words = ["recover", text(&node), "--into", text(&into)];
    let (_, errors) = kontiki(&words, 0);
    assert!(errors.contains("The log is damaged at byte"), "{errors}");
    assert!(errors.contains(text(&log)), "{errors}");
    assert!(fs::read(&log).unwrap() == before, "it was changed");
    let cluster = Cluster::start(&new, 1);
    let found = all(&client_of([cluster.grpc(0)])).await;
    assert!((20..40).contains(&found.len()), "{} keys", found.len());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_damaged_survivor_is_preferred_to_an_intact_one_that_is_further_behind() {
    let directory = tempfile::tempdir().unwrap();
    let mut old = Cluster::start(&directory.path().join("old"), 3);
    let client = client_of((0..3).map(|at| old.grpc(at)));
    fill(&client, 0..1).await;
    old.settle().await;
    let leader = old.leader().await.unwrap();
    let behind = (leader + 1) % 3;
    old.kill_node(behind);
    fill(&client, 1..50).await;
    old.kill_node(leader);
    old.kill_node((leader + 2) % 3);
    let (damaged, intact) = (old.data_dir(leader), old.data_dir(behind));
    flip(&largest(&damaged, &|name| name.contains("segment-")), 300_000);
    let into = directory.path().join("new");
    let lost = format!("--lost={}", (leader + 2) % 3 + 1);
    let words = ["recover", text(&damaged), text(&intact), &lost, "--into", text(&into)];
    let (output, errors) = kontiki(&words, 0);
    assert!(errors.contains("The log is damaged at byte"), "{errors}");
    assert!(output.contains(text(&damaged)), "{output}");
}

/// Starts a node with damaged files, and waits until it has resynced and can vote.
async fn heals(cluster: &mut Cluster, at: usize, says: &str) {
    cluster.start_node(at);
    is_repaired(cluster, at, says).await;
}

/// Waits until a node with unreadable data has resynced and can vote.
async fn is_repaired(cluster: &Cluster, at: usize, says: &str) {
    let aside = cluster.data_dir(at).join("damaged");
    let directory = cluster.data_dir(at).parent().unwrap().to_path_buf();
    wait_until("the damage is found", || {
        log_of(&directory, at).contains("this node can't read its data")
    });
    wait_until("it is repaired", || log_of(&directory, at).contains("resync complete"));
    assert!(log_of(&directory, at).contains(says), "{says}");
    assert!(!aside.exists());
    cluster.settle().await;
    let statuses = cluster.statuses().await;
    let status = statuses[at].as_ref().unwrap();
    assert!(status.members.iter().all(|member| member.voter));
    let (own, other) = (status, statuses[(at + 1) % 3].as_ref().unwrap());
    assert_eq!(own.data.unwrap().keys, other.data.unwrap().keys);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_repairs_its_log_and_its_engine_from_the_others() {
    let directory = tempfile::tempdir().unwrap();
    // Some of the data is in the engine's files, some only in the log.
    let args = ["--checkpoint-dirty", "1MiB", "--checkpoint-log", "2MiB"];
    let mut cluster = Cluster::start_with(directory.path(), 3, &args);
    let client = client_of((0..3).map(|at| cluster.grpc(at)));
    fill(&client, 0..500).await;
    cluster.settle().await;

    let log = |cluster: &Cluster, at: usize| {
        largest(&cluster.data_dir(at), &|name| name.contains("/segment-"))
    };
    cluster.kill_node(1);
    flip(&log(&cluster, 1), 20_000);
    fill(&client, 500..520).await;
    heals(&mut cluster, 1, "resyncing the entries after").await;

    cluster.kill_node(2);
    let engine = cluster.data_dir(2).join("engine");
    let table = largest(&engine, &|name| name.contains("/tables/"));
    flip(&table, fs::read(&table).unwrap().len() / 2);
    fill(&client, 520..540).await;
    heals(&mut cluster, 2, "resyncing from a peer snapshot").await;

    // The repaired nodes are needed for a majority.
    cluster.kill_node(0);
    let client = client_of([cluster.grpc(1), cluster.grpc(2)]);
    assert_eq!(all(&client).await.len(), 540);
    fill(&client, 540..550).await;
}

/// While it catches up, its log has a membership from before its removal.
#[tokio::test(flavor = "multi_thread")]
async fn a_repaired_node_regains_its_vote_and_its_zone() {
    let directory = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::start_with(directory.path(), 3, &["--zone", "z"]);
    let have_zones = async |cluster: &Cluster| {
        let is_placed = async || {
            let statuses = cluster.statuses().await;
            let mut members = statuses.iter().flatten().flat_map(|it| &it.members);
            members.all(|it| it.zone == "z")
        };
        testkit::clock::eventually(testkit::DEADLINE, "all have zones", is_placed).await;
    };
    cluster.settle().await;
    have_zones(&cluster).await;
    let client = client_of((0..3).map(|at| cluster.grpc(at)));
    for number in 0..30 {
        let put = client.put(format!("key:{number}"), vec![number; 1 << 20], Expiry::Never);
        put.await.committed().unwrap();
    }
    cluster.settle().await;
    cluster.kill_node(1);
    let log = largest(&cluster.data_dir(1), &|name| name.contains("/segment-"));
    flip(&log, 20_000);
    heals(&mut cluster, 1, "is a learner until").await;
    have_zones(&cluster).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_running_node_repairs_what_it_finds_damaged() {
    let directory = tempfile::tempdir().unwrap();
    let (mut cluster, client, leader) = mostly_on_disk(directory.path()).await;
    damage_and_read(&cluster, leader).await;
    is_repaired(&cluster, leader, "restarts to resync").await;
    assert!(!cluster.has_ended(leader), "it is the same process");
    assert_eq!(all(&client).await.len(), 300);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_damaged_node_keeps_serving_while_its_vote_is_needed() {
    let directory = tempfile::tempdir().unwrap();
    let (mut cluster, client, leader) = mostly_on_disk(directory.path()).await;
    let down = (leader + 1) % 3;
    cluster.kill_node(down);
    let under_replicated = || {
        let status = run(&["status", "--endpoint", &cluster.grpc(leader)]);
        String::from_utf8_lossy(&status.stdout).contains("under-replicated")
    };
    wait_until("the leader misses its peer", under_replicated);
    // The client retries a damaged read until its deadline, so the test waits for the log instead.
    let reading = async {
        damage_and_read(&cluster, leader).await;
        std::future::pending::<()>().await;
    };
    let is_found = async || log_of(directory.path(), leader).contains("the rest is still served");
    tokio::select! {
        () = reading => {}
        () = testkit::clock::eventually(testkit::DEADLINE, "the damage is found", is_found) => {}
    }
    assert!(!log_of(directory.path(), leader).contains("restarts to resync"));
    cluster.start_node(down);
    is_repaired(&cluster, leader, "restarts to resync").await;
    assert_eq!(all(&client).await.len(), 300);
}

/// Three nodes with 300 keys, most of which are not in memory, a client, and the leader.
async fn mostly_on_disk(directory: &Path) -> (Cluster, Client, usize) {
    let args = ["--engine-memory", "1MiB", "--checkpoint-dirty", "1MiB"];
    let cluster = Cluster::start_with(directory, 3, &args);
    let client = client_of((0..3).map(|at| cluster.grpc(at)));
    fill(&client, 0..300).await;
    cluster.settle().await;
    let leader = cluster.leader().await.unwrap();
    (cluster, client, leader)
}

/// Damages the leader's largest table, and reads until that is found.
async fn damage_and_read(cluster: &Cluster, leader: usize) {
    let engine = cluster.data_dir(leader).join("engine");
    let table = largest(&engine, &|name| name.contains("/tables/"));
    // A record that is still in memory is not read, so many are damaged.
    let file = fs::OpenOptions::new().write(true).open(&table).unwrap();
    for at in (0..file.metadata().unwrap().len() * 3 / 4).step_by(20_000) {
        file.write_all_at(b"damaged", at + 5_000).unwrap();
    }

    // Reading all keys finds the damage.
    let reader = client_of([cluster.grpc(leader)]);
    let failed = reader.list(&Listing::default()).await.is_err();
    for number in 0..300 {
        if failed {
            break;
        }
        let key = format!("key:{number}");
        if reader.get(key, Consistency::Linearizable).await.is_err() {
            break;
        }
    }
}

#[test]
fn a_node_that_no_peer_can_help_says_what_is_wrong() {
    let directory = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::start(directory.path(), 1);
    cluster.kill_node(0);
    let log = largest(&cluster.data_dir(0), &|name| name.contains("segment-"));
    flip(&log, 100);
    cluster.start_node(0);
    wait_until("it gives up", || log_of(directory.path(), 0).contains("corrupt at byte"));
}
