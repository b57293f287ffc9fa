//! MIT 6.5840, lab 5: clients read and write the same keys while groups join and leave. The history
//! must be linearizable.

use core::time::Duration;

use shard_sim::{Network, Reach, Settings, ShardScenario};

use crate::{Checked, FOUR, check, found, join, keys, leave, ms, read, tell, write};

fn with_clerks(clerks: usize, network: Network) -> Settings {
    Settings { sharers: clerks, network, ..FOUR }
}

/// For 20 s, two groups join and leave.
fn concurrent_clerks(clerks: usize, network: Network) {
    let sum = tell(1, with_clerks(clerks, network), |story| {
        found(story, [2])?;
        for _ in 0..10 {
            for change in [3, 4] {
                story.change(join(change))?;
                story.run(ms(500))?;
            }
            for change in [3, 4] {
                story.change(leave(change))?;
                story.run(ms(500))?;
            }
        }
        Ok(())
    });
    assert!(sum.writes >= 100 && sum.handovers >= 20, "{sum:?}");
}

/// `TestOneConcurrentClerkReliable5A`.
#[test]
fn test_one_concurrent_clerk_reliable_5a() {
    concurrent_clerks(1, Network::Reliable);
}

/// `TestManyConcurrentClerkReliable5A`.
#[test]
fn test_many_concurrent_clerk_reliable_5a() {
    concurrent_clerks(10, Network::Reliable);
}

/// `TestOneConcurrentClerkUnreliable5A`.
#[test]
fn test_one_concurrent_clerk_unreliable_5a() {
    concurrent_clerks(1, Network::Unreliable);
}

/// `TestManyConcurrentClerkUnreliable5A`.
#[test]
fn test_many_concurrent_clerk_unreliable_5a() {
    concurrent_clerks(10, Network::Unreliable);
}

/// `TestConcurrent1_5B`: groups join, leave and go down, one after another.
#[test]
fn test_concurrent1_5b() {
    tell(2, with_clerks(10, Network::Reliable), |story| {
        found(story, [2])?;
        for change in [3, 4] {
            story.change(join(change))?;
            story.run(ms(500))?;
        }
        story.change(leave(2))?;
        story.run(ms(500))?;
        for id in [2, 3, 4] {
            story.set_groups([id], Reach::Down);
            story.run(ms(100))?;
        }
        story.change(leave(4))?;
        story.run(ms(100))?;
        story.set_groups([2, 3, 4], Reach::All);
        story.run(ms(100))?;
        story.change(join(2))?;
        story.change(leave(3))?;
        story.run(ms(500))?;
        story.change(join(3))?;
        story.run(ms(1_000))
    });
}

/// `TestConcurrent2_5B`: slots migrate from their latest owner, and two groups restart midway.
#[test]
fn test_concurrent2_5b() {
    tell(2, with_clerks(10, Network::Reliable), |story| {
        found(story, [3])?;
        for (come, go) in [(&[2, 4][..], &[3][..]), (&[3], &[2, 4]), (&[2, 4], &[3])] {
            for id in come {
                story.change(join(*id))?;
            }
            for id in go {
                story.change(leave(*id))?;
            }
            story.run(ms(1_000))?;
        }
        story.change(join(3))?;
        story.run(ms(50))?;
        story.set_groups([3, 4], Reach::Down);
        story.run(ms(1_000))?;
        story.set_groups([3, 4], Reach::All);
        story.run(ms(2_000))
    });
}

/// `TestConcurrent3_5B`: for 12 s all groups restart repeatedly while slots move.
#[test]
fn test_concurrent3_5b() {
    tell(1, with_clerks(10, Network::Reliable), |story| {
        found(story, [2])?;
        for round in 0..8 {
            let pause = ms(100 + 100 * (round % 5));
            story.change(join(4))?;
            story.change(join(3))?;
            story.run(pause)?;
            story.set_groups([2, 3, 4], Reach::Down);
            story.run(ms(10))?;
            story.set_groups([2, 3, 4], Reach::All);
            story.run(pause + ms(400))?;
            story.change(leave(3))?;
            story.change(leave(4))?;
            story.run(pause)?;
        }
        Ok(())
    });
}

/// `TestUnreliable1_5B`.
#[test]
fn test_unreliable1_5b() {
    tell(3, with_clerks(0, Network::Unreliable), |story| {
        let keys = keys(10);
        found(story, [2])?;
        write(story, &keys, "0")?;
        for (round, come, go) in [("1", 3, 2), ("2", 4, 3), ("3", 2, 4)] {
            story.change(join(come))?;
            write(story, &keys, round)?;
            story.change(leave(go))?;
            read(story, &keys, round)?;
        }
        Ok(())
    });
}

/// Groups join and leave at shrinking intervals.
fn unreliable(story: &mut ShardScenario, pause: Duration) -> Checked {
    found(story, [2])?;
    let changes = [(3, 2), (4, 3), (2, 4), (3, 2)];
    for (nth, (come, go)) in (1..).zip(changes) {
        story.change(join(come))?;
        story.run(pause / nth)?;
        story.change(leave(go))?;
        story.run(pause / nth)?;
    }
    Ok(())
}

/// `TestUnreliable2_5B`.
#[test]
fn test_unreliable2_5b() {
    let settings = Settings { counters: 10, ..with_clerks(0, Network::Unreliable) };
    let sum = tell(2, settings, |story| unreliable(story, ms(900)));
    assert!(sum.writes >= 1_000, "{sum:?}");
}

/// `TestUnreliable3_5B`.
#[test]
fn test_unreliable3_5b() {
    let settings = with_clerks(10, Network::Unreliable);
    let sum = tell(2, settings, |story| unreliable(story, ms(900)));
    assert!(sum.writes >= 300, "{sum:?}");
}

/// Clients make no progress without their group, so the tests above are not vacuous.
#[test]
fn clerks_wait_for_a_group_that_is_down() {
    tell(1, with_clerks(3, Network::Reliable), |story| {
        found(story, [2])?;
        story.set_groups([2], Reach::Down);
        let before = story.summary().writes;
        story.run(ms(1_000))?;
        let after = story.summary().writes;
        check(after == before, || format!("{before} writes, {after}"))
    });
}
