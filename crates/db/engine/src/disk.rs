//! On-disk storage: one LSM per generation, and the pointer to the current generation.
//!
//! ```text
//! DIR/CURRENT           "kontiki-engine 1 generation 7\n": the format and the live generation
//! DIR/generation-7/     a fjall database with one keyspace, "records"
//! ```
//!
//! An operation that replaces all records (installing a snapshot, the first checkpoint after a
//! `Clear`) writes a new generation beside the old one and then replaces `CURRENT` by an fsynced
//! rename. Anything else that a crash leaves behind is deleted at the next start.
//!
//! **fjall's journal is not used.** Records are written as *ingestions*: sorted, fsynced tables
//! that become visible together through one atomic, fsynced update of fjall's manifest. This takes
//! two thirds of the CPU time of write batches, and correctness does not depend on the journal.

pub(crate) mod manifest;
mod prune;
mod runs;
mod sink;
mod tables;

use std::fs;
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use bytes::{Buf, BufMut, BytesMut};
use fjall::{Database, Keyspace, Slice};
use kv_core::StateMachine;
use kv_core::layout::{
    KIND_DEADLINE, KIND_RECORD, KIND_STATE, KIND_SUMMARY, STATE_SLOT, prefix, split_key,
    split_value,
};
use stdx::{LogIndex, Term};

pub(crate) use self::prune::{Pass, Room};
pub(crate) use self::runs::{Merge, RUNS_MAX};
pub(crate) use self::sink::{STORABLE_KEY_BYTES_MAX, Sink};
use crate::compactor::Compactor;
use crate::damage::Damage;
use crate::error::{EngineError, says_disk_full};
use crate::lsm::Lsm;
use crate::options::Options;
use crate::table_set::Purpose;

/// The version of the directory's format.
const FORMAT_VERSION: u32 = 1;
/// The first word of `CURRENT`.
const MAGIC: &str = "kontiki-engine";
/// The temporary name of the next `CURRENT`.
const STAGED: &str = "CURRENT.new";
/// The number of attempts to reopen an LSM that was just closed, and the pause between them.
const REOPEN_ATTEMPTS: u32 = 200;
const REOPEN_PAUSE: Duration = Duration::from_millis(10);
/// Up to this many runs, compaction waits for the switch to pruned tables, for a swap, and for the
/// end of a staged transaction. It would rewrite chunks that are about to be deleted. Those of
/// 512 MiB and their result take 16 checkpoints.
const POSTPONED_RUNS_MAX: usize = 24;
/// The version byte of the group's state. In version 1 the third of five numbers was the
/// replicated time, and nothing followed them.
const STATE_VERSION: u8 = 2;

/// An entry of the deadline index: a cluster time, and the key that expires then.
pub(crate) type Deadline = (u64, Box<[u8]>);

/// The group's own state as of a checkpoint.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub(crate) struct Saved {
    /// The last applied entry.
    pub(crate) applied: LogIndex,
    /// Its term.
    pub(crate) term: Term,
    /// The number of keys.
    pub(crate) keys: u64,
    /// The bytes of keys and values.
    pub(crate) data_bytes: u64,
    /// The state machine's state other than records.
    pub(crate) machine: StateMachine,
}

impl Saved {
    /// The version, four numbers of 64 bits, and the state machine's state.
    fn encode(&self) -> BytesMut {
        let mut bytes = BytesMut::new();
        bytes.put_u8(STATE_VERSION);
        for number in [self.applied.get(), self.term.get(), self.keys, self.data_bytes] {
            bytes.put_u64_le(number);
        }
        self.machine.encode(&mut bytes);
        bytes
    }

    fn decode(mut bytes: &[u8]) -> Option<Self> {
        let version = bytes.try_get_u8().ok()?;
        let mut number = || bytes.try_get_u64_le().ok();
        let (applied, term) = (LogIndex::new(number()?), Term::new(number()?));
        let (keys, data_bytes, machine) = match version {
            1 => {
                let machine = StateMachine::new(number()?);
                (number()?, number()?, machine)
            }
            STATE_VERSION => {
                let (keys, data_bytes) = (number()?, number()?);
                let machine = StateMachine::decode(core::mem::take(&mut bytes)).ok()?;
                (keys, data_bytes, machine)
            }
            _ => return None,
        };
        bytes.is_empty().then_some(Self { applied, term, keys, data_bytes, machine })
    }
}

/// An open generation.
pub(crate) struct Disk {
    pub(crate) path: PathBuf,
    pub(crate) generation: u64,
    group: u32,
    /// `None` while background compaction is paused. Must be dropped before `lsm`.
    compactor: Option<Compactor>,
    /// `None` only while it is being dropped or reopened.
    lsm: Option<Arc<Lsm>>,
    /// Bytes that checkpoints may still write before they find the disk full; for tests.
    budget: Arc<AtomicU64>,
    /// Whether to delete the directory on drop.
    retired: AtomicBool,
    reads: AtomicU64,
    pub(crate) damage: Damage,
    /// After a swap, background compaction waits until the tables take this much.
    pub(crate) compacts_from_bytes: AtomicU64,
    /// While background compaction is paused: the free bytes at which it resumes.
    pub(crate) resume_at_free_bytes: Option<AtomicU64>,
}

impl std::fmt::Debug for Disk {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Disk").field("path", &self.path).finish_non_exhaustive()
    }
}

impl Disk {
    /// Opens the current generation, or creates the first one in an empty directory.
    pub(crate) fn open(dir: &Path, options: &Options) -> Result<Self, EngineError> {
        files::make_dir(dir).map_err(file_error("create", dir))?;
        let Some(generation) = read_current(dir)? else {
            return Self::create(dir, options);
        };
        let generations = list_generations(dir)?;
        // `CURRENT` has no checksum: after a flipped bit, the data would be removed as stale.
        if !generations.contains(&generation) {
            let what = "CURRENT names a generation that does not exist";
            return Err(EngineError::Corrupt { path: dir.to_owned(), what });
        }
        for stale in generations {
            if stale != generation {
                remove_generation(&generation_path(dir, stale))?;
            }
        }
        let disk = Self::open_generation(dir, generation, options)?;
        let staged = dir.join(STAGED);
        match fs::remove_file(&staged) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                Err(file_error("remove", &staged)(error))
            }
            _ => Ok(disk),
        }
    }

    /// Creates the first generation, also after a crash interrupted an earlier attempt.
    fn create(dir: &Path, options: &Options) -> Result<Self, EngineError> {
        let lost = || EngineError::Corrupt { path: dir.to_owned(), what: "CURRENT is missing" };
        let disk = match &list_generations(dir)?[..] {
            [] => Self::open_generation(dir, 1, options)?,
            [1] => match Self::open_generation(dir, 1, options) {
                Ok(disk) if disk.saved()? == Saved::default() => disk,
                Ok(_) => return Err(lost()),
                Err(EngineError::InUse { path }) => return Err(EngineError::InUse { path }),
                Err(_) => {
                    // The generation never held data: `CURRENT` is written before the first
                    // checkpoint.
                    remove_generation(&generation_path(dir, 1))?;
                    Self::open_generation(dir, 1, options)?
                }
            },
            _ => return Err(lost()),
        };
        write_current(dir, 1)?;
        Ok(disk)
    }

    /// Creates the next generation, empty. It becomes current with [`Self::promote`].
    pub(crate) fn next_generation(
        &self,
        dir: &Path,
        options: &Options,
    ) -> Result<Self, EngineError> {
        let generation = self.generation + 1;
        let path = generation_path(dir, generation);
        if path.exists() {
            remove_generation(&path)?;
        }
        let mut disk = Self::open_generation(dir, generation, options)?;
        disk.budget = Arc::clone(&self.budget);
        disk.retired.store(true, Ordering::Relaxed);
        Ok(disk)
    }

    /// Makes this generation current. The other one is deleted when its last user drops it.
    ///
    /// [`EngineError::DiskFull`] means that nothing happened. After any other error it is unknown
    /// which generation is current, so both are kept.
    pub(crate) fn promote(&self, dir: &Path, other: &Self) -> Result<(), EngineError> {
        stage_current(dir, self.generation)?;
        self.retired.store(false, Ordering::Relaxed);
        replace_current(dir)?;
        other.retired.store(true, Ordering::Relaxed);
        Ok(())
    }

    fn open_generation(
        dir: &Path,
        generation: u64,
        options: &Options,
    ) -> Result<Self, EngineError> {
        let path = generation_path(dir, generation);
        runs::repair(&path)?;
        let lsm = open_lsm(&path, options)?;
        let disk = Self {
            group: options.group,
            compactor: Some(Compactor::new(&lsm)),
            lsm: Some(lsm),
            budget: Arc::new(AtomicU64::new(u64::MAX)),
            retired: AtomicBool::new(false),
            reads: AtomicU64::new(0),
            damage: Damage::new(dir, options.created_ms),
            compacts_from_bytes: AtomicU64::new(0),
            resume_at_free_bytes: None,
            generation,
            path,
        };
        disk.request_compaction(false);
        Ok(disk)
    }

    /// Closes and opens the LSM, which removes what failed checkpoints and compactions left
    /// behind. Background compaction starts again unless it is paused.
    pub(crate) fn reopen(&mut self, options: &Options) -> Result<(), EngineError> {
        drop((self.compactor.take(), self.lsm.take()));
        let mut attempts = REOPEN_ATTEMPTS;
        loop {
            match open_lsm(&self.path, options) {
                Ok(lsm) => {
                    let compacts = self.resume_at_free_bytes.is_none();
                    self.compactor = compacts.then(|| Compactor::new(&lsm));
                    self.lsm = Some(lsm);
                    self.request_compaction(false);
                    return Ok(());
                }
                // A process that is being spawned may still share the lock.
                Err(EngineError::InUse { .. }) if attempts > 0 => {
                    attempts -= 1;
                    std::thread::sleep(REOPEN_PAUSE);
                }
                Err(error) => return Err(error),
            }
        }
    }

    /// Lets the LSM merge checkpoints if it has enough, unless that should wait.
    fn request_compaction(&self, is_staging: bool) {
        let follows_swap = self.bytes() < self.compacts_from_bytes.load(Ordering::Relaxed);
        let may_wait = is_staging || follows_swap || self.has_pruned();
        if let Some(compactor) = &self.compactor
            && self.runs() >= if may_wait { POSTPONED_RUNS_MAX } else { 1 }
        {
            self.compacts_from_bytes.store(0, Ordering::Relaxed);
            compactor.request();
        }
    }

    /// Whether background compaction ended with an error.
    pub(crate) fn has_compaction_failed(&self) -> bool {
        self.compactor.as_ref().is_some_and(Compactor::has_failed)
    }

    /// Whether writes should pause so that compaction catches up, which an idle one would not.
    pub(crate) fn pauses_writes(&self) -> bool {
        self.lsm.as_ref().is_some_and(|it| it.backlog.pauses_writes()) && self.is_compacting()
    }

    /// Whether background compaction is running or due. Only a checkpoint starts it.
    pub(crate) fn is_compacting(&self) -> bool {
        self.compactor.as_ref().is_some_and(Compactor::is_busy)
    }

    /// Waits for the running compaction, and runs one more. False if compaction is paused or failed.
    pub(crate) fn compact_now(&self) -> bool {
        self.compactor.as_ref().is_some_and(Compactor::compact_now)
    }

    /// Bytes that checkpoints may still write; for tests.
    pub(crate) fn budget(&self) -> &AtomicU64 {
        &self.budget
    }

    pub(crate) fn lsm(&self) -> Result<&Lsm, EngineError> {
        // The LSM is missing only in a poisoned engine, which readers can still reach.
        self.lsm.as_deref().ok_or(EngineError::Poisoned)
    }

    pub(crate) fn database(&self) -> Result<&Database, EngineError> {
        self.lsm().map(|lsm| &lsm.database)
    }

    pub(crate) fn keyspace(&self) -> Result<&Keyspace, EngineError> {
        self.lsm().map(|lsm| &lsm.keyspace)
    }

    /// Bytes on disk.
    pub(crate) fn bytes(&self) -> u64 {
        self.lsm.as_ref().map_or(0, |lsm| lsm.tables.disk_bytes())
    }

    /// The memory that counts against the budget.
    pub(crate) fn memory_bytes(&self) -> u64 {
        self.lsm.as_ref().map_or(0, |lsm| lsm.tables.filter_bytes())
    }

    /// The stored value of a key.
    pub(crate) fn get(&self, slot: u16, key: &[u8]) -> Result<Option<Slice>, EngineError> {
        self.reads.fetch_add(1, Ordering::Relaxed);
        self.look_up(slot, key, Purpose::Command)
    }

    /// As [`Self::get`], without counting.
    pub(crate) fn look_up(
        &self,
        slot: u16,
        key: &[u8],
        purpose: Purpose,
    ) -> Result<Option<Slice>, EngineError> {
        let stored = self.lsm()?.tables.get(&self.record_key(slot, key), purpose);
        stored.map_err(|error| self.failed("read a record")(error.into()))
    }

    /// A slot's keys in order from a start key on, with their stored values, whose headers are
    /// valid.
    pub(crate) fn records_from<'d>(
        &'d self,
        slot: u16,
        key: &[u8],
    ) -> Result<impl Iterator<Item = Result<(Slice, Slice), EngineError>> + use<'d>, EngineError>
    {
        let range = self.record_key(slot, key)..self.slot_prefix(slot + 1).to_vec();
        Ok(self.keyspace()?.range(range).map(|pair| {
            let pair = pair.into_inner();
            let (key, stored) = pair.map_err(|error| self.failed("read a slot")(error))?;
            let (.., key) = split_key(&key).ok_or_else(|| self.corrupt("a key"))?;
            split_value(&stored).ok_or_else(|| self.corrupt("a record's header"))?;
            Ok((key.into(), stored))
        }))
    }

    /// The deadline index from one entry on, up to a time or to its end.
    pub(crate) fn deadlines<'d>(
        &'d self,
        (deadline_ms, key): &Deadline,
        before_ms: Option<u64>,
    ) -> Result<impl Iterator<Item = Result<Deadline, EngineError>> + use<'d>, EngineError> {
        let from = [&self.own_key(KIND_DEADLINE)[..], &deadline_ms.to_be_bytes(), key].concat();
        let end = match before_ms {
            Some(end_ms) => [&self.own_key(KIND_DEADLINE)[..], &end_ms.to_be_bytes()].concat(),
            None => self.own_key(KIND_DEADLINE + 1).to_vec(),
        };
        Ok(self.keyspace()?.range(from..end).map(|pair| {
            let stored = pair.key().map_err(self.failed("read the deadlines"))?;
            let split = split_key(&stored).and_then(|(.., key)| key.split_first_chunk());
            let (deadline_ms, key) = split.ok_or_else(|| self.corrupt("a deadline"))?;
            Ok((u64::from_be_bytes(*deadline_ms), key.into()))
        }))
    }

    /// The last [`crate::summary::Summary`] that was written.
    pub(crate) fn summary(&self) -> Result<Option<Slice>, EngineError> {
        let summary = self.keyspace()?.get(self.own_key(KIND_SUMMARY));
        summary.map_err(self.failed("read the summary"))
    }

    /// Whether the record of a key is hidden.
    pub(crate) fn has_answer(&self, slot: u16, key: &[u8]) -> Result<bool, EngineError> {
        if kv_core::collections::is_reserved(key) {
            return Ok(true);
        }
        let Some(stored) = self.get(slot, key)? else {
            return Ok(false);
        };
        let (meta, _) = split_value(&stored).ok_or_else(|| self.corrupt("a record's header"))?;
        Ok(meta.kind.is_hidden())
    }

    /// The state as of the last checkpoint; all zeros before the first.
    pub(crate) fn saved(&self) -> Result<Saved, EngineError> {
        let state = self
            .keyspace()?
            .get(self.own_key(KIND_STATE))
            .map_err(self.failed("read the state"))?;
        match state {
            Some(bytes) => Saved::decode(&bytes).ok_or_else(|| self.corrupt("the group's state")),
            None => Ok(Saved::default()),
        }
    }

    /// The key under which a record is stored.
    pub(crate) fn record_key(&self, slot: u16, key: &[u8]) -> Vec<u8> {
        [&prefix(self.group, slot, KIND_RECORD), key].concat()
    }

    /// The key, or key prefix, of an item other than a record.
    fn own_key(&self, kind: u8) -> [u8; kv_core::layout::PREFIX_BYTES] {
        prefix(self.group, STATE_SLOT, kind)
    }

    /// The key prefix of a slot's records.
    pub(crate) fn slot_prefix(&self, slot: u16) -> [u8; kv_core::layout::PREFIX_BYTES] {
        prefix(self.group, slot, KIND_RECORD)
    }

    /// The number of look-ups so far.
    pub(crate) fn reads(&self) -> u64 {
        self.reads.load(Ordering::Relaxed)
    }

    /// Converts an error of the LSM.
    pub(crate) fn failed(&self, action: &'static str) -> impl FnOnce(fjall::Error) -> EngineError {
        move |source| {
            let error = lsm_error(action, self.path.clone(), source);
            if error.is_damage() {
                self.damage.report();
            }
            error
        }
    }

    /// Whether any read so far has found corruption.
    pub(crate) fn is_damaged(&self) -> bool {
        self.damage.is_found()
    }

    /// Whether corruption was found since all records were last read, also by an earlier process.
    pub(crate) fn is_suspect(&self) -> bool {
        self.damage.is_suspected()
    }

    /// Records that all records were read.
    pub(crate) fn clear_suspicion(&self) -> Result<(), EngineError> {
        self.damage.clear().map_err(file_error("remove the corruption marker of", &self.path))
    }

    pub(crate) fn corrupt(&self, what: &'static str) -> EngineError {
        self.damage.report();
        EngineError::Corrupt { path: self.path.clone(), what }
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        drop((self.compactor.take(), self.lsm.take()));
        if self.retired.load(Ordering::Relaxed)
            && let Err(error) = remove_generation(&self.path)
        {
            // The next start tries again.
            tracing::warn!(path = %self.path.display(), %error, "cannot remove an old generation");
        }
    }
}

fn generation_path(dir: &Path, generation: u64) -> PathBuf {
    dir.join(format!("generation-{generation}"))
}

fn list_generations(dir: &Path) -> Result<Vec<u64>, EngineError> {
    let failed = file_error("list", dir);
    let entries: Result<Vec<_>, io::Error> = fs::read_dir(dir).and_then(Iterator::collect);
    let names = entries.map_err(failed)?.into_iter().map(|entry| entry.file_name());
    Ok(names.filter_map(|name| name.to_str()?.strip_prefix("generation-")?.parse().ok()).collect())
}

fn remove_generation(path: &Path) -> Result<(), EngineError> {
    fs::remove_dir_all(path).map_err(file_error("remove", path))
}

/// The current generation, if the directory has one.
fn read_current(dir: &Path) -> Result<Option<u64>, EngineError> {
    let path = dir.join("CURRENT");
    let text = match fs::read_to_string(&path) {
        Ok(text) => text,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(file_error("read", &path)(error)),
    };
    let words: Vec<_> = text.split_whitespace().collect();
    match words[..] {
        [MAGIC, version, ..] if version != FORMAT_VERSION.to_string() => {
            let (found, expected) = (version.to_owned(), FORMAT_VERSION);
            Err(EngineError::Format { path, found, expected })
        }
        [MAGIC, _, "generation", generation] if generation.parse::<u64>().is_ok() => {
            Ok(generation.parse().ok())
        }
        _ => Err(EngineError::Corrupt { path, what: "it doesn't name a generation" }),
    }
}

fn write_current(dir: &Path, generation: u64) -> Result<(), EngineError> {
    stage_current(dir, generation)?;
    replace_current(dir)
}

/// Writes the next `CURRENT` under its temporary name.
fn stage_current(dir: &Path, generation: u64) -> Result<(), EngineError> {
    let staged = dir.join(STAGED);
    let write = || -> io::Result<()> {
        let mut file = fs::File::create(&staged)?;
        writeln!(file, "{MAGIC} {FORMAT_VERSION} generation {generation}")?;
        file.sync_all()
    };
    write().map_err(file_error("write", &staged))
}

/// Replaces `CURRENT`. After an error, either the old or the new one is in effect.
fn replace_current(dir: &Path) -> Result<(), EngineError> {
    let path = dir.join("CURRENT");
    let replaced =
        fs::rename(dir.join(STAGED), &path).and_then(|()| fs::File::open(dir)?.sync_all());
    // Never `DiskFull`, which promises that nothing has changed.
    replaced.map_err(|source| EngineError::File { action: "replace", path, source })
}

fn open_lsm(path: &Path, options: &Options) -> Result<Arc<Lsm>, EngineError> {
    let failed = |source| match source {
        fjall::Error::Locked => {
            EngineError::InUse { path: path.parent().unwrap_or(path).to_owned() }
        }
        source => lsm_error("open", path.to_owned(), source),
    };
    let lsm = Lsm::open(path, options).map_err(failed)?;
    // fjall syncs the contents of its keyspace directories, but not their directory entries.
    files::sync_names_around(lsm.keyspace.path()).map_err(file_error("sync", path))?;
    Ok(Arc::new(lsm))
}

fn lsm_error(action: &'static str, path: PathBuf, source: fjall::Error) -> EngineError {
    if says_disk_full(&source) {
        return EngineError::DiskFull { action, path };
    }
    EngineError::Lsm { action, path, source }
}

pub(crate) fn file_error(
    action: &'static str,
    path: &Path,
) -> impl FnOnce(io::Error) -> EngineError {
    let path = path.to_owned();
    move |source| {
        if says_disk_full(&source) {
            return EngineError::DiskFull { action, path };
        }
        EngineError::File { action, path, source }
    }
}
