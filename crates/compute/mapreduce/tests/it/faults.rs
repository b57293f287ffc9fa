//! Process faults: killed, stopped, late and draining processes.

use std::process::{Command, Stdio};
use std::time::Duration;

use crate::cluster::Cluster;
use crate::lab::{Lab, count, eventually, failed, program, succeeded};

/// The first of the two faults that A3 tests: a worker that answers "failed".
#[test]
fn half_of_all_answers_are_failures() {
    let lab = Lab::new(6);
    let flags = ["--workers", "2", "--arg", "map-coin=", "--arg", "reduce-coin="];
    let more = ["--max-failures", "200", "--retry-delay", "10ms", "--reduces", "3"];
    succeeded(&lab.run("words", &[&flags[..], &more[..]].concat()));
    assert_eq!(lab.lines(), lab.expected_words());
}

/// The second: a worker that is killed in the middle of a task.
#[test]
fn a_worker_is_killed_mid_task() {
    let lab = Lab::new(4);
    let cluster = Cluster::new(&lab);
    let mut workers = vec![cluster.worker(), cluster.worker()];
    let log = lab.tokens("log", 0);
    let argument = format!("map-log={}", log.display());
    let job = cluster.submit(&["--arg", &argument, "--arg", "map-sleep=400"]);
    eventually("two maps run", || count(&log) >= 2);
    drop(workers.pop());
    cluster.wait(&job);
    assert_eq!(lab.lines(), lab.expected_words());
    assert!(count(&log) > 4, "the lost map ran again");
}

/// A mapper that dies after its success and before its output was fetched.
#[test]
fn a_worker_dies_with_the_output_of_its_maps() {
    let lab = Lab::new(2);
    let cluster = Cluster::new(&lab);
    let (first, second) = (cluster.worker(), cluster.worker());
    let log = lab.tokens("log", 0);
    let map_log = format!("map-log={}", log.display());
    let reduce_log = format!("reduce-sleep={}", 600);
    let job = cluster.submit(&["--reduces", "2", "--arg", &map_log, "--arg", &reduce_log]);
    eventually("a reduce runs", || cluster.status(&job).contains("map 2/2"));
    drop(first);
    cluster.wait(&job);
    drop(second);
    assert_eq!(lab.lines(), lab.expected_words());
}

#[test]
fn the_coordinator_is_killed_again_and_again() {
    let lab = Lab::new(12);
    let mut cluster = Cluster::new(&lab);
    let _workers = [cluster.worker(), cluster.worker()];
    let log = lab.tokens("log", 0);
    let argument = format!("map-log={}", log.display());
    let job = cluster.submit(&[
        "--arg",
        &argument,
        "--arg",
        "map-sleep=150",
        "--arg",
        "reduce-sleep=200",
    ]);
    for round in 0..6 {
        std::thread::sleep(Duration::from_millis(130 + round * 60));
        cluster.restart();
    }
    cluster.wait(&job);
    assert_eq!(lab.lines(), lab.expected_words());
    let receipt = std::fs::read_to_string(lab.output().join("_kontiki/receipt.json")).unwrap();
    assert!(receipt.contains("\"epoch\""));
    let history = std::fs::read_to_string(lab.output().join("_kontiki/history.jsonl")).unwrap();
    assert!(history.matches("opened").count() >= 2, "a second coordinator carried on");
    assert!(count(&log) < 24, "what was done is not done again: {}", count(&log));
}

#[test]
fn a_stopped_worker_is_replaced_and_its_late_report_is_harmless() {
    let lab = Lab::new(3);
    let cluster = Cluster::new(&lab);
    let zombie = cluster.worker();
    let log = lab.tokens("log", 0);
    let argument = format!("map-log={}", log.display());
    let flags = ["--lease", "1", "--arg", &argument, "--arg", "map-sleep=300"];
    let job = cluster.submit(&flags);
    eventually("a map runs", || count(&log) >= 1);
    zombie.signal("-STOP");
    let _worker = cluster.worker();
    // The reduces are slow enough for the zombie to come back before the end.
    eventually("the zombie is lost", || cluster.logs(&job).contains("is lost"));
    zombie.signal("-CONT");
    cluster.wait(&job);
    assert_eq!(lab.lines(), lab.expected_words());
}

#[test]
fn a_worker_that_comes_late_is_used_and_one_that_leaves_is_drained() {
    let lab = Lab::new(4);
    let cluster = Cluster::new(&lab);
    let log = lab.tokens("log", 0);
    let argument = format!("map-log={}", log.display());
    let job = cluster.submit(&["--arg", &argument, "--arg", "map-sleep=200"]);
    let mut leaving = cluster.worker();
    eventually("a map is done", || cluster.logs(&job).contains("done"));
    leaving.signal("-TERM");
    let _late = cluster.worker();
    cluster.wait(&job);
    assert_eq!(lab.lines(), lab.expected_words());
    let logs = cluster.logs(&job);
    assert_eq!(logs.matches("joined").count(), 2, "{logs}");
    // The worker exits by itself, and its completed tasks were not rerun.
    eventually("it has left", || leaving.0.try_wait().unwrap().is_some());
    assert!(!logs.contains("the output of"), "{logs}");
}

/// The run ends even if the coordinator cannot end the job: here its state is destroyed.
#[test]
fn a_coordinator_that_cannot_go_on_ends_the_run() {
    if testkit::peers::program("ps").is_none() {
        return;
    }
    let lab = Lab::new(2);
    let log = lab.tokens("log", 0);
    let argument = format!("map-log={}", log.display());
    let flags = ["--workers", "1", "--arg", &argument, "--arg"];
    let mut command = lab.command("words", &[&flags[..], &["map-sleep=60000"]].concat());
    let run = command.stderr(Stdio::piped()).spawn().unwrap();
    eventually("a map runs", || count(&log) >= 1);
    let again = failed(&lab.run("words", &["--workers", "1"]));
    assert!(again.contains("another job is writing to"), "{again}");
    let state = lab.output().join("_kontiki/state");
    std::fs::rename(&state, lab.path("gone")).unwrap();
    std::fs::write(&state, "").unwrap();
    let coordinator = child(run.id(), "coordinator");
    let killed = Command::new("kill").args(["-KILL", &coordinator]).status();
    assert!(killed.unwrap().success());
    let said = failed(&run.wait_with_output().unwrap());
    assert!(said.contains("its coordinator cannot continue"), "{said}");
    assert!(!lab.output().join("_kontiki/attempts").exists());
}

/// The child of `parent` whose command line contains `word`.
fn child(parent: u32, word: &str) -> String {
    let listed = Command::new("ps").args(["-eo", "pid=,ppid=,args="]).output();
    let listed = String::from_utf8(listed.unwrap().stdout).unwrap();
    let parent = parent.to_string();
    let mut lines = listed.lines().map(|line| line.split_whitespace());
    let found = lines.find_map(|mut words| {
        let pid = words.next()?;
        (words.next()? == parent && words.any(|found| found == word)).then(|| pid.to_owned())
    });
    found.expect("the process runs")
}

/// It exceeds the store's value limit. The coordinator's other clients must not be affected.
#[test]
fn a_job_with_too_many_splits_is_refused_and_ends_nothing_else() {
    let lab = Lab::new(1);
    std::fs::write(lab.input().join("large"), "a line\n".repeat(30_000)).unwrap();
    let cluster = Cluster::new(&lab);
    let mut command = Command::new(program());
    command.args(["submit", "words", "--split-size", "1", "--input"]);
    command.arg(lab.input()).arg("--output").arg(lab.output());
    command.args(["--coordinator", &cluster.address]);
    let said = failed(&command.output().unwrap());
    assert!(said.contains("cannot persist a job"), "{said}");
    assert_eq!(cluster.ask(&["list"]), "");
}
