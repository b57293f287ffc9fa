//! Randomized runs under all faults, and planted bugs that must be found.

use shard_sim::{Planted, Reach, Settings, run};

use crate::{check, group, join, keys, leave, ms, read, tell, write};

/// Seeds within which a planted bug must be found. The rarest shows in one of nine.
const SEEDS: u64 = 100;

#[test]
fn nothing_is_lost_or_doubled_whatever_fails_when() {
    let mut handovers = 0;
    for seed in 0..15 {
        match run(seed, None) {
            Ok(summary) => handovers += summary.handovers,
            Err(violation) => panic!("seed {seed}: {violation}"),
        }
    }
    assert!(handovers >= 150, "{handovers} migrations");
}

#[test]
fn each_planted_mistake_is_found() {
    for planted in [
        Planted::SessionsStay,
        Planted::OldOwnerServes,
        Planted::FreezeForgotten,
        Planted::ReplicaLags,
        Planted::SnapshotUnseen,
        Planted::TakenLater,
    ] {
        let is_found = (0..SEEDS).any(|seed| run(seed, Some(planted)).is_err());
        assert!(is_found, "{planted:?} is not found in {SEEDS} seeds");
    }
}

#[test]
#[should_panic(expected = "a migration's id was issued")]
fn the_configuration_notices_an_id_that_was_not_issued() {
    run(0, Some(Planted::IdReused)).unwrap();
}

/// The leader that drove the migration is gone, and its successor finds all slots at their target.
#[test]
fn an_obsolete_migration_is_cancelled_by_the_next_leader() {
    tell(10, Settings::default(), |story| {
        let keys = keys(60);
        story.join([2])?;
        story.leave([1])?;
        write(story, &keys, "here")?;
        story.change(join(3))?;
        while story.configuration().handovers.is_empty() {
            story.run(ms(1))?;
        }
        let leader = story.leader(group(2)).ok_or("group 2 has no leader")?;
        story.set_reach(leader, Reach::Down);
        story.change(leave(3))?;
        let is_settled = story.configuration().is_settled();
        check(is_settled, || "another leader was faster".to_owned())?;
        story.run(ms(1_000))?;
        read(story, &keys, "here")
    });
}
