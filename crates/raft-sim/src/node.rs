//! The driver of one simulated node: the core, its log, its state machine.
//!
//! It does what the real driver does, in the same order: drain the core's outputs after
//! every input, write before sending what depends on it, answer clients from what is
//! applied. Work that takes time on a real machine (applying, reading from disk, moving
//! snapshots) may be put off by a drawn span, so that the core meets late answers.

mod propose;
mod pulse;
mod room;
mod trace;

use core::time::Duration;
use std::collections::VecDeque;

use bytes::Bytes;
use kv_core::{Planted, Reply};
use raft::{
    Committed, Entry, Event, Fate, Fetch, Fetched, Inherited, LimboIndex, LogBase, Message,
    Payload, Persist, Preference, Proposals, Pulses, Raft, ReadToken, Restored, RoleKind, TrueTime,
};
use sim::linear::Outcome;
use sim::{Context, DiskError, Process, SyncId};
use stdx::{Instant, LogIndex, NodeId, Term};

use crate::machine::{Command, Machine};
use crate::snapshots::Snapshots;
use crate::storage::LogStore;
use crate::wire::{Packet, granted_vote};

pub use room::DISK_RESERVE;

/// What a node is started with.
#[derive(Clone, Debug)]
pub struct NodeConfig {
    /// The core's knobs.
    pub raft: raft::Config,
    /// Where a brand-new log begins.
    pub bootstrap: LogBase,
    /// Take a snapshot and drop the log's front after so many entries; `None`: never.
    pub snapshot_every: Option<u64>,
    /// How long applying, reading back and snapshot work may wait.
    pub lag_max: Duration,
    /// How wrong the true time may be that the system tells; `None`: it tells none.
    pub true_time: Option<Duration>,
    /// The driver compares its clock with another and notices leaps beyond this drift.
    pub watched_drift_ppm: u32,
    /// How long a voter in a more preferred zone must be fit before it gets the leadership.
    pub preference_patience: Duration,
    /// A bug of the database.
    pub planted: Planted,
    /// Who gets this node's pulse; if nobody does, its group never dozes.
    pub pulses_to: Vec<NodeId>,
}

/// Work that the core asked for and that may wait.
#[derive(Debug)]
enum Work {
    Apply(Committed),
    Fetch(Fetch),
    Snapshot(raft::SnapshotAction),
}

/// What one sync covers.
#[derive(Debug, Default)]
struct Batch {
    persists: Vec<Persist>,
    /// The log file is written up to here.
    log_end: u64,
    /// A base was written: what is before it may go.
    trims: bool,
    /// A snapshot of our own was written, at this index.
    snapshot: Option<LogIndex>,
    /// A received snapshot was written.
    install: Option<(raft::SnapshotId, Box<Machine>)>,
    any: bool,
}

/// An entry that was handed to the disk.
#[derive(Clone, Copy, Debug)]
pub struct Appended {
    /// The term of the entry before.
    pub previous_term: Option<Term>,
    /// Its position.
    pub index: LogIndex,
    /// Its term.
    pub term: Term,
    /// Its contents.
    pub hash: u64,
}

/// An entry that was applied.
#[derive(Clone, Debug)]
pub struct Applied {
    /// The entry.
    pub entry: Entry,
    /// The node's term at that time.
    pub in_term: Term,
}

/// What became of a client's write.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum WriteEnd {
    /// Applied here, at this index.
    Applied(Outcome, LogIndex),
    /// The database's commands were applied here.
    Answered(Vec<Reply>),
    /// An entry of another term was applied at its place: it never will be.
    Lost,
}

/// What the harness wants to know about the inputs since it last asked.
#[derive(Debug, Default)]
pub struct Outputs {
    /// Entries handed to the disk.
    pub appended: Vec<Appended>,
    /// Entries applied.
    pub applied: Vec<Applied>,
    /// Writes that ended, by number.
    pub writes: Vec<(u64, WriteEnd)>,
    /// Votes granted to others: term and candidate.
    pub votes: Vec<(Term, NodeId)>,
    /// The core's events.
    pub events: Vec<Event>,
    /// Indexes of snapshots that replaced the state.
    pub installed: Vec<LogIndex>,
    /// Snapshots sent to the end for a leader elsewhere.
    pub pulled: u64,
    /// How often it began to doze as the leader.
    pub dozes: u64,
}

/// One running node.
#[derive(Debug)]
pub struct RaftNode {
    raft: Raft,
    config: NodeConfig,
    store: LogStore,
    machine: Machine,
    snapshots: Snapshots,
    outputs: Outputs,
    batch: Batch,
    syncing: VecDeque<Batch>,
    work: VecDeque<Work>,
    work_at: Option<Instant>,
    /// The numbers of writes.
    waiting: Proposals<u64>,
    pulses: Option<Pulses>,
    installing: bool,
    /// What this node's clock and the one it is compared with last showed.
    clocks: (Instant, Instant),
    /// The keys in limbo, for as long as this is the same inheritance.
    limbo: Option<(Inherited, LimboIndex)>,
    preference: Preference,
}

type NodeContext<'a> = Context<'a, Packet>;

impl RaftNode {
    /// Hands the core any other input, then carries out what it asks for.
    pub fn input<R>(
        &mut self,
        context: &mut NodeContext<'_>,
        action: impl FnOnce(&mut Raft, Instant) -> R,
    ) -> R {
        self.watch_clock(context);
        let result = action(&mut self.raft, context.now);
        self.pump(context);
        result
    }

    /// Asks for a read by quorum; the answer is an event.
    ///
    /// # Errors
    ///
    /// When the core refuses.
    pub fn read_index(
        &mut self,
        context: &mut NodeContext<'_>,
        number: u64,
    ) -> Result<(), raft::ReadError> {
        self.watch_clock(context);
        self.raft.read_index(context.now, ReadToken(number))?;
        self.pump(context);
        Ok(())
    }

    /// A key's value and where the state stands, if this node may answer by itself; and
    /// whether it does so as a new leader that has committed nothing yet.
    pub fn read_alone(
        &mut self,
        context: &mut NodeContext<'_>,
        key: u8,
    ) -> Option<(Option<Bytes>, LogIndex, bool)> {
        if self.watch_clock(context) {
            self.pump(context);
        }
        let inherits = if self.raft.readable_now(context.now) {
            false
        } else {
            let inherited = self.raft.inherited_now(context.now)?;
            if self.limbo.as_ref().map(|(of, _)| *of) != Some(inherited) {
                let index =
                    self.raft
                        .limbo_index(inherited, |data, limbo| match Command::decode(data) {
                            Some(command) => limbo.add_key(Bytes::copy_from_slice(&[command.key])),
                            None => limbo.add_everything(),
                        });
                self.limbo = Some((inherited, index));
            }
            let (_, limbo) = self.limbo.as_ref()?;
            if limbo.holds_key(&[key]) {
                return None;
            }
            true
        };
        Some((self.machine.read(key), self.machine.base.index, inherits))
    }

    /// Hands over to a better placed voter that has been there for long enough.
    fn look_for_better(&mut self, context: &NodeContext<'_>) {
        if self.raft.role() != RoleKind::Leader {
            self.preference = Preference::default();
            return;
        }
        let followers = self.raft.progress();
        let silence_max = self.config.raft.election_timeout_min;
        let better = self.preference.look(
            context.now,
            context.id,
            self.raft.membership(),
            &followers,
            silence_max,
            self.config.preference_patience,
        );
        if better.is_some() {
            // A refusal is an answer like any other: it has to prove itself anew.
            let _refused = self.raft.transfer_leadership(context.now, better);
        }
    }

    /// Compares the node's clock with another one, as a driver does before anything else.
    fn watch_clock(&mut self, context: &NodeContext<'_>) -> bool {
        let (now, reference) = (context.now, context.reference());
        let passed = now.since(self.clocks.0);
        let really = reference.since(self.clocks.1);
        let drift = really * self.config.watched_drift_ppm / 1_000_000;
        let tolerance = drift + Duration::from_micros(2);
        self.clocks = (now, reference);
        let disrupted = passed > really + tolerance || passed + tolerance < really;
        if disrupted {
            self.raft.on_clock_disrupted(now);
        }
        if let Some(error) = self.config.true_time {
            let nanos = reference.as_nanos() + 1_000_000_000;
            let error = u64::try_from(error.as_nanos()).unwrap_or(0);
            // Now and then a system isn't sure, for a second and a half.
            let unsure = (nanos / 1_500_000_000 + context.id.get() * 3).is_multiple_of(7);
            let skewed = error * (nanos / 10_000_000 % 3) / 2;
            let reading = TrueTime {
                earliest: nanos - error + skewed.min(error),
                latest: nanos + skewed,
            };
            self.raft.on_true_time(now, (!unsure).then_some(reading));
        }
        disrupted
    }

    /// Takes a snapshot now; the log's front goes when it is durable.
    pub fn take_snapshot(&mut self, context: &mut NodeContext<'_>) {
        if self.installing || self.batch.snapshot.is_some() {
            return;
        }
        if self.snapshots.write(context.disk, &self.machine).is_err() {
            context.abort("the disk is full");
            return;
        }
        self.batch.snapshot = Some(self.machine.base.index);
        self.batch.any = true;
        self.pump(context);
    }

    /// Rots the log; see [`LogStore::rot`].
    pub fn rot(&self, context: &mut NodeContext<'_>, draw: u64) -> bool {
        self.store.rot(context.disk, draw)
    }

    /// What happened since the last call.
    pub fn take_outputs(&mut self) -> Outputs {
        core::mem::take(&mut self.outputs)
    }

    /// The core.
    #[must_use]
    pub const fn raft(&self) -> &Raft {
        &self.raft
    }

    /// The log on disk.
    #[must_use]
    pub const fn store(&self) -> &LogStore {
        &self.store
    }

    /// The state machine.
    #[must_use]
    pub const fn machine(&self) -> &Machine {
        &self.machine
    }

    fn pump(&mut self, context: &mut NodeContext<'_>) {
        self.pump_pulses(context);
        loop {
            self.pump_core(context);
            let due = self.work_at.is_none_or(|at| at <= context.now);
            let ready = due && !self.work.is_empty() && !self.installing;
            if !ready {
                break;
            }
            self.work_at = None;
            while let Some(work) = self.work.pop_front() {
                self.perform(context, work);
                if self.installing {
                    break;
                }
            }
        }
        // Clients find that out by themselves, when they have waited enough.
        while self.waiting.poll_unknown().is_some() {}
        if self.batch.any {
            self.batch.log_end = LogStore::end(context.disk);
            self.syncing.push_back(core::mem::take(&mut self.batch));
            context.sync();
        }
    }

    fn pump_core(&mut self, context: &mut NodeContext<'_>) {
        while let Some(persist) = self.raft.poll_persist() {
            self.note_appended(&persist);
            if self.store.write(context.disk, &persist).is_err() {
                context.abort("the disk is full");
                return;
            }
            self.batch.trims |= persist.base().is_some();
            self.batch.persists.push(persist);
            self.batch.any = true;
        }
        while let Some(envelope) = self.raft.poll_transmit() {
            self.outputs
                .votes
                .extend(granted_vote(envelope.to, &envelope.message));
            if let Message::SnapshotPiece(piece) = &envelope.message {
                self.outputs.pulled += u64::from(piece.done);
            }
            context.send(envelope.to, Packet::encode(&envelope.message));
        }
        let had_work = !self.work.is_empty();
        while let Some(committed) = self.raft.poll_committed() {
            self.work.push_back(Work::Apply(committed));
        }
        while let Some(fetch) = self.raft.poll_fetch() {
            self.work.push_back(Work::Fetch(fetch));
        }
        while let Some(action) = self.raft.poll_snapshot() {
            self.work.push_back(Work::Snapshot(action));
        }
        if !had_work && !self.work.is_empty() && !self.config.lag_max.is_zero() {
            let lag = context.prng.duration(Duration::ZERO..self.config.lag_max);
            self.work_at = Some(context.now.after(lag));
        }
        while let Some(event) = self.raft.poll_event() {
            self.trace_event(context, &event);
            self.outputs.events.push(event);
        }
    }

    fn perform(&mut self, context: &mut NodeContext<'_>, work: Work) {
        match work {
            Work::Apply(committed) => self.apply(context, committed),
            Work::Fetch(fetch) => {
                let span = (fetch.from, fetch.to);
                match self.store.fetch(context.disk, span, fetch.bytes_max) {
                    Ok(entries) => {
                        let id = fetch.id;
                        let fetched = Fetched { id, entries };
                        self.raft.on_entries_fetched(context.now, fetched);
                    }
                    Err(damage) => context.abort(damage),
                }
            }
            Work::Snapshot(action) => self.on_snapshot_action(context, action),
        }
    }

    fn apply(&mut self, context: &mut NodeContext<'_>, committed: Committed) {
        for entry in committed.entries {
            let fate = self.waiting.on_committed(&entry);
            let is_its = matches!(fate, Some(Fate::Committed(_)));
            let mut replies = Vec::new();
            let outcome = self.machine.apply(&entry, is_its.then_some(&mut replies));
            self.outputs.writes.extend(fate.map(|fate| match fate {
                Fate::Displaced(number) => (number, WriteEnd::Lost),
                Fate::Committed(number) if replies.is_empty() => {
                    (number, WriteEnd::Applied(outcome, entry.index))
                }
                Fate::Committed(number) => (number, WriteEnd::Answered(replies)),
            }));
            self.outputs.applied.push(Applied {
                entry,
                in_term: self.raft.term(),
            });
        }
        let index = self.machine.base.index;
        let term = self.machine.base.term;
        context.trace(
            "apply",
            &[index.get(), term.get(), self.machine.chain],
            || format!("{index} {term}"),
        );
        self.raft.on_applied(index);
        let since = index.distance_from(self.snapshots.index());
        if self
            .config
            .snapshot_every
            .is_some_and(|every| since >= every)
            && self.batch.snapshot.is_none()
        {
            if self.snapshots.write(context.disk, &self.machine).is_err() {
                context.abort("the disk is full");
                return;
            }
            self.batch.snapshot = Some(index);
            self.batch.any = true;
        }
    }

    fn on_snapshot_action(&mut self, context: &mut NodeContext<'_>, action: raft::SnapshotAction) {
        let now = context.now;
        match action {
            raft::SnapshotAction::ReadChunk {
                to,
                snapshot,
                offset,
                bytes_max,
                ..
            } => {
                let wanted = (snapshot, offset, bytes_max);
                if let Some(chunk) = self.snapshots.read(context, &self.machine, to, wanted) {
                    self.raft.on_snapshot_chunk_read(now, chunk);
                } else {
                    let failure = raft::SnapshotFailure::Read { to };
                    self.raft.on_snapshot_failed(now, failure);
                }
            }
            raft::SnapshotAction::Release { to, snapshot } => self.snapshots.release(to, snapshot),
            raft::SnapshotAction::StoreChunk {
                snapshot,
                offset,
                data,
                ..
            } => {
                if let Some(held) = self.snapshots.store(snapshot, offset, &data) {
                    self.raft.on_snapshot_chunk_stored(now, snapshot, held);
                } else {
                    let failure = raft::SnapshotFailure::Receive { snapshot };
                    self.raft.on_snapshot_failed(now, failure);
                }
            }
            raft::SnapshotAction::Install { snapshot, base } => {
                self.install(context, snapshot, &base);
            }
            raft::SnapshotAction::Discard { snapshot } => self.snapshots.discard(snapshot),
        }
    }

    fn install(
        &mut self,
        context: &mut NodeContext<'_>,
        snapshot: raft::SnapshotId,
        base: &LogBase,
    ) {
        let machine = self.snapshots.received(snapshot);
        let Some(machine) = machine.filter(|machine| machine.base == *base) else {
            let failure = raft::SnapshotFailure::Receive { snapshot };
            self.raft.on_snapshot_failed(context.now, failure);
            return;
        };
        if self.snapshots.write(context.disk, &machine).is_err() {
            context.abort("the disk is full");
            return;
        }
        self.batch.install = Some((snapshot, Box::new(machine)));
        self.batch.any = true;
        self.installing = true;
    }

    fn end_batch(&mut self, context: &mut NodeContext<'_>, batch: Batch) {
        self.store.synced(batch.log_end);
        if batch.trims {
            self.store.trim(context.disk);
        }
        for persist in batch.persists {
            self.raft.on_persisted(context.now, persist.into_durable());
        }
        if let Some((snapshot, machine)) = batch.install {
            self.installing = false;
            let index = machine.base.index;
            self.outputs.installed.push(index);
            self.waiting.on_installed(index);
            self.machine = *machine;
            self.machine.plant(self.config.planted);
            self.raft.on_snapshot_installed(context.now, snapshot);
        }
        if let Some(index) = batch.snapshot
            && let Some(base) = self.raft.compact(index)
        {
            // The core's log may still be waiting for an earlier write to end; the file
            // is written in the same order.
            self.pump_core(context);
            if self.store.compact(context.disk, &base).is_err() {
                context.abort("the disk is full");
                return;
            }
            let (index, term) = (base.index, base.term);
            context.trace("compact", &[index.get(), term.get()], || {
                format!("{index} {term}")
            });
            self.batch.trims = true;
            self.batch.any = true;
        }
    }
}

impl Process for RaftNode {
    type Config = NodeConfig;
    type Message = Packet;

    fn boot(config: &NodeConfig, context: &mut NodeContext<'_>) -> Result<Self, String> {
        let mut store = LogStore::recover(context.disk, &config.bootstrap)?;
        let snapshots = Snapshots::recover(context, &config.bootstrap)?;
        let mut machine = snapshots.machine(&config.bootstrap)?;
        machine.plant(config.planted);
        if machine.base.index < store.base().index {
            let (log, snapshot) = (store.base().index, machine.base.index);
            return Err(format!(
                "the log begins at {log}, the snapshot ends at {snapshot}"
            ));
        }
        let mut batch = Batch::default();
        if store.term_at(machine.base.index) != Some(machine.base.term) {
            // A crash between the installation of a snapshot and the log's new base.
            store
                .replace(context.disk, &machine.base)
                .map_err(|error| error.to_string())?;
            batch.trims = true;
            batch.any = true;
        }
        let restored = Restored {
            hard_state: store.hard_state(),
            base: store.base().clone(),
            last_index: store.last_index(),
            terms: store.terms(),
            memberships: store.memberships(context.disk),
            applied: machine.base.index,
            committed: machine.base.index,
        };
        let valid = config
            .raft
            .clone()
            .validate()
            .map_err(|error| error.to_string())?;
        let seed = context.prng.next_u64();
        let mut node = Self {
            raft: Raft::new(valid, context.id, restored, context.now, seed),
            config: config.clone(),
            store,
            machine,
            snapshots,
            outputs: Outputs::default(),
            batch,
            syncing: VecDeque::new(),
            work: VecDeque::new(),
            work_at: None,
            waiting: Proposals::default(),
            pulses: (!config.pulses_to.is_empty())
                .then(|| Pulses::new(&config.raft, context.now, seed)),
            installing: false,
            clocks: (context.now, context.reference()),
            limbo: None,
            preference: Preference::default(),
        };
        node.pump(context);
        Ok(node)
    }

    fn on_message(&mut self, context: &mut NodeContext<'_>, from: NodeId, packet: Packet) {
        self.watch_clock(context);
        self.watch_disk(context);
        match packet.pulse() {
            Some(pulse) => self.on_pulse(context, from, &pulse),
            None => self.raft.on_message(context.now, from, packet.decode()),
        }
        self.pump(context);
    }

    fn on_timeout(&mut self, context: &mut NodeContext<'_>) {
        self.watch_clock(context);
        self.watch_disk(context);
        self.raft.on_timeout(context.now);
        self.look_for_better(context);
        self.pump(context);
    }

    fn on_synced(
        &mut self,
        context: &mut NodeContext<'_>,
        _sync: SyncId,
        result: Result<(), DiskError>,
    ) {
        if let Err(error) = result {
            context.abort(error.to_string());
            return;
        }
        self.watch_clock(context);
        let batch = self.syncing.pop_front();
        self.end_batch(context, batch.expect("each sync has its batch"));
        self.pump(context);
    }

    fn timeout(&self) -> Option<Instant> {
        let work = self
            .work_at
            .filter(|_| !self.work.is_empty() && !self.installing);
        let pulse = self.pulses.as_ref().map(Pulses::poll_timeout);
        [self.raft.poll_timeout(), work, pulse]
            .into_iter()
            .flatten()
            .min()
    }
}

/// Whether a payload is a client's bytes.
#[must_use]
pub fn is_data(entry: &Entry) -> bool {
    matches!(entry.payload, Payload::Data(_))
}
