//! MIT 6.5840, lab 5 of 2024: the challenges.

use shard_sim::Reach;

use crate::{FOUR, SOON, check, divide, found, group, join, keys, leave, ms, read, tell, write};

const SEEDS: u64 = 5;

/// What 9 servers may keep of 30 values of 1,000 B, as the original counts it.
const KEPT_BYTES_MAX: usize = 3 * ((30 - 3) * 1_000 + 2 * 3 * 1_000 + 6_000);

/// `TestChallenge1Delete`.
#[test]
fn test_challenge1_delete() {
    tell(SEEDS, FOUR, |story| {
        let keys = keys(30);
        let value = "v".repeat(1_000);
        found(story, [2])?;
        write(story, &keys, &value)?;
        for _ in 0..2 {
            story.join([3])?;
            story.leave([2])?;
            story.join([4])?;
            read(story, &keys, &value)?;
            story.leave([3])?;
            story.join([2])?;
            story.leave([4])?;
            read(story, &keys, &value)?;
        }
        story.join([3, 4])?;
        story.run(ms(1_000))?;
        let kept = story.kept_bytes([2, 3, 4]);
        check(kept <= KEPT_BYTES_MAX, || format!("{kept} B are kept"))?;
        story.set_groups([2, 3, 4], Reach::Down);
        story.run(ms(100))?;
        story.set_groups([2, 3, 4], Reach::All);
        read(story, &keys, &value)
    });
}

/// `TestChallenge2Unaffected`: a group serves its own slots while it waits for those of a dead
/// group.
#[test]
fn test_challenge2_unaffected() {
    tell(SEEDS, FOUR, |story| {
        let keys = keys(30);
        found(story, [2, 3])?;
        write(story, &keys, "1")?;
        story.set_groups([2], Reach::Down);
        story.change(leave(2))?;
        story.run(ms(1_000))?;
        let (unaffected, waiting) = divide(story, &keys, 3);
        for value in ["2", "3"] {
            let written = story.write(&unaffected, value, SOON)?;
            let found = story.read(&unaffected, value, SOON)?;
            check([written, found] == [unaffected.len(); 2], || {
                format!("{written} writes, {found} reads")
            })?;
        }
        let found = story.read(&waiting, "1", SOON)?;
        check(found == 0, || format!("{found} reads of a dead group"))
    });
}

/// `TestChallenge2Partial`: each slot is served as soon as it arrives, even if others are stuck.
#[test]
fn test_challenge2_partial() {
    tell(SEEDS, FOUR, |story| {
        let keys = keys(30);
        found(story, [2, 3, 4])?;
        write(story, &keys, "1")?;
        let (dead, rest) = divide(story, &keys, 2);
        story.set_groups([2], Reach::Down);
        story.change(leave(2))?;
        story.change(leave(4))?;
        story.run(ms(1_000))?;
        let (there, elsewhere) = divide(story, &keys, 3);
        check(elsewhere.len() == dead.len(), || {
            format!("{} of {} keys arrived", there.len(), rest.len())
        })?;
        let written = story.write(&there, "2", SOON)?;
        let found = story.read(&there, "2", SOON)?;
        check([written, found] == [rest.len(); 2], || format!("{written} writes, {found} reads"))
    });
}

/// Nor does a dead target group block migrations to other groups.
#[test]
fn slots_come_though_another_group_that_gets_some_is_dead() {
    tell(SEEDS, FOUR, |story| {
        let keys = keys(30);
        found(story, [2])?;
        write(story, &keys, "1")?;
        story.set_groups([3], Reach::Down);
        story.change(|it| join(3)(&join(4)(it)?))?;
        story.run(ms(10_000))?;
        let share = story.served_by(group(4)).len();
        check(share == 5_461, || format!("{share} slots"))
    });
}
