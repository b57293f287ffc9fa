//! Interrupting `run`, and cleaning up after one that was killed.

use std::os::unix::fs::PermissionsExt;
use std::process::{Child, Stdio};

use tokio::signal::unix::{self, SignalKind};

use crate::lab::{Lab, Process, count, eventually, failed, succeeded};

/// Starts a run and waits until its slow first map is running.
fn start(lab: &Lab) -> Process {
    let log = lab.tokens("log", 0);
    let log_text = format!("map-log={}", log.display());
    let flags = ["--workers", "1", "--arg", "map-sleep=60000", "--arg", &log_text];
    let mut command = lab.command("words", &flags);
    let child: Child = command.stdin(Stdio::null()).stderr(Stdio::piped()).spawn().unwrap();
    eventually("a map runs", || count(&log) > 0);
    std::fs::remove_dir_all(log).unwrap();
    Process(child)
}

#[test]
fn a_run_that_is_asked_to_stop_leaves_nothing_behind() {
    // Under `nohup`, children inherit an ignored SIGHUP. A handled one is reset to the default.
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let _hangup = runtime.block_on(async { unix::signal(SignalKind::hangup()).unwrap() });
    let lab = Lab::new(1);
    for signal in ["-INT", "-TERM", "-HUP"] {
        let mut run = start(&lab);
        run.signal(signal);
        let status = run.0.wait().unwrap();
        assert_eq!(status.code(), Some(2), "{signal}");
        assert!(!lab.output().exists(), "{signal}");
    }
    succeeded(&lab.run("words", &["--workers", "1"]));
    assert_eq!(lab.lines(), lab.expected_words());
}

#[test]
fn a_run_whose_standard_error_is_closed_still_cleans_up() {
    let lab = Lab::new(1);
    let mut run = start(&lab);
    drop(run.0.stderr.take());
    run.signal("-TERM");
    assert_eq!(run.0.wait().unwrap().code(), Some(2));
    assert!(!lab.output().exists());
}

#[test]
fn the_next_run_takes_over_what_a_killed_one_left() {
    let lab = Lab::new(1);
    let run = start(&lab);
    let other = failed(&lab.run("words", &["--workers", "1"]));
    assert!(other.contains("another job is writing to"), "{other}");
    drop(run);
    assert!(lab.output().join("_kontiki/attempts/job").exists());
    let next = lab.run("words", &["--workers", "1"]);
    succeeded(&next);
    let said = String::from_utf8_lossy(&next.stderr);
    assert!(said.contains("note: removed the leftover files"), "{said}");
    assert_eq!(lab.lines(), lab.expected_words());
    assert_eq!(count(&lab.output().join("_kontiki")), 5, "no state, no work");
}

/// The job's coordinator may be alive elsewhere, which only the job's owner can know.
#[test]
fn the_claim_of_a_job_that_was_handed_in_is_left_alone() {
    let lab = Lab::new(1);
    let claim = lab.output().join("_kontiki/attempts/job");
    std::fs::create_dir_all(claim.parent().unwrap()).unwrap();
    std::fs::write(&claim, "j0123456789ab").unwrap();
    let text = failed(&lab.run("words", &["--workers", "1"]));
    assert!(text.contains("job j0123456789ab is writing to"), "{text}");
    assert!(text.contains("add --overwrite to replace it"), "{text}");
    assert!(claim.exists());
    succeeded(&lab.run("words", &["--workers", "1", "--overwrite"]));
}

#[test]
fn slurm_workers_are_found_and_cancelled_on_the_cluster_that_has_them() {
    let lab = Lab::new(1);
    for (name, body) in [
        ("sbatch", "while read -r line; do :; done"),
        ("squeue", "echo CLUSTER: big; echo 1_1 PENDING Priority"),
        ("scancel", ""),
    ] {
        let filter = name.to_uppercase() + "_PARTITION";
        let log = format!("echo {name}${filter} $* >>calls");
        std::fs::write(lab.path(name), format!("#!/bin/sh\n{log}\n{body}\n")).unwrap();
        std::fs::set_permissions(lab.path(name), PermissionsExt::from_mode(0o755)).unwrap();
    }
    let on = "-w 1 --on slurm --advertise 127.0.0.1 --scheduler-arg=-Mbig";
    let mut command = lab.command("words", &on.split(' ').collect::<Vec<_>>());
    command.current_dir(lab.path("")).env("PATH", lab.path(""));
    command.envs([("SQUEUE_PARTITION", "x"), ("SCANCEL_PARTITION", "x")]);
    command.stderr(std::fs::File::create(lab.path("log")).unwrap());
    let mut run = Process(command.spawn().unwrap());
    let read = |name| std::fs::read_to_string(lab.path(name)).unwrap();
    eventually("the worker is pending", || read("log").contains("workers: 0 running"));
    assert!(read("log").contains("1 waiting (Priority)"), "{}", read("log"));
    run.signal("-TERM");
    run.0.wait().unwrap();
    let calls = read("calls");
    for program in ["squeue ", "scancel "] {
        let is_right = |call: &str| call.starts_with(program) && call.ends_with("--clusters=big");
        assert!(calls.lines().any(is_right), "{calls}");
    }
}
