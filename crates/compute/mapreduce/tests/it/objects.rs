//! Output in an object store commits as in a directory, despite crashes and late uploads.

use std::fs;
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Condvar, Mutex};
use std::time::Duration;

use crate::cluster::Cluster;
use crate::lab::{Lab, Process, count, eventually, failed, succeeded};

#[path = "../../../mapreduce-data/tests/it/stores.rs"]
pub(crate) mod stores;

use stores::{Latency, Request, Store};

const OUTPUT: &str = "s3://lab/out";

/// Blocks the first request that modifies an object whose name matches.
struct Trap {
    name: &'static str,
    /// The path of the blocked request.
    path: Mutex<String>,
    state: Mutex<State>,
    changed: Condvar,
}

#[derive(Clone, Copy, Eq, PartialEq)]
enum State {
    Set,
    Holding,
    Over,
}

impl Trap {
    fn new(name: &'static str) -> Arc<Self> {
        Arc::new(Self {
            name,
            path: Mutex::default(),
            state: Mutex::new(State::Set),
            changed: Condvar::new(),
        })
    }

    /// The hook that the store runs before it answers.
    fn pass(&self, request: &Request) {
        let mut state = self.state.lock().unwrap();
        if *state == State::Set && request.method == "PUT" && request.path.contains(self.name) {
            *state = State::Holding;
            request.path[1..].clone_into(&mut self.path.lock().unwrap());
            self.changed.notify_all();
            let over = self.changed.wait_while(state, |state| *state == State::Holding);
            drop(over.unwrap());
        }
    }

    /// Waits until a request is held; returns which object it changes.
    #[track_caller]
    fn wait(&self) -> String {
        let state = self.state.lock().unwrap();
        let is_set = |state: &mut State| *state == State::Set;
        let timeout = Duration::from_secs(60);
        let (_state, waited) = self.changed.wait_timeout_while(state, timeout, is_set).unwrap();
        assert!(!waited.timed_out(), "{} was not written", self.name);
        self.path.lock().unwrap().clone()
    }

    fn release(&self) {
        *self.state.lock().unwrap() = State::Over;
        self.changed.notify_all();
    }
}

/// The files of a result, as the same job writes them into a directory.
fn expected(files: usize, reduces: usize) -> Vec<Vec<u8>> {
    let lab = Lab::new(files);
    let reduces_text = reduces.to_string();
    succeeded(&lab.run("words", &["--workers", "2", "--reduces", &reduces_text]));
    let read = |number| fs::read(lab.output().join(format!("mr-out-{number}"))).unwrap();
    (0..reduces).map(read).collect()
}

fn found(store: &Store, reduces: usize) -> Vec<Vec<u8>> {
    let read = |number| store.get(&format!("lab/out/mr-out-{number}"));
    (0..reduces).map(|number| read(number).unwrap()).collect()
}

#[test]
fn a_result_in_a_store_is_used_like_one_in_a_directory() {
    let store = Store::start(|_| true);
    let lab = Lab::new(3).on_store(OUTPUT, store.environment());
    let rooms = lab.tokens("rooms", 0);
    let rooms_text = rooms.display().to_string();
    let flags = ["--workers", "2", "--reduces", "3", "--dir", &rooms_text];
    let summary = succeeded(&lab.run("words", &flags));
    assert!(summary.contains("s3://lab/out/_kontiki/receipt.json"), "{summary}");
    assert_eq!(found(&store, 3), expected(3, 3));
    assert_eq!(count(&rooms), 0, "nothing is left behind");
    for name in ["_SUCCESS", "_kontiki/history.jsonl", "_kontiki/timeline.svg"] {
        assert!(store.get(&format!("lab/out/{name}")).is_some(), "{name}");
    }
    assert!(store.get("lab/out/_kontiki/attempts/job").is_none());

    let again = failed(&lab.run("words", &flags));
    assert!(again.contains("the output s3://lab/out is not empty"), "{again}");
    succeeded(&lab.run("words", &[&flags[..], &["--overwrite"]].concat()));
    let verify = || lab.program().args(["verify", OUTPUT]).output().unwrap();
    assert!(succeeded(&verify()).contains("9 shuffle transfers"));
    let altered = String::from_utf8(store.get("lab/out/mr-out-1").unwrap()).unwrap();
    store.put("lab/out/mr-out-1", altered.replacen('1', "2", 1));
    let text = failed(&verify());
    assert!(text.contains("s3://lab/out/mr-out-1 was altered"), "{text}");
}

/// Azure's copies are asynchronous and may fail after the reply. Their sources are deleted at the
/// end of the job.
#[test]
fn a_result_is_whole_also_where_copies_end_later_or_fail() {
    let expected = expected(2, 2);
    for end in ["2 success", "2 failed", "2 aborted"] {
        let store = Store::start(move |request| {
            let later = ("copy-later".to_owned(), end.to_owned());
            request.headers.extend([later]);
            true
        });
        let lab = Lab::new(2).on_store("az://lab/out", store.environment());
        succeeded(&lab.run("words", &["--workers", "1", "--reduces", "2"]));
        assert_eq!(found(&store, 2), expected, "{end}");
        assert!(store.get("lab/out/_kontiki/attempts/job").is_none());
    }
}

/// A worker is killed in a reduce. One coordinator is killed while it creates the manifest, the
/// next while it renames files; the requests of both arrive after the job has ended.
#[test]
fn a_job_is_published_once_whichever_process_is_killed() {
    let (manifest, name) = (Trap::new("manifest.json"), Trap::new("out/mr-out-1"));
    let traps = [Arc::clone(&manifest), Arc::clone(&name)];
    let store = Store::start_with(Latency::None, move |request| {
        traps.iter().for_each(|trap| trap.pass(request));
        true
    });
    let lab = Lab::new(4).on_store(OUTPUT, store.environment());
    let mut cluster = Cluster::new(&lab);
    let (first, _second) = (cluster.worker(), cluster.worker());
    let log = lab.tokens("log", 0);
    let log_text = format!("reduce-log={}", log.display());
    let flags = ["--reduces", "3", "--arg", &log_text, "--arg", "reduce-sleep=300"];
    let job = cluster.submit(&flags);
    eventually("both workers reduce", || count(&log) >= 2);
    drop(first);
    let _third = cluster.worker();

    manifest.wait();
    cluster.restart();
    name.wait();
    // A coordinator opens the history in the background.
    eventually("its start is recorded", || cluster.logs(&job).matches("begins").count() == 2);
    cluster.restart();
    cluster.wait(&job);
    let published = store.get("lab/out/_kontiki/manifest.json").unwrap();
    manifest.release();
    name.release();
    let expected = expected(4, 3);
    assert_eq!(found(&store, 3), expected);
    assert_eq!(store.get("lab/out/_kontiki/manifest.json").unwrap(), published);
    assert!(count(&log) > 3, "the lost reduce ran again");
    succeeded(&lab.program().args(["verify", OUTPUT]).output().unwrap());
    let logs = cluster.logs(&job);
    assert_eq!(logs.matches("begins").count(), 3, "{logs}");
}

/// A worker is stopped mid-upload; the job ends without it; its upload arrives afterwards.
#[test]
fn a_zombie_removes_what_it_uploads_too_late() {
    let trap = Trap::new("-r0-");
    let gate = Arc::clone(&trap);
    let store = Store::start(move |request| {
        gate.pass(request);
        true
    });
    let lab = Lab::new(2).on_store(OUTPUT, store.environment());
    let cluster = Cluster::new(&lab);
    let zombie = cluster.worker();
    let job = cluster.submit(&["--reduces", "1", "--lease", "1"]);
    let late = trap.wait();
    zombie.signal("-STOP");
    let _worker = cluster.worker();
    cluster.wait(&job);
    assert!(store.get(&late).is_none());
    trap.release();
    eventually("the upload arrives", || store.get(&late).is_some());
    zombie.signal("-CONT");
    eventually("the zombie removes it", || store.get(&late).is_none());
    assert_eq!(found(&store, 1), expected(2, 1));
}

#[test]
fn a_store_that_fails_every_other_time_is_asked_again() {
    let count = Mutex::new(0);
    let store = Store::start(move |_| {
        let mut count = count.lock().unwrap();
        *count += 1;
        *count % 2 == 0
    });
    let lab = Lab::new(2).on_store(OUTPUT, store.environment());
    succeeded(&lab.run("words", &["--workers", "1", "--reduces", "2"]));
    assert_eq!(found(&store, 2), expected(2, 2));
}

/// The store is down from the manifest's creation until the client gives up and the coordinator
/// restarts publishing.
#[test]
fn an_outage_while_publishing_is_waited_out() {
    let outages = Arc::new(AtomicU32::new(0));
    let counted = Arc::clone(&outages);
    let store = Store::start(move |request| {
        let is_away = || counted.load(Ordering::SeqCst) == 1;
        if request.path.ends_with("manifest.json") && request.method == "PUT" {
            counted.fetch_max(1, Ordering::SeqCst);
        } else if request.path.ends_with("attempts/job") && is_away() {
            counted.store(2, Ordering::SeqCst);
        }
        !is_away()
    });
    let lab = Lab::new(1).on_store(OUTPUT, store.environment());
    succeeded(&lab.run("words", &["--workers", "1", "--audit", "0"]));
    assert_eq!(outages.load(Ordering::SeqCst), 2, "there was one");
    assert_eq!(found(&store, 1), expected(1, 1));
}

#[test]
fn a_worker_that_may_not_write_says_so() {
    let store = Store::start(|_| true);
    let lab = Lab::new(1).on_store(OUTPUT, store.environment());
    let environment = stores::environment(&store.url(), "another-key");
    let unauthorized = Lab::new(0).on_store(OUTPUT, environment);
    let cluster = Cluster::new(&lab);
    let _worker = unauthorized.worker(&cluster.address);
    let job = cluster.submit(&["--reduces", "1", "--max-worker-failures", "2"]);
    eventually("the job fails", || cluster.status(&job).contains(" failed\n"));
    let status = cluster.status(&job);
    let refused = "access to s3://lab/out was refused (403 Forbidden, AccessDenied)";
    assert!(status.contains(refused), "{status}");
    eventually("its claim ends", || store.get("lab/out/_kontiki/attempts/job").is_none());
}

#[test]
fn stores_that_cannot_be_used_are_refused_at_once_and_in_one_line() {
    let store = Store::start(|request| {
        // Simulates a store without conditional writes.
        request.headers.remove("if-none-match");
        true
    });
    let lab = Lab::new(1).on_store(OUTPUT, store.environment());
    let text = failed(&lab.run("words", &["--workers", "1"]));
    assert!(text.contains("overwrites existing objects"), "{text}");
    assert!(text.contains("hint: without conditional writes"), "{text}");
    assert!(store.get("lab/out/_kontiki/attempts/job").is_none());

    let lab = lab.on_store(OUTPUT, stores::environment(&store.url(), "another-key"));
    let before = store.requests();
    let text = failed(&lab.run("words", &["--workers", "1"]));
    let refused = "access to s3://lab/out was refused (403 Forbidden, AccessDenied)\n";
    assert!(text.contains(refused), "{text}");
    assert!(text.contains("AWS_ACCESS_KEY_ID"), "{text}");
    assert_eq!(store.requests(), before, "no request was authorized");
}

#[test]
fn a_submission_is_repeated_if_the_coordinator_dies_before_it_replies() {
    let trap = Trap::new("attempts/job");
    let set = Arc::clone(&trap);
    let store = Store::start(move |request| {
        set.pass(request);
        true
    });
    let lab = Lab::new(1).on_store(OUTPUT, store.environment());
    let mut cluster = Cluster::new(&lab);
    let _worker = cluster.worker();
    let mut submit = lab.program();
    submit.args(["submit", "words", "--reduces", "1", "--output", OUTPUT]);
    submit.args(["--coordinator", &cluster.address, "--input"]);
    let mut submit = Process(submit.arg(lab.input()).spawn().unwrap());
    trap.wait();
    cluster.restart();
    trap.release();
    assert!(submit.0.wait().unwrap().success());
    assert_eq!(found(&store, 1), expected(1, 1));
}

#[test]
fn a_job_writes_neither_to_another_bucket_nor_over_its_input() {
    let store = Store::start(|_| true);
    store.put("lab/out/mr-out-0", "a\n");
    let lab = Lab::new(1).on_store("s3://lab/", store.environment());
    let text = failed(&lab.run("words", &["--then", "sort", "--overwrite"]));
    assert!(text.contains("is a whole bucket"), "{text}");
    let lab = lab.on_store("s3://lab//out", store.environment());
    let text = failed(&lab.run("words", &["--input", OUTPUT, "--overwrite"]));
    assert!(text.contains("is in the output"), "{text}");
}

#[test]
fn a_store_that_hangs_at_the_end_of_a_job_does_not_block_the_coordinator() {
    let trap = Trap::new("timeline.svg");
    let gate = Arc::clone(&trap);
    let store = Store::start(move |request| {
        gate.pass(request);
        true
    });
    let lab = Lab::new(1).on_store(OUTPUT, store.environment());
    let cluster = Cluster::new(&lab);
    let _worker = cluster.worker();
    let job = cluster.submit(&[]);
    trap.wait();
    // A blocked coordinator would answer only after it has given up on the store.
    let listed = cluster.ask(&["list"]);
    assert!(listed.contains("running"), "{listed}");
    trap.release();
    cluster.wait(&job);
    assert!(store.get("lab/out/_kontiki/timeline.svg").is_some());
}

#[test]
fn a_superseded_job_leaves_no_history_in_the_store() {
    let store = Store::start(|_| true);
    let lab = Lab::new(1).on_store(OUTPUT, store.environment());
    let cluster = Cluster::new(&lab);
    let first = cluster.submit(&[]);
    let second = cluster.submit(&["--overwrite"]);
    eventually("the first job has ended", || {
        let listed = cluster.ask(&["list"]);
        listed.lines().any(|it| it.contains(&first) && it.contains("failed"))
    });
    let history = store.get("lab/out/_kontiki/history.jsonl").unwrap_or_default();
    assert!(!String::from_utf8_lossy(&history).contains("took over"));
    let _worker = cluster.worker();
    cluster.wait(&second);
    assert!(!cluster.logs(&second).contains("took over"));
}
