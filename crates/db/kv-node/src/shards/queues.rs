//! What waits to be batched: cross-shard `MSET`s, and the deletion of decision records.

use std::collections::BTreeMap;

use kv_core::{Batch, Reply};
use parking_lot::Mutex;
use stdx::GroupId;
use tokio::sync::oneshot;

use crate::error::ExecuteError;

/// `None` if the batch did not run.
pub(super) type Outcome = Option<Result<Vec<Reply>, ExecuteError>>;

#[derive(Debug, Default)]
pub(super) struct Queues {
    /// The next transaction of each set of groups. A task drains a queue for as long as it is here.
    pub(super) transactions: Mutex<BTreeMap<Vec<GroupId>, Queue>>,
    /// Deletions, each with its slot. A task will send them unless there are none.
    pub(super) cleanup: Mutex<Vec<(u16, Batch)>>,
}

/// The batches that will share a transaction.
#[derive(Debug, Default)]
pub(super) struct Queue {
    pub(super) batches: Vec<Batch>,
    pub(super) callers: Vec<oneshot::Sender<Outcome>>,
    pub(super) bytes: usize,
}
