//! Golden runs: seeded runs stay the same, event by event.
//!
//! After an intended change of the protocol, `cargo xtask bless -p raft-sim` records them again.
//! `cargo xtask sim raft --seed S` before and after the change shows the difference.

use core::fmt::Write as _;

use expect_test::{ExpectFile, expect_file};
use raft_sim::{RunOptions, run_seed};

#[expect(clippy::needless_pass_by_value, reason = "that is how it is made")]
fn check(options: RunOptions, expected: ExpectFile) {
    let mut page = String::new();
    for seed in 0..10 {
        let run = run_seed(seed, options).unwrap_or_else(|failure| panic!("{failure}"));
        let (hash, events, served) = (run.hash, run.events, run.served);
        writeln!(page, "seed {seed}: {hash:016x}, {events} events, {served}")
            .expect("a text takes all");
    }
    expected.assert_eq(&page);
}

#[test]
fn groups_in_trouble_do_what_they_did() {
    let expected = expect_file!["../testdata/unchanged.txt"];
    check(RunOptions::default(), expected);
}

#[test]
fn groups_with_leases_of_their_own_do_what_they_did() {
    let options = RunOptions { leases: true, ..RunOptions::default() };
    check(options, expect_file!["../testdata/unchanged_leases.txt"]);
}

#[test]
fn groups_that_know_zones_do_what_they_did() {
    let options = RunOptions { zones: true, ..RunOptions::default() };
    check(options, expect_file!["../testdata/unchanged_zones.txt"]);
}
