//! One client's watch, and the task that feeds all watches of a group.

use core::sync::atomic::Ordering;
use std::sync::Arc;

use bytes::Bytes;
use kv_core::{Change, Piece, Revision};
use stdx::LogIndex;
use tokio::time::{MissedTickBehavior, interval, timeout};

use crate::node::handle::ReplicaHandle;
use crate::node::watches::{PIECE_BYTES, PROGRESS_PERIOD, Queue, ROUND, WATCHES_MAX, WatchError};

/// The changes of keys that begin with a prefix, revision after revision.
#[derive(Debug)]
pub struct Watch {
    handle: ReplicaHandle,
    prefix: Bytes,
    /// The next revision to tell.
    next: LogIndex,
    /// `None` while it is behind.
    queue: Option<Arc<Queue>>,
}

impl Watch {
    /// Watches from revision `next` on, which may be yet to come.
    pub(crate) fn new(
        handle: ReplicaHandle,
        prefix: Bytes,
        next: LogIndex,
    ) -> Result<Self, WatchError> {
        let count = &handle.replica.watches.count;
        if count.fetch_add(1, Ordering::SeqCst) >= WATCHES_MAX {
            count.fetch_sub(1, Ordering::SeqCst);
            return Err(WatchError::TooMany);
        }
        Ok(Self {
            handle,
            prefix,
            next,
            queue: None,
        })
    }

    /// The next revision that it tells.
    pub const fn place(&self) -> LogIndex {
        self.next
    }

    /// The next revisions, which may have changes of other keys, too. None after a while without
    /// any: then nothing has happened through that revision.
    ///
    /// # Errors
    ///
    /// When the changes are no longer kept, or the group has left this node.
    pub async fn next(&mut self) -> Result<Piece, WatchError> {
        loop {
            if self.handle.replica.watches.is_over.load(Ordering::SeqCst) {
                return Err(WatchError::Left);
            }
            let found = if let Some(queue) = &self.queue {
                let found = self.wait(queue).await;
                if found.is_none() {
                    self.leave();
                }
                found
            } else {
                self.catch_up()?
            };
            let Some(piece) = found else {
                continue;
            };
            self.next = self.next.max(piece.through.next());
            return Ok(piece);
        }
    }

    /// Reads the history; at its end, queues up for what comes.
    fn catch_up(&mut self) -> Result<Option<Piece>, WatchError> {
        let replica = &self.handle.replica;
        let history = replica.engine.history();
        let mut piece = history.since(self.next, PIECE_BYTES)?;
        if piece.revisions.is_empty() {
            self.next = self.next.max(piece.through.next());
            self.queue = replica.watches.join(&self.prefix, self.next, history);
            return Ok(None);
        }
        piece
            .revisions
            .retain(|revision| concerns(revision, &self.prefix));
        if piece.revisions.is_empty() {
            self.next = piece.through.next();
            return Ok(None);
        }
        Ok(Some(piece))
    }

    /// What is in the queue; `None` if that isn't everything.
    async fn wait(&self, queue: &Queue) -> Option<Piece> {
        let watches = &self.handle.replica.watches;
        let mut is_quiet = false;
        loop {
            // In this order: what is told through here is in the queue already.
            let told = LogIndex::new(watches.through.load(Ordering::Acquire));
            let waiting = core::mem::take(&mut *queue.waiting.lock());
            if waiting.overrun {
                return None;
            }
            let mut revisions = Vec::from(waiting.revisions);
            revisions.retain(|revision| revision.index >= self.next);
            if let Some(last) = revisions.last() {
                let through = last.index;
                return Some(Piece { revisions, through });
            }
            if is_quiet {
                let through = told.max(LogIndex::new(self.next.get().saturating_sub(1)));
                return Some(Piece { revisions, through });
            }
            let more = timeout(PROGRESS_PERIOD, queue.ready.notified());
            is_quiet = more.await.is_err();
        }
    }

    fn leave(&mut self) {
        if let Some(queue) = self.queue.take() {
            self.handle.replica.watches.leave(&self.prefix, &queue);
        }
    }
}

impl Drop for Watch {
    fn drop(&mut self) {
        self.leave();
        self.handle
            .replica
            .watches
            .count
            .fetch_sub(1, Ordering::SeqCst);
    }
}

/// Whether a change is of a key that begins with `prefix`.
#[must_use]
pub fn is_watched(change: &Change<'_>, prefix: &[u8]) -> bool {
    change.key().is_none_or(|key| key.starts_with(prefix))
}

fn concerns(revision: &Revision, prefix: &[u8]) -> bool {
    Change::all(&revision.changes).any(|change| is_watched(&change, prefix))
}

/// Tells watches what happens, for as long as the node runs.
pub(crate) async fn tell_watches(handle: ReplicaHandle) {
    let replica = &handle.replica;
    let mut rounds = interval(ROUND);
    // After a quiet time the next news are told at once.
    rounds.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        replica.watches.news.notified().await;
        rounds.tick().await;
        while replica.watches.tell(replica.engine.history()) {
            tokio::task::yield_now().await;
        }
    }
}
