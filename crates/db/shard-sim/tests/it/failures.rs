//! MIT 6.5840, lab 5B: groups are down while slots move, start from snapshots, and miss changes.

use shard_sim::{Reach, Server};

use crate::{FOUR, SOON, check, found, group, join, keys, leave, ms, read, tell, write};

const SEEDS: u64 = 5;

/// `TestJoinLeave5B`: the change completes only once the group is back, and then within 2 s. After
/// that the group is no longer needed.
#[test]
fn test_join_leave_5b() {
    tell(SEEDS, FOUR, |story| {
        let keys = keys(60);
        found(story, [2, 3])?;
        write(story, &keys, "here")?;
        story.set_groups([3], Reach::Down);
        story.change(leave(3))?;
        let settled = story.settle(SOON)?;
        check(settled.is_none(), || "its slots were unavailable".to_owned())?;
        story.set_groups([3], Reach::All);
        let settled = story.settle(SOON)?;
        check(settled.is_some(), || "2 s were not enough".to_owned())?;
        story.run(ms(1_000))?;
        story.set_groups([3], Reach::Down);
        read(story, &keys, "here")
    });
}

/// `TestSnapshot5B`.
#[test]
fn test_snapshot_5b() {
    tell(SEEDS, FOUR, |story| {
        let keys = keys(30);
        found(story, [2])?;
        write(story, &keys, "1")?;
        story.join([3, 4])?;
        story.leave([2])?;
        read(story, &keys, "1")?;
        write(story, &keys, "2")?;
        story.leave([3])?;
        story.join([2])?;
        read(story, &keys, "2")?;
        write(story, &keys, "3")?;
        story.set_groups([2, 3, 4], Reach::Down);
        story.run(ms(100))?;
        story.set_groups([2, 3, 4], Reach::All);
        read(story, &keys, "3")
    });
}

/// `TestMissChange5B`: each group's replicas go down in turn while groups join and leave.
#[test]
fn test_miss_change_5b() {
    tell(3, FOUR, |story| {
        let keys = keys(10);
        found(story, [2])?;
        write(story, &keys, "0")?;
        story.join([3])?;
        for (replica, value) in [(0, "1"), (1, "2"), (2, "3")] {
            let servers = [2, 3, 4].map(|id| Server { group: group(id), replica });
            servers.iter().for_each(|it| story.set_reach(*it, Reach::Down));
            story.join([4])?;
            story.leave([3, 2])?;
            write(story, &keys, value)?;
            story.join([3])?;
            read(story, &keys, value)?;
            servers.iter().for_each(|it| story.set_reach(*it, Reach::All));
            story.join([2])?;
            story.leave([4])?;
            read(story, &keys, value)?;
        }
        Ok(())
    });
}

/// A leader that can neither read nor change the configuration keeps serving its slots.
#[test]
fn a_leader_partitioned_from_the_controller_keeps_serving() {
    tell(SEEDS, FOUR, |story| {
        let keys = keys(60);
        found(story, [2])?;
        write(story, &keys, "1")?;
        let leader = story.leader(group(2)).ok_or("there is no leader")?;
        story.set_reach(leader, Reach::NotController);
        story.change(join(3))?;
        let settled = story.settle(SOON)?;
        check(settled.is_none(), || "it gave slots away".to_owned())?;
        let written = story.write(&keys, "2", SOON)?;
        check(written == 60, || format!("{written} writes"))?;
        story.set_reach(leader, Reach::All);
        let settled = story.settle(SOON)?;
        check(settled.is_some(), || "2 s were not enough".to_owned())?;
        read(story, &keys, "2")
    });
}
