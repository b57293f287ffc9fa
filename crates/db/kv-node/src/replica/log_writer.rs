//! The log thread: one write and one `fdatasync` for everything that has queued up.
//!
//! While one batch is being written, the next one accumulates, so the batch size adapts to the load
//! and the disk. Each completed batch is one message to the Raft thread.

use core::mem;
use core::time::Duration;
use std::sync::Arc;
use std::time::Instant;

use parking_lot::{Condvar, Mutex};
use raft::{LogBase, Persist};
use stdx::{GroupId, LogIndex};
use tokio::sync::oneshot;
use wal::{Append, Base, Log, LogEntry, Spares, Vote, WalError};

use crate::error::describe;
use crate::log_entry::{encode_base, encode_entry};
use crate::replica::full_disk::Finder;
use crate::replica::inbox::Control;
use crate::replica::shared::Shared;
use crate::replica::snapshot;

/// The pause before a write to a full disk is retried.
const DISK_FULL_PAUSE: Duration = Duration::from_secs(1);

/// The interval at which the log's size is measured.
const USAGE_PERIOD: Duration = Duration::from_millis(500);

/// Work for the log thread.
#[derive(Debug)]
pub(crate) enum Job {
    Persist(GroupId, Persist),
    Compact(GroupId, LogBase),
    /// Records the commit index in a text log, for human readers.
    ShowCommit(GroupId, LogIndex),
    /// Also removes the log's spare segments.
    SaveRoom,
    /// See [`Control::Run`].
    Run(fn()),
    /// Removes a group that this node has left from the log; answered once that is done.
    Forget(GroupId, oneshot::Sender<()>),
    /// Makes a group's log begin after this base.
    Begin(GroupId, LogBase),
    /// Answered once the earlier writes are durable.
    Sync(oneshot::Sender<()>),
}

#[derive(Debug, Default)]
struct State {
    jobs: Vec<Job>,
    asleep: bool,
    closed: bool,
}

/// The log thread's queue. Bounded by Raft's limit on writes in flight.
#[derive(Debug, Default)]
pub(crate) struct LogQueue {
    state: Mutex<State>,
    notifier: Condvar,
}

impl LogQueue {
    /// Queues jobs in order, and leaves `jobs` empty.
    pub(crate) fn push(&self, jobs: &mut Vec<Job>) {
        let mut state = self.state.lock();
        if state.jobs.is_empty() {
            mem::swap(&mut state.jobs, jobs);
        } else {
            state.jobs.append(jobs);
        }
        let asleep = mem::take(&mut state.asleep);
        drop(state);
        if asleep {
            self.notifier.notify_one();
        }
    }

    /// Stops the thread: after the queued jobs if `finish`, otherwise immediately.
    pub(crate) fn close(&self, finish: bool) {
        let mut state = self.state.lock();
        state.closed = true;
        if !finish {
            state.jobs.clear();
        }
        drop(state);
        self.notifier.notify_one();
    }

    /// Waits for jobs, unless there is other work. Returns false once no more will come.
    fn take(&self, jobs: &mut Vec<Job>, is_busy: bool) -> bool {
        let mut state = self.state.lock();
        while state.jobs.is_empty() {
            if state.closed {
                return false;
            }
            if is_busy {
                return true;
            }
            state.asleep = true;
            self.notifier.wait(&mut state);
        }
        mem::swap(&mut state.jobs, jobs);
        true
    }

    /// Takes the compactions out of the queue. They free space, so they must not wait behind writes
    /// that need it, and they do not overlap those writes.
    fn take_cuts(&self) -> Vec<(GroupId, LogBase)> {
        let mut state = self.state.lock();
        let cuts = state.jobs.extract_if(.., |job| matches!(job, Job::Compact(..)));
        let cuts = cuts.filter_map(|job| match job {
            Job::Compact(group, base) => Some((group, base)),
            _ => None,
        });
        cuts.collect()
    }

    fn is_closed(&self) -> bool {
        self.state.lock().closed
    }
}

/// The owned data of a write, which the log borrows.
struct Write {
    group: GroupId,
    vote: Option<Vote>,
    base: Option<Base>,
    entries: Vec<LogEntry>,
}

impl Write {
    fn new(group: GroupId, persist: &Persist) -> Self {
        Self {
            group,
            vote: persist.hard_state().map(|state| Vote { term: state.term, vote: state.vote }),
            base: persist.base().map(encode_base),
            entries: persist.entries().iter().map(encode_entry).collect(),
        }
    }

    fn of_base(group: GroupId, base: &LogBase) -> Self {
        Self { group, vote: None, base: Some(encode_base(base)), entries: Vec::new() }
    }

    fn append(&self) -> Append<'_> {
        Append {
            group: self.group,
            vote: self.vote,
            entries: &self.entries,
            base: self.base.clone(),
        }
    }
}

/// The log thread.
pub(crate) struct LogWriter {
    pub(crate) log: Box<dyn Log>,
    pub(crate) queue: Arc<LogQueue>,
    pub(crate) shared: Arc<Shared>,
    pub(crate) snapshots: Arc<snapshot::Queue>,
    /// Pending compactions, including those that failed on a full disk.
    pub(crate) cuts: Vec<(GroupId, LogBase)>,
    /// Groups that this node has left, each with the caller that awaits its removal.
    pub(crate) left: Vec<(GroupId, oneshot::Sender<()>)>,
    pub(crate) room: Room,
}

/// The state of space reclamation. It is incremental, because appends wait meanwhile.
#[derive(Debug, Default)]
pub(crate) struct Room {
    /// More space may be reclaimable.
    is_left: bool,
    /// Spare segments are dropped too.
    is_short: bool,
}

impl LogWriter {
    /// Runs until the queue is closed.
    pub(crate) fn run(mut self) -> Result<(), String> {
        let mut jobs = Vec::new();
        let mut measured = Instant::now();
        while self.queue.take(&mut jobs, self.room.is_left) {
            let worked = self.work(&mut jobs);
            if !worked.map_err(|error| describe(&error))? {
                return Ok(());
            }
            let gave_back = self.give_back();
            gave_back.map_err(|error| describe(&error))?;
            if measured.elapsed() >= USAGE_PERIOD {
                measured = Instant::now();
                self.measure();
            }
        }
        Ok(())
    }

    /// Runs the jobs. Returns false if the thread must stop before they are done.
    fn work(&mut self, jobs: &mut Vec<Job>) -> Result<bool, WalError> {
        let mut persists = Vec::with_capacity(jobs.len());
        let (mut commits, mut writes, mut waiting) = (Vec::new(), Vec::new(), Vec::new());
        for job in jobs.drain(..) {
            match job {
                Job::ShowCommit(group, index) => commits.push((group, index)),
                Job::Persist(group, persist) => persists.push((group, persist)),
                Job::Compact(group, base) => self.cuts.push((group, base)),
                Job::SaveRoom => self.room.is_short = true,
                Job::Run(task) => task(),
                Job::Forget(group, answer) => self.left.push((group, answer)),
                Job::Begin(group, base) => writes.push(Write::of_base(group, &base)),
                Job::Sync(answer) => waiting.push(answer),
            }
        }
        writes.extend(persists.iter().map(|(group, persist)| Write::new(*group, persist)));
        let appends: Vec<Append<'_>> = writes.iter().map(Write::append).collect();
        if !appends.is_empty() && !self.append(&appends)? {
            return Ok(false);
        }
        for (group, index) in commits {
            self.on_disk(|log| log.show_commit(group, index))?;
        }
        if appends.is_empty() && self.cuts.is_empty() && self.left.is_empty() && waiting.is_empty()
        {
            return Ok(true);
        }
        self.cut()?;
        waiting.append(&mut self.forget()?);
        let began = Instant::now();
        self.on_disk(Log::sync_data)?;
        let metrics = &self.shared.metrics;
        metrics.fsyncs.increment(1);
        metrics.fsync_seconds.record(began.elapsed().as_secs_f64());
        metrics.fsync_entries.record(f64::from(
            u32::try_from(writes.iter().map(|w| w.entries.len()).sum::<usize>())
                .unwrap_or(u32::MAX),
        ));
        for answer in waiting {
            // The requester may be gone if the node is shutting down.
            let _is_received = answer.send(());
        }
        let rebased = writes.iter().filter(|write| write.base.is_some());
        let rebased: Vec<GroupId> = rebased.map(|write| write.group).collect();
        if !persists.is_empty() {
            let durable = persists
                .into_iter()
                .map(|(group, persist)| (group, persist.into_durable()))
                .collect();
            self.shared.inbox.control(Control::Persisted(durable));
        }
        for group in rebased {
            self.snapshots.push(snapshot::Job::Forget(group));
        }
        Ok(true)
    }

    /// Reclaims one file, if there is one.
    fn give_back(&mut self) -> Result<(), WalError> {
        let spares = if self.room.is_short { Spares::Drop } else { Spares::Keep };
        let gave = self.on_disk(|log| log.give_back(spares))?;
        let was_left = mem::replace(&mut self.room.is_left, gave);
        if !gave {
            self.room.is_short = false;
            if was_left {
                self.measure();
            }
        }
        Ok(())
    }

    /// Runs the pending compactions. Their space is freed after the next sync.
    fn cut(&mut self) -> Result<(), WalError> {
        for (group, base) in mem::take(&mut self.cuts) {
            match self.on_disk(|log| log.compact(group, encode_base(&base))) {
                // The compaction is retried later. Queued after the loop, because a later
                // compaction of the same group supersedes it.
                Err(WalError::DiskFull { .. }) => self.cuts.push((group, base)),
                other => other?,
            }
        }
        Ok(())
    }

    /// Removes groups from the log. Returns the callers to notify once that is durable.
    fn forget(&mut self) -> Result<Vec<oneshot::Sender<()>>, WalError> {
        let mut forgotten = Vec::new();
        for (group, answer) in mem::take(&mut self.left) {
            match self.on_disk(|log| log.forget(group)) {
                // It is tried again with the next write.
                Err(WalError::DiskFull { .. }) => self.left.push((group, answer)),
                other => {
                    other?;
                    self.cuts.retain(|(cut, _)| *cut != group);
                    forgotten.push(answer);
                }
            }
        }
        Ok(forgotten)
    }

    /// Appends, retrying while the disk is full, which loses nothing. Returns false if the thread
    /// must stop meanwhile.
    fn append(&mut self, appends: &[Append<'_>]) -> Result<bool, WalError> {
        let mut reported = false;
        loop {
            match self.on_disk(|log| log.append(appends)) {
                Ok(()) => {
                    if reported {
                        self.shared.full_disk.state(Finder::Log, false);
                        tracing::info!("the disk has space again: log writes resume");
                    }
                    return Ok(true);
                }
                Err(error @ WalError::DiskFull { .. }) => {
                    if !reported {
                        self.shared.full_disk.state(Finder::Log, true);
                        tracing::error!("{error}; writes wait until there is space");
                        reported = true;
                    }
                    if self.queue.is_closed() {
                        return Ok(false);
                    }
                    self.cuts.append(&mut self.queue.take_cuts());
                    if !self.cuts.is_empty() {
                        self.cut()?;
                        self.on_disk(Log::sync)?;
                        if self.cuts.is_empty() {
                            // There may be room now.
                            continue;
                        }
                    }
                    std::thread::sleep(DISK_FULL_PAUSE);
                }
                Err(error) => return Err(error),
            }
        }
    }

    /// Runs a log operation under the Raft thread's hang detection.
    fn on_disk<T>(&mut self, call: impl FnOnce(&mut (dyn Log + 'static)) -> T) -> T {
        let log = &mut *self.log;
        self.shared.disk_calls.watched(|| call(log))
    }

    fn measure(&self) {
        let usage = self.log.usage();
        let mut disk = self.shared.disk.lock();
        disk.wal_bytes = usage.allocated_bytes.max(usage.bytes);
        disk.wal_segments = usage.segments;
    }
}
