//! Backups of running clusters, and restoring them.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::process::Output;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use bytes::BytesMut;
use engine::{Engine as _, MemoryEngine};
use kv::client::{Client, Expiry, Listing};
use kv_core::limits::{KEY_BYTES_MAX, VALUE_BYTES_MAX};
use kv_core::shards::{Shift, ShiftStep};
use kv_core::{Command, Put, begin_payload, hash_slot};
use rustix::process::Signal;
use stdx::{LogIndex, Term};

use crate::cluster::{Cluster, Process, client_of, run, wait_until};

/// Runs a command against a cluster, and asserts that it exits with `code`.
fn kontiki(cluster: &Cluster, words: &[&str], code: i32) -> (String, String) {
    let endpoints = cluster.endpoints();
    let output = run(&[words, &["--endpoint", &endpoints]].concat());
    said(&output, words, code)
}

fn said(output: &Output, words: &[&str], code: i32) -> (String, String) {
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    let (out, errors) = (text(&output.stdout), text(&output.stderr));
    assert_eq!(output.status.code(), Some(code), "{words:?}: {out}{errors}");
    (out, errors)
}

/// All user-visible state of each key: value, version, and whether it expires.
async fn all(client: &Client) -> BTreeMap<Vec<u8>, (Vec<u8>, u64, bool)> {
    let mut found = BTreeMap::new();
    let mut listing = Listing::default();
    loop {
        let page = client.list(&listing).await.unwrap();
        for (key, value) in page.entries {
            let value = value.unwrap();
            let ends = value.expires_at_ms > 0;
            found.insert(key.to_vec(), (value.value.to_vec(), value.version, ends));
        }
        listing.after = page.next;
        if listing.after.is_none() {
            return found;
        }
    }
}

/// Stores keys with various versions and TTLs.
async fn fill(client: &Client, count: u32) {
    let client = &client;
    let mut tasks = tokio::task::JoinSet::new();
    for part in 0..8 {
        let client = (*client).clone();
        tasks.spawn(async move {
            for number in (part..count).step_by(8) {
                for version in 0..=number % 3 {
                    let expiry = match number % 5 {
                        0 => Expiry::After(Duration::from_secs(1_000)),
                        _ => Expiry::Never,
                    };
                    let value = format!("{number} {version} {}", "x".repeat(200));
                    let put = client.put(format!("key:{number}"), value, expiry).await;
                    put.committed().unwrap();
                }
            }
        });
    }
    tasks.join_all().await;
}

fn path(directory: &Path, name: &str) -> String {
    directory.join(name).display().to_string()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_during_writes_shows_one_moment_and_is_restored_whole() {
    let directory = tempfile::tempdir().unwrap();
    let old = Cluster::start(&directory.path().join("old"), 3);
    let client = client_of((0..3).map(|at| old.grpc(at)));
    fill(&client, 2_000).await;
    let before = all(&client).await;
    // Pairs that are written atomically: a backup must never hold a torn pair.
    let (stop, round) = (AtomicBool::new(false), AtomicU64::new(0));
    let file = path(directory.path(), "backup");
    std::thread::scope(|scope| {
        let writer = scope.spawn(|| {
            let client = redis::Client::open(old.resp_url(0)).unwrap();
            let mut connection = client.get_connection().unwrap();
            while !stop.load(Ordering::Relaxed) {
                let round = round.fetch_add(1, Ordering::Relaxed);
                let pair = format!("pair:{}", round % 500);
                redis::cmd("MSET")
                    .arg(format!("{pair}:a"))
                    .arg(round)
                    .arg(format!("{pair}:b"))
                    .arg(round)
                    .exec(&mut connection)
                    .unwrap();
            }
        });
        wait_until("a pair is written", || round.load(Ordering::Relaxed) > 1);
        loop {
            let (_, errors) = kontiki(&old, &["backup", "--force", &file], 0);
            assert!(errors.contains("records as of revision"), "{errors}");
            if round.load(Ordering::Relaxed) >= 300 {
                break;
            }
        }
        stop.store(true, Ordering::Relaxed);
        writer.join().unwrap();
    });
    drop(old);

    let output = run(&["backup", "check", &file]);
    let (out, _) = said(&output, &["check"], 0);
    assert!(out.starts_with("valid: "), "{out}");
    let new = Cluster::start(&directory.path().join("new"), 3);
    kontiki(&new, &["restore", &file], 0);
    let client = client_of((0..3).map(|at| new.grpc(at)));
    let mut after = all(&client).await;
    let pairs = after.split_off(&b"pair:"[..]);
    assert!(after == before, "keys that were not written meanwhile differ");
    assert!(!pairs.is_empty());
    for (key, (value, ..)) in &pairs {
        let mut other = key.clone();
        let last = other.last_mut().unwrap();
        *last = if *last == b'a' { b'b' } else { b'a' };
        assert_eq!(pairs[&other].0, *value, "half of a pair");
    }
    // The remaining TTL is preserved.
    let connection = redis::Client::open(new.resp_url(0)).unwrap();
    let mut connection = connection.get_connection().unwrap();
    let left: u64 = redis::cmd("TTL").arg("key:0").query(&mut connection).unwrap();
    assert!((900..=1_000).contains(&left), "{left}");
    // A non-empty cluster is left untouched.
    let (_, errors) = kontiki(&new, &["restore", &file], 2);
    assert!(errors.contains("the cluster holds"), "{errors}");
    assert!(errors.contains("hint: restore into a new cluster"), "{errors}");
    // The followers have the same data, even after a restart.
    new.settle().await;
    new.stop();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_survives_the_death_of_every_node_that_could_send_it() {
    let directory = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::start(&directory.path().join("nodes"), 3);
    let client = client_of((0..3).map(|at| cluster.grpc(at)));
    large(&client, 60).await;
    let file = path(directory.path(), "backup");
    let endpoints = cluster.endpoints();
    let args = ["backup", "--force", &file, "--endpoint", &endpoints].map(str::to_owned);
    let part = directory.path().join("backup.kontiki-part");
    let mut backup = loop {
        let mut backup = Process::start(&args, &directory.path().join("backup.log"));
        wait_until("it is in progress", || {
            backup.has_ended() || fs::metadata(&part).is_ok_and(|part| part.len() > 1 << 20)
        });
        // On a fast machine it may have finished already, or have all that it needs to finish.
        if !backup.has_ended() {
            backup.signal(Signal::STOP);
            if fs::metadata(&part).is_ok_and(|part| part.len() < 40 << 20) {
                break backup;
            }
            backup.signal(Signal::CONT);
        }
        assert_eq!(backup.wait(), Some(0));
    };
    for at in 0..3 {
        cluster.kill_node(at);
        cluster.start_node(at);
        cluster.settle().await;
    }
    backup.signal(Signal::CONT);
    assert_eq!(backup.wait(), Some(0));
    let logged = fs::read_to_string(directory.path().join("backup.log")).unwrap();
    assert!(logged.contains("restarting the backup"), "{logged}");
    let (out, _) = said(&run(&["backup", "check", &file]), &["check"], 0);
    // The keys, plus the stored reply to the client's last write.
    assert!(out.starts_with("valid: 241 records"), "{out}");
}

#[tokio::test(flavor = "multi_thread")]
async fn without_a_quorum_the_error_suggests_a_stale_backup_which_works() {
    let directory = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::start(&directory.path().join("nodes"), 3);
    let survivor = (cluster.leader().await.unwrap() + 1) % 3;
    let others = (0..3).filter(|at| *at != survivor);
    others.for_each(|at| cluster.kill_node(at));
    let file = path(directory.path(), "backup");
    let (_, error) = kontiki(&cluster, &["backup", &file], 2);
    assert!(error.contains("--stale backs up one node"), "{error}");
    kontiki(&cluster, &["backup", &file, "--stale"], 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_survives_a_leader_that_dies_in_the_middle() {
    let directory = tempfile::tempdir().unwrap();
    let file = path(directory.path(), "backup");
    let expected = {
        let old = Cluster::start(&directory.path().join("old"), 1);
        let client = client_of([old.grpc(0)]);
        large(&client, 60).await;
        kontiki(&old, &["backup", &file], 0);
        all(&client).await
    };
    let mut new = Cluster::start(&directory.path().join("new"), 3);
    let leader = new.leader().await.unwrap();
    let args = ["restore", &file, "--endpoint", &new.endpoints()].map(str::to_owned);
    let mut restore = Process::start(&args, &directory.path().join("restore.log"));
    wait_for_keys(&new, (leader + 1) % 3, 5).await;
    new.kill_node(leader);
    assert_eq!(restore.wait(), Some(0), "{}", log(directory.path()));
    let client = client_of((0..3).filter(|at| *at != leader).map(|at| new.grpc(at)));
    assert!(all(&client).await == expected, "what was restored differs");
    new.start_node(leader);
    new.settle().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_that_is_interrupted_leaves_an_empty_cluster() {
    let directory = tempfile::tempdir().unwrap();
    let file = path(directory.path(), "backup");
    let cluster = Cluster::start(&directory.path().join("old"), 1);
    let client = client_of([cluster.grpc(0)]);
    large(&client, 60).await;
    kontiki(&cluster, &["backup", &file], 0);
    let expected = all(&client).await;
    let connection = redis::Client::open(cluster.resp_url(0)).unwrap();
    let mut connection = connection.get_connection().unwrap();
    redis::cmd("FLUSHALL").exec(&mut connection).unwrap();

    for signal in [Signal::INT, Signal::KILL] {
        let args = ["restore", &file, "--endpoint", &cluster.endpoints()].map(str::to_owned);
        let mut restore = Process::start(&args, &directory.path().join("restore.log"));
        wait_for_keys(&cluster, 0, 5).await;
        assert!(all(&client).await.is_empty(), "no partial restore is visible");
        let refused = redis::cmd("SET").arg("key").arg("value").exec(&mut connection);
        let refused = refused.unwrap_err().to_string();
        assert!(refused.contains("being restored"), "{refused}");
        restore.signal(signal);
        restore.wait();
        assert!(all(&client).await.is_empty());
        if signal == Signal::INT {
            redis::cmd("SET").arg("key").arg("value").exec(&mut connection).unwrap();
            redis::cmd("DEL").arg("key").exec(&mut connection).unwrap();
        }
    }
    // The killed restore was never aborted, but a new one takes over immediately.
    kontiki(&cluster, &["restore", &file], 0);
    let restored = all(&client).await;
    assert_eq!(restored.len(), expected.len());
    for ((key, (value, version, _)), (_, old)) in restored.iter().zip(&expected) {
        assert_eq!(*value, old.0);
        assert!(*version > old.1, "{key:?}: the cluster had this version before");
    }
}

fn log(directory: &Path) -> String {
    fs::read_to_string(directory.join("restore.log")).unwrap_or_default()
}

/// Writes `mib` MiB of incompressible data.
async fn large(client: &Client, mib: u64) {
    let mut prng = stdx::Prng::from_seed(mib);
    for number in 0..mib * 4 {
        let value: Vec<u8> = (0..32 << 10).flat_map(|_| prng.next_u64().to_le_bytes()).collect();
        let put = client.put(format!("large:{number}"), value, Expiry::Never);
        put.await.committed().unwrap();
    }
}

/// Waits until a node has `count` keys of a restore.
async fn wait_for_keys(cluster: &Cluster, at: usize, count: u64) {
    let client = client_of([cluster.grpc(at)]);
    loop {
        let status = client.status_of_all().await.remove(0).1.unwrap();
        if status.data.unwrap().keys >= count {
            return;
        }
        tokio::time::sleep(Duration::from_millis(2)).await;
    }
}

#[test]
fn bad_places_and_bad_backups_are_refused_with_what_to_do() {
    let directory = tempfile::tempdir().unwrap();
    let cluster = Cluster::start(&directory.path().join("node"), 1);
    let there = path(directory.path(), "there");
    kontiki(&cluster, &["backup", &there], 0);
    let good = fs::read(&there).unwrap();
    let refused = |words: &[&str], expected: &[&str]| {
        let (_, errors) = kontiki(&cluster, words, 2);
        for text in expected {
            assert!(errors.contains(text), "{words:?}: {errors}");
        }
    };
    refused(&["backup", &there], &["exists", "hint: ", "--force"]);
    kontiki(&cluster, &["backup", "--force", &there], 0);
    let folder = directory.path().display().to_string();
    refused(&["backup", &folder], &["is a directory", "name a file in it"]);
    refused(&["backup", "ftp://host/x"], &["ftp:// is not a supported", "s3://"]);
    refused(&["backup", "s3://bucket"], &["names no object"]);
    refused(&["backup", "/no/such/x"], &["cannot write /no/such/x", "make the directory"]);
    refused(&["backup", "/proc/x"], &["cannot write /proc/x", "hint: "]);

    let write = |name: &str, bytes: &[u8]| {
        let path = path(directory.path(), name);
        fs::write(&path, bytes).unwrap();
        path
    };
    let mut damaged = good.clone();
    let middle = good.len() / 2;
    damaged[middle] ^= 1;
    let newer = [b"kontiki backup 9\n", &good[17..]].concat();
    for (file, expected) in [
        (write("damaged", &damaged), "the backup is damaged at byte "),
        (write("cut", &good[..middle]), "the backup is truncated: it ends at byte "),
        (write("foreign", b"PK\x03\x04 and more of that"), "this is not a backup"),
        (write("newer", &newer), "format 9"),
        (path(directory.path(), "nowhere"), "cannot read"),
        (folder, "is a directory"),
    ] {
        refused(&["restore", &file], &[expected]);
        said(&run(&["backup", "check", &file]), &["check"], 2);
    }
    // No restore was started.
    kontiki(&cluster, &["put", "key", "value"], 0);
    wait_until("nothing is left beside the backups", || {
        let names = fs::read_dir(directory.path()).unwrap();
        !names.flatten().any(|name| name.path().extension().is_some_and(|it| it == "part"))
    });
}

#[test]
fn a_backup_can_be_read_by_people_and_programs() {
    let directory = tempfile::tempdir().unwrap();
    let cluster = Cluster::start(&directory.path().join("node"), 1);
    kontiki(&cluster, &["put", "plain", "value"], 0);
    kontiki(&cluster, &["put", "plain", "value of some length, which is cut"], 0);
    kontiki(&cluster, &["put", "ends", "soon", "--expire", "500"], 0);
    let endpoints = cluster.endpoints();
    let output = run(&["backup", "-", "--endpoint", &endpoints]);
    assert_eq!(output.status.code(), Some(0));
    let file = path(directory.path(), "backup");
    fs::write(&file, &output.stdout).unwrap();
    let (out, _) = said(&run(&["backup", "dump", &file]), &["dump"], 0);
    assert!(out.starts_with("revision "), "{out}");
    assert!(
        out.contains("\"plain\" version 2, 34 bytes: \"value of some length, which is c..\""),
        "{out}"
    );
    assert!(out.contains("\"ends\" version 1, until 20"), "{out}");
    let (out, _) = said(&run(&["backup", "dump", "--json", "--full", &file]), &["json"], 0);
    let lines: Vec<serde_json::Value> =
        out.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    assert!(lines[0]["revision"].as_u64().unwrap() > 3);
    let plain = lines.iter().find(|line| line["key"] == "plain").unwrap();
    assert_eq!(plain["version"], 2);
    assert_eq!(plain["value_bytes"], 34);

    // The files of a stopped node can be inspected.
    let dir = cluster.data_dir(0).display().to_string();
    let (_, errors) = said(&run(&["backup", "dump", &dir]), &["dump"], 2);
    assert!(errors.contains("in use by another process"), "{errors}");
    cluster.stop();
    let (out, _) = said(&run(&["backup", "dump", &dir]), &["dump"], 0);
    assert!(out.contains("\"plain\" version 2, 34 bytes"), "{out}");
}

/// Writes the backup of a group that has applied these commands.
fn back_up(commands: &[Command<'_>], file: &str) {
    let engine = MemoryEngine::new();
    for (index, command) in (1..).zip(commands) {
        let mut payload = BytesMut::new();
        begin_payload(&mut payload, 1_000);
        command.encode(&mut payload);
        let applied = engine.apply(LogIndex::new(index), Term::new(1), &payload, None);
        applied.unwrap();
    }
    let about = backup::About {
        cluster: "0123456789abcdef".to_owned(),
        node: 1,
        made_ms: 1_766_000_000_000,
        release: "0.1.0".to_owned(),
    };
    let mut writer = backup::Writer::new(Vec::new(), &about).unwrap();
    std::io::copy(&mut engine.snapshot().unwrap(), &mut writer).unwrap();
    fs::write(file, writer.finish().unwrap().0).unwrap();
}

#[test]
fn a_backup_that_lacks_migrated_slots_fails_its_check_and_restores_the_rest() {
    let directory = tempfile::tempdir().unwrap();
    let file = path(directory.path(), "backup");
    let migration = |step| Command::Shift(Box::new(Shift { id: 1, step }));
    let slots = [hash_slot(b"moved")].into_iter().collect();
    let commands = [
        Command::Put(Put::new(b"kept", b"value")),
        Command::Put(Put::new(b"moved", b"value")),
        migration(ShiftStep::Freeze { slots }),
        migration(ShiftStep::Drop { count_max: 100 }),
    ];
    back_up(&commands, &file);
    let lacks = "lacks the keys of slots that migrated";
    let (_, errors) = said(&run(&["backup", "check", &file]), &["check"], 2);
    assert!(errors.contains(lacks), "{errors}");
    let cluster = Cluster::start(&directory.path().join("node"), 1);
    let (_, errors) = kontiki(&cluster, &["restore", &file], 0);
    assert!(errors.contains(lacks), "{errors}");
    assert_eq!(kontiki(&cluster, &["get", "kept"], 0).0.trim(), "value");
    // The restored cluster serves every slot.
    kontiki(&cluster, &["get", "moved"], 1);
    kontiki(&cluster, &["put", "moved", "again"], 0);
}

#[test]
fn a_restore_adds_users_unless_their_own_cluster_has_removed_them() {
    let directory = tempfile::tempdir().unwrap();
    let (file, secret) = (path(directory.path(), "b"), path(directory.path(), "p"));
    fs::write(&secret, "password").unwrap();
    let sign_in = ["--user", "root", "--password-file", &secret];
    let start = |name: &str| {
        let cluster = Cluster::start(&directory.path().join(name), 1);
        let add = ["user", "add", "root", "--admin", "--new-password-file"];
        kontiki(&cluster, &[&add[..], &[&secret]].concat(), 0);
        cluster
    };
    let redis = |cluster: &Cluster, user: &str, words: &[&str]| {
        let url = format!("redis://{user}@{}/", cluster.address(0, 0));
        let mut client = redis::Client::open(url).unwrap();
        (redis::cmd(words[0]).arg(&words[1..])).query::<redis::Value>(&mut client)
    };
    let (source, target) = (start("source"), start("target"));
    let app = ["ACL", "SETUSER", "app", "on", ">app", "(~tmp(1) +@all)"];
    redis(&source, "root:password", &app).unwrap();
    kontiki(&source, &[&["backup", &file], &sign_in[..]].concat(), 0);

    let restore = [&["restore", &file], &sign_in[..]].concat();
    kontiki(&target, &restore, 0);
    redis(&target, "app:app", &["GET", "tmp(1)"]).unwrap();
    redis(&source, "root:password", &["ACL", "DELUSER", "app"]).unwrap();
    let (_, errors) = kontiki(&source, &restore, 0);
    assert!(errors.contains("restores them): app\n"), "{errors}");
    redis(&source, "app:app", &["GET", "tmp(1)"]).unwrap_err();
    kontiki(&source, &[&restore[..], &["--add-users"]].concat(), 0);
    let rules = |cluster| redis(cluster, "root:password", &["ACL", "GETUSER", "app"]).unwrap();
    assert_eq!(rules(&target), rules(&source));

    // The first administrator has closed the source to anonymous clients, and so does its backup.
    kontiki(&source, &["get", "key"], 2);
    let open = Cluster::start(&directory.path().join("open"), 1);
    redis(&open, "default", &["ACL", "SETUSER", "other"]).unwrap();
    kontiki(&open, &["restore", &file], 0);
    kontiki(&open, &["get", "key"], 2);
    kontiki(&open, &[&["get", "key"], &sign_in[..]].concat(), 1);
}

#[test]
fn a_cluster_rotates_only_its_own_backups_and_no_restore_chooses_between_clusters() {
    let directory = tempfile::tempdir().unwrap();
    let folder = path(directory.path(), "backups");
    fs::create_dir(&folder).unwrap();
    let start = |name: &str| Cluster::start(&directory.path().join(name), 1);
    for name in ["lost", "new"] {
        let cluster = start(name);
        kontiki(&cluster, &["put", "key", name], 0);
        for _ in 0..3 {
            kontiki(&cluster, &["backup", &folder, "--keep", "2"], 0);
        }
    }
    assert_eq!(fs::read_dir(&folder).unwrap().count(), 4);
    let target = start("target");
    let (_, errors) = kontiki(&target, &["restore", &folder, "--to", "latest"], 2);
    assert!(errors.contains("several clusters"), "{errors}");
    assert_eq!(errors.matches(".backup (cluster ").count(), 2, "{errors}");
}

#[test]
fn a_record_of_the_largest_size_is_restored_behind_small_ones() {
    let directory = tempfile::tempdir().unwrap();
    let file = path(directory.path(), "backup");
    // The slots of the tags are 12,182 and 15,495, so both records are in one frame.
    let key = format!("{{a}}{}", "k".repeat(KEY_BYTES_MAX - 3));
    let value = vec![b'v'; VALUE_BYTES_MAX];
    let commands = [
        Command::Put(Put::new(b"{foo}", &value[..60_000])),
        Command::Put(Put::new(key.as_bytes(), &value)),
    ];
    back_up(&commands, &file);
    let cluster = Cluster::start(&directory.path().join("node"), 1);
    kontiki(&cluster, &["restore", &file], 0);
    let client = redis::Client::open(cluster.resp_url(0)).unwrap();
    let mut lengths = redis::pipe();
    lengths.strlen("{foo}").strlen(key);
    let lengths: [usize; 2] = lengths.query(&mut client.get_connection().unwrap()).unwrap();
    assert_eq!(lengths, [60_000, VALUE_BYTES_MAX]);
}

#[test]
fn a_job_that_expects_a_dump_file_fails_and_learns_what_to_use() {
    let directory = tempfile::tempdir().unwrap();
    let cluster = Cluster::start(directory.path(), 1);
    let client = redis::Client::open(cluster.resp_url(0)).unwrap();
    let mut connection = client.get_connection().unwrap();
    for command in ["BGSAVE", "SAVE", "BGREWRITEAOF"] {
        let error = redis::cmd(command).exec(&mut connection).unwrap_err().to_string();
        assert!(error.contains("`kontiki backup`"), "{error}");
    }
}
