//! Unchanged Redis applications on three nodes, whose leader is killed halfway.
//!
//! These are the quick ones of `cargo xtask compat`, with its harness and fewer jobs.

use std::process::Command;

const HARNESS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../../xtask/src/compat/harness.py");

/// The harness fails unless every acknowledged job has run.
fn run(application: &str, modules: &[&str], options: &[&str]) {
    let Some(python) = testkit::peers::python(modules) else {
        return;
    };
    let output = Command::new(python)
        .args([HARNESS, "--binary", env!("CARGO_BIN_EXE_kontiki")])
        .args(["--jobs", "20", application])
        .args(options)
        .output()
        .unwrap();
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    assert!(output.status.success(), "{text}");
    assert!(text.contains(" | 20 | 0 | "), "{text}");
}

#[test]
fn django_redis_loses_no_entry() {
    run("django-redis", &["django", "django_redis"], &[]);
}

/// Its script accesses undeclared keys, which are spread over all groups here.
#[test]
fn dramatiq_loses_no_job() {
    run("dramatiq", &["dramatiq"], &["--backlog", "--groups=3"]);
}

/// No worker runs during the failover, since RQ takes a minute to reclaim an interrupted fetch.
#[test]
fn rq_loses_no_job() {
    run("rq", &["rq"], &["--backlog", "--groups=3"]);
}
