//! Slot migration, from the target configuration to the actual one.

use core::convert::Infallible;

use futures_util::FutureExt as _;
use kv_core::{Batch, Command, Reply, ReplyError, SLOT_COUNT, SlotSet};
use shard_core::{Configuration, MigrationHost, Outcome, SlotMigration, hand_over};
use stdx::{GroupId, NodeId};

use super::controller::group;

fn two() -> Configuration {
    let first = Configuration::first(vec![NodeId::new(1)]);
    first.join(group(2), vec![NodeId::new(1)]).unwrap()
}

#[test]
fn slots_migrate_in_batches_until_all_are_at_their_target() {
    let mut configuration = two();
    let mut count = 0;
    while let Some((begun, handover)) = configuration.begin_handover(group(1), 1_000) {
        assert!(handover.slots.len() <= 1_000);
        assert_eq!(begun.number, configuration.number);
        configuration = begun.end_handover(handover.id).unwrap();
        assert!(handover.slots.is_subset(&configuration.held_by(group(2))));
        count += 1;
    }
    assert_eq!(count, 9);
    assert!(configuration.is_settled());
    assert_eq!(configuration.begin_handover(group(2), 1), None);
}

/// A target that gives this many replies to the batch with which it should take the slots, and
/// afterwards says that it does not serve them.
struct Terse(usize);

impl MigrationHost for Terse {
    type Error = Infallible;

    async fn run(&self, _: GroupId, commands: Batch) -> Result<Vec<Reply>, Infallible> {
        let all: Vec<_> = commands.each().map(|(command, _)| command).collect();
        Ok(match all[..] {
            [Command::Part(_)] => vec![Reply::Error(ReplyError::Elsewhere)],
            [_] => vec![Reply::Ok],
            _ => vec![Reply::Ok; self.0],
        })
    }

    async fn copy(&self, _: &SlotMigration) -> Result<bool, Infallible> {
        Ok(true)
    }

    fn changed(&self) -> Option<Vec<Box<[u8]>>> {
        Some(Vec::new())
    }

    fn bring(&self, _: u64, _: u64, _: &[Box<[u8]>]) -> Result<(Batch, usize), Infallible> {
        Ok((Batch::new(), 0))
    }

    fn versions_of(&self, _: &SlotSet) -> Vec<(u16, u64)> {
        Vec::new()
    }

    async fn catch_up(&self) -> Result<(), Infallible> {
        Ok(())
    }

    async fn wait(&self) -> bool {
        false
    }

    async fn configure(
        &self,
        _: impl Fn(&Configuration) -> Option<Configuration> + Send + Sync,
    ) -> Result<bool, Infallible> {
        Ok(true)
    }
}

#[test]
fn slots_stay_unless_the_target_acknowledges_each_final_command() {
    let (_, handover) = two().begin_handover(group(1), 10).unwrap();
    let outcomes = [0, 1, 2].map(|replies| hand_over(&Terse(replies), &handover).now_or_never());
    let expected = [Outcome::Stayed(None), Outcome::Stayed(None), Outcome::Moved];
    assert_eq!(outcomes, expected.map(|it| Some(Ok(it))));
}

#[test]
fn a_new_leader_fences_its_predecessor() {
    let (begun, old) = two().begin_handover(group(1), 10).unwrap();
    let (taken_over, new) = begun.begin_handover(group(1), 10).unwrap();
    assert!(new.id > old.id);
    assert_eq!(taken_over.end_handover(old.id), None);
    assert!(taken_over.end_handover(new.id).is_some());
}

#[test]
fn a_change_of_mind_leaves_everything_where_it_is() {
    let (begun, handover) = two().begin_handover(group(1), 10).unwrap();
    let given_up = begun.give_up_handover(handover.id).unwrap();
    assert_eq!(given_up, {
        let mut expected = two();
        expected.last_handover = handover.id;
        expected
    });
    assert_eq!(given_up.give_up_handover(handover.id), None);
    let stays = begun.stay().unwrap();
    assert!(stays.is_settled() && stays.number > begun.number);
    assert_eq!(stays.end_handover(handover.id), None);
    assert_eq!(stays.stay(), None);
}

#[test]
fn a_change_is_recognized_after_its_migrations() {
    let both = super::load::settled(two());
    let left = both.leave(group(2)).unwrap();
    assert!(super::load::settled(left.clone()).is_same_change(&left));
    for other in [both.balance(), both.leave(group(1)).unwrap(), both] {
        assert!(!other.is_same_change(&left));
    }
}

#[test]
fn a_group_whose_leave_is_cancelled_is_active_again() {
    let both = super::load::settled(two());
    let stays = both.leave(group(2)).unwrap().stay().unwrap();
    assert_eq!(stays.groups, both.groups);
    assert!(!stays.leave(group(2)).unwrap().is_settled());
}

/// The migration's leader may be gone, and its successor would find nothing to do.
#[test]
fn an_obsolete_migration_is_cancelled() {
    let (begun, handover) = two().begin_handover(group(1), 10).unwrap();
    assert_eq!(begun.clone().recall(), begun);
    let left = begun.leave(group(2)).unwrap();
    assert!(left.is_settled());
    assert_eq!(left.begin_handover(group(1), 10), None);
    assert_eq!(left.clone().recall().handovers, []);
    // Only the target group knows whether it has taken the slots.
    let passing = begun.pass_handover(handover.id).unwrap();
    let left = passing.leave(group(2)).unwrap().recall();
    assert_eq!(left.handovers.len(), 1);
}

#[test]
fn slots_are_spread_while_another_group_owns_or_migrates_some() {
    let all = || (0..SLOT_COUNT).collect::<SlotSet>();
    let begin = |configuration: Configuration, from| {
        let (begun, handover) = configuration.begin_handover(group(from), 16_384).unwrap();
        (begun, handover.id)
    };
    let home = two().assign(&all(), group(1)).unwrap();
    assert!(!home.is_spread() && home.unsettled().is_empty());
    let leaving = home.assign(&all(), group(2)).unwrap();
    assert!(leaving.is_spread());
    assert_eq!(leaving.unsettled(), all());
    let (moving, id) = begin(leaving, 1);
    // The target has changed again, but the migration is still in progress.
    assert!(moving.assign(&all(), group(1)).unwrap().is_spread());
    let away = moving.end_handover(id).unwrap();
    assert!(away.is_spread() && away.is_settled());
    let returning = away.assign(&all(), group(1)).unwrap();
    assert!(returning.is_spread());
    let (moving, id) = begin(returning, 2);
    assert!(!moving.end_handover(id).unwrap().is_spread());
}

/// A query for slot owners checks both groups, and neither group aborts a migration alone.
#[test]
fn what_is_passing_is_given_up_only_by_who_made_sure() {
    let (begun, handover) = two().begin_handover(group(1), 10).unwrap();
    assert_eq!(begun.expected(), None);
    let passing = begun.pass_handover(handover.id).unwrap();
    let slot = handover.slots.iter().next().unwrap();
    assert_eq!(passing.holder(slot), group(1));
    assert_eq!(passing.expected().unwrap().holder(slot), group(2));
    assert_eq!(passing.passing(group(1)).unwrap().id, handover.id);
    assert_eq!(passing.begin_handover(group(1), 10), None);
    assert_eq!(passing.give_up_handover(handover.id), None);
    let mut bytes = bytes::BytesMut::new();
    passing.encode(&mut bytes);
    assert_eq!(Configuration::decode(&bytes), Ok(passing.clone()));
    // Passing slots still move when all other migrations are cancelled.
    let stays = passing.stay().unwrap();
    assert_eq!(stays.wanted_of(group(2)), handover.slots);
    assert!(stays.end_handover(handover.id).unwrap().is_settled());
    let undone = passing.undo_handover(handover.id).unwrap();
    assert_eq!(undone.holder(slot), group(1));
    assert_eq!(undone.pass_handover(handover.id), None);
}
