//! Group commit for cross-shard `MSET`s: those that arrive during one transaction share the next.
//!
//! A transaction costs two requests and two records in each of its groups, whatever its size. See
//! [`shard_core::route_shared`].

use core::time::Duration;

use kv_core::Batch;
use shard_core::{route_shared, shareable_groups};
use stdx::GroupId;
use tokio::sync::oneshot;
use tokio::time::timeout;

use super::parts::Across;
use super::queues::{Outcome, Queue};
use crate::error::ExecuteError;
use crate::node::handle::ReplicaHandle;

/// The most bytes of commands in a shared transaction. A larger one saves nothing more, and
/// conflicts more often.
const BYTES_MAX: usize = 256 << 10;

/// The longest wait for the previous transaction. With distant nodes, several must be in flight.
const WAIT_MAX: Duration = Duration::from_millis(4);

impl ReplicaHandle {
    /// Runs a batch in a shared transaction. `None` if it did not run, and must be routed.
    pub(super) async fn execute_shared(&self, batch: &Batch) -> Outcome {
        let shards = &self.node().shards;
        let groups = shareable_groups(batch, &shards.known()?.configuration)?;
        let (caller, outcome) = oneshot::channel();
        let is_first = {
            let mut queues = shards.queues.transactions.lock();
            let queued = queues.get(&groups).map(|queue| queue.bytes);
            let bytes = queued.unwrap_or(0) + batch.bytes().len();
            if bytes > BYTES_MAX {
                return None;
            }
            let queue = queues.entry(groups.clone()).or_default();
            queue.batches.push(batch.clone());
            queue.callers.push(caller);
            queue.bytes = bytes;
            queued.is_none()
        };
        if is_first {
            let (handle, groups) = (self.clone(), Some(groups));
            self.transport.spawn(Drain { handle, groups }.run());
        }
        // The node has stopped, perhaps with the transaction in flight.
        outcome.await.unwrap_or(Some(Err(ExecuteError::Unknown)))
    }
}

/// The task that runs the transactions of one queue.
struct Drain {
    handle: ReplicaHandle,
    /// `None` once the queue is removed.
    groups: Option<Vec<GroupId>>,
}

impl Drain {
    async fn run(mut self) {
        while let Some(queue) = self.take() {
            let mut transaction = Box::pin(run(self.handle.clone(), queue));
            if timeout(WAIT_MAX, &mut transaction).await.is_err() {
                self.handle.transport.spawn(transaction);
            }
        }
    }

    /// Empties the queue, or removes it if it is empty.
    fn take(&mut self) -> Option<Queue> {
        let mut queues = self.handle.node().shards.queues.transactions.lock();
        let queue = core::mem::take(queues.get_mut(self.groups.as_ref()?)?);
        if queue.batches.is_empty() {
            queues.remove(&self.groups.take()?);
            return None;
        }
        Some(queue)
    }
}

impl Drop for Drain {
    /// The task is cancelled when the node stops. Its callers must not wait forever.
    fn drop(&mut self) {
        while let Some(queue) = self.take() {
            queue.callers.into_iter().for_each(|it| drop(it.send(None)));
        }
    }
}

async fn run(handle: ReplicaHandle, queue: Queue) {
    let outcome = route_shared(&Across(&handle), &queue.batches).await;
    let mut outcome = outcome.map(|replies| replies.unwrap_or_default().into_iter());
    for caller in queue.callers {
        let replies = outcome.as_mut().map(Iterator::next).map_err(|it| *it);
        // The caller may have given up.
        drop(caller.send(replies.transpose()));
    }
}
