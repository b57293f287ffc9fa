//! MapReduce coordinators that share a database cluster: one leads, the other stands by.

use std::fs;
use std::path::Path;

use rustix::process::Signal;
use testkit::SmallDisk;

use crate::cluster::{Cluster, Process, free_ports, run, wait_until};

/// Two coordinators with one worker each, and a job that ends on demand.
struct Lab<'a> {
    dir: &'a Path,
    store: String,
    addresses: [String; 2],
}

impl Lab<'_> {
    fn path(&self, name: &str) -> String {
        self.dir.join(name).display().to_string()
    }

    fn start(&self, name: &str, words: &[&str]) -> Process {
        let words = [&["mr"][..], words, &["--log-level", "info"]].concat();
        let args: Vec<String> = words.iter().map(|word| (*word).to_owned()).collect();
        Process::start(&args, &self.dir.join(format!("{name}.log")))
    }

    fn coordinator(&self, at: usize) -> Process {
        let words = ["coordinator", "--listen", &self.addresses[at], "--store", &self.store];
        let mut coordinator = self.start(&format!("coordinator-{at}"), &words);
        assert!(coordinator.wait_for_line("ready").is_some());
        coordinator
    }

    fn worker(&self, name: &str) -> Process {
        let (dir, addresses) = (self.path("work"), self.addresses.join(","));
        let words = ["worker", "--coordinator", &addresses, "--slots", "1"];
        self.start(name, &[&words[..], &["--dir", &dir]].concat())
    }

    /// Waits until a coordinator has logged `words` this many times.
    fn hear(&self, at: usize, words: &str, times: usize) {
        let log = self.dir.join(format!("coordinator-{at}.log"));
        wait_until(words, || {
            let text = fs::read_to_string(&log).unwrap();
            text.matches(words).count() >= times
        });
    }

    /// Asks the leading coordinator; empty if there is none.
    fn ask(&self, words: &[&str]) -> String {
        let addresses = self.addresses.join(",");
        let words = [&["mr"][..], words, &["--coordinator", &addresses]].concat();
        String::from_utf8(run(&words).stdout).unwrap()
    }
}

/// The leader is paused, so that it is replaced without knowing it; then its successor is killed,
/// and it leads again. The job is running throughout.
#[test]
fn a_job_outlives_two_coordinators_and_the_one_that_was_replaced_leads_again() {
    let directory = tempfile::tempdir().unwrap();
    let cluster = Cluster::start(directory.path(), 3);
    let port = free_ports(2);
    let lab = Lab {
        dir: directory.path(),
        store: cluster.endpoints(),
        addresses: [port, port + 1].map(|port| format!("127.0.0.1:{port}")),
    };
    fs::create_dir(lab.dir.join("in")).unwrap();
    fs::write(lab.dir.join("in/a"), "early\nbird\n").unwrap();
    fs::write(lab.dir.join("in/b"), "late\nbird\n").unwrap();

    let first = lab.coordinator(0);
    lab.hear(0, "this coordinator is now the leader", 1);
    let second = lab.coordinator(1);
    lab.hear(1, "standing by", 1);
    let _workers = [lab.worker("worker-1"), lab.worker("worker-2")];
    let (runs, go) = (lab.path("runs"), lab.path("go"));
    let map = format!(
        "sh -c 'read -r word; echo $word >> {runs}; [ $word = early ] || until [ -e {go} ]; do \
         sleep 0.02; done; echo $word; cat'"
    );
    let (input, output) = (lab.path("in"), lab.path("out"));
    let words = ["submit", "--detach", "--map", &map, "--reduce", "uniq -c"];
    let places = ["--input", &input, "--output", &output, "--reduces", "1"];
    let job = lab.ask(&[&words[..], &places, &["--audit", "0"]].concat());
    let job = job.trim();
    assert!(!job.is_empty(), "it was accepted");
    wait_until("a map is done and the other runs", || {
        lab.ask(&["status", job]).contains("map 1/2")
            && fs::read_to_string(&runs).is_ok_and(|runs| runs.lines().count() == 2)
    });

    first.signal(Signal::STOP);
    lab.hear(1, "this coordinator is now the leader", 1);
    first.signal(Signal::CONT);
    lab.hear(0, "standing by", 1);
    drop(second);
    lab.hear(0, "this coordinator is now the leader", 2);
    fs::write(&go, "").unwrap();
    wait_until("the job succeeds", || {
        let status = lab.ask(&["status", job]);
        assert!(!status.contains(" failed\n"), "{status}");
        status.contains(" succeeded")
    });
    let counted = fs::read_to_string(lab.dir.join("out/mr-out-0")).unwrap();
    let counted: Vec<&str> = counted.split_whitespace().collect();
    assert_eq!(counted, ["2", "bird", "1", "early", "1", "late"]);
    assert!(run(&["mr", "verify", &output]).status.success());
    let runs = fs::read_to_string(&runs).unwrap();
    assert_eq!(runs.lines().count(), 2, "nothing was done twice: {runs}");
}

#[test]
fn a_coordinator_waits_for_disk_space_and_finishes_its_job() {
    let Some(disk) = SmallDisk::mount("size=400m") else {
        return;
    };
    let directory = tempfile::tempdir().unwrap();
    let address = format!("127.0.0.1:{}", free_ports(1));
    let lab = Lab {
        dir: directory.path(),
        store: disk.path().display().to_string(),
        addresses: [address.clone(), address],
    };
    let [input, output, started, go] = ["in", "out", "started", "go"].map(|it| lab.path(it));
    fs::write(&input, "bird\n").unwrap();
    let _services = [lab.coordinator(0), lab.worker("worker")];
    let map = format!("sh -c 'touch {started}; until [ -e {go} ]; do sleep 0.02; done; cat'");
    let words = ["submit", "--detach", "--map", &map, "--reduce", "cat"];
    let places = ["--input", &input, "--output", &output, "--reduces", "1"];
    let job = lab.ask(&[&words[..], &places].concat());
    wait_until("the map runs", || Path::new(&started).exists());
    disk.fill();
    lab.hear(0, "is full", 1);
    fs::write(&go, "").unwrap();
    lab.hear(0, "jobs are paused", 1);
    disk.free();
    wait_until("the job succeeds", || lab.ask(&["status", job.trim()]).contains(" succeeded"));
    assert!(run(&["mr", "verify", &output]).status.success());
}
