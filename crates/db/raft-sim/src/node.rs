//! One simulated machine around the [`Group`] that real nodes run: a disk, a network, a clock.
//!
//! Each input is followed by a *turn*: one iteration of the driver's loop. Work that takes time on
//! a real machine (applying, reading from disk, transferring snapshots) may be delayed at random,
//! so that the group also sees late completions.

mod apply_pool;
mod disk_space;
mod heartbeat;
mod host;
mod long_turn;
mod narration;
mod outputs;
mod requests;
mod trace;
mod turn;

use core::time::Duration;
use std::collections::VecDeque;
use std::sync::Arc;

use group_core::{ApplyTask, Group, InFlight, Inheritance, Keepalives, Publication};
use kv_core::Planted;
use kv_core::rollout::Rollout;
use raft::{
    Committed, Entry, Fetch, Fetched, LogBase, NodeHeartbeats, Payload, Persist, Raft, Restored,
    TrueTime,
};
use sim::{Context, DiskError, Process, SyncId};
use stdx::{GroupId, Instant, LogIndex, NodeId};

use self::host::SimHost;
use self::long_turn::LongTurn;
use crate::machine::Machine;
use crate::snapshots::Snapshots;
use crate::storage::LogStore;
use crate::wire::Packet;

pub use disk_space::DISK_RESERVE;
pub use outputs::{Appended, Applied, Outputs, WriteEnd};

/// The only group of a simulated node.
const GROUP: GroupId = GroupId::new(1);

/// The startup configuration of a node.
#[derive(Clone, Debug)]
pub struct NodeConfig {
    /// The Raft core's settings.
    pub raft: raft::Config,
    /// The group's settings.
    pub group: group_core::Config,
    /// Where a brand-new log begins.
    pub bootstrap: LogBase,
    /// Take a snapshot and compact the log after this many entries; `None`: never.
    pub snapshot_every: Option<u64>,
    /// The longest delay of applying, of reading back and of snapshot work.
    pub lag_max: Duration,
    /// The error bound of the system's clock; `None` if it reports none.
    pub true_time: Option<Duration>,
    /// The driver compares its clock with another, and detects jumps beyond this drift.
    pub watched_drift_ppm: u32,
    /// A planted bug in the database.
    pub planted: Planted,
    /// A planted bug in the group.
    pub planted_in_group: group_core::Planted,
    /// The recipients of this node's heartbeats. Without any, its group never quiesces.
    pub heartbeats_to: Vec<NodeId>,
    /// The rules of the entries that it proposes.
    pub rollout: Rollout,
    /// Whether most entries are applied on another thread.
    pub has_apply_pool: bool,
}

/// Work that the core requested and that may be delayed.
#[derive(Debug)]
enum Work {
    Apply(Committed),
    Fetch(Fetch),
    Snapshot(raft::SnapshotAction),
}

/// The writes that one sync covers.
#[derive(Debug, Default)]
struct Batch {
    persists: Vec<Persist>,
    /// The log file is written up to here.
    log_end: u64,
    /// A base record was written, so the log before it may be deleted.
    trims: bool,
    /// A snapshot of our own was written, at this index.
    snapshot: Option<LogIndex>,
    /// A received snapshot was written.
    install: Option<(raft::SnapshotId, Box<Machine>)>,
    any: bool,
}

/// One running node.
#[derive(Debug)]
pub struct RaftNode {
    group: Group<SimHost>,
    config: NodeConfig,
    store: LogStore,
    snapshots: Snapshots,
    batch: Batch,
    syncing: VecDeque<Batch>,
    work: VecDeque<Work>,
    work_at: Option<Instant>,
    /// The apply task, for which all other work waits, and the time of its next step.
    task: Option<(ApplyTask, Instant)>,
    /// Readers that wait for the next turn, and the deadline of that turn.
    readers: Vec<u64>,
    readers_at: Option<Instant>,
    /// The time of the group's next timer.
    timer_at: Option<Instant>,
    heartbeats: Option<NodeHeartbeats>,
    keepalives: Keepalives,
    long_turn: Option<LongTurn>,
    installing: bool,
    /// The last readings of this node's clock and of its reference clock.
    clocks: (Instant, Instant),
    /// The group's latest publication.
    shown: Publication,
    /// The keys in limbo, cached while the inherited lease is unchanged.
    limbo: Option<Arc<Inheritance>>,
    /// The published read lease.
    in_flight: InFlight,
    /// The commands of the last entries, while the run is recorded.
    labels: narration::Labels,
}

type NodeContext<'a> = Context<'a, Packet>;

impl RaftNode {
    /// Passes an input directly to the core, bypassing the group, and then processes its outputs.
    pub fn input<R>(
        &mut self,
        context: &mut NodeContext<'_>,
        action: impl FnOnce(&mut Raft, Instant) -> R,
    ) -> R {
        self.watch_clock(context);
        let result = action(&mut self.group.raft, context.now);
        self.turn(context);
        result
    }

    /// Compares the node's clock with another one, as a driver does before anything else.
    fn watch_clock(&mut self, context: &NodeContext<'_>) -> bool {
        let (now, reference) = (context.now, context.reference());
        self.group.host.read_clocks(context);
        let passed = now.since(self.clocks.0);
        let really = reference.since(self.clocks.1);
        let drift = really * self.config.watched_drift_ppm / 1_000_000;
        let tolerance = drift + Duration::from_micros(2);
        self.clocks = (now, reference);
        let disrupted = passed > really + tolerance || passed + tolerance < really;
        if disrupted {
            self.group.raft.on_clock_disrupted(now);
        }
        if let Some(error) = self.config.true_time {
            let nanos = reference.as_nanos() + 1_000_000_000;
            let error = u64::try_from(error.as_nanos()).unwrap_or(0);
            // Now and then the system reports no bound, for a second and a half.
            let unsure = (nanos / 1_500_000_000 + context.id.get() * 3).is_multiple_of(7);
            let skewed = error * (nanos / 10_000_000 % 3) / 2;
            let reading =
                TrueTime { earliest: nanos - error + skewed.min(error), latest: nanos + skewed };
            self.group.raft.on_true_time(now, (!unsure).then_some(reading));
        }
        disrupted
    }

    /// Takes a snapshot now; the log is compacted once it is durable.
    pub(crate) fn take_snapshot(&mut self, context: &mut NodeContext<'_>) {
        if self.installing || self.batch.snapshot.is_some() {
            return;
        }
        if self.snapshots.write(context.disk, &self.group.host.machine).is_err() {
            context.abort("the disk is full");
            return;
        }
        self.batch.snapshot = Some(self.group.host.machine.base.index);
        self.batch.any = true;
        self.input(context, |_, _| ());
    }

    /// Corrupts the log; see [`LogStore::rot`].
    pub fn rot(&self, context: &mut NodeContext<'_>, draw: u64) -> bool {
        self.store.rot(context.disk, draw)
    }

    /// The outputs since the last call.
    pub(crate) fn take_outputs(&mut self) -> Outputs {
        core::mem::take(&mut self.group.host.outputs)
    }

    /// The cores' own checks.
    pub(crate) fn check_invariants(&self) {
        self.group.check_invariants();
        self.group.host.machine.database().state().check_invariants();
    }

    /// The core.
    #[must_use]
    pub const fn raft(&self) -> &Raft {
        &self.group.raft
    }

    /// The log on disk.
    #[must_use]
    pub const fn store(&self) -> &LogStore {
        &self.store
    }

    /// The state machine.
    #[must_use]
    pub const fn machine(&self) -> &Machine {
        &self.group.host.machine
    }

    /// Returns true while a client waits for the outcome of a proposal at this node.
    #[must_use]
    pub fn has_proposals(&self) -> bool {
        self.group.has_proposals()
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
                        self.group.raft.on_entries_fetched(context.now, fetched);
                    }
                    Err(damage) => context.abort(damage),
                }
            }
            Work::Snapshot(action) => self.on_snapshot_action(context, action),
        }
    }

    fn after_apply(&mut self, context: &mut NodeContext<'_>) {
        let index = self.group.host.machine.base.index;
        let term = self.group.host.machine.base.term;
        context.trace("apply", &[index.get(), term.get(), self.group.host.machine.chain], || {
            format!("{index} {term}")
        });
        let since = index.distance_from(self.snapshots.index());
        if self.config.snapshot_every.is_some_and(|every| since >= every)
            && self.batch.snapshot.is_none()
        {
            if self.snapshots.write(context.disk, &self.group.host.machine).is_err() {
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
            raft::SnapshotAction::ReadChunk { to, snapshot, offset, bytes_max, .. } => {
                let wanted = (snapshot, offset, bytes_max);
                if let Some(chunk) =
                    self.snapshots.read(context, &self.group.host.machine, to, wanted)
                {
                    self.group.raft.on_snapshot_chunk_read(now, chunk);
                } else {
                    let failure = raft::SnapshotFailure::Read { to };
                    self.group.raft.on_snapshot_failed(now, failure);
                }
            }
            raft::SnapshotAction::Release { to, snapshot } => self.snapshots.release(to, snapshot),
            raft::SnapshotAction::StoreChunk { snapshot, offset, data, .. } => {
                if let Some(held) = self.snapshots.store(snapshot, offset, &data) {
                    self.group.raft.on_snapshot_chunk_stored(now, snapshot, held);
                } else {
                    let failure = raft::SnapshotFailure::Receive { snapshot };
                    self.group.raft.on_snapshot_failed(now, failure);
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
            self.group.raft.on_snapshot_failed(context.now, failure);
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

    fn receive(&mut self, context: &NodeContext<'_>, from: NodeId, packet: Packet) {
        self.group.host.hear(from, packet.report);
        if let Some(heartbeat) = packet.heartbeat() {
            self.on_heartbeat(context, from, &heartbeat);
        } else if let Some(message) = packet.read_lease() {
            self.group.raft.on_read_lease_message(context.now, from, message);
        } else {
            self.group.on_message(context.now, from, packet.decode());
        }
    }

    fn end_batch(&mut self, context: &mut NodeContext<'_>) {
        let batch = self.syncing.pop_front().expect("each sync has its batch");
        self.store.synced(batch.log_end);
        if batch.trims {
            self.store.trim(context.disk);
        }
        for persist in batch.persists {
            self.group.raft.on_persisted(context.now, persist.into_durable());
        }
        if let Some((snapshot, machine)) = batch.install {
            self.installing = false;
            let index = machine.base.index;
            self.group.host.outputs.installed.push(index);
            self.group.host.machine = *machine;
            self.group.host.machine.plant(self.config.planted);
            self.group.installed(context.now, snapshot, index);
        }
        if let Some(index) = batch.snapshot
            && let Some(base) = self.group.compact(index)
        {
            // The core's log may still be waiting for an earlier write to end; the file
            // is written in the same order.
            self.write(context);
            if self.store.compact(context.disk, &base).is_err() {
                context.abort("the disk is full");
                return;
            }
            let (index, term) = (base.index, base.term);
            context.trace("compact", &[index.get(), term.get()], || format!("{index} {term}"));
            context.narrate(sim::replay::Topic::Detail, || {
                format!("compacts its log up to index {}", index.get())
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
            return Err(format!("the log begins at {log}, the snapshot ends at {snapshot}"));
        }
        let mut batch = Batch::default();
        if store.term_at(machine.base.index) != Some(machine.base.term) {
            // The node crashed after installing a snapshot, but before writing the log's new base.
            store.replace(context.disk, &machine.base).map_err(|error| error.to_string())?;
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
        let valid = config.raft.clone().validate().map_err(|error| error.to_string())?;
        let seed = context.prng.next_u64();
        let raft = Raft::new(valid, context.id, restored, context.now, seed);
        let host = SimHost::new(machine, config.rollout, context);
        let mut group = Group::new(GROUP, raft, config.group, host);
        group.planted = config.planted_in_group;
        let mut node = Self {
            group,
            config: config.clone(),
            store,
            snapshots,
            batch,
            syncing: VecDeque::new(),
            work: VecDeque::new(),
            work_at: None,
            task: None,
            readers: Vec::new(),
            readers_at: None,
            timer_at: None,
            heartbeats: (!config.heartbeats_to.is_empty())
                .then(|| NodeHeartbeats::new(&config.raft, context.now, seed)),
            keepalives: Keepalives::default(),
            long_turn: None,
            installing: false,
            clocks: (context.now, context.reference()),
            shown: Publication::default(),
            limbo: None,
            in_flight: InFlight::default(),
            labels: narration::Labels::default(),
        };
        node.turn(context);
        Ok(node)
    }

    fn on_message(&mut self, context: &mut NodeContext<'_>, from: NodeId, packet: Packet) {
        if let Some(turn) = &mut self.long_turn {
            return turn.queue(from, packet);
        }
        self.watch_clock(context);
        self.receive(context, from, packet);
        self.turn(context);
    }

    fn on_timeout(&mut self, context: &mut NodeContext<'_>) {
        if let Some(turn) = self.long_turn.take() {
            return self.continue_long_turn(context, turn);
        }
        self.watch_clock(context);
        self.turn(context);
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
        if let Some(turn) = &mut self.long_turn {
            turn.syncs += 1;
            return;
        }
        self.watch_clock(context);
        self.end_batch(context);
        self.turn(context);
    }

    fn timeout(&self) -> Option<Instant> {
        if let Some(turn) = &self.long_turn {
            return Some(turn.timeout());
        }
        let work = self.work_at.filter(|_| !self.work.is_empty() && !self.installing);
        let work = self.task.as_ref().map(|(_, due)| *due).or(work);
        let heartbeat = self.heartbeats.as_ref().map(NodeHeartbeats::poll_timeout);
        [self.timer_at, self.readers_at, work, heartbeat].into_iter().flatten().min()
    }

    fn view(&self) -> sim::replay::View {
        narration::view(self.raft(), &self.labels)
    }

    fn election_timer(&self) -> Option<Instant> {
        let raft = self.raft();
        let is_voter = raft.membership().is_voter(raft.id());
        let is_running = is_voter && raft.role() != raft::RoleKind::Leader && !raft.is_quiesced();
        raft.poll_timeout().filter(|_| is_running)
    }
}

/// Whether a payload is a client's bytes.
#[must_use]
pub fn is_data(entry: &Entry) -> bool {
    matches!(entry.payload, Payload::Data(_))
}
