//! User errors, and their messages.

use std::fs;

use crate::lab::{Lab, count, failed, succeeded};

#[test]
fn output_that_exists_is_not_touched() {
    let lab = Lab::new(1);
    fs::create_dir(lab.output()).unwrap();
    fs::write(lab.output().join("mine"), "precious").unwrap();
    let text = failed(&lab.run("words", &["--workers", "1"]));
    assert!(text.contains("is not empty"), "{text}");
    assert!(text.contains("hint: choose another --output"), "{text}");
    let text = failed(&lab.run("words", &["--workers", "1", "--overwrite"]));
    assert!(text.contains("was not written by a job"), "{text}");
    assert_eq!(fs::read_to_string(lab.output().join("mine")).unwrap(), "precious");
}

#[test]
fn output_of_an_earlier_job_can_be_replaced() {
    let lab = Lab::new(1);
    succeeded(&lab.run("words", &["--workers", "1", "--reduces", "5"]));
    succeeded(&lab.run("words", &["--workers", "1", "--reduces", "2", "--overwrite"]));
    assert_eq!(lab.lines(), lab.expected_words());
    assert_eq!(count(&lab.output()), 4, "two files, _SUCCESS, _kontiki");
}

#[test]
fn a_job_never_replaces_its_own_input() {
    let lab = Lab::new(1);
    succeeded(&lab.run("words", &["--workers", "1"]));
    let mut command = lab.program();
    command
        .args(["run", "words", "--workers", "1", "--overwrite", "--input"])
        .arg(lab.output())
        .arg("--output")
        .arg(lab.output());
    let text = failed(&command.output().unwrap());
    assert!(text.contains("is in the output"), "{text}");
    assert_eq!(lab.lines(), lab.expected_words(), "it is as it was");
}

#[test]
fn missing_input_is_named() {
    let lab = Lab::new(1);
    fs::remove_dir_all(lab.input()).unwrap();
    let text = failed(&lab.run("words", &["--workers", "1"]));
    assert!(text.contains("matches no file"), "{text}");
    assert!(!lab.output().exists(), "nothing is left behind");
}

#[test]
fn unknown_jobs_are_named() {
    let lab = Lab::new(1);
    let text = failed(&lab.run("nonsense", &["--workers", "1"]));
    assert!(text.contains("no job named `nonsense`"), "{text}");
}

#[test]
fn code_that_always_fails_ends_the_job_with_what_it_said() {
    let lab = Lab::new(2);
    let tokens = lab.tokens("panics", 100);
    let argument = format!("map-panic={}", tokens.display());
    let text = failed(&lab.run("words", &["--workers", "2", "--arg", &argument]));
    assert!(text.contains("a token said so"), "{text}");
    assert!(text.contains("failed 4 times"), "{text}");
    assert!(!lab.output().join("_SUCCESS").exists());
}

/// A retry would read the same input, so the job fails at once with the cause and location.
#[test]
fn input_that_a_built_in_job_cannot_use_is_named_after_one_try() {
    let lab = Lab::new(0);
    let (left, right) = (lab.input().join("a.csv"), lab.input().join("b.csv"));
    fs::write(&left, "1,one\n2,two\n").unwrap();
    fs::write(&right, "x,1\ny\n").unwrap();
    let mut command = lab.program();
    command
        .args(["run", "join", "--workers", "1", "--arg", "key=1,2", "--input"])
        .args([&left, &right])
        .arg("--output")
        .arg(lab.output());
    let text = failed(&command.output().unwrap());
    let place = format!("failed: join failed at {}, line 2: ", right.display());
    assert!(text.contains(&place), "{text}");
    assert!(text.contains("hint: fix the record, or skip"), "{text}");
    let history = fs::read_to_string(lab.output().join("_kontiki/history.jsonl")).unwrap();
    assert_eq!(history.matches("line 2").count(), 2, "one try, and the end");
}

#[test]
fn a_damaged_file_is_named_after_one_try() {
    let lab = Lab::new(1);
    let damaged = lab.input().join("damaged.gz");
    let path = damaged.display();
    for (bytes, expected) in [
        (&b"\x1f\x8b\x08 and no more"[..], format!("failed: cannot read {path}")),
        (b"\0\x01 no gzip at all", format!("failed: {path}: its name says")),
    ] {
        fs::write(&damaged, bytes).unwrap();
        let text = failed(&lab.run("words", &["--workers", "1"]));
        assert!(text.contains(&expected), "{text}");
    }
}

#[test]
fn workers_that_die_again_and_again_end_the_job() {
    let lab = Lab::new(1);
    let tokens = lab.tokens("exits", 1_000);
    let argument = format!("map-exit={}", tokens.display());
    let text = failed(
        &lab.run("words", &["--workers", "1", "--arg", &argument, "--no-worker-timeout", "5"]),
    );
    let known = text.contains("workers were lost") || text.contains("no worker for");
    assert!(known, "{text}");
}

#[test]
fn limits_that_make_no_sense_are_refused_at_once() {
    let lab = Lab::new(1);
    let text = failed(&lab.run("words", &["--workers", "0"]));
    assert!(text.contains("--workers"), "{text}");
    let text = failed(&lab.run("words", &["--workers", "1", "--memory", "1 KiB"]));
    assert!(text.contains("--memory must be 4 MiB or more"), "{text}");
    assert!(!lab.output().exists(), "nothing is left behind");
    fs::write(lab.output(), "mine").unwrap();
    let text = failed(&lab.run("words", &["--workers", "1"]));
    assert!(text.contains("is not a directory"), "{text}");
    assert!(!text.contains("cannot remove"), "{text}");
}
