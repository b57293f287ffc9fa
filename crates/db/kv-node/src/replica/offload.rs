//! Chooses between the Raft thread and the apply pool for committed entries, and runs the pool's
//! tasks.
//!
//! A task costs two context switches, and sends the leader's reads through a read barrier while it
//! runs. So entries stay inline unless they would delay other groups.

use core::panic::AssertUnwindSafe;
use core::sync::atomic::Ordering;
use std::collections::BTreeMap;
use std::panic::catch_unwind;
use std::sync::Arc;

use group_core::ApplyTask;
use kv_core::batch::{SweptKeys, take_payload_header};
use kv_core::cost::count_if_bounded;
use raft::{Committed, Entry, Payload};
use stdx::{GroupId, Instant, LogIndex};

use crate::clock;
use crate::replica::cold::{Fetching, cold_records, is_cold};
use crate::replica::group::{self, Group};
use crate::replica::inbox::Control;
use crate::replica::state::Replica;

/// More bytes of bounded commands take milliseconds.
const INLINE_BYTES_MAX: usize = 256 << 10;

/// Fewer commands take less time than waking a thread.
const PARALLEL_COMMANDS_MIN: usize = 16;

/// The unapplied entries of a group whose records are fetched ahead. Records that are fetched too
/// early may leave the caches again.
const FETCHED_ENTRIES_MAX: usize = 64;

/// Why entries go to the apply pool.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Reason {
    /// They may take long.
    Long,
    /// They may read the disk.
    Cold,
    /// They remove many expired records.
    Sweep,
    /// Another CPU is free.
    Parallel,
}

impl Reason {
    /// `None` for entries that are applied inline.
    pub(super) fn of(replica: &Replica, entries: &[Entry]) -> Option<Self> {
        let (node, threads) = (&replica.node, replica.node.config.threads);
        if threads.apply == 0 {
            return None;
        }
        let payloads = || entries.iter().filter_map(payload_of);
        let is_small = payloads().map(<[u8]>::len).sum::<usize>() <= INLINE_BYTES_MAX;
        if node.observer.is_sharded() || threads.offloads_everything {
            let count = || payloads().map(count_if_bounded).sum::<Option<usize>>();
            let Some(commands) = is_small.then(count).flatten() else {
                return Some(Self::Long);
            };
            if replica.summary.lock().has_prepared_matching {
                return Some(Self::Long);
            }
            if commands == 0 && has_backlog(replica) {
                return Some(Self::Sweep);
            }
            let pays = threads.applies_in_parallel && commands >= PARALLEL_COMMANDS_MIN;
            if pays && node.apply_pool.has_room() || threads.offloads_everything {
                return Some(Self::Parallel);
            }
        }
        let records = cold_records(replica)?;
        let is_available = |mut payload: &[u8]| {
            // A sweep reads the records that it removes.
            let due_ms = match SweptKeys::of(payload) {
                Some(swept) => swept.keys().next().map_or(u64::MAX, |_| 0),
                None => replica.engine.next_deadline().unwrap_or(u64::MAX),
            };
            take_payload_header(&mut payload).is_ok_and(|it| it.stamp.now_ms < due_ms)
                && records.are_available(payload)
        };
        (!(is_small && payloads().all(is_available))).then_some(Self::Cold)
    }
}

/// The Raft thread's side of the pools.
#[derive(Default)]
pub(super) struct Offload {
    /// The fetches for the entries that followers have appended.
    fetching: BTreeMap<GroupId, BTreeMap<LogIndex, Option<Fetching>>>,
    /// Inputs that wait for the end of their group's task: about one for each peer.
    deferred: Vec<(GroupId, Control)>,
}

impl Offload {
    /// Starts to fetch the records of entries that are being written to the log.
    pub(super) fn on_appended(&mut self, group: &Group, entries: &[Entry]) {
        if group.is_leader() || !is_cold(&group.host.replica) {
            return;
        }
        let fetching = self.fetching.entry(group.id).or_default();
        fetching.retain(|index, _| *index > group.raft.applied());
        for entry in entries.iter().take(FETCHED_ENTRIES_MAX - fetching.len()) {
            fetching.insert(entry.index, fetch(&group.host.replica, entry));
        }
    }

    /// Starts a task once its records are fetched. It ends with [`Control::Applied`].
    pub(super) fn begin(
        &mut self,
        now: Instant,
        group: &mut Group,
        committed: Committed,
        reason: Reason,
    ) {
        let replica = Arc::clone(&group.host.replica);
        // A leader has fetched the records of its own entries before it proposed them.
        let own_term = group.is_leader().then(|| group.raft.term());
        let others = committed.entries.iter().filter(|entry| Some(entry.term) != own_term);
        let fetches = others.filter_map(|entry| {
            let begun = self.fetching.get_mut(&group.id).and_then(|it| it.remove(&entry.index));
            begun.unwrap_or_else(|| fetch(&replica, entry))
        });
        let fetches: Vec<_> = fetches.collect();
        if reason == Reason::Long {
            replica.data.begin_long_apply(now);
        }
        let task = ApplyTask::begin(group, committed, now);
        if fetches.is_empty() {
            return submit(replica, task);
        }
        tokio::spawn(async move {
            for fetching in fetches {
                fetching.done().await;
            }
            submit(replica, task);
        });
    }

    /// Keeps an input until the group's task has ended.
    pub(super) fn defer(&mut self, id: GroupId, control: Control) {
        self.deferred.push((id, control));
    }

    /// The inputs that have waited for a group's task.
    pub(super) fn take_deferred(&mut self, id: GroupId) -> Vec<Control> {
        self.deferred.extract_if(.., |(group, _)| *group == id).map(|(_, it)| it).collect()
    }

    /// Cancels the fetches of a group that this node leaves.
    pub(super) fn forget(&mut self, id: GroupId) {
        self.fetching.remove(&id);
    }
}

/// Whether the last entry has left expired records.
fn has_backlog(replica: &Replica) -> bool {
    replica.engine.next_deadline().is_some_and(|due| due <= replica.time.published().now_ms())
}

fn submit(replica: Arc<Replica>, mut task: ApplyTask) {
    let node = Arc::clone(&replica.node);
    let job = move || {
        let run = || -> Result<(), String> {
            while task.step(clock::now, |entry, out| group::apply_entry(&replica, entry, out))? {}
            Ok(())
        };
        // Unwind safety: the node stops.
        let outcome = catch_unwind(AssertUnwindSafe(run));
        let outcome = outcome.unwrap_or_else(|_| Err("an apply thread panicked".to_owned()));
        replica.node.inbox.control(Control::Applied(replica.group, outcome.map(|()| task)));
    };
    // Without a thread the task runs here, unless the pool is closed because the node stops.
    if let Err(job) = node.apply_pool.submit(Box::new(job))
        && !node.shutting_down.load(Ordering::Acquire)
        && !node.halted.load(Ordering::Acquire)
    {
        job();
    }
}

fn fetch(replica: &Arc<Replica>, entry: &Entry) -> Option<Fetching> {
    Fetching::of_entry(replica, payload_of(entry)?)
}

fn payload_of(entry: &Entry) -> Option<&[u8]> {
    match &entry.payload {
        Payload::Data(data) => Some(data),
        Payload::Noop | Payload::Membership(_) => None,
    }
}
