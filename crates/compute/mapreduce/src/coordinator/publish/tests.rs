//! The commit protocol, on every kind of storage.

use std::collections::BTreeMap;
use std::fs;
use std::sync::Arc;

use mapreduce_core::{Epoch, Plan, Tally, WorkerId};
use mapreduce_data::{Cancel, Progress, storage};
use tempfile::TempDir;

use super::*;

/// The receipt of a job with one reduce, whose committed attempt wrote this file.
fn receipt(file: &str) -> Receipt {
    let done = ReduceDone {
        output: Tally { records: 1, bytes: 2, ..Tally::default() },
        file: file.to_owned(),
        ..ReduceDone::default()
    };
    let attempt = AttemptId { epoch: Epoch(1), number: 1 };
    Receipt {
        version: 1,
        plan: Plan { maps: 0, reduces: 1, seed: 0 },
        maps: Vec::new(),
        reduces: vec![TaskReceipt { attempt, worker: WorkerId(1), done }],
        counters: BTreeMap::new(),
        audits: Vec::new(),
        skipped: 0,
        skipped_files: 0,
        failures: 0,
    }
}

/// Runs a test on a directory and on an object store.
fn on_both(test: impl Fn(&Lab)) {
    let dir = tempfile::tempdir().unwrap();
    let output = dir.path().join("out").display().to_string();
    for storage in [storage::open(&output).unwrap(), storage::in_memory().unwrap()] {
        test(&Lab { storage, scratch: tempfile::tempdir().unwrap() });
    }
}

struct Lab {
    storage: Arc<dyn Storage>,
    scratch: TempDir,
}

impl Lab {
    /// Writes an attempt's file, which contains its name and a line feed.
    fn write(&self, file: &str) {
        let name = attempt_path(file);
        let draft = self.storage.draft(&name, self.scratch.path());
        fs::write(&draft, format!("{file}\n")).unwrap();
        let (progress, cancel) = (Progress::new(), Cancel::new());
        let delivered = self.storage.deliver(&name, &draft, &progress, &cancel);
        delivered.unwrap();
    }

    fn publish(&self, job: &str, file: &str) -> Result<(), Error> {
        publish(&*self.storage, job, &Planned::default(), receipt(file))
    }

    fn prepare(&self, job: &str, overwrite: bool) -> Result<(), Error> {
        prepare(&*self.storage, job, overwrite)
    }

    fn text(&self, name: &str) -> Option<String> {
        let bytes = read(&*self.storage, name).unwrap()?;
        Some(String::from_utf8(bytes).unwrap())
    }
}

#[test]
fn publishing_again_changes_nothing_and_another_result_is_refused() {
    on_both(|lab| {
        lab.prepare("j1", false).unwrap();
        lab.write("a");
        lab.write("b");
        lab.publish("j1", "a").unwrap();
        assert_eq!(lab.text("mr-out-0").unwrap(), "a\n");
        assert!(lab.text(SUCCESS).is_some());
        // As if the coordinator died right afterwards, and its successor published again.
        lab.publish("j1", "a").unwrap();
        let error = lab.publish("j1", "b").unwrap_err();
        assert!(error.to_string().contains("another result"), "{error}");
        assert_eq!(lab.text("mr-out-0").unwrap(), "a\n");
        assert!(lab.prepare("j2", false).is_err(), "it is in use");
        let left = lab.storage.entries(ATTEMPTS, |_| false).unwrap();
        assert!(left.is_empty(), "{left:?}");
    });
}

#[test]
fn publishing_that_was_interrupted_is_finished_by_the_next() {
    on_both(|lab| {
        lab.prepare("j1", false).unwrap();
        lab.write("a");
        // The manifest exists, but no later step has run.
        let manifest = serde_json::to_vec(&manifest_of("j1", &receipt("a"))).unwrap();
        lab.storage.create(MANIFEST, &manifest).unwrap();
        assert_eq!(lab.text("mr-out-0"), None);
        // From here on, no other output can be published.
        lab.write("b");
        let error = lab.publish("j1", "b").unwrap_err();
        assert!(error.to_string().contains("another result"), "{error}");
        lab.publish("j1", "a").unwrap();
        assert_eq!(lab.text("mr-out-0").unwrap(), "a\n");
        assert!(lab.text(SUCCESS).is_some());
        // Every step but the last has run.
        lab.storage.remove(&[SUCCESS]).unwrap();
        lab.publish("j1", "a").unwrap();
        assert!(lab.text(SUCCESS).is_some());
    });
}

/// Two coordinators both act as leader, with different winners: only one publishes.
#[test]
fn of_two_who_publish_at_once_one_does() {
    on_both(|lab| {
        lab.prepare("j1", false).unwrap();
        lab.write("a");
        lab.write("b");
        let results = std::thread::scope(|scope| {
            let both = ["a", "b"].map(|file| scope.spawn(move || lab.publish("j1", file)));
            both.map(|publisher| publisher.join().unwrap().is_ok())
        });
        assert_eq!(results.iter().filter(|is_ok| **is_ok).count(), 1);
        let winner = if results[0] { "a\n" } else { "b\n" };
        assert_eq!(lab.text("mr-out-0").unwrap(), winner);
    });
}

#[test]
fn a_place_is_one_jobs_until_it_is_taken_over() {
    on_both(|lab| {
        lab.prepare("j1", false).unwrap();
        let error = lab.prepare("j2", false).unwrap_err();
        assert!(error.to_string().contains("job j1 is writing"), "{error}");
        lab.write("a");
        lab.prepare("j2", true).unwrap();
        let error = lab.publish("j1", "a").unwrap_err();
        assert!(error.to_string().contains("taken by another job"), "{error}");
        assert_eq!(claimant(&*lab.storage).unwrap().as_deref(), Some("j2"));
        release(&*lab.storage).unwrap();
        lab.prepare("j3", false).unwrap();
    });
}

#[test]
fn only_what_a_job_made_is_replaced() {
    on_both(|lab| {
        lab.prepare("j1", false).unwrap();
        lab.write("a");
        lab.publish("j1", "a").unwrap();
        lab.storage.replace("mine", b"precious").unwrap();
        let error = lab.prepare("j2", true).unwrap_err();
        assert!(error.to_string().contains("mine was not written by a job"), "{error}");
        assert_eq!(lab.text("mr-out-0").unwrap(), "a\n", "nothing was touched");
        lab.storage.remove(&["mine"]).unwrap();
        lab.prepare("j2", true).unwrap();
        lab.write("b");
        lab.publish("j2", "b").unwrap();
        assert_eq!(lab.text("mr-out-0").unwrap(), "b\n");
        assert!(lab.text(INPUTS).unwrap().contains("j2"));
    });
}

#[test]
fn an_earlier_output_stays_until_the_next_is_published() {
    on_both(|lab| {
        lab.prepare("j1", false).unwrap();
        lab.write("a");
        lab.publish("j1", "a").unwrap();
        lab.storage.replace("mr-out-1", b"more").unwrap();
        lab.storage.replace(HISTORY, b"of j1").unwrap();
        let names = ["mr-out-0", "mr-out-1", SUCCESS, MANIFEST, RECEIPT, INPUTS, HISTORY];
        let state = || names.map(|name| lab.text(name).unwrap());
        let before = state();
        lab.prepare("j2", true).unwrap();
        lab.write("b");
        abandon(&*lab.storage, "j2").unwrap();
        assert_eq!(state(), before, "after an interrupt");
        lab.prepare("run3", true).unwrap();
        assert!(take_over(&*lab.storage).unwrap());
        assert_eq!(state(), before, "after a kill");
        assert!(lab.prepare("j1", true).is_err(), "the ID is taken");

        lab.prepare("j4", true).unwrap();
        lab.write("c");
        lab.write("d");
        // A coordinator died just after it had chosen the manifest.
        let manifest = serde_json::to_vec_pretty(&manifest_of("j4", &receipt("c"))).unwrap();
        lab.storage.create(&attempt_path("j4-manifest"), &manifest).unwrap();
        assert!(lab.publish("j4", "d").is_err());
        assert_eq!(state(), before, "after a deposed coordinator's try");
        for _ in 0..2 {
            lab.publish("j4", "c").unwrap();
            assert_eq!(lab.text("mr-out-0").unwrap(), "c\n");
            assert_eq!(lab.text("mr-out-1"), None);
            assert!(lab.text(SUCCESS).is_some());
        }
    });
}
