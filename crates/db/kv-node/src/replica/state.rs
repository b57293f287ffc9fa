//! One group's replica at this node, as seen from outside the Raft thread.

use core::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::collections::BTreeMap;
use std::sync::Arc;

use engine::{Engine, ReadView, UnclaimedReplies};
use kv_core::{Batch, SystemRecords};
use parking_lot::{Mutex, RwLock};
use stdx::GroupId;
use tokio::sync::watch;

use crate::replica::blocking_permits::{BlockingPermits, run_blocking};
use crate::replica::budget::dirty_bytes_max;
use crate::replica::full_disk::Refusal;
use crate::replica::publish::Published;
use crate::replica::shared::Shared;
use crate::replica::staleness::Staleness;
use crate::replica::summary::Summary;
use crate::replica::timekeeping::Timekeeping;
use crate::replica::verification::Verification;
use crate::replica::views::Views;
use crate::replica::waiters::Waiters;

/// A group's state at this node, and what is known of its leader.
pub(crate) struct Replica {
    pub(crate) group: GroupId,
    pub(crate) published: Published,
    /// The bound on this replica's staleness.
    pub(crate) staleness: Staleness,
    pub(crate) backlog: Mutex<group_core::backlog::Backlog>,
    pub(crate) engine: Arc<dyn Engine>,
    pub(crate) data: Views,
    /// `None` if the engine builds all replies in memory.
    pub(crate) unclaimed: Option<Arc<UnclaimedReplies>>,
    pub(crate) time: Timekeeping,
    pub(super) summary: Mutex<Summary>,
    pub(crate) waiters: Arc<Waiters>,
    pub(crate) blocking_permits: BlockingPermits,
    pub(crate) verification: Verification,
    /// Bytes of all entries applied since the start.
    pub(crate) applied_bytes: AtomicU64,
    /// A snapshot is being installed, which holds the engine's checkpoint lock.
    pub(crate) is_installing: AtomicBool,
    /// The group has moved to other nodes: this replica must get no requests.
    is_retired: AtomicBool,
    pub(super) needs_full_peer: AtomicBool,
    /// Closes when the replica is dropped. Declared after the engine, because fields drop in order.
    pub(crate) used: watch::Sender<()>,
    /// Must be the last field: see [`Shared::alive`].
    pub(crate) node: Arc<Shared>,
}

impl Replica {
    pub(crate) fn new(
        group: GroupId,
        node: Arc<Shared>,
        engine: Arc<dyn Engine>,
        published: Published,
    ) -> Self {
        let clock_error = Arc::clone(&node.config.clock_error_ms);
        let waiters = Arc::<Waiters>::default();
        let subscriber = Arc::clone(&waiters);
        let observer = Arc::clone(&node.observer);
        engine.history().select_events(observer.event_bits());
        engine.subscribe(Box::new(move |effects| {
            subscriber.deliver(effects);
            observer.effects_applied(effects);
        }));
        let (data, mut summary) = (Views::new(Arc::clone(&engine)), Summary::default());
        let view = data.blocking_view();
        summary.on_applied(&view);
        let applied = view.time();
        drop(view);
        Self {
            group,
            published,
            staleness: Staleness::default(),
            backlog: Mutex::default(),
            time: Timekeeping::new(node.identity.node, applied, clock_error),
            unclaimed: engine.pin_replies(node.identity.node.get()),
            engine,
            data,
            summary: Mutex::new(summary),
            waiters,
            blocking_permits: BlockingPermits::default(),
            verification: Verification::default(),
            applied_bytes: AtomicU64::new(0),
            is_installing: AtomicBool::new(false),
            is_retired: AtomicBool::new(false),
            needs_full_peer: AtomicBool::new(false),
            used: watch::Sender::new(()),
            node,
        }
    }

    /// The cluster's wall-clock time, in milliseconds since 1970.
    pub(crate) fn date_ms(&self) -> u64 {
        // Not the time of the last entry, which may be old.
        let now_ms = self.time.now_ms();
        self.time.published().date_of(now_ms)
    }

    /// The replica's metadata. It never waits for a command.
    pub(crate) fn summary(&self) -> Summary {
        self.summary.lock().clone()
    }

    /// The system records of the [`Self::summary`].
    pub(crate) fn system_records(&self) -> SystemRecords {
        self.summary.lock().system.clone()
    }

    /// Publishes the time and the summary. The thread that has changed the engine calls this,
    /// before any client gets a reply.
    pub(super) fn publish_applied(&self) {
        let view = self.data.blocking_view();
        self.time.publish(view.time());
        self.summary.lock().on_applied(&view);
    }

    /// Reads the data. If the replica is applying a long command, a blocking thread waits for it.
    pub(crate) async fn read<T: Send + 'static>(
        self: &Arc<Self>,
        read: impl FnOnce(&ReadView<'_>) -> T + Send + 'static,
    ) -> T {
        if let Some(view) = self.data.try_view() {
            return read(&view);
        }
        let replica = Arc::clone(self);
        let waiting = move || read(&replica.data.blocking_view());
        run_blocking(&self.blocking_permits.delayed_reads, waiting).await
    }

    /// Whether the engine has over half of its dirty limit, and a checkpoint can help.
    pub(crate) fn check_backlog(&self) -> bool {
        self.engine.stats().dirty_bytes > dirty_bytes_max(&self.node.config) / 2
            && !self.node.full_disk.is_full()
    }

    /// Whether the group has moved to other nodes.
    pub(crate) fn is_retired(&self) -> bool {
        self.is_retired.load(Ordering::Acquire)
    }

    /// Whether no entry can commit without a peer whose disk is full.
    pub(crate) fn needs_full_peer(&self) -> bool {
        self.needs_full_peer.load(Ordering::Acquire)
    }

    /// Whether this replica, as the leader, refuses a batch for lack of disk space, and for how
    /// long.
    pub(crate) fn disk_refusal(&self, batch: &Batch) -> Option<Refusal> {
        self.node.full_disk.refusal(batch).or_else(|| {
            let is_refused = self.needs_full_peer() && !batch.adds_nothing();
            is_refused.then_some(Refusal::UntilThereIsSpace)
        })
    }
}

impl core::fmt::Debug for Replica {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        f.debug_struct("Replica")
            .field("group", &self.group)
            .field("identity", &self.node.identity)
            .finish_non_exhaustive()
    }
}

/// The groups of a node.
#[derive(Debug, Default)]
pub(crate) struct Replicas {
    all: RwLock<BTreeMap<GroupId, Arc<Replica>>>,
    /// Accessed under the lock of `all`.
    is_closed: AtomicBool,
}

impl Replicas {
    pub(crate) fn add(&self, replica: Arc<Replica>) {
        self.all.write().insert(replica.group, replica);
    }

    /// Adds a replica to a running node. No caller finds it before `announce` has told the Raft
    /// thread of its group, because that thread drops the reads of an unknown group.
    ///
    /// A task may finish creating a replica after the node has stopped. That replica is dropped:
    /// nothing would break its reference cycle, so its engine would stay locked.
    pub(crate) fn add_announced(&self, replica: Arc<Replica>, announce: impl FnOnce()) {
        let mut replicas = self.all.write();
        if self.is_closed.load(Ordering::Relaxed) {
            tracing::debug!("the node has stopped, and drops its new replica of {}", replica.group);
            return;
        }
        replicas.insert(replica.group, replica);
        announce();
    }

    pub(crate) fn get(&self, group: GroupId) -> Option<Arc<Replica>> {
        let replica = self.all.read().get(&group).cloned();
        replica.filter(|it| !it.is_retired())
    }

    /// Sets whether a replica is retired. Returns false if there is none.
    pub(crate) fn retire(&self, group: GroupId, is_retired: bool) -> bool {
        let replicas = self.all.read();
        let replica = replicas.get(&group);
        replica.inspect(|it| it.is_retired.store(is_retired, Ordering::Release));
        replica.is_some()
    }

    /// Removes a group that the node has left.
    pub(crate) fn remove(&self, group: GroupId) -> Option<Arc<Replica>> {
        self.all.write().remove(&group)
    }

    /// All replicas, including retired ones.
    pub(crate) fn all(&self) -> Vec<Arc<Replica>> {
        self.all.read().values().cloned().collect()
    }

    /// Drops all replicas when the node stops, which breaks their reference cycle with it.
    pub(crate) fn close(&self) {
        let mut all = self.all.write();
        self.is_closed.store(true, Ordering::Relaxed);
        let replicas = core::mem::take(&mut *all);
        drop(all);
        // Outside the lock: this may close an engine.
        drop(replicas);
    }
}
