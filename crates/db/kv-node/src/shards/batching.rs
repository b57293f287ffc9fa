//! Group commit for cross-shard writes: those that arrive during one transaction share the next.
//!
//! A transaction costs two entries and two records in each of its groups, whatever its size. See
//! [`shard_core::route_shared`].
//!
//! All writes whose groups are *responsive* share one transaction. A distant or failed group must
//! not delay the clients of other groups, so its writes share only with those on the same groups.
//!
//! Nodes would take turns on contended keys, each with only its own clients. So after repeated
//! [conflicts](super::conflicts) they forward their writes to one coordinator. Any node can
//! coordinate, so nodes that disagree about it only lose speed.

use core::sync::atomic::{AtomicBool, Ordering};
use core::time::Duration;
use std::collections::BTreeSet;
use std::hash::BuildHasher as _;
use std::sync::Arc;

use foldhash::fast::FixedState;
use kv_core::{Batch, Reply};
use shard_core::{HELD_MAX, Order, ordered_groups, route_shared, shareable_groups};
use stdx::GroupId;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep, timeout};

use super::queues::{Outcome, Request, SHARED_BYTES_AIM, SHARED_KEYS_AIM, by_groups};
use crate::error::ExecuteError;
use crate::ids::SHARED_TRANSACTION;
use crate::replica::handle::check_size;
use crate::shards::router::Router;
use crate::transport::submission::Submission;

/// The most bytes of commands that wait. Further requests run by themselves.
const QUEUED_BYTES_MAX: usize = 64 << 20;

/// A group is responsive if its last shared transaction committed within this time. It is also the
/// longest wait for the previous transaction.
const RESPONSE_MAX: Duration = Duration::from_millis(20);

/// The interval of transactions on other groups. With distant nodes, several must be in flight.
const INTERVAL: Duration = Duration::from_millis(4);

/// The longest wait for the next requests of the clients that a transaction has answered. Without
/// it, they would split into two sets that take turns, and need twice the entries.
const WINDOW_MAX: Duration = Duration::from_millis(1);

/// A coordinator's answer to a forwarded batch that did not run, and must be routed by itself.
const NOT_SHARED: ExecuteError = ExecuteError::Overloaded;

impl Router {
    /// Runs a batch in a shared transaction. `None` if it did not run, and must be routed.
    pub(super) async fn execute_shared(&self, batch: &Batch, order: Order) -> Outcome {
        let groups = self.shared_groups(batch, order)?;
        let target = self.node().shards.queues.conflicts.lock().target(&groups, Instant::now());
        if let Some(target) = target {
            match Box::pin(self.forward_shared(batch, target)).await {
                Some(Err(NOT_SHARED)) => return None,
                outcome @ Some(Ok(_) | Err(ExecuteError::Unknown)) => return outcome,
                // It certainly did not run.
                Some(Err(_)) | None => {}
            }
        }
        self.share_here(batch, groups).await
    }

    /// Has a group's leader coordinate a batch. `None` if it was not sent.
    async fn forward_shared(&self, batch: &Batch, group: GroupId) -> Outcome {
        let node = self.node();
        let leader = node.leader_of(group).filter(|it| *it != node.id())?;
        // A peer closes the connection if it cannot decode a request.
        if check_size(batch).is_err() {
            return None;
        }
        let replaced = async {
            match self.groups().node.of_group(group) {
                Some(replica) => replica.give_up_on(leader, batch).await,
                None => core::future::pending().await,
            }
            // A former leader that works still replies, and a paused one's locks last this long.
            sleep(HELD_MAX).await;
        };
        let given_up = async {
            let _replaced_or_timed_out =
                timeout(node.shared().forward_timeout(batch), replaced).await;
        };
        Some(
            self.groups()
                .node
                .transport()
                .forward(leader, SHARED_TRANSACTION, batch, given_up)
                .await,
        )
    }

    /// Coordinates a peer's batch. It is never forwarded again.
    pub(crate) async fn share_forwarded(self, submission: Submission) {
        let Submission { batch, responder, .. } = submission;
        let in_flight = self.node().shards.queues.forwarded_in_flight.try_read();
        if in_flight.is_err() || self.node().shared().shutting_down.load(Ordering::Acquire) {
            return responder.answer(Err(ExecuteError::ShuttingDown));
        }
        // Strict order shares every batch that order per key does.
        let outcome = match self.shared_groups(&batch, Order::Strict) {
            Some(groups) => self.share_here(&batch, groups).await,
            None => None,
        };
        responder.answer(outcome.unwrap_or(Err(NOT_SHARED)));
    }

    /// A batch's groups, at least two, if it may share a transaction.
    fn shared_groups(&self, batch: &Batch, order: Order) -> Option<Vec<GroupId>> {
        let shards = &self.node().shards;
        if batch.bytes().len() > SHARED_BYTES_AIM {
            return None;
        }
        shards.known().and_then(|known| {
            let ordered =
                (order == Order::Strict).then(|| ordered_groups(batch, &known.configuration));
            ordered.flatten().or_else(|| shareable_groups(batch, &known.configuration))
        })
    }

    /// Queues a batch for this node's next transaction.
    async fn share_here(&self, batch: &Batch, groups: Vec<GroupId>) -> Outcome {
        let mut keys = Vec::new();
        for (command, _) in batch.each() {
            command.for_each_key(&mut |key| keys.push(FixedState::default().hash_one(key)));
        }
        if keys.len() > SHARED_KEYS_AIM {
            return None;
        }
        let (shards, since) = (&self.node().shards, Instant::now());
        let (caller, outcome) = oneshot::channel();
        let is_first = {
            let mut queue = shards.queues.transactions.lock();
            let bytes = queue.as_ref().map_or(0, |it| it.bytes) + batch.bytes().len();
            if bytes > QUEUED_BYTES_MAX {
                return None;
            }
            let is_first = queue.is_none();
            let queue = queue.get_or_insert_default();
            queue.requests.push(Request { batch: batch.clone(), groups, keys, since, caller });
            queue.bytes = bytes;
            let count = queue.requests.len();
            queue.window.take_if(|(expected, _)| count >= *expected);
            is_first
        };
        if is_first {
            let (router, has_queue) = (self.clone(), true);
            self.groups().node.transport().spawn(Drain { router, has_queue }.run());
        }
        // The node has stopped, perhaps with the transaction in flight.
        outcome.await.unwrap_or(Some(Err(ExecuteError::Unknown)))
    }
}

/// The task that turns the queue into transactions.
struct Drain {
    router: Router,
    /// False once it has removed the queue. A new one belongs to another task.
    has_queue: bool,
}

impl Drain {
    async fn run(mut self) {
        while let Some(requests) = self.take() {
            let (together, apart) = self.partition(requests);
            for requests in by_groups(apart) {
                let started = start(self.router.clone(), requests);
                self.router.groups().node.transport().spawn(async move {
                    if let Some(ended) = started.await {
                        ended.reply();
                    }
                });
            }
            if together.is_empty() {
                sleep(INTERVAL).await;
            } else if let Some(ended) = start(self.router.clone(), together).await {
                let window = self.open_window(ended.callers.len());
                ended.reply();
                let _closed_or_timed_out = timeout(WINDOW_MAX, window).await;
            }
        }
    }

    /// Takes the requests that can start, or removes the queue if it is empty.
    fn take(&mut self) -> Option<Vec<Request>> {
        let queues = &self.router.node().shards.queues;
        let mut queue = queues.transactions.lock();
        self.has_queue = queue.take_if(|it| it.requests.is_empty()).is_none();
        let mut busy = queues.busy.lock();
        let ready = queue.as_mut()?.take_ready(&busy, Instant::now());
        busy.extend(ready.iter().flat_map(|it| &it.keys));
        Some(ready)
    }

    /// The requests whose groups are all responsive, and the others.
    fn partition(&self, requests: Vec<Request>) -> (Vec<Request>, Vec<Request>) {
        let responsive = self.router.node().shards.queues.responsive.lock();
        requests.into_iter().partition(|it| it.groups.iter().all(|it| responsive.contains(it)))
    }

    /// Returns a channel that closes once this many more requests are queued.
    fn open_window(&self, count: usize) -> oneshot::Receiver<()> {
        let (sender, window) = oneshot::channel();
        if let Some(queue) = &mut *self.router.node().shards.queues.transactions.lock() {
            queue.window = Some((queue.requests.len() + count, sender));
        }
        window
    }
}

impl Drop for Drain {
    /// The task is cancelled when the node stops. Its callers must not wait forever.
    fn drop(&mut self) {
        let queue =
            self.router.node().shards.queues.transactions.lock().take_if(|_| self.has_queue);
        for request in queue.unwrap_or_default().requests {
            drop(request.caller.send(None));
        }
    }
}

/// A transaction whose callers wait for its outcome.
struct Ended {
    callers: Vec<oneshot::Sender<Outcome>>,
    outcome: Result<Option<Vec<Vec<Reply>>>, ExecuteError>,
}

impl Ended {
    fn reply(self) {
        let mut outcome = self.outcome.map(|it| it.unwrap_or_default().into_iter());
        for caller in self.callers {
            let replies = outcome.as_mut().map(Iterator::next).map_err(|it| *it);
            // The caller may have given up.
            drop(caller.send(replies.transpose()));
        }
    }
}

/// Runs a transaction, and notes whether its groups are responsive. After [`RESPONSE_MAX`], another
/// task completes it and replies.
async fn start(router: Router, requests: Vec<Request>) -> Option<Ended> {
    let (mut batches, mut callers, mut groups) = (Vec::new(), Vec::new(), BTreeSet::new());
    let mut keys = Vec::<u64>::new();
    for request in requests {
        keys.extend(request.keys);
        batches.push(request.batch);
        callers.push(request.caller);
        groups.extend(request.groups);
    }
    let (has_conflict, participants) = (Arc::new(AtomicBool::new(false)), groups.clone());
    let coordinator = Router { has_conflict: Some(Arc::clone(&has_conflict)), ..router.clone() };
    let mut transaction = Box::pin(async move {
        let outcome = route_shared(&coordinator, &batches).await;
        let queues = &coordinator.node().shards.queues;
        let has_conflict = has_conflict.load(Ordering::Relaxed);
        queues.conflicts.lock().record(&participants, callers.len(), has_conflict, Instant::now());
        let mut busy = queues.busy.lock();
        for key in &keys {
            busy.remove(key);
        }
        Ended { callers, outcome }
    });
    let ended = timeout(RESPONSE_MAX, &mut transaction).await.ok();
    if ended.is_none() {
        let rest = async move { transaction.await.reply() };
        router.groups().node.transport().spawn(rest);
    }
    let mut responsive = router.node().shards.queues.responsive.lock();
    match ended.as_ref().map(|it| &it.outcome) {
        Some(Ok(Some(_))) => responsive.extend(groups),
        _ => responsive.retain(|group| !groups.contains(group)),
    }
    ended
}
