//! Merges several groups into one, taking each from its most advanced survivor.
//!
//! Their logs may end at different times. Operations in flight are resolved as the groups would
//! resolve them: a slot stays where it was last served, and a cross-shard transaction commits if
//! its decision was logged.

use std::collections::BTreeSet;
use std::path::Path;

use engine::{Engine as _, FjallEngine, ReadView, Union};
use kv_core::shards::{Shift, ShiftStep};
use kv_core::{Batch, Command, Reply, SlotSet, StateMachine};
use stdx::{GroupId, LogIndex, NodeId, Term};
use wal::CorruptError;

use super::copy::{self, make_dir};
use super::{
    Found, Lost, Revived, Survivor, SurvivorError, apply, open_damaged, open_engine, run_batch,
};
use crate::disk::{DataDir, group_dir};
use crate::ids::HOME_GROUP;
use crate::replica::snapshot::pending_installation;

/// A group's surviving state.
struct SurvivingGroup {
    group: GroupId,
    /// The node that it comes from.
    node: NodeId,
    engine: FjallEngine,
}

pub(super) fn revive(
    survivors: &[Survivor],
    staged: &Path,
    lost: Lost,
) -> Result<Revived, SurvivorError> {
    let mut all: BTreeSet<GroupId> = survivors.iter().flat_map(Survivor::groups).collect();
    all.insert(HOME_GROUP);
    let best_of = |group| {
        let has = |it: &Survivor| group == HOME_GROUP || it.groups().any(|other| other == group);
        let known = survivors.iter().enumerate().filter(|(_, it)| has(it));
        let best = known.max_by_key(|(nth, it)| (it.rank_in(group), *nth));
        best.map(|(nth, _)| nth)
    };
    let home =
        best_of(HOME_GROUP).ok_or_else(|| SurvivorError::NoNode { dir: staged.to_path_buf() })?;

    let new = DataDir::open(staged)?;
    let old = new.join("old");
    let (mut groups, mut damage, mut committed) = (Vec::new(), None, LogIndex::ZERO);
    for (nth, survivor) in survivors.iter().enumerate() {
        let best = all.iter().filter(|group| best_of(**group) == Some(nth));
        let best: Vec<_> = best.copied().collect();
        if best.is_empty() {
            continue;
        }
        let mut taken = take(survivor, &old.join(nth.to_string()), &best)?;
        damage = damage.or(taken.damage);
        committed = committed.max(taken.committed);
        groups.append(&mut taken.groups);
    }
    groups.sort_by_key(|left| left.group);
    let found = groups.iter().map(|left| Found {
        group: left.group,
        node: left.node,
        revision: left.engine.applied(),
    });
    let found = found.collect();
    settle(&groups)?;
    let mut missing = SlotSet::all();
    divide(&groups).iter().for_each(|slots| missing.remove(slots));
    if !missing.is_empty() {
        if lost == Lost::Refuse {
            return Err(SurvivorError::Missing { slots: missing });
        }
        groups.push(empty_group(&old.join("nobody"), missing.clone())?);
    }
    // Afterwards, because the decisions of transactions expire.
    align(&groups)?;

    let dir = new.join("engine");
    let engine = open(&dir, HOME_GROUP)?;
    let (revision, term) = unite(&groups, &engine, &dir)?;
    let view = engine.view();
    let (keys, time) = (view.len(), view.time());
    drop(view);
    drop((engine, groups));
    let log = old.join(home.to_string()).join("wal");
    let cluster = survivors[home].begin(&new, &log, (revision, term))?;
    copy::remove(&old)?;
    Ok(Revived {
        cluster,
        revision,
        committed,
        keys,
        date_ms: time.date_of(time.now_ms()),
        damage,
        groups: found,
        lost: missing,
    })
}

/// The state taken from one survivor.
struct Taken {
    groups: Vec<SurvivingGroup>,
    damage: Option<CorruptError>,
    /// The known commit index of the home group.
    committed: LogIndex,
}

/// Copies some groups of a survivor, and replays their logs.
fn take(survivor: &Survivor, dir: &Path, groups: &[GroupId]) -> Result<Taken, SurvivorError> {
    make_dir(dir)?;
    let log = dir.join("wal");
    copy::copy(&survivor.data.join("wal"), &log)?;
    let (opened, mut damage) = open_damaged(&log)?;
    let mut taken = Taken { groups: Vec::new(), damage: None, committed: LogIndex::ZERO };
    for &group in groups {
        let from = group_dir(survivor.dir(), group);
        let to = dir.join(group.get().to_string());
        make_dir(&to)?;
        for name in ["engine", "snapshots"] {
            copy::copy(&from.join(name), &to.join(name))?;
        }
        let engine = open(&to.join("engine"), group)?;
        // A crash may have left the engine behind the log's base.
        pending_installation(&to.join("snapshots"), &engine)?;
        if group == HOME_GROUP {
            taken.committed = engine.applied();
        }
        if let Some(opened) = &opened
            && let Some(found) = opened.groups.get(&group)
        {
            let reader = opened.log.reader();
            let ended = apply(&engine, &*reader, (group, found.last_index))?;
            damage = damage.or(ended);
        }
        let node = survivor.node();
        taken.groups.push(SurvivingGroup { group, node, engine });
    }
    taken.damage = damage.map(|damage| survivor.damage_in(&log, damage));
    Ok(taken)
}

fn open(dir: &Path, group: GroupId) -> Result<FjallEngine, SurvivorError> {
    open_engine(dir, group)
        .map_err(|source| SurvivorError::Engine { dir: dir.to_path_buf(), source })
}

/// Applies a command as if it were the next entry.
fn run(engine: &FjallEngine, command: &Command<'_>) -> Result<Reply, SurvivorError> {
    run_after(engine, 0, command)
}

/// The same, some time after the last entry.
fn run_after(
    engine: &FjallEngine,
    delay_ms: u64,
    command: &Command<'_>,
) -> Result<Reply, SurvivorError> {
    let mut batch = Batch::new();
    batch.push(command);
    Ok(run_batch(engine, delay_ms, &batch)?.pop().unwrap_or(Reply::Nil))
}

/// For each group, the slots for which it has the latest state.
fn divide(groups: &[SurvivingGroup]) -> Vec<SlotSet> {
    let views: Vec<_> = groups.iter().map(|left| left.engine.view()).collect();
    let machines: Vec<_> = views.iter().map(ReadView::machine).collect();
    StateMachine::divide(&machines)
}

/// Assigns every slot to the group that has its latest state, and resolves prepared transactions.
fn settle(groups: &[SurvivingGroup]) -> Result<(), SurvivorError> {
    let machines = Vec::from_iter(groups.iter().map(|it| it.engine.view().machine().clone()));
    if machines.iter().any(StateMachine::is_restoring) {
        return Err(SurvivorError::Restoring);
    }
    kv_core::offline::resolve(&machines, |nth, command| run(&groups[nth].engine, command))
}

/// A group that owns some slots, and has no keys.
fn empty_group(dir: &Path, slots: SlotSet) -> Result<SurvivingGroup, SurvivorError> {
    let group = GroupId::new(u64::from(u32::MAX));
    make_dir(dir)?;
    let engine = open(&dir.join("engine"), group)?;
    shift(&engine, 0, ShiftStep::Found)?;
    for step in [ShiftStep::Open { slots }, ShiftStep::Seal { versions: vec![] }, ShiftStep::Take] {
        shift(&engine, 1, step)?;
    }
    let node = NodeId::new(0);
    Ok(SurvivingGroup { group, node, engine })
}

fn shift(engine: &FjallEngine, id: u64, step: ShiftStep<'_>) -> Result<(), SurvivorError> {
    let reply = run(engine, &Command::Shift(Box::new(Shift { id, step })))?;
    assert_eq!(reply, Reply::Ok, "there is no concurrent writer");
    Ok(())
}

/// Advances all groups to the date of the latest. An idle group's time stands still, and [`Union`]
/// keeps expiry dates only if the groups are at nearly the same instant.
fn align(groups: &[SurvivingGroup]) -> Result<(), SurvivorError> {
    let date_ms = |left: &SurvivingGroup| {
        let time = left.engine.view().time();
        time.date_of(time.now_ms())
    };
    let latest_ms = groups.iter().map(date_ms).max().unwrap_or(0);
    for left in groups.iter().filter(|left| date_ms(left) < latest_ms) {
        run_after(&left.engine, latest_ms - date_ms(left), &Command::Tick)?;
    }
    Ok(())
}

/// Installs the union of all groups in an engine. Returns its last index and term.
fn unite(
    groups: &[SurvivingGroup],
    engine: &FjallEngine,
    dir: &Path,
) -> Result<(LogIndex, Term), SurvivorError> {
    for left in groups {
        // One entry frees a bounded number of expired keys, and takes one step of a flush.
        while left.engine.next_deadline().is_some_and(|it| it <= left.engine.view().now_ms()) {
            run(&left.engine, &Command::Tick)?;
        }
    }
    let snapshots = groups.iter().map(|left| left.engine.snapshot());
    let united = snapshots
        .collect::<Result<Vec<_>, _>>()
        .and_then(Union::open)
        .and_then(|mut union| engine.install(&mut union));
    united.map_err(|source| SurvivorError::Engine { dir: dir.to_path_buf(), source })
}

#[cfg(test)]
mod tests {
    use kv_core::machine::SWEEP_RECORDS_MIN;
    use kv_core::shards::{Decision, Part, PartStep, StagedStep, staged_id};
    use kv_core::{Deadline, Expiry, Put, Transaction, hash_slot};

    use super::*;

    /// A group with the slots of these keys, and a group with all others.
    fn two_groups(dir: &Path, keys: &[&[u8]]) -> [SurvivingGroup; 2] {
        let some: SlotSet = keys.iter().map(|key| hash_slot(key)).collect();
        let mut others = SlotSet::all();
        others.remove(&some);
        [("a", some), ("b", others)]
            .map(|(name, slots)| empty_group(&dir.join(name), slots).unwrap())
    }

    #[test]
    fn a_source_that_missed_the_end_of_its_migration_gets_no_slot_back() {
        let dir = tempfile::tempdir().unwrap();
        let [source, target] = two_groups(dir.path(), &[b"a", b"b", b"c"]);
        let of = |keys: &[u8]| keys.chunks(1).map(hash_slot).collect::<SlotSet>();
        shift(&source.engine, 5, ShiftStep::Freeze { slots: of(b"ab") }).unwrap();
        for (id, step) in [
            (5, ShiftStep::Open { slots: of(b"ab") }),
            (5, ShiftStep::Seal { versions: vec![] }),
            (5, ShiftStep::Take),
            // One of them moves on to a group that is lost.
            (6, ShiftStep::Freeze { slots: of(b"b") }),
            (6, ShiftStep::Drop { count_max: 1 }),
        ] {
            shift(&target.engine, id, step).unwrap();
        }
        let groups = [target, source];
        settle(&groups).unwrap();
        let divided = divide(&groups);
        assert_eq!(divided[1], of(b"c"));
        assert!(divided[0].contains(hash_slot(b"a")) && !divided[0].contains(hash_slot(b"b")));
    }

    #[test]
    fn a_key_does_not_expire_between_the_chunks_of_a_staged_transaction() {
        let dir = tempfile::tempdir().unwrap();
        let groups = [empty_group(&dir.path().join("all"), SlotSet::all()).unwrap()];
        let (engine, id, slots) = (&groups[0].engine, staged_id([7; 16]), SlotSet::all());
        let add = |number: u64, command: Command<'static>| {
            let chunk = Box::new(Transaction { then: vec![command], ..Transaction::default() });
            PartStep::Staged(StagedStep::Add { number, chunk })
        };
        let expiry = Expiry::Set(Deadline::After(150));
        for step in [
            PartStep::Staged(StagedStep::Open {
                decider: 0,
                slots,
                locks_slots: false,
                request: b"",
            }),
            add(0, Command::Put(Put::new(b"b", b"1"))),
            add(1, Command::Put(Put { expiry, ..Put::new(b"a", b"1") })),
            add(2, Command::Increment { key: b"a", by: 1 }),
            PartStep::Decide { slot: 0, decision: Decision::Then },
            PartStep::Staged(StagedStep::Run { number: 0 }),
        ] {
            let command = Command::Part(Box::new(Part { id: &id, step }));
            run_after(engine, 1, &command).unwrap();
        }
        run_after(engine, 1_000, &Command::Tick).unwrap();
        settle(&groups).unwrap();
        assert_eq!(engine.view().len(), 2);
        // The increment has kept the deadline.
        run_after(engine, 1_000, &Command::Tick).unwrap();
        assert_eq!(engine.view().len(), 1);
    }

    #[test]
    fn a_prepared_part_may_write_a_large_string() {
        let dir = tempfile::tempdir().unwrap();
        let groups = [empty_group(&dir.path().join("all"), SlotSet::all()).unwrap()];
        let then = vec![Command::SetRange { key: b"a", offset: 17 << 20, value: b"x" }];
        let part = Box::new(Transaction { then, ..Transaction::default() });
        for step in [
            PartStep::Hold { decider: 0, part },
            PartStep::Decide { slot: 0, decision: Decision::Then },
        ] {
            let command = Command::Part(Box::new(Part { id: b"id", step }));
            run_after(&groups[0].engine, 1, &command).unwrap();
        }
        settle(&groups).unwrap();
        assert_eq!(groups[0].engine.view().len(), 1);
    }

    #[test]
    fn more_expired_keys_than_one_entry_frees_stay_out_of_the_union() {
        let dir = tempfile::tempdir().unwrap();
        let groups = two_groups(dir.path(), &[b"a"]);
        let keys = Vec::from_iter((0..3 * SWEEP_RECORDS_MIN).map(|nth| format!("{{a}}{nth}")));
        let expiry = Expiry::Set(Deadline::After(100));
        let put = |key| Command::Put(Put { expiry, ..Put::new(key, b"value") });
        let then = keys.iter().map(|key| put(key.as_bytes())).collect();
        let puts = Command::Transaction(Box::new(Transaction { then, ..Transaction::default() }));
        run_after(&groups[0].engine, 1, &puts).unwrap();
        run_after(&groups[1].engine, 101, &Command::Put(Put::new(b"b", b"value"))).unwrap();
        align(&groups).unwrap();
        let united = open(&dir.path().join("united"), HOME_GROUP).unwrap();
        unite(&groups, &united, dir.path()).unwrap();
        assert_eq!(united.view().len(), 1);
    }

    #[test]
    fn keys_keep_their_deadlines_whichever_group_was_idle() {
        for times_ms in [[1_000, 21_000], [21_000, 1_000]] {
            let dir = tempfile::tempdir().unwrap();
            let (groups, keys) = (two_groups(dir.path(), &[b"a"]), [b"a", b"b"]);
            for ((left, key), time_ms) in groups.iter().zip(keys).zip(times_ms) {
                let put = Command::Put(Put {
                    expiry: Expiry::Set(Deadline::After(60_000)),
                    ..Put::new(key, b"value")
                });
                assert_eq!(run_after(&left.engine, time_ms, &put).unwrap(), Reply::Ok);
            }
            align(&groups).unwrap();
            let united = open(&dir.path().join("united"), HOME_GROUP).unwrap();
            unite(&groups, &united, dir.path()).unwrap();
            for (key, time_ms) in keys.into_iter().zip(times_ms) {
                let with_value = false;
                let reply = run(&united, &Command::Look { key, with_value }).unwrap();
                let Reply::Seen(seen) = reply else { panic!("{reply:?}") };
                assert_eq!(seen.record.unwrap().0.expires_ms, time_ms + 60_000);
            }
        }
    }
}
