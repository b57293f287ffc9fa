//! Golden runs: seeded runs stay the same, event by event. After an intended change of the
//! protocol, `cargo xtask bless -p mapreduce-sim` records them again.

use core::fmt::Write as _;

use expect_test::expect_file;

#[test]
fn drawn_runs_do_what_they_did() {
    let mut page = String::new();
    for seed in 0..20 {
        let run = mapreduce_sim::run(seed).unwrap_or_else(|failure| panic!("{failure}"));
        write!(page, "seed {seed}: {:016x}, ", run.hash).unwrap();
        writeln!(page, "{} batches, {} failures, epoch {}", run.batches, run.failures, run.epoch)
            .unwrap();
    }
    expect_file!["../testdata/unchanged.txt"].assert_eq(&page);
}
