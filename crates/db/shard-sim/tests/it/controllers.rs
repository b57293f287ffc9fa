//! MIT 6.5840, lab 5B, 5C, and 2024's controller: the controller fails, is partitioned, and
//! returns.
//!
//! An administrator writes the target slot assignment, and the group leaders carry it out. So the
//! lab's controller corresponds to both, plus the group that stores the configurations.

use shard_core::{CONTROLLER, Configuration};
use shard_sim::{Network, REPLICAS, Reach, Server, Settings, ShardScenario, Summary};

use crate::{Checked, FOUR, SOON, check, found, group, join, keys, leave, ms, read, tell, write};

fn leaders(story: &ShardScenario) -> Vec<Server> {
    let groups = [0, 1, 2, 3, 4].map(group).into_iter();
    groups.filter_map(|id| story.leader(id)).collect()
}

/// An inactive group joins; an active one leaves.
fn toggle(id: u64) -> impl Fn(&Configuration) -> Option<Configuration> + Send + Sync {
    move |it| join(id)(it).or_else(|| leave(id)(it))
}

/// `TestRecoverCtrler5B`: 5 controllers are killed in the middle of a change.
#[test]
fn test_recover_ctrler_5b() {
    tell(3, FOUR, |story| {
        let keys = keys(30);
        found(story, [2])?;
        write(story, &keys, "here")?;
        for round in 0..5 {
            story.change(toggle(3 + round % 2))?;
            story.run(ms(20 * round))?;
            let killed = leaders(story);
            killed.iter().for_each(|it| story.set_reach(*it, Reach::Down));
            let settled = story.settle(SOON * 2)?;
            check(settled.is_some(), || "the migration did not resume".to_owned())?;
            killed.iter().for_each(|it| story.set_reach(*it, Reach::All));
            read(story, &keys, "here")?;
        }
        Ok(())
    });
}

/// For 2 s, 4 controllers make arbitrary concurrent changes.
fn fight(network: Network) {
    let settings = Settings { administrators: 4, network, ..FOUR };
    let sum = tell(2, settings, |story| {
        let keys = keys(30);
        write(story, &keys, "here")?;
        story.run(ms(2_000))?;
        story.end()?;
        let (number, changes) = (story.configuration().number, story.summary().changes);
        // A controller whose reply was lost may count another's identical write as its own.
        let is_right = network == Network::Unreliable || number == changes + 1;
        check(is_right, || format!("{changes} changes made {number}"))?;
        read(story, &keys, "here")
    });
    assert!(sum.changes >= 30, "{sum:?}");
    assert!(sum.refused >= 10, "{sum:?}");
}

/// `TestConcurrentReliable5C`.
#[test]
fn test_concurrent_reliable_5c() {
    fight(Network::Reliable);
}

/// `TestAcquireLockConcurrentUnreliable5C`.
#[test]
fn test_acquire_lock_concurrent_unreliable_5c() {
    fight(Network::Unreliable);
}

/// `TestPartitionControllerJoin5C`: the controller is partitioned during a join, because the
/// joining group is down. Another controller completes the join, and the first returns.
#[test]
fn test_partition_controller_join_5c() {
    let sum = tell(5, FOUR, |story| {
        let keys = keys(60);
        found(story, [2])?;
        write(story, &keys, "1")?;
        story.set_groups([3], Reach::Down);
        story.change(join(3))?;
        let settled = story.settle(ms(500))?;
        check(settled.is_none(), || "group 3 is down".to_owned())?;
        let old = story.leader(group(2)).ok_or("there is no leader")?;
        story.set_reach(old, Reach::Nobody);
        story.set_groups([3], Reach::All);
        let settled = story.settle(SOON * 2)?;
        check(settled.is_some(), || "the migration did not resume".to_owned())?;
        write(story, &keys, "2")?;
        let before = story.configuration();
        story.set_reach(old, Reach::All);
        story.run(SOON)?;
        let after = story.configuration();
        check(before == after, || "the old one changed it".to_owned())?;
        read(story, &keys, "2")
    });
    assert!(sum.leaders >= 5, "{sum:?}");
}

/// In each round a controller and all leaders are partitioned in the middle of a change.
///
/// Their successors continue, and make another change. Then the old ones return, and resume their
/// stale work.
fn partition_recovery(rounds: u64, clerks: usize, network: Network) -> Summary {
    let settings = Settings { sharers: clerks, network, ..FOUR };
    let sum = tell(2, settings, |story| {
        let keys = keys(30);
        found(story, [2])?;
        write(story, &keys, "here")?;
        for round in 0..rounds {
            let first = story.leader(CONTROLLER).ok_or("there is no leader")?;
            story.begin_change(first, toggle(3));
            story.run(ms(5 + 17 * round))?;
            let cut = leaders(story);
            cut.iter().for_each(|it| story.set_reach(*it, Reach::Nobody));
            story.run(ms(400))?;
            come_back(story, &cut, round)?;
            read(story, &keys, "here")?;
        }
        Ok(())
    });
    assert!(sum.leaders >= 2 * rounds, "{sum:?}");
    sum
}

fn come_back(story: &mut ShardScenario, cut: &[Server], round: u64) -> Checked {
    if round.is_multiple_of(2) {
        story.change(toggle(4))?;
        let settled = story.settle(SOON * 4)?;
        check(settled.is_some(), || "the migration did not resume".to_owned())?;
    }
    cut.iter().for_each(|it| story.set_reach(*it, Reach::All));
    story.run(ms(300))
}

/// `TestPartitionRecoveryReliableNoClerk5C`.
#[test]
fn test_partition_recovery_reliable_no_clerk_5c() {
    partition_recovery(5, 0, Network::Reliable);
}

/// `TestPartitionRecoveryUnreliableNoClerk5C`.
#[test]
fn test_partition_recovery_unreliable_no_clerk_5c() {
    partition_recovery(3, 0, Network::Unreliable);
}

/// `TestPartitionRecoveryReliableClerks5C`.
#[test]
fn test_partition_recovery_reliable_clerks_5c() {
    let sum = partition_recovery(5, 5, Network::Reliable);
    assert!(sum.writes >= 100, "{sum:?}");
}

/// `TestPartitionRecoveryUnreliableClerks5C`.
#[test]
fn test_partition_recovery_unreliable_clerks_5c() {
    let sum = partition_recovery(3, 5, Network::Unreliable);
    assert!(sum.writes >= 100, "{sum:?}");
}

/// `TestBasicHistoricalQueries`: all configurations are readable while any one server is down.
#[test]
fn test_basic_historical_queries() {
    tell(3, FOUR, |story| {
        let mut configurations = vec![story.configuration()];
        for id in [2, 3, 4, 3, 2] {
            story.change(toggle(id))?;
            configurations.push(story.configuration());
        }
        // Migrations keep the configuration's number. The last one is still current, not history.
        configurations.pop();
        for replica in 0..REPLICAS {
            let server = Server { group: CONTROLLER, replica };
            story.set_reach(server, Reach::Down);
            story.run(ms(1_000))?;
            for (number, known) in (1..).zip(&configurations) {
                let found = story.replaced(number).ok_or("it is forgotten")?;
                let wanted = |it: &Configuration, id| it.wanted_of(group(id));
                let is_same = (1..=4).all(|id| wanted(&found, id) == wanted(known, id));
                check(found.number == number && is_same, || {
                    format!("{number} was {known:?} and is {found:?}")
                })?;
            }
            story.set_reach(server, Reach::All);
        }
        Ok(())
    });
}

/// `TestBasicMove`: slots are served by the group that they were assigned to.
#[test]
fn test_basic_move() {
    tell(3, FOUR, |story| {
        let keys = keys(60);
        write(story, &keys, "here")?;
        story.join([2, 3])?;
        for (slots, id) in [("0-99,16383", 3), ("100-5000", 1), ("50-120", 2)] {
            let slots: kv_core::SlotSet = slots.parse().map_err(|_| "no slots")?;
            let sent = slots.clone();
            story.change(move |it| it.assign(&sent, group(id)).ok())?;
            let settled = story.settle(SOON)?;
            let is_there = slots.is_subset(&story.served_by(group(id)));
            check(settled.is_some() && is_there, || format!("{slots} are elsewhere"))?;
        }
        read(story, &keys, "here")
    });
}

/// `TestBasicConcurrentLeaveJoin`, `TestMultiConcurrentLeaveJoin`: 10 groups join concurrently, and
/// half of them leave.
#[test]
fn test_basic_concurrent_leave_join() {
    let settings = Settings { groups: 11, ..Settings::QUIET };
    tell(1, settings, |story| {
        let at_once = |story: &mut ShardScenario, groups: &[u64]| {
            for id in groups {
                let server = Server { group: group(*id), replica: 0 };
                story.begin_change(server, toggle(*id));
            }
            story.run(ms(1_000))
        };
        let all: Vec<u64> = (2..=11).collect();
        at_once(story, &all)?;
        at_once(story, &all[..5])?;
        let configuration = story.configuration();
        let shares = (1..=11).map(|id| configuration.wanted_of(group(id)).len());
        let shares: Vec<_> = shares.filter(|share| *share > 0).collect();
        let (least, most) = (shares.iter().min(), shares.iter().max());
        let is_even = least.zip(most).is_some_and(|(least, most)| most - least <= 1);
        check(configuration.number == 16 && shares.len() == 6 && is_even, || {
            format!("number {}, shares {shares:?}", configuration.number)
        })
    });
}

/// `TestMultiAgreeConfig`: the next leader knows the same configuration.
#[test]
fn test_multi_agree_config() {
    tell(3, FOUR, |story| {
        story.join([2, 3, 4])?;
        story.leave([1, 3])?;
        let before = story.configuration();
        let leader = story.leader(CONTROLLER).ok_or("there is no leader")?;
        story.set_reach(leader, Reach::Down);
        story.run(ms(1_000))?;
        // The next configuration is derived from the new leader's state.
        story.change(|it| Some(it.balance()))?;
        let after = story.configuration();
        let wanted = |it: &Configuration| [1, 2, 3, 4].map(|id| it.wanted_of(group(id)));
        check(wanted(&before) == wanted(&after), || format!("{after:?}"))
    });
}
