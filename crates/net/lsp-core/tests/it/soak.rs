//! Randomized runs of version 1: see [`Soak`].
//!
//! A failure prints its seed; `LSP_SOAK_SEED` runs that one alone, and
//! `LSP_SOAK_SEEDS` sets how many run.

use core::fmt::Write as _;

use expect_test::expect_file;
use lsp_sim::Soak;

#[expect(clippy::disallowed_methods, reason = "how long to soak is the caller's choice")]
fn variable(name: &str) -> Option<u64> {
    std::env::var(name).ok()?.parse().ok()
}

fn soak(first: u64, count: u64) {
    if let Some(seed) = variable("LSP_SOAK_SEED") {
        Soak::new(seed).run();
        return;
    }
    let count = variable("LSP_SOAK_SEEDS").map_or(count, |seeds| seeds / 4);
    let first = first * 1_000_000;
    let (mut read, mut lost, mut tried) = (0, 0, 0);
    for seed in first..first + count {
        let outcome = std::panic::catch_unwind(|| Soak::new(seed).run());
        let Ok((messages, losses, connections)) = outcome else {
            panic!("LSP_SOAK_SEED={seed} fails");
        };
        read += messages;
        lost += losses;
        tried += connections;
    }
    println!("{count} seeds: {read} messages, {lost} of {tried} connections lost");
    assert!(read > 0, "messages got through");
    if count >= 50 {
        assert!(lost > 0, "some connections were lost");
        assert!(lost * 2 < tried, "most were not");
    }
}

// spec: LSP-3.1 LSP-4.1 LSP-4.2 LSP-6.4 LSP-7.4
#[test]
fn soak_1() {
    soak(1, 60);
}

#[test]
fn soak_2() {
    soak(2, 60);
}

#[test]
fn soak_3() {
    soak(3, 60);
}

#[test]
fn soak_4() {
    soak(4, 60);
}

/// After an intended change, run `cargo xtask bless -p lsp-core`.
#[test]
fn drawn_runs_do_what_they_did() {
    let mut page = String::new();
    for seed in 0..12 {
        let mut soak = Soak::new(seed);
        let outcome = soak.run();
        writeln!(page, "seed {seed}: {}, {outcome:?}", soak.fingerprint()).unwrap();
    }
    expect_file!["../testdata/soak_v1.txt"].assert_eq(&page);
}
