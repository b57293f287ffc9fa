//! Begins a [remap](crate::remap), and moves or removes its old records.

use super::DatabaseCommand;
use crate::collections::{alarm_key, is_alarm};
use crate::command::Command;
use crate::database::{DATABASES, Qualified};
use crate::execution::Execution;
use crate::limits::KEY_BYTES_MAX;
use crate::remap::{LAYERS_MAX, Remap};
use crate::shards::{PartStep, StagedStep, UNIQUE_BYTES};
use crate::slot::{SLOT_COUNT, hash_slot};
use crate::slot_set::SlotSet;
use crate::table::{KeyRange, Table};
use crate::value::Meta;
use crate::versions::Versions;

/// The work of one step of the sweep, in records: a few milliseconds.
const STEP_RECORDS: usize = 1_024;

/// Moving this many bytes costs as much as a record, and so does passing this many other records.
const BYTES_PER_RECORD: usize = 4 << 10;
const PASSED_PER_RECORD: u64 = 16;

/// The most work that a command may cause because it needs an earlier remap to be finished.
const FORCED_RECORDS_MAX: u64 = 50_000;

/// The same while the records may be only on disk.
const COLD_FORCED_RECORDS_MAX: u64 = 64;

/// An old record that belongs to `target`, with the metadata of its alarm.
struct Move {
    target: Qualified,
    meta: Meta,
    value: Vec<u8>,
    alarm: Option<Meta>,
}

/// Returns true if a command must be refused until the sweep has done more.
pub(crate) fn must_wait(
    remap: &Remap,
    (records, is_cold): (u64, bool),
    command: &Command<'_>,
) -> bool {
    let waits = |inner: &Command<'_>| must_wait(remap, (records, is_cold), inner);
    match command {
        Command::Transaction(transaction) => return transaction.commands().any(waits),
        Command::Once(once) => return waits(&once.command),
        Command::Fenced(fenced) => return waits(&fenced.command),
        Command::Part(part) => {
            let has_plain_id = part.id.len() <= UNIQUE_BYTES;
            return match &part.step {
                // A cross-shard read only takes locks, and matches keys in a view.
                PartStep::Prepare { part, .. }
                    if has_plain_id && part.commands().all(Command::is_read) =>
                {
                    part.commands().filter(|it| !matches!(it, Command::Keys { .. })).any(waits)
                }
                PartStep::Prepare { part, .. }
                | PartStep::Staged(StagedStep::Add { chunk: part, .. }) => {
                    part.commands().any(waits)
                }
                _ => false,
            };
        }
        // The other layers are left for a transaction with several such commands.
        Command::Database(DatabaseCommand::Flush(_) | DatabaseCommand::Swap(..))
            if remap.depth() >= LAYERS_MAX / 2 => {}
        Command::List(query) if remap.overlaps(query.prefix) => {}
        Command::Keys { .. } => {}
        _ => return false,
    }
    let old: u64 = remap.old().iter().sum();
    let passed = old.min(remap.slots.len() as u64).saturating_mul(records / u64::from(SLOT_COUNT));
    old + passed / PASSED_PER_RECORD
        > if is_cold { COLD_FORCED_RECORDS_MAX } else { FORCED_RECORDS_MAX }
}

/// Flushes a database, or swaps it with another, in constant time.
pub(super) fn begin<T: Table>(
    execution: &mut Execution<'_, T>,
    change: (u8, Option<u8>),
) -> Result<(), T::Error> {
    let stored = execution.table.count_databases(&SlotSet::default())?;
    let versions = execution.versions.get_or_insert_default();
    let is_empty = |database: u8| stored[usize::from(database)] == 0;
    let has_moves = versions.remap.as_deref().is_some_and(Remap::has_moves);
    if has_moves || !is_empty(change.0) || !change.1.is_none_or(is_empty) {
        let mut remap = versions.remap.take().unwrap_or_default();
        remap.push(change, (stored, execution.table.scope()), versions.highest());
        versions.begin_remap(remap, has_moves);
    }
    Ok(())
}

/// Settles what a data command needs. Reads of named keys are redirected instead.
#[cold]
pub(crate) fn before<T: Table>(
    execution: &mut Execution<'_, T>,
    command: &Command<'_>,
) -> Result<(), T::Error> {
    let mut keys = Vec::new();
    match (command, Versions::remap(execution.versions.as_ref())) {
        (Command::List(query), Some(remap)) if remap.overlaps(query.prefix) => finish(execution)?,
        (Command::Keys { .. }, Some(_)) => finish(execution)?,
        _ if command.is_read() || command.describe().is_none() => {}
        _ => command.for_each_key(&mut |key| keys.push(key)),
    }
    keys.into_iter().try_for_each(|it| key(execution, it).map(drop))
}

/// Settles the key of a record or an alarm that is due. Returns the work; 0 if nothing has moved.
pub(crate) fn due<T: Table>(
    execution: &mut Execution<'_, T>,
    record: &[u8],
) -> Result<usize, T::Error> {
    if Versions::remap(execution.versions.as_ref()).is_none() || !is_alarm(record) {
        return key(execution, record);
    }
    let owner = execution.table.get(execution.table.key(record))?.map(|it| it.value.to_vec());
    owner.map_or(Ok(0), |owner| key(execution, &owner))
}

/// Moves or removes the old records with the name of a key. Returns the work.
pub(crate) fn key<T: Table>(
    execution: &mut Execution<'_, T>,
    key: &[u8],
) -> Result<usize, T::Error> {
    let remap = execution.versions.as_mut().and_then(|it| it.remap.as_deref_mut());
    let Some(remap) = remap.filter(|it| key.len() <= KEY_BYTES_MAX && it.covers(key)) else {
        return Ok(0);
    };
    let (table, mut sources, mut moves) = (&mut *execution.table, Vec::new(), Vec::new());
    for source in remap.namesakes(key) {
        let Some(record) = table.get(table.key(&source))?.filter(|it| remap.take(&source, it.meta))
        else {
            continue;
        };
        let target = remap.owner_of(&source, record.meta);
        let (is_dropped, bytes) = (target.is_none(), record.value.len());
        if let Some(target) = target {
            let meta = Meta { version: remap.version(), ..record.meta };
            let (value, mut alarm) = (record.value.to_vec(), None);
            if meta.kind.is_collection() {
                let name = alarm_key(&source);
                alarm = table.get(table.key(&name))?.map(|it| it.meta);
                table.remove(table.key(&name))?;
            }
            moves.push(Move { target, meta, value, alarm });
        }
        sources.push((source, is_dropped, bytes));
    }
    let (is_finished, mut work) = (remap.depth() == 0, 0);
    for (source, is_dropped, bytes) in &sources {
        let located = execution.table.key(source);
        work += 1 + bytes / BYTES_PER_RECORD;
        if *is_dropped {
            work += execution.free_pages(located)?;
        }
        if moves.iter().all(|it| it.target != *source) {
            execution.remove_record(located)?;
        }
    }
    for Move { target, meta, value, alarm } in moves {
        execution.allowance.moved_bytes += (target.len() + value.len()) as u64;
        execution.put_record(execution.table.key(&target), meta, &value)?;
        if let Some(alarm) = alarm {
            execution.table.put(execution.table.key(&alarm_key(&target)), alarm, &target)?;
        }
    }
    if let Some(versions) = execution.versions.as_mut().filter(|_| is_finished) {
        versions.remap = None;
    }
    Ok(work)
}

/// Settles the next keys, in the order of their slots and names.
pub(crate) fn step<T: Table>(execution: &mut Execution<'_, T>) -> Result<(), T::Error> {
    let Some(remap) = Versions::remap(execution.versions.as_ref()) else {
        return Ok(());
    };
    let per_slot = 1 + execution.table.records() / u64::from(SLOT_COUNT);
    let width = usize::try_from(STEP_RECORDS as u64 * PASSED_PER_RECORD / per_slot).unwrap_or(1);
    let slots: Vec<_> = remap.slots.iter().take(width.max(1)).collect();
    let old = remap.old();
    let databases: Vec<_> = (0..DATABASES).filter(|it| old[usize::from(*it)] > 0).collect();
    let range = KeyRange { slots: &slots, databases: &databases, after: remap.after.as_deref() };
    let (mut work, mut last) = (0, None);
    for found in execution.table.first_keys(&range, STEP_RECORDS)? {
        work += key(execution, &found)?.max(1);
        if work >= STEP_RECORDS || execution.allowance.is_scaled_down {
            last = Some(found);
            break;
        }
    }
    let versions = execution.versions.get_or_insert_default();
    if let Some(remap) = &mut versions.remap {
        let end = last.as_deref().map_or(SLOT_COUNT, hash_slot);
        slots.into_iter().filter(|slot| *slot < end).for_each(|slot| remap.slots.forget(slot));
        remap.after = last;
    }
    versions.remap.take_if(|it| it.slots.is_empty());
    Ok(())
}

/// Settles all keys at once.
pub(super) fn finish<T: Table>(execution: &mut Execution<'_, T>) -> Result<(), T::Error> {
    while Versions::remap(execution.versions.as_ref()).is_some() {
        step(execution)?;
    }
    Ok(())
}
