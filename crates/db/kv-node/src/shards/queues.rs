//! The batching queues: cross-shard `MSET`s, and deletions of decision records.

use std::collections::BTreeSet;

use kv_core::{Batch, Reply};
use parking_lot::Mutex;
use stdx::GroupId;
use tokio::sync::{RwLock, oneshot};

use crate::error::ExecuteError;

/// `None` if the batch did not run.
pub(super) type Outcome = Option<Result<Vec<Reply>, ExecuteError>>;

#[derive(Debug, Default)]
pub(super) struct Queues {
    /// A task drains this queue for as long as it exists.
    pub(super) transactions: Mutex<Option<Queue>>,
    /// The groups whose last shared transaction committed quickly.
    pub(super) responsive: Mutex<BTreeSet<GroupId>>,
    /// Deletions, each with its slot. A task will send them unless there are none.
    pub(super) cleanup: Mutex<Vec<(u16, Batch)>>,
    /// Shared by the deletions in flight, so that a shutdown can wait for them.
    pub(super) cleanup_in_flight: RwLock<()>,
}

/// The requests that wait for a shared transaction.
#[derive(Debug, Default)]
pub(super) struct Queue {
    pub(super) requests: Vec<Request>,
    pub(super) bytes: usize,
    /// The open batch window: the number of requests that closes it, by dropping the sender.
    pub(super) window: Option<(usize, oneshot::Sender<()>)>,
}

/// One client's `MSET`s.
#[derive(Debug)]
pub(super) struct Request {
    pub(super) batch: Batch,
    /// The groups of its keys, in order.
    pub(super) groups: Vec<GroupId>,
    pub(super) caller: oneshot::Sender<Outcome>,
}
