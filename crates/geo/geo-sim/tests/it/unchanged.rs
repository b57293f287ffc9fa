//! Seeded runs stay the same, event by event. After a deliberate change of the protocol, `cargo
//! xtask bless -p geo-sim` records them again.

use core::fmt::Write as _;

use expect_test::expect_file;

#[test]
fn drawn_runs_do_what_they_did() {
    let mut page = String::new();
    for seed in 0..12 {
        let run = geo_sim::run(seed).unwrap_or_else(|failure| panic!("{failure}"));
        write!(page, "seed {seed}: {:016x}, ", run.hash).unwrap();
        writeln!(
            page,
            "{} answered, {} not, agreed after {} ms",
            run.answered, run.unanswered, run.agreed_ms
        )
        .unwrap();
    }
    expect_file!["../testdata/unchanged.txt"].assert_eq(&page);
}
