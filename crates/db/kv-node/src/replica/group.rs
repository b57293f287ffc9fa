//! One Raft group of a node: [`group_core::Group`] on a replica, with its engine, its clocks and its metrics.

use core::time::Duration;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use group_core::{ApplyTask, Host, InFlight, Leadership, Notice, Outcome};
use kv_core::batch::Rules;
use kv_core::remap::Remap;
use kv_core::{Batch, ClusterTime, Effects, Reply, SystemChange};
use raft::{Committed, Entry, Membership, Payload, Raft};
use shard_core::CONTROLLER;
use stdx::{Instant, LogIndex, NodeId};
use tokio::sync::oneshot;

use crate::clock;
use crate::config::LogFormat;
use crate::error::{AdminError, ExecuteError, ReadError, describe};
use crate::ids::HOME_GROUP;
use crate::replica::state::Replica;
use crate::replica::sweeper::Sweeper;
use crate::replica::timekeeping::describe_error;
use crate::trace::Record;
use crate::transport::reply::ReplyBatch;
use crate::transport::submission::{LocalOutcome, Responder};

/// Applied bytes between two possible compaction points.
const MARK_BYTES: u64 = 1 << 20;

/// An entry that takes this long to execute is reported.
const LONG_ENTRY_MIN: Duration = Duration::from_millis(250);

/// The longest turn for a sweep. The time of an idle group does not advance until its next turn.
const SWEEP_TURN_MAX: Duration = Duration::from_millis(20);

/// One group.
pub(crate) type Group = group_core::Group<Shell>;

/// The node's implementation of a group's host.
pub(crate) struct Shell {
    pub(crate) replica: Arc<Replica>,
    /// For the trace; empty if there is none.
    pub(crate) notes: Vec<Record>,
    /// The commit index last shown in a text log.
    pub(crate) commit_shown: LogIndex,
    /// Flushed between entries, and in every iteration of the worker.
    pub(crate) replies: ReplyBatch<LocalOutcome>,
    /// The time of its tasks since it last reserved a sweep.
    task_time: Duration,
    sweeper: Sweeper,
    /// The [`Remap::version`] of the last flush or swap for which blocked clients were woken.
    remap_version: Option<u64>,
}

impl Shell {
    /// Wakes the blocked clients after a large flush or swap, which reports the change of a key only
    /// when it reaches its record.
    fn wake_after_remap(&mut self) {
        let replica = &self.replica;
        if !replica.summary.lock().is_remapping {
            self.remap_version = None;
            return;
        }
        let version = replica.data.blocking_view().machine().remap().map(Remap::version);
        if core::mem::replace(&mut self.remap_version, version) != version {
            replica.node.observer.effects_applied(&Effects::reset(replica.engine.applied()));
        }
    }

    /// Tells the rest of the node of the system records, which may have changed. Only the home
    /// group and group 0 have such records.
    pub(crate) fn tell_system(&self) {
        let replica = &self.replica;
        if replica.group == HOME_GROUP {
            replica.node.roster_applied(replica.data.blocking_view().system());
        }
        if matches!(replica.group, HOME_GROUP | CONTROLLER) {
            replica.node.observer.system_applied(replica);
        }
    }
}

impl Host for Shell {
    type Writer = Responder;
    type Reader = oneshot::Sender<Result<(), ReadError>>;
    type Changer = oneshot::Sender<Result<(), AdminError>>;
    type Mover = oneshot::Sender<Result<NodeId, AdminError>>;
    type Error = String;

    fn answer(&mut self, writer: Responder, outcome: Outcome) {
        match writer {
            Responder::Local { answer } if outcome.is_ok() => {
                self.replies.push(answer, Ok(outcome));
            }
            writer => writer.answer(outcome),
        }
    }

    fn give_back(&mut self, writer: Responder, batch: Batch, leader: Option<NodeId>) {
        writer.not_leader(ExecuteError::NoLeader { leader }, batch);
    }

    fn answer_read(&mut self, reader: Self::Reader, result: Result<(), ReadError>) {
        send(reader, result);
    }

    fn answer_change(&mut self, changer: Self::Changer, result: Result<(), AdminError>) {
        send(changer, result);
    }

    fn answer_transfer(&mut self, mover: Self::Mover, result: Result<NodeId, AdminError>) {
        send(mover, result);
    }

    fn apply(&mut self, entry: &Entry, replies: Option<&mut Vec<Reply>>) -> Result<(), String> {
        self.replies.flush();
        apply_entry(&self.replica, entry, replies)
    }

    fn next_deadline(&self) -> Option<u64> {
        self.replica.engine.next_deadline()
    }

    fn reserve_sweep(&mut self, now: Instant, length: Duration) -> Instant {
        // Sweeps that outlast their turns would queue up in the apply pool, ahead of writes.
        let took = core::mem::take(&mut self.task_time);
        let length = length.max((took * 3 / 2).min(SWEEP_TURN_MAX));
        let mut until = self.replica.node.sweeps_until.lock();
        let start = now.max(*until);
        *until = start.after(length);
        start
    }

    /// On a full disk only deletions are accepted, and `FLUSHALL` must clear the table at once.
    fn rules(&self) -> Rules {
        self.replica.node.features.rules()
    }

    fn is_cold(&self) -> bool {
        let node = &self.replica.node;
        self.replica.engine.cold_records().is_some()
            && node.config.threads.io > 0
            && !node.full_disk.is_any_full()
    }

    fn take_swept_keys(&mut self) -> Option<Vec<Box<[u8]>>> {
        self.sweeper.take_keys(self.replica.time.now_ms())
    }

    fn pauses_moves(&self) -> bool {
        self.replica.engine.pauses_moves(self.replica.time.now_ms())
    }

    fn publish_system_changes(&mut self, index: LogIndex, changes: &[SystemChange<'_>]) -> bool {
        self.replica.group == HOME_GROUP && self.replica.summary.lock().on_committed(index, changes)
    }

    fn applied_time(&self) -> ClusterTime {
        self.replica.time.published()
    }

    fn data_bytes(&self) -> u64 {
        self.replica.engine.stats().data_bytes
    }

    fn now_ms(&self) -> u64 {
        self.replica.time.now_ms()
    }

    fn when(&self, now: Instant, count_ms: u64) -> Instant {
        self.replica.time.when(now, count_ms)
    }

    fn is_in_step(&self) -> bool {
        self.replica.time.is_in_step()
    }

    fn catch_up_time(&mut self, applied: ClusterTime) {
        self.replica.time.applied(applied);
    }

    fn lead_time(&mut self, voters: &BTreeSet<NodeId>, applied: ClusterTime) {
        self.replica.time.lead(voters, applied);
    }

    fn follow_time(&mut self) {
        self.replica.time.follow();
    }

    fn correction(&self, members: &Membership, applied: ClusterTime) -> Option<i64> {
        self.replica.time.correction(members, applied)
    }

    fn is_saturated(&self) -> bool {
        self.replica.engine.is_saturated()
    }

    fn is_disk_full(&self) -> bool {
        self.replica.node.full_disk.is_full()
    }

    fn set_alone(&mut self, is_alone: bool) {
        self.replica.node.full_disk.set_alone(is_alone);
    }

    fn take_was_read(&mut self) -> bool {
        self.replica.published.take_was_read()
    }

    fn notice(&mut self, notice: Notice<'_>) {
        let own = self.replica.node.identity.node;
        match notice {
            Notice::Packed(payload) => self.note(|| Some(Record::Received(payload.clone()))),
            Notice::Proposed { submissions, commands, bytes } => {
                let metrics = &self.replica.node.metrics;
                metrics.entries.increment(1);
                metrics.commands.increment(commands as u64);
                metrics.entry_submissions.record(float(submissions));
                metrics.entry_bytes.record(float(bytes));
            }
            Notice::CalendarWrong { ahead_ms } => tracing::warn!(
                "the cluster's wall-clock time was {} and is being corrected; TTLs are unaffected",
                describe_error(ahead_ms)
            ),
            Notice::SlowDisk => tracing::warn!(
                "{own} transfers leadership: its disk is much slower than the others'"
            ),
            Notice::FullDisk { to } => {
                tracing::warn!("{own} transfers leadership to {to}, because its own disk is full");
            }
            Notice::CutOff { to } => tracing::info!(
                "{own} is partitioned: transferring the leadership of {} to {to}",
                self.replica.group
            ),
            Notice::BetterZone { to, result } => match result {
                Ok(()) => tracing::info!(
                    "transferring leadership to {to}, which is in a more preferred zone"
                ),
                Err(error) => tracing::debug!("could not transfer leadership to {to}: {error}"),
            },
        }
    }
}

/// The group of a replica.
pub(crate) fn on_replica(raft: Raft, replica: Arc<Replica>) -> Group {
    let node = &replica.node.config;
    let config = group_core::Config {
        entry_target: match node.log_format {
            LogFormat::Binary => node.entry_target.as_usize(),
            // One line for each write.
            LogFormat::Text => 1,
        },
        entry_delay: node.entry_delay,
        submissions_max: node.submissions_max,
        submissions_bytes_max: node.submissions_bytes_max.as_usize(),
        leader_wait: node.leader_wait,
        execute_timeout: node.execute_timeout,
        preference_patience: node.preference_patience,
        log_keep: node.log_keep.get(),
        mark_bytes: MARK_BYTES,
        unapplied_bytes_max: node.checkpoint_log.get(),
    };
    let (engine, io_pool) = (Arc::clone(&replica.engine), Arc::clone(&replica.node.io_pool));
    let sweeper = Sweeper::new(engine, io_pool, node.threads.io);
    let shell = Shell {
        replica,
        notes: Vec::new(),
        commit_shown: LogIndex::ZERO,
        replies: ReplyBatch::new(),
        task_time: Duration::ZERO,
        sweeper,
        remap_version: None,
    };
    Group::new(shell.replica.group, raft, config, shell)
}

/// Applies committed entries as [`Group::apply_interleaved`] does, and notifies the rest of the node.
pub(crate) fn apply(
    group: &mut Group,
    committed: Committed,
    between: impl FnMut(&mut Group),
) -> Result<(), String> {
    let began = std::time::Instant::now();
    let count = committed.entries.len();
    trace_apply(group, &committed);
    group.apply_interleaved(committed, clock::now, between)?;
    after_apply(group, count, began.elapsed());
    Ok(())
}

/// Ends a task of the apply pool, with the same effects.
pub(super) fn finish(group: &mut Group, task: ApplyTask, now: Instant) {
    group.host.replica.data.end_long_apply();
    let count = task.committed().entries.len();
    trace_apply(group, task.committed());
    let took = task.finish(group, now);
    group.host.task_time += took;
    after_apply(group, count, took);
}

/// Applies one entry to the engine, on any thread.
pub(super) fn apply_entry(
    replica: &Replica,
    entry: &Entry,
    replies: Option<&mut Vec<Reply>>,
) -> Result<(), String> {
    let payload: &[u8] = match &entry.payload {
        Payload::Data(data) => data,
        Payload::Noop | Payload::Membership(_) => &[],
    };
    let began = clock::now();
    replica.engine.apply(entry.index, entry.term, payload, replies).map_err(|error| {
        replica.node.damaged.fetch_or(error.is_damage(), Ordering::AcqRel);
        describe(&error)
    })?;
    replica.publish_applied();
    let took = clock::now().since(began);
    if took >= LONG_ENTRY_MIN {
        replica.node.observer.long_entry(replica, entry.index, payload, took);
    }
    Ok(())
}

fn trace_apply(group: &mut Group, committed: &Committed) {
    let leading = group.is_leader();
    group.host.note(|| {
        let entries = committed.entries.clone();
        Some(Record::Applied { leading, entries })
    });
}

fn after_apply(group: &mut Group, count: usize, took: Duration) {
    group.host.wake_after_remap();
    let replica = &group.host.replica;
    let total = group.applied_bytes();
    let bytes = total - replica.applied_bytes.swap(total, Ordering::Relaxed);
    if group.id != CONTROLLER {
        replica.node.applied_bytes.fetch_add(bytes, Ordering::Relaxed);
    }
    group.host.tell_system();
    let metrics = &replica.node.metrics;
    metrics.applied.increment(count as u64);
    metrics.apply_seconds.record(took.as_secs_f64());
}

/// Stops the group at this node, and fails its waiting requests and readers.
pub(crate) fn end(group: &mut Group) {
    group.end();
    let published = &group.host.replica.published;
    published.set_lease(None);
    published.set_inheritance(None, |lease| group.inheritance(lease));
    let clear = |in_flight: &mut InFlight| *in_flight = InFlight::default();
    published.read_lease.update(false, clear);
    let over = Leadership { over: true, ..Leadership::default() };
    published.set_leadership(over, false);
}

/// Sends a reply; the requester may have given up.
fn send<T>(answer: oneshot::Sender<T>, value: T) {
    drop(answer.send(value));
}

/// A count for a histogram.
fn float(count: usize) -> f64 {
    f64::from(u32::try_from(count).unwrap_or(u32::MAX))
}
