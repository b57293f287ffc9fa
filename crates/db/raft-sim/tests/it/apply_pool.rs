//! Entries that are applied on another thread, among all other faults.

use raft_sim::{Coverage, Options, Served, run};

#[test]
fn a_state_machine_that_runs_ahead_of_its_group_violates_nothing() {
    let (mut served, mut coverage) = (Served::default(), Coverage::default());
    let draws = [
        Options::draw,
        Options::draw_leases,
        Options::draw_everywhere,
        Options::draw_quiescing,
        Options::draw_database,
    ];
    for (draw, seed) in draws.iter().flat_map(|draw| (0..4).map(move |seed| (draw, seed))) {
        let options = Options { has_apply_pool: true, ..draw(seed) };
        let summary = run(seed, &options).unwrap_or_else(|failure| panic!("{failure}"));
        served.add(summary.served);
        coverage.add(summary.coverage);
    }
    assert!(served.writes > 200 && served.lease_reads > 50, "{served}");
    assert!(coverage.snapshots > 2 && coverage.elections > 30, "{coverage}");
}
