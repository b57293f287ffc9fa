//! Reads evicted records ahead of the commands that need them, without the engine's lock.
//!
//! A fetch only fills caches: [`crate::fetched`], the block cache and the page cache, where the
//! command finds the record. So no result can depend on a fetch, and one that is skipped or
//! outdated only costs time. The pages that a collection command needs are found by a dry run.

use std::borrow::Cow;
use std::sync::Arc;
use std::time::Duration;

use kv_core::collections::{Call, dry_run_removal, is_whole};
use kv_core::cost::is_bounded;
use kv_core::database::Qualified;
use kv_core::layout::split_value;
use kv_core::once::answer_key;
use kv_core::opcode::{Found, Records};
use kv_core::overlay::OptimisticCommand;
use kv_core::shards::{PartStep, StagedStep};
use kv_core::{Batch, ClusterTime, Command, Meta, Transaction, hash_slot};
use parking_lot::RwLockReadGuard;

use crate::entry::Entry;
use crate::error::EngineError;
use crate::fjall_engine::FjallEngine;
use crate::slots::Located;
use crate::state::State;
use crate::table_set::Purpose;

/// The most fetches for one batch.
const FETCHES_MAX: usize = 1 << 16;

/// A dry run ends after this many consecutive records were in memory, after it has seen this many
/// bytes, or at this many large collections.
const HITS_MAX: usize = 64;
const BYTES_MAX: usize = 4 << 20;
const HEADS_MAX: usize = 16;

/// The part of a cached block that a small record is charged.
const RECORD_BYTES: usize = 2 << 10;

/// A dry run starts again if its collection changes, and then finds its earlier pages cached.
const ATTEMPTS_MAX: usize = 16;

/// A fetch gives up on a lock that a long command holds, and frees its thread for other engines.
const LOCK_TIMEOUT: Duration = Duration::from_millis(20);

/// The records of an engine that may be only on disk.
#[derive(Clone, Copy, Debug)]
pub struct ColdRecords<'e>(pub(crate) &'e FjallEngine);

/// Disk reads that depend on each other, and on no other fetch.
#[derive(Debug)]
pub struct Fetch(Target);

#[derive(Debug)]
enum Target {
    Record(Box<[u8]>),
    /// The records of one collection command.
    Call(Batch),
    /// A record that a sweep removes, and those that go with it.
    Removal(Box<[u8]>),
}

impl<'e> ColdRecords<'e> {
    /// The fetches for some encoded commands. Never blocks.
    #[must_use]
    pub fn plan(self, mut commands: &[u8]) -> Vec<Fetch> {
        let mut plan = Plan::new(self.0);
        while let Ok(command) = Command::decode(&mut commands) {
            plan.add(&command);
        }
        plan.fetches
    }

    /// The fetches for some keys. Never blocks.
    #[must_use]
    pub fn plan_keys(self, keys: &[&[u8]]) -> Vec<Fetch> {
        let mut plan = Plan::new(self.0);
        keys.iter().for_each(|key| plan.add_key(key));
        plan.fetches
    }

    /// The fetches for the keys that an entry names for its sweep. Never blocks.
    #[must_use]
    pub fn plan_removals<'k>(self, keys: impl Iterator<Item = &'k [u8]>) -> Vec<Fetch> {
        keys.map(|key| Fetch(Target::Removal(key.into()))).collect()
    }

    /// Whether some encoded commands use only their keys' own records, and those are in memory or
    /// have just been fetched. Never blocks.
    #[must_use]
    pub fn are_available(self, mut commands: &[u8]) -> bool {
        let Some(state) = self.0.spin_for_state() else { return false };
        // A write first settles its key in all databases of a remap.
        let (store, mut are_all) = (&state.store, state.machine.remap().is_none());
        let has_no_pages = |(meta, value): (Meta, &[u8])| is_whole(meta.kind, value);
        let is_available = |key: Located<'_>| {
            if let Some(entry) = store.slots.find(key) {
                return entry.value().is_none_or(has_no_pages);
            }
            let stored_key = store.disk.record_key(key.slot, key.bytes);
            let fetched = store.disk.lsm().ok().and_then(|it| it.tables.fetched(&stored_key));
            fetched.is_some_and(|it| {
                it.stored.as_deref().and_then(split_value).is_none_or(has_no_pages)
            })
        };
        while are_all && !commands.is_empty() {
            match Command::decode(&mut commands) {
                Ok(command @ (Command::Put(_) | Command::Increment { .. } | Command::Call(_)))
                    if is_bounded(&command) =>
                {
                    command.for_each_key(&mut |key| are_all &= is_available(Located::new(key)));
                }
                _ => return false,
            }
        }
        are_all
    }

    /// Runs a fetch, and returns the number of its look-ups on disk.
    ///
    /// # Errors
    ///
    /// When storage cannot be read.
    pub fn fetch(self, fetch: &Fetch) -> Result<u64, EngineError> {
        self.run(fetch).map(|it| it.disk_reads)
    }

    /// Runs a fetch, and returns about how much of the caches its records take.
    ///
    /// # Errors
    ///
    /// When storage cannot be read.
    pub fn fetch_and_weigh(self, fetch: &Fetch) -> Result<usize, EngineError> {
        self.run(fetch).map(|it| it.seen.bytes + it.seen.records * RECORD_BYTES)
    }

    fn run(self, fetch: &Fetch) -> Result<DryRun<'e>, EngineError> {
        let mut run = DryRun::new(self.0, Wait::Block);
        for _ in 0..ATTEMPTS_MAX {
            let outcome = match &fetch.0 {
                Target::Record(key) => run.key(key),
                Target::Removal(key) => run.removal(key),
                Target::Call(batch) => match batch.each().next() {
                    Some((Command::Call(call), _)) => run.call(&call, true),
                    _ => Ok(()),
                },
            };
            match outcome {
                Err(Stop::Changed) => {}
                Err(Stop::Failed(error)) => return Err(error),
                Ok(()) | Err(Stop::Enough | Stop::WouldBlock) => break,
            }
        }
        Ok(run)
    }
}

struct Plan<'e> {
    run: DryRun<'e>,
    fetches: Vec<Fetch>,
}

impl<'e> Plan<'e> {
    fn new(engine: &'e FjallEngine) -> Self {
        Self { run: DryRun::new(engine, Wait::Spin), fetches: Vec::new() }
    }

    fn add(&mut self, command: &Command<'_>) {
        match command {
            Command::Call(call) => {
                if self.needs(|run| run.call(call, is_bounded(command))) {
                    let mut batch = Batch::new();
                    batch.push(command);
                    self.fetches.push(Fetch(Target::Call(batch)));
                }
            }
            Command::Transaction(transaction) => self.add_transaction(transaction),
            Command::Part(step) => {
                if let PartStep::Hold { part, .. }
                | PartStep::Prepare { part, .. }
                | PartStep::Staged(StagedStep::Add { chunk: part, .. }) = &step.step
                {
                    self.add_transaction(part);
                }
            }
            Command::Read(read) => read.reads.iter().for_each(|read| self.add(read)),
            Command::Fenced(fenced) => self.add(&fenced.command),
            Command::Once(once) => {
                if let Some(key) = command.first_key() {
                    self.add_key(&answer_key(hash_slot(key), once.name.bytes));
                }
                self.add(&once.command);
            }
            Command::Optimistic(
                OptimisticCommand::Fetch { page, .. } | OptimisticCommand::Store { page, .. },
            ) if !page.is_empty() => self.add_key(page),
            Command::Optimistic(OptimisticCommand::Edit { key, pages, .. }) => {
                self.add_key(key);
                let mut pages = kv_core::delta::PageDeltas::new(pages);
                while let Some((page, _)) = pages.next_page() {
                    self.add_key(page);
                }
            }
            other => other.for_each_key(&mut |key| self.add_key(key)),
        }
    }

    fn add_transaction(&mut self, transaction: &Transaction<'_>) {
        transaction.compares.iter().for_each(|compare| self.add_key(compare.key));
        transaction.commands().for_each(|command| self.add(command));
    }

    fn add_key(&mut self, key: &[u8]) {
        if self.needs(|run| run.key(key)) {
            self.fetches.push(Fetch(Target::Record(key.into())));
        }
    }

    fn needs(&mut self, attempt: impl FnOnce(&mut DryRun<'e>) -> Result<(), Stop>) -> bool {
        self.fetches.len() < FETCHES_MAX
            && matches!(attempt(&mut self.run), Err(Stop::WouldBlock | Stop::Changed))
    }
}

/// How long a dry run may wait.
#[derive(Clone, Copy, Eq, PartialEq)]
enum Wait {
    /// For the lock and for the disk.
    Block,
    /// For the lock, while a few commands are applied.
    Spin,
    /// Spinning has failed once.
    Never,
}

/// Why a dry run ended early.
enum Stop {
    WouldBlock,
    /// The records that it has seen may not fit the next one.
    Changed,
    /// It has reached a limit, or all records are in memory.
    Enough,
    Failed(EngineError),
}

/// Looks up records, and takes the lock for one at a time.
///
/// Pages change only together with the version of their collection's head, and a changed head stays
/// in memory until a checkpoint ends. Every look-up checks both, so a command never sees a torn tree.
struct DryRun<'e> {
    engine: &'e FjallEngine,
    wait: Wait,
    disk_reads: u64,
    seen: Seen,
}

#[derive(Default)]
struct Seen {
    time: ClusterTime,
    /// The generation on disk and the number of checkpoints.
    epoch: Option<(u64, u64)>,
    /// The record of a key may be stored in another database, or have to be removed first.
    has_remap: bool,
    heads: Vec<Head>,
    hits: usize,
    records: usize,
    bytes: usize,
}

struct Head {
    key: Box<[u8]>,
    version: u64,
    was_resident: bool,
}

impl<'e> DryRun<'e> {
    fn new(engine: &'e FjallEngine, wait: Wait) -> Self {
        Self { engine, wait, disk_reads: 0, seen: Seen::default() }
    }

    fn key(&mut self, key: &[u8]) -> Result<(), Stop> {
        self.seen = Seen::default();
        self.look_up(key, |_, _| ())?;
        self.look_up_namesakes(key)
    }

    fn look_up_namesakes(&mut self, key: &[u8]) -> Result<(), Stop> {
        if !self.seen.has_remap {
            return Ok(());
        }
        let mut others = self.namesakes(key)?.into_iter().filter(|it| **it != *key);
        others.try_for_each(|key| self.look_up(&key, |_, _| ()).map(drop))
    }

    /// The keys that are settled together with this one, itself included.
    fn namesakes(&mut self, key: &[u8]) -> Result<Vec<Qualified>, Stop> {
        let state = self.lock()?;
        let remap = state.machine.remap().filter(|it| it.covers(key));
        Ok(remap.map_or_else(|| vec![key.into()], |it| it.namesakes(key)))
    }

    fn removal(&mut self, key: &[u8]) -> Result<(), Stop> {
        self.seen = Seen::default();
        self.namesakes(key)?.iter().try_for_each(|key| dry_run_removal(self, key))
    }

    fn call(&mut self, call: &Call<'_>, may_run: bool) -> Result<(), Stop> {
        self.seen = Seen::default();
        for key in call.keys() {
            self.look_up(key, |_, _| ())?;
            self.look_up_namesakes(key)?;
        }
        match (self.seen.heads.is_empty(), may_run) {
            (true, _) => Ok(()),
            (false, true) => call.dry_run(self),
            (false, false) => Err(Stop::WouldBlock),
        }
    }

    fn look_up<T>(&mut self, key: &[u8], take: fn(Meta, &[u8]) -> T) -> Result<Option<T>, Stop> {
        let (engine, located) = (self.engine, Located::new(key));
        let _open = (self.wait == Wait::Block).then(|| engine.fetches.read());
        let state = self.lock()?;
        if let Some(entry) = state.store.slots.find(located) {
            engine.cache.reference(located.hash);
            self.seen.add(key, entry.value(), true);
            return Ok(entry.value().map(|(meta, value)| take(meta, value)));
        }
        if key.len() > kv_core::limits::KEY_BYTES_MAX {
            return Err(Stop::Enough);
        }
        if self.wait != Wait::Block {
            return Err(Stop::WouldBlock);
        }
        let disk = Arc::clone(&state.store.disk);
        drop(state);
        self.disk_reads += 1;
        let stored = disk.look_up(located.slot, key, Purpose::Fetch).map_err(Stop::Failed)?;
        if !self.seen.heads.is_empty() {
            drop(self.lock()?);
        }
        let record = stored.as_deref().and_then(split_value);
        self.seen.add(key, record, false);
        Ok(record.map(|(meta, value)| take(meta, value)))
    }

    fn lock(&mut self) -> Result<RwLockReadGuard<'e, State>, Stop> {
        let state = match self.wait {
            Wait::Block => self.engine.state.try_read_for(LOCK_TIMEOUT),
            Wait::Spin => self.engine.spin_for_state(),
            Wait::Never => self.engine.state.try_read(),
        };
        let Some(state) = state else {
            self.wait = Wait::Never;
            return Err(Stop::WouldBlock);
        };
        self.seen.check(&state)?;
        Ok(state)
    }
}

impl Seen {
    fn add(&mut self, key: &[u8], record: Option<(Meta, &[u8])>, was_resident: bool) {
        self.hits = if was_resident { self.hits + 1 } else { 0 };
        let Some((meta, value)) = record else { return };
        self.bytes += value.len();
        self.records += 1;
        if !is_whole(meta.kind, value) && self.heads.iter().all(|head| *head.key != *key) {
            self.heads.push(Head { key: key.into(), version: meta.version, was_resident });
        }
    }

    fn check(&mut self, State { store, machine, .. }: &State) -> Result<(), Stop> {
        let is_long = self.hits > HITS_MAX || self.bytes > BYTES_MAX;
        if store.complete || is_long || self.heads.len() > HEADS_MAX {
            return Err(Stop::Enough);
        }
        let epoch = (store.disk.generation, store.checkpoints_ended);
        if self.epoch.is_none() {
            (self.epoch, self.time) = (Some(epoch), machine.time());
            self.has_remap = machine.remap().is_some();
        }
        let holds = |head: &Head| match store.slots.find(Located::new(&head.key)).map(Entry::value)
        {
            Some(record) => record.is_some_and(|(meta, _)| meta.version == head.version),
            None => !head.was_resident,
        };
        let is_current = self.epoch == Some(epoch) && self.heads.iter().all(holds);
        if is_current { Ok(()) } else { Err(Stop::Changed) }
    }
}

impl Records for DryRun<'_> {
    type Error = Stop;

    fn time(&self) -> ClusterTime {
        self.seen.time
    }

    fn get(&mut self, key: &[u8]) -> Result<Option<Found<'_>>, Stop> {
        Ok(self.page(key)?.filter(|(meta, _)| !meta.kind.is_hidden()))
    }

    fn page(&mut self, key: &[u8]) -> Result<Option<Found<'_>>, Stop> {
        self.look_up(key, |meta, value| (meta, Cow::Owned(value.to_vec())))
    }

    fn allowance(&self) -> usize {
        BYTES_MAX
    }
}
