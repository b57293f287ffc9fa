//! Golden runs: seeded runs stay the same. After an intended change, `cargo xtask bless -p
//! miner-core` records them again.

use core::fmt::Write as _;

use expect_test::expect_file;
use stdx::Fingerprint;

use crate::world::{draw, run};

#[test]
fn drawn_worlds_go_as_they_went() {
    let mut page = String::new();
    for seed in 0..40 {
        let outcome = run(&draw(seed)).unwrap_or_else(|error| panic!("{error}"));
        let print = Fingerprint::of(format!("{outcome:?}").as_bytes());
        let counters = outcome.counters;
        writeln!(page, "seed {seed}: {print}, {counters:?}").unwrap();
    }
    expect_file!["../testdata/unchanged.txt"].assert_eq(&page);
}
