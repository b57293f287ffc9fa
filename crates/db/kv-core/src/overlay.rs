//! Optimistic concurrency control: runs commands outside the log, and commits their effects.
//!
//! An [`Overlay`] fetches records on demand, from any group, and keeps its writes in memory.
//! [`Overlay::commits`] then turns them into transactions that compare the version of every key
//! that was used, and store the changed records. Versions never repeat, so if all compares hold,
//! the commands behaved as if they had run at the commit. Otherwise nothing is written, and the
//! caller runs them again on a new overlay.
//!
//! Work is divided into *units*, such as one script. A unit sees the writes of earlier ones. Units
//! that share a key commit in one transaction, and all others independently.
//!
//! Pages have no versions. They change only together with the version of their collection's key,
//! which is compared again whenever a page is fetched, so a command never sees a torn tree.

mod absent;
mod commit;
mod encode;
mod history;
mod index;
mod layers;
mod patches;
mod space;
mod staged;
mod table;

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use hashbrown::HashTable;
use stdx::Prng;

use self::absent::AbsentKeys;
pub use self::commit::Commit;
pub use self::encode::{EncodedCommit, EncodedCommits};
use self::history::{Superseded, Turn};
pub use self::layers::DatabaseChanges;
use self::layers::{Change, Layer};
use self::table::{OverlayTable, is_user_key};
use crate::batch::Rules;
use crate::collections::alarm_date_ms;
use crate::command::Command;
use crate::events::EventFilter;
use crate::machine::StateMachine;
use crate::options::{Deadline, Expiry};
use crate::reply::{Reply, ReplyError, Seen};
use crate::slot::hash_slot;
use crate::time::ClusterTime;
use crate::transaction::{Compare, Operand};
pub use crate::types::optimistic::{OptimisticCommand, Stored};
use crate::value::{Kind, Meta};

/// The most bytes of records that are fetched together, ahead of the commands that need them.
pub const PRELOADED_BYTES_MAX: usize = 256 << 20;

/// The limits of a commit. Some steps are left for the release of reservations.
const SIZE_MAX: Size = Size { bytes: 1 << 30, steps: 16_000_000 };

/// The bytes of all records that an overlay holds.
const HELD_BYTES_MAX: usize = 2 << 30;

/// The reply to a cross-shard transaction that met changed or reserved keys. Nothing was written.
pub const CONFLICT: Reply = Reply::Error(ReplyError::VersionMismatch { current: 0 });

/// A bound on the encoding of one compare or write, besides its keys and value.
const FRAMING_BYTES: usize = 48;

/// After each of this many commands, a unit checks this many of its first keys. A long script thus
/// learns early that a queue has changed, instead of at its commit.
const CHECK_INTERVAL: usize = 16_384;
const CHECKED_KEYS: usize = 16;

/// A larger overlay gives up its memory when it is reset.
const REUSED_ENTRIES_MAX: usize = 4_096;

/// The committed state. It may be stale, which at worst causes a conflict.
pub trait Source {
    /// Answers a read-only command wherever its keys are; `None` if that fails.
    fn read(&mut self, command: &Command<'_>) -> Option<Reply>;
}

/// Why a command could not run. The overlay may hold some of its writes: roll them back.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Interrupt {
    /// A key has changed since it was read, so the commit would fail.
    Conflict,
    /// The source failed.
    Unavailable,
    /// The commit, the records that were read, or the flushes and swaps exceed their limit.
    TooLarge,
    /// The command needs more than the records of its keys: a lock, or a read of the whole
    /// keyspace.
    Unsupported,
}

/// Records that were read or written, on top of a [`Source`].
#[derive(Debug)]
pub struct Overlay {
    entries: Vec<Entry>,
    /// Indexes `entries` by key, hashed with `seed`. It is never iterated.
    positions: HashTable<usize>,
    seed: u64,
    /// See [`Self::compact_absent`].
    absent: AbsentKeys,
    /// An empty state machine, which commands reuse.
    machine: Option<Box<StateMachine>>,
    /// The date at which all commands run.
    date_ms: u64,
    /// That date by the clock of each slot's group.
    clocks: HashTable<(u16, ClusterTime)>,
    sends_clocks: bool,
    prng: Prng,
    /// The number of units so far. The last one is running.
    units: usize,
    /// Pairs of units that share a key.
    links: Vec<(usize, usize)>,
    filter: EventFilter,
    /// Keyspace events: the position of the key, the class and the name.
    events: Vec<(usize, u8, Box<str>)>,
    /// The running request.
    turn: Turn,
    /// The earlier states of keys that the commit also stores, in the order of their replacement.
    superseded: Vec<Superseded>,
    size: Size,
    size_max: Size,
    held_bytes: usize,
    held_bytes_max: usize,
    /// The running request has not changed a record yet.
    awaits_first_write: bool,
    /// The units with a request whose first write added data, in order.
    adding_units: Vec<usize>,
    savepoint: Savepoint,
    /// Has the commands since a flush or a swap.
    layer: Option<Box<Layer>>,
    /// The number of overlays below this one.
    depth: usize,
}

#[derive(Clone, Debug)]
struct Entry {
    key: Bytes,
    slot: u16,
    /// The clock of its slot.
    clock: ClusterTime,
    /// The number of the last savepoint that has its earlier state.
    saved_in: Option<u64>,
    /// For a page, the position of a user's key in the same slot.
    anchor: Option<usize>,
    /// The version of a user's key in the source; 0 if it is absent.
    read_version: u64,
    /// The lowest [`Operand::Missing`] with which a unit has watched it.
    missing_since: Option<u64>,
    /// The date at which expiry changes that version, if it ever does.
    changes_ms: Option<u64>,
    record: Option<(Meta, Bytes)>,
    /// The first unit that used it.
    unit: Option<usize>,
    is_dirty: bool,
    /// The request that has last written it.
    written_in: Turn,
    /// The source's value if the commit may log a [delta](crate::delta) from it; otherwise empty.
    base: Bytes,
    /// Set if it is dirty, and only parts of its string have changed.
    patched: Option<Box<patches::Patched>>,
    /// Its deadline was given as a duration.
    is_relative: bool,
}

/// Upper bounds on the commits.
#[derive(Clone, Copy, Debug, Default)]
struct Size {
    bytes: usize,
    steps: usize,
}

#[derive(Debug, Default)]
struct Savepoint {
    number: u64,
    /// The number of entries then, and of the commands since.
    length: usize,
    commands: usize,
    /// The positions and the earlier state of the entries that have changed since.
    entries: Vec<(usize, Entry)>,
    undo: BTreeMap<usize, patches::Undo>,
    absent: usize,
    links: usize,
    events: usize,
    superseded: usize,
    adding_units: usize,
    size: Size,
}

impl Savepoint {
    /// Entries from this position on are not saved, which would double a large overlay. A rollback
    /// discards them, so they are fetched again.
    fn first_unsaved(&self) -> usize {
        self.length.max(index::ENTRIES_KEPT)
    }
}

impl Overlay {
    /// An empty overlay whose commands run at `date_ms`. The seed must be random.
    #[must_use]
    pub fn new(date_ms: u64, seed: u64) -> Self {
        Self {
            entries: Vec::new(),
            positions: HashTable::new(),
            seed,
            absent: AbsentKeys::default(),
            machine: None,
            date_ms,
            clocks: HashTable::new(),
            sends_clocks: true,
            prng: Prng::from_seed(seed),
            units: 0,
            links: Vec::new(),
            filter: EventFilter::default(),
            events: Vec::new(),
            turn: Turn::default(),
            superseded: Vec::new(),
            size: Size::default(),
            size_max: SIZE_MAX,
            held_bytes: 0,
            held_bytes_max: HELD_BYTES_MAX,
            awaits_first_write: true,
            adding_units: Vec::new(),
            savepoint: Savepoint::default(),
            layer: None,
            depth: 0,
        }
    }

    /// Makes it equal to a [new](Self::new) overlay, but keeps the memory of its tables.
    pub fn reset(&mut self, date_ms: u64, seed: u64) {
        let mut old = core::mem::replace(self, Self::new(date_ms, seed));
        if old.entries.capacity() <= REUSED_ENTRIES_MAX {
            old.entries.clear();
            old.positions.clear();
            old.clocks.clear();
            old.savepoint.entries.clear();
            (self.entries, self.positions, self.clocks) = (old.entries, old.positions, old.clocks);
            (self.savepoint.entries, self.machine) = (old.savepoint.entries, old.machine);
        }
    }

    /// Selects the keyspace events that the commits emit. At first there are none.
    pub const fn select_events(&mut self, filter: EventFilter) {
        self.filter = filter;
    }

    /// A planted bug for the simulator: deadlines lose their dates if a slot migrates before the
    /// commit. See [`Stored::clock`].
    pub const fn omit_clocks(&mut self) {
        self.sends_clocks = false;
    }

    /// Begins a unit, with a savepoint. Units are numbered from 0.
    pub fn begin_unit(&mut self) -> usize {
        self.units += 1;
        self.begin_request(false);
        self.report_changes(false);
        self.save();
        self.units - 1
    }

    /// Sets the savepoint.
    ///
    /// # Panics
    ///
    /// If a database was flushed or swapped since the last one.
    pub fn save(&mut self) {
        assert!(self.layer.is_none(), "a rollback discards all layers");
        self.savepoint.entries.clear();
        self.savepoint = Savepoint {
            number: self.savepoint.number + 1,
            length: self.entries.len(),
            commands: 0,
            entries: core::mem::take(&mut self.savepoint.entries),
            undo: BTreeMap::new(),
            absent: self.absent.bytes(),
            links: self.links.len(),
            events: self.events.len(),
            superseded: self.superseded.len(),
            adding_units: self.adding_units.len(),
            size: self.size,
        };
    }

    /// Forgets the reads and writes since the savepoint.
    pub fn roll_back(&mut self) {
        self.layer = None;
        for at in self.savepoint.undo.keys().copied().collect::<Vec<_>>() {
            patches::end(self, at);
        }
        for (at, entry) in core::mem::take(&mut self.savepoint.entries) {
            // A page may have been written without being read.
            if entry.anchor.is_some() && !entry.is_dirty {
                self.unlink(at);
            }
            self.entries[at] = entry;
        }
        for at in self.savepoint.first_unsaved()..self.entries.len() {
            self.unlink(at);
            let entry = &mut self.entries[at];
            (entry.unit, entry.is_dirty, entry.record) = (None, false, None);
        }
        self.absent.truncate(self.savepoint.absent);
        self.links.truncate(self.savepoint.links);
        self.events.truncate(self.savepoint.events);
        self.superseded.truncate(self.savepoint.superseded);
        self.adding_units.truncate(self.savepoint.adding_units);
        self.size = self.savepoint.size;
    }

    /// An upper bound on the bytes of the commits.
    #[must_use]
    pub const fn commit_bytes(&self) -> usize {
        self.size.bytes
    }

    /// The keys that were first used, or written, since the savepoint.
    pub fn recent_keys(&self) -> impl Iterator<Item = Bytes> {
        let entries = self.savepoint.entries.iter().map(|(_, entry)| entry);
        let unsaved = self.entries.iter().skip(self.savepoint.first_unsaved());
        let keys = entries.chain(unsaved).filter(|it| it.anchor.is_none());
        keys.map(|it| it.key.clone())
    }

    /// Returns true if a key, as it was read, expires or has an alarm by this date.
    #[must_use]
    pub fn expires_by(&self, key: &[u8], date_ms: u64) -> bool {
        let changes_ms = self.position(key).and_then(|at| self.entries[at].changes_ms);
        changes_ms.is_some_and(|it| it <= date_ms)
    }

    /// The keys that were written, each with its type if it exists now, and whether it existed.
    pub fn written_keys(&self) -> impl Iterator<Item = (&Bytes, Option<Kind>, bool)> {
        let kind = |entry: &Entry| entry.record.as_ref().map(|(meta, _)| meta.kind);
        let entries = self.entries.iter();
        let written = entries.filter(|it| it.is_dirty && it.anchor.is_none());
        written.map(move |it| (&it.key, kind(it), it.read_version != 0))
    }

    /// Makes the running unit commit or fail together with all that have written. It must be
    /// called before a listing shows their writes.
    pub fn depend_on_writes(&mut self) {
        let unit = self.units.saturating_sub(1);
        // The link of a unit to itself records that this was done.
        if unit > 0 && !self.links.contains(&(unit, unit)) {
            let written = self.entries.iter().filter(|it| it.is_dirty);
            let writers: BTreeSet<_> = written.filter_map(|it| it.unit).chain([unit]).collect();
            self.links.extend(writers.into_iter().map(|it| (it, unit)));
        }
    }

    /// The item of [`Self::written_keys`] for one key, if it has one.
    #[must_use]
    pub fn written_key(&self, key: &[u8]) -> Option<(Option<Kind>, bool)> {
        let entry = &self.entries[self.position(key)?];
        let kind = entry.record.as_ref().map(|(meta, _)| meta.kind);
        (entry.is_dirty && entry.anchor.is_none()).then_some((kind, entry.read_version != 0))
    }

    /// The read whose reply [`Self::preload`] takes.
    #[must_use]
    pub const fn fetch(key: &[u8]) -> Command<'_> {
        Command::Optimistic(OptimisticCommand::Fetch { key, page: &[] })
    }

    /// Supplies a key's record before it is needed, so that many can be fetched at once.
    pub fn preload(&mut self, key: &[u8], reply: Reply) {
        if let Reply::Seen(seen) = reply
            && is_user_key(key)
            && self.position(key).is_none()
            && self.held_bytes < PRELOADED_BYTES_MAX / 2
        {
            self.insert(key, None, *seen);
        }
    }

    /// Returns true if a key has this version in the source, and was not written here.
    ///
    /// # Errors
    ///
    /// When the key cannot be read.
    pub(crate) fn has_version(
        &mut self,
        source: &mut dyn Source,
        key: &[u8],
        version: u64,
    ) -> Result<bool, Interrupt> {
        if !is_user_key(key) {
            return Ok(version == 0);
        }
        let at = OverlayTable::new(self, source).open(key)?;
        Ok(self.entries[at].read_version == version && !self.entries[at].is_dirty)
    }

    /// As [`Self::has_version`], for the state in which a key was watched.
    ///
    /// # Errors
    ///
    /// When the key cannot be read.
    pub fn is_unchanged(
        &mut self,
        source: &mut dyn Source,
        key: &[u8],
        watched: Operand<'_>,
    ) -> Result<bool, Interrupt> {
        let since = match watched {
            Operand::Version(version) => return self.has_version(source, key, version),
            Operand::Value(_) => return Err(Interrupt::Unsupported),
            Operand::Missing(since) => since,
        };
        let is_missing = self.has_version(source, key, 0)?;
        if !is_missing || !is_user_key(key) {
            return Ok(is_missing);
        }
        // A failure is final. A success may be stale, so the commit compares again.
        let compare = Compare::unchanged(key, watched);
        let holds = source.read(&compare.read()).and_then(|it| compare.holds_for(&it));
        let holds = holds.ok_or(Interrupt::Unavailable)?;
        if holds {
            let at = OverlayTable::new(self, source).open(key)?;
            let entry = self.change(at);
            entry.missing_since = Some(entry.missing_since.map_or(since, |it| it.min(since)));
        }
        Ok(holds)
    }

    /// Runs a data command as the state machine would.
    ///
    /// # Errors
    ///
    /// See [`Interrupt`].
    pub fn execute(
        &mut self,
        source: &mut dyn Source,
        command: &Command<'_>,
    ) -> Result<Reply, Interrupt> {
        if let Some(layer) = self.layer.take() {
            return self.execute_in(layer, source, command);
        }
        if let Some(change) = Change::of(command) {
            return self.add_layer(change);
        }
        let is_lock = |command: &Command<'_>| matches!(command, Command::Lock(_));
        let has_lock = match command {
            Command::Transaction(transaction) => transaction.commands().any(is_lock),
            other => is_lock(other),
        };
        if command.is_keyspace_wide() || has_lock {
            return Err(Interrupt::Unsupported);
        }
        let mut machine = self.machine.take().unwrap_or_default();
        let mut table = OverlayTable::new(self, source);
        let time = table.begin(command.first_key(), has_duration(command))?;
        if scans_string(command) {
            table.begin_scan();
        }
        let reply = machine.at(time, Rules::NEWEST).execute(&mut table, command, true)?;
        let (pinned, has_written) = (table.pinned, table.has_written);
        drop(table);
        if has_written {
            self.wrote(command);
        }
        self.machine = Some(machine);
        self.compact_absent(pinned);
        self.check_size()?;
        self.savepoint.commands += 1;
        if self.savepoint.commands.is_multiple_of(CHECK_INTERVAL) {
            self.check_first_keys(source)?;
        }
        Ok(reply)
    }

    /// The size of the commits, with that of the layers.
    fn total_size(&self) -> Size {
        self.stack().fold(Size::default(), |sum, it| Size {
            bytes: sum.bytes + it.size.bytes,
            steps: sum.steps + it.size.steps,
        })
    }

    fn check_size(&self) -> Result<(), Interrupt> {
        let Size { bytes, steps } = self.total_size();
        let fits = bytes <= self.size_max.bytes && steps <= self.size_max.steps;
        if fits { Ok(()) } else { Err(Interrupt::TooLarge) }
    }

    fn check_first_keys(&self, source: &mut dyn Source) -> Result<(), Interrupt> {
        let keys = self.savepoint.entries.iter().filter(|it| it.1.anchor.is_none());
        for (_, entry) in keys.take(CHECKED_KEYS) {
            let compare = Compare::version(&entry.key, entry.read_version);
            let holds = source.read(&compare.read()).and_then(|it| compare.holds_for(&it));
            if !holds.ok_or(Interrupt::Unavailable)? {
                return Err(Interrupt::Conflict);
            }
        }
        Ok(())
    }

    fn insert(&mut self, key: &[u8], anchor: Option<usize>, seen: Seen) -> usize {
        let Seen { time, mut record } = seen;
        let date_ms = i64::try_from(self.date_ms).unwrap_or(i64::MAX);
        let now_ms = u64::try_from(time.count_at(date_ms)).unwrap_or(0);
        let clock = ClusterTime::new(now_ms.max(time.now_ms()), time.calendar_ahead_ms());
        let slot = hash_slot(key);
        let clock = self.clock_of(slot, clock);
        // The slot may have migrated since its first key was fetched.
        if let Some((meta, _)) = record.as_mut().filter(|_| self.sends_clocks) {
            meta.expires_ms = clock.adopt(meta.expires_ms, time);
        }
        let read_version = record.as_ref().map_or(0, |(meta, _)| meta.version);
        let changes_ms = record.as_ref().and_then(|(meta, value)| {
            let expiry = (meta.expires_ms != 0).then(|| clock.date_of(meta.expires_ms));
            expiry.into_iter().chain(alarm_date_ms(meta.kind, value)).min()
        });
        let key = Bytes::copy_from_slice(key);
        self.held_bytes += key.len() + value_bytes(record.as_ref()) + size_of::<Entry>();
        self.push_entry(Entry {
            key,
            slot,
            clock,
            saved_in: None,
            anchor,
            read_version,
            missing_since: None,
            changes_ms,
            record,
            unit: None,
            is_dirty: false,
            written_in: Turn::default(),
            base: Bytes::new(),
            patched: None,
            is_relative: false,
        })
    }

    /// An entry that is about to change.
    fn change(&mut self, at: usize) -> &mut Entry {
        let (entry, number) = (&mut self.entries[at], Some(self.savepoint.number));
        if entry.saved_in != number && at < self.savepoint.first_unsaved() {
            self.savepoint.entries.push((at, entry.clone()));
            entry.saved_in = number;
        }
        entry
    }
}

fn value_bytes(record: Option<&(Meta, Bytes)>) -> usize {
    record.map_or(0, |(_, value)| value.len())
}

/// Returns true if a command may read all pages of a large string, in order.
const fn scans_string(command: &Command<'_>) -> bool {
    use crate::StringCommand::{Digest, PutLarge, Range};
    matches!(
        command,
        Command::Get { .. }
            | Command::GetDelete { .. }
            | Command::GetExpire { .. }
            | Command::Put(_)
            | Command::String(Digest { .. } | PutLarge(_) | Range { .. })
    )
}

/// Returns true if a command sets a deadline by a duration.
const fn has_duration(command: &Command<'_>) -> bool {
    let deadline = match command {
        Command::Put(crate::Put { expiry, .. })
        | Command::String(crate::StringCommand::PutLarge(crate::Put { expiry, .. }))
        | Command::GetExpire { expiry, .. } => match expiry {
            Expiry::Set(deadline) => deadline,
            Expiry::Keep | Expiry::Clear => return false,
        },
        Command::Expire { deadline, .. } => deadline,
        _ => return false,
    };
    matches!(deadline, Deadline::After(_))
}
