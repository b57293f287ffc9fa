//! The state that a node's replicas and their threads share.

use core::sync::atomic::{AtomicBool, AtomicU64};
use core::time::Duration;
use std::sync::{Arc, OnceLock, Weak};

use group_core::transfer_time;
use kv_core::Batch;
use stdx::Instant;
use tokio::sync::watch;
use wal::LogReader;

use crate::config::{Config, Valid};
use crate::features::Features;
use crate::replica::disk_watch::DiskCalls;
use crate::replica::full_disk::FullDisk;
use crate::replica::inbox::{Inbox, Limits};
use crate::replica::observer::Observer;
use crate::replica::pool::Pool;
use crate::replica::roster::Roster;
use crate::replica::state::Replicas;
use crate::replica::status::DiskStatus;
use crate::replica::telemetry::Metrics;
use crate::replica::working_memory::LargeOperations;
use crate::trace::Trace;
use crate::transport::Identity;
use crate::transport::enrolment::Enrolment;

/// What all replicas of a node have in common: settings, threads, the disk, and the node's end.
pub(crate) struct Shared {
    pub(crate) config: Valid<Config>,
    pub(crate) identity: Identity,
    pub(crate) enrolment: Enrolment,
    pub(crate) features: Features,
    pub(crate) inbox: Arc<Inbox>,
    pub(crate) apply_pool: Arc<Pool>,
    pub(crate) io_pool: Arc<Pool>,
    /// The end of the last turn that a group has reserved for a sweep.
    pub(super) sweeps_until: parking_lot::Mutex<Instant>,
    /// All local replicas, until the node stops.
    pub(crate) replicas: Replicas,
    /// Weak, so that the log's files close when the node stops.
    log: OnceLock<Weak<dyn LogReader>>,
    /// The zones whose nodes hold read leases.
    pub(super) roster: Roster,
    /// The layers above.
    pub(crate) observer: Arc<dyn Observer>,
    pub(crate) large_operations: LargeOperations,
    /// Whether writes are refused for lack of disk space.
    pub(crate) full_disk: FullDisk,
    /// The bytes of the entries that all groups but group 0 have applied since the start.
    pub(crate) applied_bytes: AtomicU64,
    pub(crate) shutting_down: AtomicBool,
    /// Everything must stop immediately.
    pub(crate) halted: AtomicBool,
    /// The node is stopping because its data is unreadable.
    pub(crate) damaged: AtomicBool,
    pub(crate) metrics: Metrics,
    pub(crate) disk: parking_lot::Mutex<DiskStatus>,
    pub(crate) disk_calls: DiskCalls,
    pub(crate) trace: Option<Trace>,
    pub(crate) failed: watch::Sender<Option<Arc<str>>>,
    /// Requests a graceful shutdown from the node's owner task, which closes the channel when done.
    pub(crate) stop: watch::Sender<Option<ShutdownMode>>,
    pub(crate) stopped: watch::Sender<bool>,
    /// Closes once everything else, files included, is dropped. Last, because fields drop in order.
    pub(crate) alive: watch::Sender<()>,
}

impl Shared {
    pub(crate) fn new(
        config: Valid<Config>,
        identity: Identity,
        enrolment: Enrolment,
        features: Features,
        observer: Arc<dyn Observer>,
        trace: Option<Trace>,
    ) -> Self {
        let pool = |name, threads| Pool::new(format!("n{}-{name}", identity.node.get()), threads);
        Self {
            apply_pool: pool("apply", config.threads.apply),
            io_pool: pool("io", config.threads.io),
            sweeps_until: parking_lot::Mutex::default(),
            roster: Roster::default(),
            inbox: Arc::new(Inbox::new(Limits {
                submissions_max: config.submissions_max,
                submission_bytes_max: config.submissions_bytes_max.as_usize(),
                message_bytes_max: config.received_bytes_max.as_usize(),
            })),
            config,
            identity,
            enrolment,
            features,
            replicas: Replicas::default(),
            log: OnceLock::new(),
            observer,
            large_operations: LargeOperations::default(),
            metrics: Metrics::new(),
            full_disk: FullDisk::default(),
            applied_bytes: AtomicU64::new(0),
            shutting_down: AtomicBool::new(false),
            halted: AtomicBool::new(false),
            damaged: AtomicBool::new(false),
            disk: parking_lot::Mutex::default(),
            disk_calls: DiskCalls::default(),
            trace,
            failed: watch::Sender::new(None),
            stop: watch::Sender::new(None),
            stopped: watch::Sender::new(false),
            alive: watch::Sender::new(()),
        }
    }

    pub(crate) fn set_log(&self, log: &Arc<dyn LogReader>) {
        self.log.get_or_init(|| Arc::downgrade(log));
    }

    /// The reader of all groups' log, until the node stops.
    pub(crate) fn log(&self) -> Option<Arc<dyn LogReader>> {
        self.log.get()?.upgrade()
    }

    /// How long to wait for the outcome of a forwarded batch, which crosses the network twice.
    pub(crate) fn forward_timeout(&self, batch: &Batch) -> Duration {
        self.config.execute_timeout + transfer_time(batch.bytes().len()) * 2
    }
}

impl core::fmt::Debug for Shared {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        f.debug_struct("Shared").field("identity", &self.identity).finish_non_exhaustive()
    }
}

/// The kind of graceful shutdown.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum ShutdownMode {
    /// The other nodes keep running, so leadership is transferred first.
    TransferLeadership,
    /// All nodes are stopping, so leadership is not transferred.
    Together,
}
