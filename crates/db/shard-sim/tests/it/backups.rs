//! Backups and restores while slots move, leaders change and replicas restart from snapshots.

#[test]
fn a_backup_has_whole_transfers_and_restores_into_any_shape() {
    let run =
        |seed| shard_sim::run_backups(seed).unwrap_or_else(|why| panic!("seed {seed}: {why}"));
    let backups: usize = (0..12).map(run).sum();
    assert!(backups >= 20, "{backups}");
}

#[test]
fn a_restore_point_has_whole_transfers_in_any_phase_of_their_commit() {
    for stages in [false, true] {
        let run = |seed| {
            let outcome = shard_sim::run_restore_points(seed, stages);
            outcome.unwrap_or_else(|why| panic!("seed {seed}, staged {stages}: {why}"))
        };
        let prepared: usize = (0..6).map(run).sum();
        assert!(prepared >= 100, "{prepared}");
    }
}
