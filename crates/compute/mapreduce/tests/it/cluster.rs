//! A coordinator and workers that are started by hand.

use std::net::TcpListener;
use std::sync::mpsc;
use std::thread;
use std::time::Duration;

use tokio::runtime::Runtime;

use crate::lab::{Lab, Process, eventually, succeeded};

/// A coordinator with its store, and what is needed to talk to it.
pub(crate) struct Cluster<'a> {
    lab: &'a Lab,
    coordinator: Process,
    pub(crate) address: String,
}

impl<'a> Cluster<'a> {
    pub(crate) fn new(lab: &'a Lab) -> Self {
        let (coordinator, address) = lab.coordinator(&testkit::free_address());
        Self { lab, coordinator, address }
    }

    pub(crate) fn worker(&self) -> Process {
        self.lab.worker(&self.address)
    }

    /// Kills the coordinator and starts it again on the same state.
    pub(crate) fn restart(&mut self) {
        self.coordinator.0.kill().unwrap();
        self.coordinator.0.wait().unwrap();
        let (coordinator, address) = self.lab.coordinator(&self.address);
        assert_eq!(address, self.address);
        self.coordinator = coordinator;
    }

    pub(crate) fn ask(&self, words: &[&str]) -> String {
        let mut command = self.lab.program();
        command.args(words).args(["--coordinator", &self.address]);
        succeeded(&command.output().unwrap())
    }

    pub(crate) fn submit(&self, more: &[&str]) -> String {
        let input = self.lab.input();
        let (input, output) = (input.to_string_lossy(), self.lab.place());
        let mut words = vec!["submit", "words", "--detach", "--input", &input];
        words.extend(["--output", &output, "--reduces", "2"].iter().filter(|w| {
            // The test may override `--reduces`.
            !(more.contains(&"--reduces") && (**w == "--reduces" || **w == "2"))
        }));
        words.extend(more);
        self.ask(&words).trim().to_owned()
    }

    pub(crate) fn status(&self, job: &str) -> String {
        self.ask(&["status", job])
    }

    pub(crate) fn logs(&self, job: &str) -> String {
        self.ask(&["logs", job])
    }

    pub(crate) fn wait(&self, job: &str) {
        eventually("the job succeeds", || {
            let mut command = self.lab.program();
            command.args(["status", job, "--coordinator", &self.address]);
            let output = command.output().unwrap();
            let text = String::from_utf8_lossy(&output.stdout).into_owned();
            assert!(!text.contains(" failed\n"), "{text}");
            text.contains(" succeeded")
        });
    }
}

#[test]
fn a_client_waits_longer_for_a_lost_coordinator_than_for_the_first_connection() {
    let lab = Lab::new(1);
    let mut cluster = Cluster::new(&lab);
    let job = cluster.submit(&[]);
    let mut client = mapreduce::client::Client::new(vec![cluster.address.clone()], Duration::ZERO);
    let (shown, is_watched) = mpsc::sync_channel(1);
    let watcher = thread::spawn(move || {
        let watch = client.watch(&job, |_| shown.try_send(()).unwrap_or(()));
        Runtime::new().unwrap().block_on(watch)
    });
    is_watched.recv().unwrap();
    cluster.coordinator.0.kill().unwrap();
    cluster.coordinator.0.wait().unwrap();
    // The client's next attempt fails.
    let listener = TcpListener::bind(&cluster.address).unwrap();
    drop((listener.accept().unwrap(), listener));
    (cluster.coordinator, _) = lab.coordinator(&cluster.address);
    let _worker = cluster.worker();
    watcher.join().unwrap().unwrap();
    assert_eq!(lab.lines(), lab.expected_words());
}

#[test]
fn a_job_whose_output_is_taken_over_ends_and_names_the_other() {
    let lab = Lab::new(1);
    let cluster = Cluster::new(&lab);
    let first = cluster.submit(&[]);
    let second = cluster.submit(&["--overwrite"]);
    eventually("the first job has ended", || {
        let mut command = lab.program();
        command.args(["status", &first, "--coordinator", &cluster.address]);
        let said = command.output().unwrap().stdout;
        String::from_utf8_lossy(&said).contains(&format!("job {second} took over its output"))
    });
    let _worker = cluster.worker();
    cluster.wait(&second);
    assert_eq!(lab.lines(), lab.expected_words());
}

#[test]
fn a_job_keeps_its_history_until_another_replaces_its_results() {
    let lab = Lab::new(1);
    let cluster = Cluster::new(&lab);
    let worker = cluster.worker();
    let first = cluster.submit(&[]);
    cluster.wait(&first);
    let history = cluster.logs(&first);
    drop(worker);
    let killed = cluster.submit(&["--overwrite"]);
    cluster.ask(&["kill", &killed]);
    assert_eq!(cluster.logs(&first), history);

    let _worker = cluster.worker();
    cluster.wait(&cluster.submit(&["--overwrite"]));
    let mut command = lab.program();
    command.args(["logs", &first, "--coordinator", &cluster.address]);
    let said = String::from_utf8(command.output().unwrap().stderr).unwrap();
    assert!(said.contains("has reused the output"), "{said}");
}
