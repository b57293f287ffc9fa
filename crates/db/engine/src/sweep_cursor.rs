//! Finds the records that the next sweep should remove, without reading the disk under the lock.
//!
//! The state machine checks each key again, and counts the records of a flush itself. So a key that
//! is listed in vain, or is missed until the next pass, only costs time.

use std::collections::VecDeque;

use kv_core::SLOT_COUNT;
use kv_core::database::DATABASES;
use kv_core::limits::SWEPT_KEYS_MAX;
use kv_core::remap::Remap;

use crate::cold::ColdRecords;
use crate::cursor::Position;
use crate::disk_keys::DiskKeys;
use crate::entry::Entry;
use crate::error::EngineError;
use crate::fjall_engine::FjallEngine;
use crate::slots::Located;
use crate::store::Store;

/// A step ends after this many records or slots.
const STEP_RECORDS: usize = 1_024;
const STEP_SLOTS: usize = 256;

/// The most steps for one list of keys, so that expired records get their turn.
const STEPS_MAX: usize = 32;

/// A leader's progress through the records that are expired or flushed.
#[derive(Debug, Default)]
pub struct SweepCursor {
    /// The [`Remap::version`] that `phase` and `old` belong to.
    version: u64,
    phase: Phase,
    /// Old records of the remap that were found, and not yet [taken](Self::advance).
    old: VecDeque<Box<[u8]>>,
    /// The current pass has found some.
    has_found: bool,
    /// The last list was of old records. They take turns with the expired ones.
    has_listed_old: bool,
}

/// A pass reads memory first: a record leaves it only when the disk has it.
#[derive(Debug)]
enum Phase {
    Memory(Position),
    /// The slot and key at which to continue.
    Disk(u16, Vec<u8>),
    Ended,
}

impl Default for Phase {
    fn default() -> Self {
        Self::Memory(Position::default())
    }
}

impl SweepCursor {
    /// Up to [`SWEPT_KEYS_MAX`] keys to remove at `now_ms`. `None` if a whole pass has found no
    /// record of an unfinished flush, which then needs an ordinary sweep. It waits for the disk.
    ///
    /// # Errors
    ///
    /// When storage cannot be read.
    pub fn list(
        &mut self,
        ColdRecords(engine): ColdRecords<'_>,
        now_ms: u64,
    ) -> Result<Option<Vec<Box<[u8]>>>, EngineError> {
        engine.refill_deadlines();
        let state = engine.state.read();
        if state.machine.is_restoring() {
            return Ok(Some(Vec::new()));
        }
        let due = state.store.deadlines.due_in_window(now_ms).take(SWEPT_KEYS_MAX);
        let due: Vec<_> = due.map(Box::from).collect();
        let remap = state.machine.remap().cloned();
        drop(state);
        let version = remap.as_ref().map_or(0, Remap::version);
        if version != self.version {
            *self = Self { version, ..Self::default() };
        }
        let has_turn = due.is_empty() || !self.has_listed_old;
        let remap = remap.filter(|_| has_turn && !engine.pruner.pauses_moves(now_ms));
        self.has_listed_old = remap.is_some();
        let Some(remap) = remap else { return Ok(Some(due)) };
        if matches!(self.phase, Phase::Ended) && self.old.is_empty() {
            self.phase = Phase::default();
            if !core::mem::take(&mut self.has_found) {
                return Ok(None);
            }
        }
        for _ in 0..STEPS_MAX {
            match &self.phase {
                _ if self.old.len() >= SWEPT_KEYS_MAX => break,
                Phase::Memory(from) => self.read_memory(&engine.state.read().store, &remap, *from),
                Phase::Disk(slot, key) => self.read_disk(engine, &remap, (*slot, key.clone()))?,
                Phase::Ended => break,
            }
        }
        self.has_found |= !self.old.is_empty();
        Ok(Some(self.old.iter().take(SWEPT_KEYS_MAX).cloned().collect()))
    }

    /// Notes that an entry is going to name the first `count` keys of the last list.
    pub fn advance(&mut self, count: usize) {
        if self.has_listed_old {
            self.old.drain(..count.min(self.old.len()));
        }
    }

    fn read_memory(&mut self, store: &Store, remap: &Remap, from: Position) {
        let (has_old, mut next, mut seen) = (may_have_old(store, remap), Some(from), 0);
        while let Some(at) = next.filter(|_| seen < STEP_RECORDS) {
            if !has_old(at.slot) {
                next = at.next_slot();
                continue;
            }
            let (table, end) = store.slots.slot(at.slot).range(at.order);
            let old = table.iter().filter(|entry| is_old(remap, entry));
            self.old.extend(old.map(|entry| entry.key().into()));
            (next, seen) = (at.next_table(end), seen + table.len());
        }
        self.phase = next.map_or(Phase::Disk(0, Vec::new()), Phase::Memory);
    }

    fn read_disk(
        &mut self,
        engine: &FjallEngine,
        remap: &Remap,
        (first, from): (u16, Vec<u8>),
    ) -> Result<(), EngineError> {
        let _open = engine.fetches.read();
        let (slots, disk) = {
            let store = &engine.state.read().store;
            let has_old = may_have_old(store, remap);
            let slots = (first..SLOT_COUNT).filter(|slot| has_old(*slot)).take(STEP_SLOTS);
            (slots.collect::<Vec<_>>(), DiskKeys::new(&store.disk)?)
        };
        let (mut found, mut seen) = (Vec::<Box<[u8]>>::new(), 0);
        self.phase = slots.last().map_or(Phase::Ended, |last| Phase::Disk(last + 1, Vec::new()));
        for slot in slots {
            let from = if slot == first { &from[..] } else { &[] };
            disk.for_each((slot, from), slot + 1, |_, key, meta| {
                seen += 1;
                if seen > STEP_RECORDS {
                    self.phase = Phase::Disk(slot, key.to_vec());
                } else if remap.is_old(key, meta) {
                    found.push(key.into());
                }
                seen <= STEP_RECORDS
            })?;
            if seen > STEP_RECORDS {
                break;
            }
        }
        let store = &engine.state.read().store;
        found.retain(|key| store.slots.find(Located::new(key)).is_none_or(|it| is_old(remap, it)));
        self.old.extend(found);
        Ok(())
    }
}

/// Tells whether a slot has keys in a database that has old records.
fn may_have_old<'s>(store: &'s Store, remap: &Remap) -> impl Fn(u16) -> bool + use<'s> {
    let old = remap.old();
    let databases: Vec<_> = (0..DATABASES).filter(|it| old[usize::from(*it)] > 0).collect();
    move |slot| databases.iter().any(|it| store.counts.of_database(*it, slot) > 0)
}

fn is_old(remap: &Remap, entry: &Entry) -> bool {
    entry.value().is_some_and(|(meta, _)| remap.is_old(entry.key(), meta))
}
