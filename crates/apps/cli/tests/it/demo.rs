//! `kontiki demo`: the tour passes, fails on planted faults, and leaves nothing behind.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use rustix::process::Signal;
use tempfile::TempDir;

use crate::cluster::{Process, kontiki};

/// The tour, with one directory as its home, its working directory and its temporary directory.
fn demo(directory: &Path, arguments: &[&str]) -> Command {
    let mut command = kontiki();
    command.arg("demo").args(arguments).current_dir(directory).stdin(Stdio::null());
    command.env("HOME", directory).env("TMPDIR", directory).env_remove("XDG_STATE_HOME");
    // The user's settings must not reach the tour's processes.
    command.env("KONTIKI_TLS_DIR", directory.join("missing"));
    command
}

/// The processes whose working directory is below this one, even if it has been removed.
fn processes_in(directory: &Path) -> Vec<PathBuf> {
    let directory = directory.canonicalize().unwrap();
    let entries = fs::read_dir("/proc").unwrap().map(|entry| entry.unwrap().path());
    let is_inside = |process: &PathBuf| {
        fs::read_link(process.join("cwd")).is_ok_and(|path| path.starts_with(&directory))
    };
    entries.filter(is_inside).collect()
}

#[track_caller]
fn assert_nothing_is_left(directory: &Path) {
    assert_eq!(processes_in(directory), [""; 0].map(PathBuf::from));
    let files = fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path());
    assert_eq!(Vec::from_iter(files), [""; 0].map(PathBuf::from));
}

/// Runs the whole tour to this exit code, and returns the output of each part.
fn parts(arguments: &[&str], code: i32) -> Vec<String> {
    let directory = TempDir::new().unwrap();
    let output = demo(directory.path(), arguments).output().unwrap();
    let text = String::from_utf8(output.stdout).unwrap();
    let errors = String::from_utf8(output.stderr).unwrap();
    assert_eq!((output.status.code(), &*errors), (Some(code), ""), "{text}");
    assert_nothing_is_left(directory.path());
    let parts = text.split("\n\n").filter(|part| part.contains("(kontiki demo "));
    let parts = Vec::from_iter(parts.map(str::to_owned));
    assert_eq!(parts.len(), 7, "{text}");
    parts
}

#[test]
fn every_system_survives_its_failure() {
    for part in parts(&[], 0) {
        assert!(part.contains("\n  ok: ") && !part.contains("FAILED"), "{part}");
        assert!(!part.contains("$ kontiki"), "{part}");
    }
}

#[test]
fn every_part_finds_its_planted_fault() {
    let failures = parts(&["--plant-fault"], 1);
    let failures = failures.iter().map(|part| part.matches("\n  FAILED: ").count());
    // Both checks of the database's parts notice it.
    assert_eq!(Vec::from_iter(failures), [2, 2, 1, 1, 1, 1, 1]);
}

/// The game's servers have children of their own, and the MapReduce part pauses a worker.
#[test]
fn an_interrupted_part_leaves_nothing_behind() {
    for (part, line) in [("geo", "    $ kontiki mud play"), ("mapreduce", "    $ kill -STOP")] {
        let (directory, logs) = (TempDir::new().unwrap(), TempDir::new().unwrap());
        let command = demo(directory.path(), &[part]);
        let mut tour = Process::spawn(command, &[], &logs.path().join("log"));
        tour.wait_for_line(line).unwrap();
        // Paused, the tour cannot finish before it is interrupted.
        tour.signal(Signal::STOP);
        let running = processes_in(directory.path());
        tour.signal(Signal::INT);
        tour.signal(Signal::CONT);
        assert_eq!(tour.wait(), Some(130));
        assert!(running.len() >= 4, "{running:?}");
        assert_nothing_is_left(directory.path());
    }
}

#[test]
fn a_tour_ends_when_its_reader_has_gone() {
    let directory = TempDir::new().unwrap();
    let (reader, writer) = std::io::pipe().unwrap();
    drop(reader);
    let status = demo(directory.path(), &[]).stdout(writer).stderr(Stdio::null()).status();
    assert_eq!(status.unwrap().code(), Some(141));
    assert_nothing_is_left(directory.path());
}
