//! One node's archive and dated backups: mistakes, retention, damage, and a failing store.

use std::fs;
use std::path::PathBuf;
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, mpsc};

use backup::archive::Timestamp;
use stdx::Prng;
use testkit::{DEADLINE, eventually};

use crate::cluster::{Cluster, connect};
use crate::stores::{FAIL_AFTERWARDS, Latency, Store};

const URL: &str = "s3://data/archive";

/// A store, and the switch that makes it refuse all requests.
fn unreliable_store() -> (Store, Arc<AtomicBool>) {
    let is_down = Arc::new(AtomicBool::new(false));
    let seen = Arc::clone(&is_down);
    let store = Store::start_with(Latency::None, move |request| {
        // The client would retry other failures, with pauses.
        if seen.load(Ordering::SeqCst) {
            request.headers.remove("authorization");
        }
        true
    });
    (store, is_down)
}

fn archiving(flags: &str) -> Cluster {
    let flags = format!("--archive archive --archive-interval 100ms {flags}");
    let cluster = Cluster::start(1, &flags, Vec::new());
    cluster.until_archived("archive", cluster.now());
    cluster
}

/// Writes `count` MiB that do not compress, to at most `keys` keys.
fn write_noise(cluster: &Cluster, count: u32, keys: u32) {
    let (mut connection, mut value) = (connect(cluster.port, DEADLINE).unwrap(), vec![0; 1 << 20]);
    for number in 0..count {
        Prng::from_seed(number.into()).fill(&mut value);
        redis::cmd("SET").arg(number % keys).arg(&value).exec(&mut connection).unwrap();
    }
}

#[test]
fn a_restore_undoes_a_flush_and_keeps_the_last_write_before_it() {
    let cluster = archiving("");
    cluster.ask::<()>("SET session 1 EX 1000");
    let times = [1, 2, 3].map(|number| {
        cluster.ask::<()>(&format!("HSET hash field {number}"));
        (number, cluster.now())
    });
    cluster.ask::<()>("FLUSHALL");
    cluster.until_archived("archive", cluster.now());
    for (number, time) in times {
        cluster.rewind("archive", time);
        assert_eq!(cluster.ask::<i32>("HGET hash field"), number);
        assert!((800..=1_000).contains(&cluster.ask::<i32>("TTL session")));
    }
    // The restores are in the archive too.
    cluster.until_archived("archive", cluster.now());
    assert!(!cluster.run("restore archive --to latest --output copy").unwrap().contains("a gap"));
    assert!(cluster.run("backup dump copy").unwrap().contains("\"session\""));
    cluster.refuses("restore archive --to latest", "holds 2 keys");
    cluster.refuses("restore archive --to latest --output copy", "exists");
    cluster.refuses("restore archive --to 2001-01-01T00:00Z", "the earliest time");
    cluster.refuses("restore archive --to 2201-01-01T00:00Z", "the latest time");
    cluster.refuses("restore archive --to 2001-01-01T00:00", "with its zone");
    cluster.refuses("restore archive", "--to");
    cluster.refuses("backup list nowhere", "no archive");
}

#[test]
fn the_list_tells_who_flushed_and_a_time_before_it_has_the_keys() {
    let cluster = archiving("");
    cluster.ask::<()>("SET kept 1");
    let written = cluster.now();
    eventually("a second passes", || cluster.now().0 > written.0 + 1_000);
    cluster.ask::<()>("FLUSHALL");
    cluster.ask::<()>("SWAPDB 3 4");
    let list = || cluster.run("backup list archive").unwrap();
    eventually("both are listed", || list().contains("SWAPDB 3 4 by default from 127.0.0.1:"));
    let listed = list();
    let line =
        listed.lines().find(|it| it.contains("FLUSHALL by default from 127.0.0.1:")).unwrap();
    let flushed = Timestamp::parse(line.split_whitespace().nth(1).unwrap()).unwrap();
    cluster.until_archived("archive", cluster.now());
    cluster.rewind("archive", Timestamp(flushed.0 - 1_000));
    assert_eq!(cluster.ask::<i32>("GET kept"), 1);
    assert!(cluster.run("backup list archive --json").unwrap().contains(r#""user":"default""#));
}

#[test]
fn damaged_and_missing_files_are_named_and_never_restored() {
    let mut cluster = archiving("");
    for _ in 0..2 {
        cluster.until_archived("archive", cluster.now());
    }
    cluster.nodes[0] = None;
    cluster.run("backup list archive --verify").unwrap();
    let files = files_of(&cluster, "exact");
    let file = &files[files.len() - 2];
    let mut bytes = fs::read(file).unwrap();
    *bytes.iter_mut().nth_back(30).unwrap() ^= 1;
    fs::write(file, bytes).unwrap();
    for line in ["backup list archive --verify", "restore archive --to latest --output copy"] {
        cluster.refuses(line, file.file_name().unwrap().to_str().unwrap());
    }
    fs::remove_file(file).unwrap();
    let (_, lost) = cluster.periods("archive", "gap")[0];
    cluster.refuses("restore archive --to latest --output copy", "ends in a gap");
    // The next archiver notices, and takes a full backup.
    cluster.restart(0);
    cluster.until_archived("archive", cluster.now());
    cluster.refuses(&format!("restore archive --to {lost}"), "in a gap");
}

#[test]
fn a_rolled_back_or_new_cluster_never_continues_the_old_history() {
    let mut cluster = archiving("");
    let mut with_stopped_node = |script: &str, key: &str| {
        cluster.nodes[0] = None;
        let status = Command::new("sh").args(["-c", script]).current_dir(&cluster.dir).status();
        assert!(status.unwrap().success());
        cluster.restart(0);
        (0..5).for_each(|_| cluster.ask::<()>(&format!("SET {key} 1")));
        cluster.until_archived("archive", cluster.now());
        (key.to_owned(), cluster.periods("archive", "restorable").pop().unwrap().1)
    };
    let histories = [
        with_stopped_node("cp -a data-1 old", "first"),
        with_stopped_node("rm -r data-1 && mv old data-1", "second"),
        with_stopped_node("rm -r data-1", "third"),
    ];
    cluster.refuses("restore archive --to latest", "several clusters");
    for (key, time) in histories {
        cluster.rewind("archive", time);
        assert_eq!(cluster.ask::<Vec<String>>("KEYS *"), [key]);
    }
}

#[test]
fn a_copy_that_wrote_earlier_never_continues_the_archived_history() {
    let mut cluster = archiving("");
    let flags = std::mem::take(&mut cluster.flags);
    let restart_after = |cluster: &mut Cluster, script: &str| {
        cluster.nodes[0] = None;
        let status = Command::new("sh").args(["-c", script]).current_dir(&cluster.dir).status();
        assert!(status.unwrap().success());
        cluster.restart(0);
    };
    // The copy's entries are older than the archived ones with the same indexes.
    restart_after(&mut cluster, "cp -a data-1 original");
    (0..100).for_each(|_| cluster.ask::<()>("INCR copy"));
    cluster.flags = flags;
    restart_after(&mut cluster, "mv data-1 copy && mv original data-1");
    cluster.ask::<()>("SET original 1");
    cluster.until_archived("archive", cluster.now());
    restart_after(&mut cluster, "rm -r data-1 && mv copy data-1");
    cluster.until_archived("archive", cluster.now());
    let (_, latest) = cluster.periods("archive", "restorable").pop().unwrap();
    let count: u32 = cluster.ask("GET copy");
    cluster.rewind("archive", latest);
    assert_eq!(cluster.ask::<Vec<String>>("KEYS *"), ["copy"]);
    assert_eq!(cluster.ask::<u32>("GET copy"), count);
}

#[test]
fn retention_deletes_old_files_and_the_rest_is_restored() {
    let mut cluster = archiving("--archive-retention 500ms --archive-full-interval 200ms");
    cluster.ask::<()>("SET kept 1");
    let written = cluster.now();
    eventually("a deletion", || cluster.periods("archive", "restorable")[0].0 > written);
    cluster.nodes[0] = None;
    let (first, last) = cluster.periods("archive", "restorable").pop().unwrap();
    assert!(last.0 - first.0 >= 500);
    cluster.run(&format!("restore archive --to {first} --output copy")).unwrap();
    assert!(cluster.run("backup dump copy").unwrap().contains("\"kept\""));
}

#[test]
fn an_outage_of_the_store_loses_nothing_until_the_backlog_is_full() {
    let (store, is_down) = unreliable_store();
    let flags = format!(
        "--archive {URL} --archive-interval 200ms --archive-backlog 16MiB --checkpoint-log 1MiB"
    );
    let cluster = Cluster::start(1, &flags, store.environment());
    let metric = |name| cluster.metric(0, name).unwrap();
    let outage = |mebibytes, is_over: &dyn Fn() -> bool| -> Timestamp {
        cluster.until_archived(URL, cluster.now());
        is_down.store(true, Ordering::SeqCst);
        eventually("a lag", || metric("archive_lag_seconds") > 1.0);
        write_noise(&cluster, mebibytes, 1);
        let time = cluster.now();
        eventually("a checkpoint", is_over);
        is_down.store(false, Ordering::SeqCst);
        cluster.until_archived(URL, cluster.now());
        time
    };
    let short = outage(10, &|| metric("checkpoints_total") > 0.0);
    eventually("no gap", || cluster.periods(URL, "gap").is_empty());
    let archived = metric("raft_applied_index");
    let long = outage(30, &|| metric("raft_first_index") > archived + 10.0);
    assert_eq!(cluster.periods(URL, "gap").len(), 1);
    cluster.refuses(&format!("restore {URL} --to {long}"), "in a gap");
    cluster.rewind(URL, short);
    assert_eq!(cluster.ask::<i32>("STRLEN 0"), 1 << 20);
}

#[test]
fn several_groups_are_restored_to_a_time_in_an_outage_that_outlasted_the_archiver() {
    let (store, is_down) = unreliable_store();
    let flags = format!("--archive {URL} --archive-interval 200ms");
    let mut cluster = Cluster::start(3, &flags, store.environment());
    cluster.run("shard join 2 --timeout 60").unwrap();
    cluster.until_archived(URL, cluster.now());
    is_down.store(true, Ordering::SeqCst);
    cluster.ask::<()>("MSET a 1 b 1");
    // Without points, this period would be a gap.
    let time = Timestamp(cluster.now().0 + 10_000);
    let leader = cluster.leader();
    eventually("a lag", || cluster.metric(leader, "archive_lag_seconds") > Some(10.0));
    eventually("that time", || cluster.now().0 > time.0 + 1_000);
    cluster.ask::<()>("MSET a 2 b 2");
    cluster.nodes[leader] = None;
    cluster.leader();
    cluster.restart(leader);
    is_down.store(false, Ordering::SeqCst);
    cluster.until_archived(URL, cluster.now());
    cluster.rewind(URL, time);
    assert_eq!(cluster.ask::<Vec<i32>>("MGET a b"), [1, 1]);
}

#[test]
fn a_group_without_a_majority_shows_as_lag_and_as_a_gap_at_the_end() {
    let mut cluster = Cluster::start(3, "--archive archive --archive-interval 200ms", Vec::new());
    cluster.run("shard join 2 --nodes 3 --timeout 60").unwrap();
    cluster.until_archived("archive", cluster.now());
    cluster.nodes[2] = None;
    cluster.ask::<()>("SET b 1");
    let written = cluster.now();
    eventually("a gap", || cluster.periods("archive", "gap").iter().any(|it| it.1 > written));
    eventually("a lag", || (0..2).all(|it| cluster.metric(it, "archive_lag_seconds") > Some(10.0)));
    let refusal = cluster.run("restore archive --to latest --output early").unwrap_err();
    let (_, last) = refusal.split_once("pass --to ").expect(&refusal);
    cluster.run(&format!("restore archive --to {} --output early", last.trim())).unwrap();
    cluster.restart(2);
    cluster.until_archived("archive", written);
    cluster.run("restore archive --to latest --output late").unwrap();
    assert!(cluster.run("backup dump late").unwrap().contains("\"b\""));
}

#[test]
fn a_backup_that_was_stored_but_answered_with_an_error_succeeds() {
    let has_failed = AtomicBool::new(false);
    let store = Store::start_with(Latency::None, move |request| {
        let publishes = match request.method.as_str() {
            "PUT" => request.headers.contains_key("if-none-match"),
            "POST" => request.headers.get("content-length").is_some_and(|it| it != "0"),
            _ => false,
        };
        if publishes && !has_failed.fetch_not(Ordering::SeqCst) {
            request.headers.insert(FAIL_AFTERWARDS.to_owned(), String::new());
        }
        true
    });
    let cluster = Cluster::start(1, "", store.environment());
    for (url, mebibytes) in [("s3://data/one-part", 1), ("s3://data/two-parts", 9)] {
        write_noise(&cluster, mebibytes, mebibytes);
        cluster.run(&format!("backup {url}")).unwrap();
        cluster.run(&format!("backup check {url}")).unwrap();
        cluster.refuses(&format!("backup {url}"), "exists");
    }
}

#[test]
fn a_backup_after_a_flush_leaves_the_earlier_dated_backups() {
    let cluster = Cluster::start(1, "", Vec::new());
    cluster.run("backup other.backup").unwrap();
    for line in ["SET key 1", "SET key 2", "FLUSHALL"] {
        cluster.ask::<()>(line);
        cluster.run("backup . --keep 2").unwrap();
    }
    let kept = cluster.periods(".", "backup");
    assert_eq!(kept.len(), 3, "a backup without keys replaces none");
    cluster.rewind(".", Timestamp(kept[2].0.0 - 1));
    assert_eq!(cluster.ask::<i32>("GET key"), 2);
    cluster.run("backup check other.backup").unwrap();
}

/// The files of the only archive that have this extension, in order.
fn files_of(cluster: &Cluster, extension: &str) -> Vec<PathBuf> {
    let list = |dir| Vec::from_iter(fs::read_dir(dir).unwrap().map(|it| it.unwrap().path()));
    let mut files = list(list(cluster.dir.path().join("archive")).remove(0));
    files.retain(|it| it.extension().unwrap() == extension);
    files.sort();
    files
}

#[test]
fn a_damaged_or_missing_full_backup_is_replaced_by_an_earlier_one() {
    let mut cluster = archiving("--archive-full-interval 300ms");
    cluster.ask::<()>("SET kept 1");
    let earlier = files_of(&cluster, "full").len();
    eventually("more full backups", || files_of(&cluster, "full").len() > earlier + 1);
    cluster.until_archived("archive", cluster.now());
    cluster.nodes[0] = None;
    let (end, later) = (cluster.periods("archive", "restorable"), &files_of(&cluster, "full")[1..]);
    for file in later {
        let mut bytes = fs::read(file).unwrap();
        *bytes.iter_mut().nth_back(30).unwrap() ^= 1;
        fs::write(file, bytes).unwrap();
    }
    let said = cluster.run("restore archive --to latest --output damaged").unwrap();
    assert!(said.contains("from an earlier full backup") && !said.contains("a gap"), "{said}");
    later.iter().for_each(|file| fs::remove_file(file).unwrap());
    assert_eq!(cluster.periods("archive", "restorable"), end);
    cluster.run("restore archive --to latest --output missing").unwrap();
    for copy in ["damaged", "missing"] {
        assert!(cluster.run(&format!("backup dump {copy}")).unwrap().contains("\"kept\""));
    }
}

#[test]
fn a_clone_is_reported_and_its_history_is_restored_only_by_name() {
    let shared = tempfile::tempdir().unwrap();
    let location = shared.path().to_str().unwrap();
    let flags = format!("--archive {location} --archive-interval 100ms");
    let (mut original, mut clone) =
        (Cluster::start(1, &flags, Vec::new()), Cluster::start(1, "", Vec::new()));
    original.ask::<()>("SET owner both");
    original.until_archived(location, original.now());
    let before = original.now();
    original.until_archived(location, before);
    (original.nodes[0], clone.nodes[0]) = (None, None);
    let script = format!("rm -r data-1 && cp -a {}/data-1 .", original.dir.path().display());
    assert!(
        Command::new("sh")
            .args(["-c", &script])
            .current_dir(&clone.dir)
            .status()
            .unwrap()
            .success()
    );
    clone.flags = flags;
    for (cluster, name) in [(&mut original, "original"), (&mut clone, "clone")] {
        cluster.restart(0);
        cluster.ask::<()>(&format!("SET owner {name}"));
    }
    let written = clone.now();
    eventually("a warning", || {
        original.run("status --strict").is_err_and(|it| it.contains("another cluster with this id"))
    });
    original.run("status").unwrap();
    eventually("two histories", || {
        let listed = original.run(&format!("backup list {location}")).unwrap();
        let recent = listed.lines().filter_map(|line| {
            let words = Vec::from_iter(line.strip_prefix("restorable")?.split_whitespace());
            (Timestamp::parse(words[1])? > written).then_some((*words.get(4)?).to_owned())
        });
        recent.count() == 2
    });
    (original.nodes[0], clone.nodes[0]) = (None, None);
    let restore = |flags: &str| format!("restore {location} --output copy --to {flags}");
    original.refuses(&restore("latest"), "choose one with --history");
    let owner = |flags: &str| {
        original.run(&restore(flags)).unwrap();
        let dump = original.run("backup dump copy").unwrap();
        fs::remove_file(original.dir.path().join("copy")).unwrap();
        ["both", "original", "clone"].into_iter().find(|it| dump.contains(&format!("\"{it}\"")))
    };
    let listed = original.run(&format!("backup list {location}")).unwrap();
    let names = listed
        .lines()
        .filter_map(|it| Some(it.strip_prefix("restorable")?.split_once("--history ")?.1));
    let mut owners = Vec::from_iter(names.map(|name| owner(&format!("latest --history {name}"))));
    owners.sort_unstable();
    owners.dedup();
    assert!(owners.contains(&Some("clone")) && owners.contains(&Some("original")), "{owners:?}");
    assert_eq!(owner(&before.to_string()), Some("both"));
}

#[test]
fn after_a_total_loss_the_latest_state_returns_with_its_settings_and_deadlines() {
    let mut cluster = archiving("");
    cluster.ask::<()>(
        "CONFIG SET maxmemory 1gb maxmemory-policy volatile-lru notify-keyspace-events Ex",
    );
    cluster.ask::<()>("SET session 1 EX 1000");
    let deadline: i64 = cluster.ask("PEXPIRETIME session");
    cluster.until_archived("archive", cluster.now());
    cluster.nodes[0] = None;
    fs::remove_dir_all(cluster.dir.path().join("data-1")).unwrap();
    cluster.restart(0);
    cluster.ask::<()>("CONFIG SET maxmemory 2gb");
    let began = cluster.now();
    cluster.until_archived("archive", began);
    eventually("an old backup", || cluster.now().0 > began.0 + 3_000);
    let shift = || cluster.ask::<i64>("PEXPIRETIME session") - deadline;
    cluster.run("restore archive --to latest").unwrap();
    assert!(shift() < 3_000, "postponed by {} ms", shift());
    for (name, value) in [
        ("maxmemory", "2147483648"),
        ("maxmemory-policy", "volatile-lru"),
        ("notify-keyspace-events", "xE"),
    ] {
        eventually(name, || cluster.ask::<[String; 2]>(&format!("CONFIG GET {name}"))[1] == value);
    }
}

#[test]
fn an_archive_that_has_never_worked_is_a_warning_of_status() {
    let (store, is_down) = unreliable_store();
    is_down.store(true, Ordering::SeqCst);
    let cluster = Cluster::start(
        1,
        &format!("--archive {URL} --archive-interval 200ms"),
        store.environment(),
    );
    eventually("a warning", || {
        cluster.run("status").is_ok_and(|it| it.contains("cannot archive to"))
    });
    cluster.refuses("status --strict", "cannot archive to");
    cluster.refuses("status --wait 1ms", "not safe");
    is_down.store(false, Ordering::SeqCst);
    cluster.run("status --wait 60s").unwrap();
    cluster.until_archived(URL, cluster.now());
}

#[test]
fn a_request_that_hangs_is_repeated() {
    let (_release, released) = mpsc::sync_channel::<()>(0);
    let (is_armed, released) = (Arc::new(AtomicBool::new(false)), Mutex::new(released));
    let seen = Arc::clone(&is_armed);
    let store = Store::start_with(Latency::None, move |request| {
        let hangs = request.method == "PUT"
            && request.path.ends_with(".exact")
            && seen.swap(false, Ordering::SeqCst);
        !hangs || released.lock().unwrap().recv().is_ok()
    });
    let cluster = Cluster::start(
        1,
        &format!("--archive {URL} --archive-interval 200ms"),
        store.environment(),
    );
    cluster.until_archived(URL, cluster.now());
    is_armed.store(true, Ordering::SeqCst);
    eventually("a request hangs", || !is_armed.load(Ordering::SeqCst));
    cluster.until_archived(URL, cluster.now());
}
