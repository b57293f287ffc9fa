//! Watches: the changes of a key prefix in one group, revision by revision.
//!
//! A watch that lags reads the engine's history. One that has caught up registers a push queue
//! with the group's waiters, and returns to the history if that queue overflows.

use core::sync::atomic::Ordering;
use core::time::Duration;
use std::sync::Arc;

use bytes::Bytes;
use kv_core::{Change, HistoryGone, Piece, Recording, Revision, UnresolvedPiece};
use stdx::LogIndex;
use tokio::sync::Semaphore;
use tokio::time::{sleep, timeout};

use crate::replica::blocking_permits::run_blocking;
use crate::replica::handle::ReplicaHandle;
use crate::replica::push::{Push, PushLimits, PushQueue};
use crate::replica::waiters::{CHUNK_BYTES, Registration};

/// The most watches of one replica.
const WATCHES_MAX: usize = 10_000;

/// A watch reports its progress after this long without a change.
pub(crate) const PROGRESS_PERIOD: Duration = Duration::from_secs(5);

/// A reset is in the history a moment before the waiters record it. A watch checks for that record
/// at this interval, and at most this often.
const RESET_POLL: Duration = Duration::from_millis(1);
const RESET_POLLS_MAX: usize = 1_000;

/// What a watch is for.
#[derive(Clone, Debug)]
pub(crate) enum Subject {
    /// The keys that start with a prefix, and their values.
    Prefix(Bytes),
    /// All keys and keyspace events. Values may be missing.
    Keys,
}

impl Subject {
    pub(crate) fn prefix(&self) -> Bytes {
        match self {
            Self::Prefix(prefix) => prefix.clone(),
            Self::Keys => Bytes::new(),
        }
    }
}

/// The changes of the keys that start with a prefix.
#[derive(Debug)]
pub struct Watch {
    handle: ReplicaHandle,
    subject: Subject,
    /// The first revision that has not been returned.
    next: LogIndex,
    /// `None` while the watch lags.
    registration: Option<Registration>,
}

/// Why a watch cannot start or continue.
#[derive(Clone, Copy, Debug, Eq, PartialEq, thiserror::Error)]
pub enum WatchError {
    /// The requested revisions are no longer retained.
    #[error(
        "{0}, or ended by a flush, a snapshot, a restore or a recovery: list the keys, and watch \
         from there"
    )]
    Gone(#[from] HistoryGone),
    /// The replica has reached its limit of watches.
    #[error("this node has {WATCHES_MAX} watches already")]
    TooMany,
    /// The group has left this node.
    #[error("the keys have moved to other nodes")]
    Left,
}

impl Watch {
    /// Watches from revision `next` on, which may be in the future.
    pub(crate) fn new(
        handle: ReplicaHandle,
        subject: Subject,
        next: LogIndex,
    ) -> Result<Self, WatchError> {
        let count = &handle.replica.waiters.watches;
        if count.fetch_add(1, Ordering::SeqCst) >= WATCHES_MAX {
            count.fetch_sub(1, Ordering::SeqCst);
            return Err(WatchError::TooMany);
        }
        Ok(Self { handle, subject, next, registration: None })
    }

    /// The first revision that has not been returned.
    pub const fn place(&self) -> LogIndex {
        self.next
    }

    /// Waits for the next revisions. They may also contain changes of other keys, perhaps without
    /// their values. After an idle period it returns a progress notification: no changes, only the
    /// revision through which nothing has changed.
    ///
    /// # Errors
    ///
    /// When the changes are no longer retained, or the group has left this node.
    pub async fn next(&mut self) -> Result<Piece, WatchError> {
        loop {
            if self.handle.replica.waiters.is_closed() {
                return Err(WatchError::Left);
            }
            let found = if let Some(registration) = &self.registration {
                let found = self.wait(&registration.queue).await;
                if found.is_none() {
                    self.registration = None;
                }
                found
            } else {
                match self.catch_up().await {
                    Err(WatchError::Gone(gone)) => Some(self.pass_reset(gone).await?),
                    found => found?,
                }
            };
            if let Some(piece) = found {
                self.next = self.next.max(piece.through.next());
                return Ok(piece);
            }
        }
    }

    /// Reports a reset as a flush, if it hides no change or event. That is enough for the node's own
    /// feed, whereas a client's watch would take it for the removal of all keys.
    async fn pass_reset(&self, gone: HistoryGone) -> Result<Piece, HistoryGone> {
        if matches!(self.subject, Subject::Prefix(_)) {
            return Err(gone);
        }
        let resets = &self.handle.replica.waiters.resets;
        let verdict = || resets.lock().is_only_reset(self.next, gone.first);
        for _ in (0..RESET_POLLS_MAX).take_while(|_| verdict().is_none()) {
            sleep(RESET_POLL).await;
        }
        if verdict() != Some(true) {
            return Err(gone);
        }
        let (index, mut flush) = (gone.first.previous(), Recording::default());
        flush.push(Change::Cleared);
        Ok(Piece { revisions: vec![Revision { index, changes: flush.take() }], through: index })
    }

    /// Reads the history, and registers at its end.
    async fn catch_up(&mut self) -> Result<Option<Piece>, WatchError> {
        let replica = &self.handle.replica;
        let history = replica.engine.history();
        let (prefix, subject) = (self.subject.prefix(), self.subject.clone());
        let mut piece = self.handle.read_history(self.next, CHUNK_BYTES, subject).await?;
        if piece.revisions.is_empty() {
            self.next = self.next.max(piece.through.next());
            let (from, queue) = ((&prefix, self.next), PushQueue::new(PushLimits::CALL));
            self.registration = replica.waiters.on_changes(from, history, queue);
            return Ok(None);
        }
        piece.revisions.retain(|revision| concerns(revision, &prefix));
        if piece.revisions.is_empty() {
            self.next = piece.through.next();
            return Ok(None);
        }
        Ok(Some(piece))
    }

    /// The queued revisions; `None` after an overflow.
    async fn wait(&self, queue: &PushQueue) -> Option<Piece> {
        let mut is_quiet = false;
        loop {
            // In this order: everything through `delivered` is in the queue already.
            let delivered = self.handle.replica.waiters.delivered();
            let pushes = queue.take().ok()?.into_iter();
            let revisions = pushes.filter_map(|push| match push {
                Push::Revision(revision) if revision.index >= self.next => Some(revision),
                _ => None,
            });
            let revisions: Vec<_> = revisions.collect();
            if let Some(last) = revisions.last() {
                let through = last.index;
                return Some(Piece { revisions, through });
            }
            if is_quiet {
                let through = delivered.max(LogIndex::new(self.next.get().saturating_sub(1)));
                return Some(Piece { revisions, through });
            }
            is_quiet = timeout(PROGRESS_PERIOD, queue.ready()).await.is_err();
        }
    }
}

impl Drop for Watch {
    fn drop(&mut self) {
        let waiters = &self.handle.replica.waiters;
        waiters.watches.fetch_sub(1, Ordering::SeqCst);
    }
}

impl ReplicaHandle {
    /// [`engine::History::since`] without blocking the runtime.
    pub(crate) async fn read_history(
        &self,
        from: LogIndex,
        bytes_max: usize,
        subject: Subject,
    ) -> Result<Piece, HistoryGone> {
        let history = self.replica.engine.history();
        let piece = match subject {
            Subject::Prefix(_) => history.unresolved_since(from, bytes_max)?,
            Subject::Keys => history.across_flushes_since(from, bytes_max)?,
        };
        resolve(piece, subject, &self.replica.blocking_permits.history_reads).await
    }
}

/// Whether a change affects a key that starts with `prefix`.
#[must_use]
pub fn is_watched(change: &Change<'_>, prefix: &[u8]) -> bool {
    change.key().is_none_or(|key| key.starts_with(prefix))
}

/// A watch of all keys also gets the revisions that have only keyspace events.
fn concerns(revision: &Revision, prefix: &[u8]) -> bool {
    prefix.is_empty() || Change::all(&revision.changes).any(|change| is_watched(&change, prefix))
}

/// Delivers a replica's key changes to its watches, for as long as the node runs.
pub(crate) async fn tell_watches(handle: ReplicaHandle) {
    let (waiters, engine) = (&handle.replica.waiters, &handle.replica.engine);
    waiters.deliver_changes(engine.history()).await;
}

/// Resolves a piece, on a blocking thread if it may be in the history file or values must be built.
async fn resolve(
    piece: UnresolvedPiece,
    subject: Subject,
    threads: &Arc<Semaphore>,
) -> Result<Piece, HistoryGone> {
    let prefix = match subject {
        Subject::Prefix(prefix) if piece.lacks_values() => Some(prefix),
        _ if piece.is_stored() => None,
        _ => return piece.resolve_under(None),
    };
    run_blocking(threads, move || piece.resolve_under(prefix.as_deref())).await
}

#[cfg(test)]
mod tests {
    use std::thread::{self, ThreadId};

    use kv_core::{History, StoredBytes};
    use stdx::ByteSize;

    use super::*;

    /// Bytes that must not be loaded on one thread.
    #[derive(Debug)]
    struct Slow(Vec<u8>, ThreadId);

    impl StoredBytes for Slow {
        fn load(&self) -> Option<Vec<u8>> {
            assert_ne!(thread::current().id(), self.1);
            Some(self.0.clone())
        }
    }

    #[tokio::test]
    async fn only_stored_revisions_are_read_on_another_thread() {
        let mut history = History::new(ByteSize::mib(1), LogIndex::ZERO);
        let [old, new] = [1, 2].map(LogIndex::new);
        for index in [old, new] {
            history.note(index, vec![7; 100_000].into(), (false, false));
        }
        let expected = [old, new].map(|from| history.since(from, usize::MAX));
        let block = history.plain_block(new).unwrap();
        let runtime = thread::current().id();
        history.replace(block.compress(|bytes| Box::new(Slow(bytes.to_vec(), runtime))));

        let piece = |from| history.unresolved_since(from, usize::MAX).unwrap();
        let threads = Arc::new(Semaphore::new(1));
        assert_eq!(resolve(piece(old), Subject::Keys, &threads).await, expected[0]);
        threads.close();
        assert_eq!(resolve(piece(new), Subject::Keys, &threads).await, expected[1]);
    }
}
