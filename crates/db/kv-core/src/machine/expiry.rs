//! Removes the records whose deadline has passed.
//!
//! Every entry begins with a *sweep* in the order of the deadlines. The sweep
//! has a budget, so that many keys with one deadline do not stall the group. What it
//! leaves is the *backlog*. Views hide the backlog, and a command first expires the keys that it
//! uses, so only counts can tell that they are still stored.
//!
//! A sweep reads the records that it removes. So a leader with records that are only on disk reads
//! them ahead, and its entries name them (`SweptKeys`). Such an entry sweeps no other record.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::restore::Restorer;
use super::{Shards, StateMachine};
use crate::batch::{Rules, pauses_moves, take_payload_header};
use crate::collections::{alarm_key, is_reserved};
use crate::command::Command;
use crate::database::{Qualified, qualify, split};
use crate::effects::Effect;
use crate::execution::Execution;
use crate::limits::KEY_BYTES_MAX;
use crate::shards::{Decision, PartStep, ShiftStep, StagedStep, is_staged};
use crate::slot::hash_slot;
use crate::slot_set::SlotSet;
use crate::table::Table;
use crate::transaction::Transaction;
use crate::types::databases::{DatabaseCommand, settle};
use crate::value::{Kind, Meta};

/// The records dropped between two checks for threads that wait for the table.
pub const EXPIRE_CHUNK: usize = 256;

/// The budget of an entry without commands: a few milliseconds of work.
pub const SWEEP_RECORDS_MIN: usize = 2_048;

/// The budget of an entry with commands. Clients wait for it, and
/// a write barrier lasts for several entries of every group.
const COMMANDS_RECORDS_MIN: usize = 128;

/// The budget grows by one record for this many bytes of the entry, so that it keeps up with the
/// writes that set deadlines.
const BYTES_PER_RECORD: usize = 16;

/// After the commands, it grows by one record for this many bytes that they have created by
/// copying, so that it frees pages faster than they replace them.
const CREATED_BYTES_PER_RECORD: usize = 128;

/// From this backlog on, a migration waits for the sweep instead of expiring the keys of its slots.
const FREEZE_BACKLOG_MAX: usize = 4 * SWEEP_RECORDS_MIN;

/// It also waits while its own slots have more, if those may be only on disk.
const COLD_FREEZE_BACKLOG_MAX: usize = 256;

/// The progress of one entry's sweep.
#[derive(Clone, Copy, Debug)]
pub struct Sweep {
    /// The remaining budget, if there is one.
    left: Option<usize>,
    is_done: bool,
    /// It has taken its step of a [remap](crate::remap), or takes none.
    has_settled: bool,
    is_scaled_down: bool,
}

impl Sweep {
    /// The sweep that an entry's rules prescribe.
    #[must_use]
    pub fn of(payload: &[u8]) -> Self {
        let mut commands = payload;
        let rules = take_payload_header(&mut commands).map_or(Rules::First, |it| it.rules);
        let is_bounded = rules.bounds_expiry();
        let is_tick = match commands.len() {
            1 => matches!(Command::decode(&mut commands), Ok(Command::Tick)),
            length => length == 0,
        };
        let is_awaited = rules.shortens_awaited_sweeps() && !is_tick;
        let least = if is_awaited { COMMANDS_RECORDS_MIN } else { SWEEP_RECORDS_MIN };
        Self {
            left: is_bounded.then_some(least + payload.len() / BYTES_PER_RECORD),
            is_done: false,
            // No client waits for a step, and the leader sets their pace.
            has_settled: rules.has_guided_sweeps() && (!is_tick || pauses_moves(payload)),
            is_scaled_down: false,
        }
    }

    /// A sweep with another budget, with which a simulation has a backlog of few keys.
    #[must_use]
    pub const fn at_most(records: usize) -> Self {
        Self { left: Some(records), is_done: false, has_settled: false, is_scaled_down: false }
    }

    /// For a simulation: every flush or swap of the entry is lazy, and it settles at most one key.
    /// Replies count as large from 16 KiB.
    #[must_use]
    pub const fn scaled_down(self) -> Self {
        Self { is_scaled_down: true, has_settled: self.has_backlog(), ..self }
    }

    /// Returns true once [`StateMachine::sweep`] has nothing more to do.
    #[must_use]
    pub const fn is_done(self) -> bool {
        self.is_done
    }

    /// Returns true if the budget ran out. Each command then needs [`StateMachine::expire_for`].
    #[must_use]
    pub const fn has_backlog(self) -> bool {
        matches!(self.left, Some(0))
    }
}

impl StateMachine {
    /// Returns true if a key has expired, although it is still stored.
    ///
    /// A key that was locked before its deadline lives on for the holder of the lock, because its
    /// expiry may yet be postponed.
    #[inline]
    #[must_use]
    pub fn hides(&self, key: &[u8], meta: Meta) -> bool {
        meta.is_due(self.now_ms()) && !is_kept(self.shards.as_deref(), key, meta)
    }

    /// Continues an entry's sweep for up to [`EXPIRE_CHUNK`] records. Returns their number.
    ///
    /// # Errors
    ///
    /// When the storage fails.
    pub fn sweep<T: Table>(&mut self, table: &mut T, sweep: &mut Sweep) -> Result<usize, T::Error> {
        if self.is_restoring() {
            // Nothing is visible yet, and a collection cannot be freed before its pages arrive.
            sweep.left = sweep.left.map(|_| 0);
        }
        self.allowance.is_scaled_down |= sweep.is_scaled_down;
        if self.allowance.is_cold {
            self.expire_in_order(table, 0, true, false)?;
            let has_backlog = table.first_due(self.now_ms())?.is_some();
            (sweep.left, sweep.is_done) = (has_backlog.then_some(0), true);
            return Ok(0);
        }
        if self.remap().is_some() && !core::mem::replace(&mut sweep.has_settled, true) {
            settle::step(&mut self.execution(table))?;
        }
        let count_max = sweep.left.unwrap_or(EXPIRE_CHUNK).min(EXPIRE_CHUNK);
        let counts_work = self.allowance.rules.paces_cleanup();
        let (count, cost) =
            self.expire_in_order(table, count_max, sweep.left.is_some(), counts_work)?;
        sweep.left = sweep.left.map(|left| left.saturating_sub(cost));
        sweep.is_done = cost < count_max || sweep.has_backlog();
        Ok(count)
    }

    /// Removes a record that the entry names, if it is flushed or due. Returns true if it was due.
    ///
    /// # Errors
    ///
    /// When the storage fails.
    pub fn sweep_key<T: Table>(&mut self, table: &mut T, key: &[u8]) -> Result<bool, T::Error> {
        if self.is_restoring() {
            return Ok(false);
        }
        settle::key(&mut self.execution(table), key)?;
        let is_due = table.get(table.key(key))?.is_some_and(|it| it.meta.is_due(self.now_ms()));
        if is_due {
            self.expire_record(table, key, true)?;
        }
        Ok(is_due)
    }

    /// Expires the backlog of slots that are about to migrate, because their target would give
    /// those keys some more time. Returns false, and does nothing, while the backlog is large.
    pub(super) fn expire_slots<T: Table>(
        &mut self,
        table: &mut T,
        slots: &SlotSet,
    ) -> Result<bool, T::Error> {
        let mut due = table.due_keys(self.now_ms(), FREEZE_BACKLOG_MAX)?;
        let is_large = due.len() == FREEZE_BACKLOG_MAX;
        due.retain(|key| slots.contains(hash_slot(key)));
        if is_large || self.allowance.is_cold && due.len() > COLD_FREEZE_BACKLOG_MAX {
            return Ok(false);
        }
        for key in &due {
            self.sweep_key(table, key)?;
        }
        Ok(true)
    }

    /// Resumes a sweep that has a backlog after the entry's commands, if they have earned it more
    /// budget. Call [`Self::sweep`] again until it is done.
    pub fn extend_sweep(&self, sweep: &mut Sweep) {
        let earned = self.allowance.spent() / CREATED_BYTES_PER_RECORD;
        let may_resume = self.allowance.rules.paces_cleanup() && !self.allowance.is_cold;
        if may_resume && sweep.has_backlog() && earned > 0 {
            *sweep = Sweep::at_most(earned);
        }
    }

    /// Expires locks that are due, and drops up to `count_max` expired records. Returns the number
    /// of records.
    ///
    /// # Errors
    ///
    /// When the storage fails.
    pub fn expire<T: Table>(&mut self, table: &mut T, count_max: usize) -> Result<usize, T::Error> {
        Ok(self.expire_in_order(table, count_max, false, false)?.0)
    }

    /// Expires the part of the backlog that a command could see, and returns the number of records.
    /// Call it until that is below [`EXPIRE_CHUNK`].
    ///
    /// # Errors
    ///
    /// When the storage fails.
    pub fn expire_for<T: Table>(
        &mut self,
        table: &mut T,
        command: &Command<'_>,
    ) -> Result<usize, T::Error> {
        if self.is_restoring() {
            return Ok(0);
        }
        let shards = self.shards.clone();
        let part = transaction_of(command, shards.as_deref());
        let part = part.map(|it| Command::Transaction(Box::new(it)));
        // A prepare evaluates only the compares, and a cross-shard read goes no further.
        let prepares = matches!(command, Command::Part(it) if is_prepare(&it.step));
        let is_chunk = matches!(command, Command::Part(it) if is_staged(it.id));
        let command = part.as_ref().unwrap_or(command);
        let (rules, mut swapped) = (self.allowance.rules, BTreeSet::new());
        self.allowance.has_backlog = rules.skips_expired_keys();
        let frees_all = if rules.skips_expired_keys() {
            add_swapped(command, &mut swapped);
            // The keys that later chunks name are not known yet.
            is_chunk && !swapped.is_empty()
        } else {
            !prepares && needs_all(command, rules)
        };
        if frees_all {
            return Ok(self.expire_in_order(table, EXPIRE_CHUNK, true, false)?.0);
        }
        let (mut keys, mut count) = (Vec::new(), 0);
        command.for_each_key(&mut |key| keys.push(key));
        let namesakes = namesakes_in(&swapped, &keys);
        keys.extend(namesakes.iter().map(|it| &it[..]));
        for key in keys.into_iter().filter(|key| key.len() <= KEY_BYTES_MAX) {
            settle::key(&mut self.execution(table), key)?;
            while let Some(due) = first_due_of(table, key, self.now_ms())? {
                self.expire_record(table, &due, true)?;
                count += 1;
            }
        }
        Ok(count)
    }

    /// Returns the number of records and their cost, which includes their pages and fields if
    /// `counts_work`. It stops once the cost reaches `cost_max`.
    fn expire_in_order<T: Table>(
        &mut self,
        table: &mut T,
        cost_max: usize,
        is_bounded: bool,
        counts_work: bool,
    ) -> Result<(usize, usize), T::Error> {
        Restorer { machine: self, table: &mut *table }.expire()?;
        let now_ms = self.time.now_ms();
        while self.locks.next_end().is_some_and(|end| end <= now_ms) {
            if let Some(passed) = Arc::make_mut(&mut self.locks).end_first(now_ms) {
                table.emit(Effect::LockGranted(&passed));
            }
        }
        let (mut count, mut cost) = (0, 0);
        let has_parts = self.comparing().is_some_and(Shards::has_parts);
        while cost < cost_max
            && (has_parts || table.has_pages() || self.remap().is_some())
            && let Some(key) = table.first_due(now_ms)?
        {
            let work = self.expire_record(table, &key, is_bounded)?;
            count += 1;
            cost += 1 + if counts_work { work } else { 0 };
        }
        let versions = &mut self.versions;
        let rest =
            table.expire(now_ms, cost_max.saturating_sub(cost), &mut |key, slot, version| {
                if let Some(versions) = versions {
                    versions.removed(key, slot, version);
                }
            })?;
        Ok((count + rest, cost + rest))
    }

    /// The prepared transactions, if the keys that they have compared must outlive their deadlines.
    fn comparing(&self) -> Option<&Shards> {
        let shards = self.shards.as_deref();
        shards.filter(|_| self.allowance.rules.keeps_compared_keys())
    }

    /// Expires one record that is due, or postpones it while another party may extend its life.
    /// Returns the work besides the record itself.
    fn expire_record<T: Table>(
        &mut self,
        table: &mut T,
        key: &[u8],
        is_bounded: bool,
    ) -> Result<usize, T::Error> {
        // The sweep finds the record again under its new key.
        if let work @ 1.. = settle::due(&mut self.execution(table), key)? {
            return Ok(work);
        }
        let is_compared = self.comparing().is_some_and(|it| it.is_compared(key));
        let (shards, is_restoring) = (self.shards.as_deref(), self.restoring.is_some());
        let is_settled = |key: &[u8], due: Meta| match is_bounded && due.kind != Kind::Page {
            _ if is_restoring => false,
            _ if is_reserved(key) && shards.is_some_and(|it| it.may_stage_below(key)) => false,
            // To postpone a key that views hide would bring it back.
            true => !is_kept(shards, key, due),
            false => shards.is_none_or(|it| it.refusal_of(key).is_none()),
        };
        let mut execution = Execution {
            table: &mut *table,
            time: self.time,
            versions: &mut self.versions,
            locks: &mut self.locks,
            allowance: &mut self.allowance,
            wanted: false,
        };
        let prepared = execution.before_expiry(key, is_compared, &is_settled)?;
        if !prepared.is_due {
            return Ok(prepared.work);
        }
        let key = table.key(key);
        if let (Some(version), Some(versions)) = (table.expire_key(key)?, &mut self.versions) {
            versions.removed(T::bytes(key), T::slot(key), version);
        }
        Ok(prepared.work)
    }
}

/// Collects the databases that a command swaps.
fn add_swapped(command: &Command<'_>, swapped: &mut BTreeSet<u8>) {
    match command {
        Command::Transaction(it) => it.commands().for_each(|it| add_swapped(it, swapped)),
        Command::Once(once) => add_swapped(&once.command, swapped),
        Command::Fenced(fenced) => add_swapped(&fenced.command, swapped),
        Command::Database(DatabaseCommand::Swap(first, second)) => swapped.extend([first, second]),
        _ => {}
    }
}

/// The keys whose records the swaps of a transaction may bring under some of its keys.
fn namesakes_in(swapped: &BTreeSet<u8>, keys: &[&[u8]]) -> Vec<Qualified> {
    let names = keys.iter().map(|key| split(key)).filter(|it| swapped.contains(&it.0));
    names.flat_map(|(_, name)| swapped.iter().map(move |it| qualify(*it, name))).collect()
}

/// A key or its alarm, whichever a sweep would reach first, if that is due.
fn first_due_of<T: Table>(
    table: &mut T,
    key: &[u8],
    now_ms: u64,
) -> Result<Option<Vec<u8>>, T::Error> {
    let Some(meta) = table.get(table.key(key))?.map(|it| it.meta) else {
        return Ok(None);
    };
    let mut records = vec![(meta, key.to_vec())];
    if meta.kind.is_collection() {
        let alarm = alarm_key(key).to_vec();
        let meta = table.get(table.key(&alarm))?.map(|it| it.meta);
        records.extend(meta.map(|meta| (meta, alarm)));
    }
    let due = records.into_iter().filter(|(meta, _)| meta.is_due(now_ms));
    Ok(due.map(|(meta, key)| (meta.expires_ms, key)).min().map(|it| it.1))
}

/// The transaction that a step of two-phase commit prepares or finishes.
fn transaction_of<'a>(
    command: &Command<'a>,
    shards: Option<&'a Shards>,
) -> Option<Transaction<'a>> {
    let Command::Part(step) = command else {
        return None;
    };
    match &step.step {
        PartStep::Hold { part, .. } | PartStep::Prepare { part, .. } => Some((**part).clone()),
        PartStep::Staged(StagedStep::Add { chunk, .. }) => Some((**chunk).clone()),
        PartStep::Finish { decision, .. } | PartStep::Commit { decision, .. } => {
            (*decision != Decision::Forget).then_some(shards?)?.prepared(step.id)
        }
        _ => None,
    }
}

const fn is_prepare(step: &PartStep<'_>) -> bool {
    matches!(step, PartStep::Hold { .. } | PartStep::Prepare { .. })
}

/// Returns true if a key was migrating or locked before its deadline, so that no read has missed it.
#[cold]
fn is_kept(shards: Option<&Shards>, key: &[u8], due: Meta) -> bool {
    shards
        .is_some_and(|it| it.refusal_of(key).is_some() && !it.was_locked_after(key, due.expires_ms))
}

/// Returns true if a command could see keys of the backlog that it does not name. Only the rules
/// without [`Rules::skips_expired_keys`] ask.
fn needs_all(command: &Command<'_>, rules: Rules) -> bool {
    match command {
        Command::Transaction(transaction) => transaction.commands().any(|it| needs_all(it, rules)),
        Command::Once(once) => needs_all(&once.command, rules),
        Command::Fenced(fenced) => needs_all(&fenced.command, rules),
        // A migrated record gets at least a millisecond to live.
        Command::Shift(shift) => matches!(shift.step, ShiftStep::Freeze { .. }),
        Command::Restore(_) => true,
        Command::Clear => false,
        // A flush deletes its part of the backlog with the other keys.
        Command::Database(DatabaseCommand::Flush(_)) => !rules.flushes_lazily(),
        other => !other.is_count() && other.is_keyspace_wide() || other.reads_unnamed_keys(),
    }
}
