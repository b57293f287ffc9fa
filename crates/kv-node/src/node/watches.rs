//! Who watches which keys at this node, and what they are still to be told.
//!
//! The engine keeps the latest changes in its history. A watch that is behind reads them there. One
//! that has caught up has a queue, into which a single task puts what concerns it: it looks at every
//! change once, however many watches there are, and finds them by the prefixes of the key. A queue that
//! is full is given up, and its watch reads the history again; so nobody who is slow costs others time
//! or memory.

pub(crate) mod watch;

use core::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use core::time::Duration;
use std::collections::{BTreeMap, HashMap, VecDeque};
use std::sync::Arc;

use bytes::Bytes;
use engine::History;
use kv_core::{Change, HistoryGone, Revision};
use parking_lot::Mutex;
use stdx::LogIndex;
use tokio::sync::Notify;

pub use watch::{Watch, is_watched};

/// Watches of one node.
const WATCHES_MAX: usize = 10_000;

/// What is read of the history at once.
const PIECE_BYTES: usize = 1 << 20;

/// What waits in a queue, in revisions and in bytes.
const QUEUE_MAX: usize = 1_024;
const QUEUE_BYTES_MAX: usize = 1 << 20;

/// From one round of news to the next: queues that fill up together are sent together, which costs
/// a busy node with many watches much less.
const ROUND: Duration = Duration::from_millis(3);

/// After so long without a change a watch is told how far it is.
const PROGRESS_PERIOD: Duration = Duration::from_secs(5);

/// All watches of a node.
#[derive(Debug, Default)]
pub(crate) struct Watches {
    /// How many there are: without any, writes wake nobody.
    count: AtomicUsize,
    /// The group is elsewhere: nothing more is told here.
    is_over: AtomicBool,
    /// There is something to tell.
    news: Notify,
    /// All queues have what concerns them through this revision.
    through: AtomicU64,
    interests: Mutex<Interests>,
}

#[derive(Debug, Default)]
struct Interests {
    /// The first revision that was not looked at.
    next: LogIndex,
    by_prefix: HashMap<Bytes, Vec<Arc<Queue>>>,
    /// How many of these prefixes have each length.
    lengths: BTreeMap<usize, usize>,
}

#[derive(Debug, Default)]
struct Queue {
    waiting: Mutex<Waiting>,
    ready: Notify,
}

#[derive(Debug, Default)]
struct Waiting {
    revisions: VecDeque<Revision>,
    bytes: usize,
    /// Something did not fit in.
    overrun: bool,
}

/// Why a watch can't go on, or not begin.
#[derive(Clone, Copy, Debug, Eq, PartialEq, thiserror::Error)]
pub enum WatchError {
    /// The changes are no longer kept.
    #[error("{0}: list the keys, and watch from there")]
    Gone(#[from] HistoryGone),
    /// The node is at its limit of watches.
    #[error("this node has {WATCHES_MAX} watches already")]
    TooMany,
    /// The group has left this node.
    #[error("other nodes have the keys now")]
    Left,
}

impl Watches {
    /// Entries were applied.
    pub(crate) fn wake(&self) {
        if self.count.load(Ordering::SeqCst) > 0 {
            self.news.notify_one();
        }
    }

    /// Ends all watches.
    pub(crate) fn end(&self) {
        self.is_over.store(true, Ordering::SeqCst);
        self.interests
            .lock()
            .all()
            .for_each(|queue| queue.give_up());
    }

    pub(crate) fn count(&self) -> usize {
        self.count.load(Ordering::Relaxed)
    }

    /// Tells the queues what they haven't been told; whether there may be more.
    fn tell(&self, history: &History) -> bool {
        let mut interests = self.interests.lock();
        if interests.by_prefix.is_empty() {
            return false;
        }
        let piece = match history.since(interests.next, PIECE_BYTES) {
            Ok(piece) => piece,
            Err(gone) => {
                // Each watch finds out by itself what that means to it.
                interests.all().for_each(|queue| queue.give_up());
                interests.next = gone.first;
                return true;
            }
        };
        for revision in &piece.revisions {
            interests.tell(revision);
        }
        interests.next = interests.next.max(piece.through.next());
        self.through.store(piece.through.get(), Ordering::Release);
        !piece.revisions.is_empty()
    }

    /// A queue for a watch that has seen everything before `next`, unless others were told more.
    fn join(&self, prefix: &Bytes, next: LogIndex, history: &History) -> Option<Arc<Queue>> {
        let mut interests = self.interests.lock();
        if interests.by_prefix.is_empty() {
            interests.next = next.min(history.next());
            self.through
                .store(interests.next.get().saturating_sub(1), Ordering::Release);
        }
        if interests.next > next {
            return None;
        }
        let queue = Arc::<Queue>::default();
        let queues = interests.by_prefix.entry(prefix.clone()).or_default();
        queues.push(Arc::clone(&queue));
        if queues.len() == 1 {
            *interests.lengths.entry(prefix.len()).or_default() += 1;
        }
        // Entries may have been applied since the last look at the history.
        self.news.notify_one();
        Some(queue)
    }

    fn leave(&self, prefix: &Bytes, queue: &Arc<Queue>) {
        let mut interests = self.interests.lock();
        let interests = &mut *interests;
        let Some(queues) = interests.by_prefix.get_mut(prefix) else {
            return;
        };
        queues.retain(|other| !Arc::ptr_eq(other, queue));
        if queues.is_empty() {
            interests.by_prefix.remove(prefix);
            if let Some(count) = interests.lengths.get_mut(&prefix.len()) {
                *count -= 1;
                if *count == 0 {
                    interests.lengths.remove(&prefix.len());
                }
            }
        }
    }
}

impl Interests {
    fn all(&self) -> impl Iterator<Item = &Arc<Queue>> {
        self.by_prefix.values().flatten()
    }

    fn tell(&self, revision: &Revision) {
        for change in Change::all(&revision.changes) {
            let Some(key) = change.key() else {
                self.all().for_each(|queue| queue.offer(revision));
                continue;
            };
            for &length in self.lengths.range(..=key.len()).map(|(length, _)| length) {
                let queues = self.by_prefix.get(&key[..length]);
                queues
                    .into_iter()
                    .flatten()
                    .for_each(|queue| queue.offer(revision));
            }
        }
    }
}

impl Queue {
    /// Adds a revision, if it isn't there yet.
    fn offer(&self, revision: &Revision) {
        let mut waiting = self.waiting.lock();
        let last = waiting.revisions.back().map(|last| last.index);
        if waiting.overrun || last == Some(revision.index) {
            return;
        }
        if waiting.revisions.len() >= QUEUE_MAX || waiting.bytes > QUEUE_BYTES_MAX {
            drop(waiting);
            self.give_up();
            return;
        }
        waiting.bytes += revision.changes.len();
        waiting.revisions.push_back(revision.clone());
        drop(waiting);
        self.ready.notify_one();
    }

    fn give_up(&self) {
        *self.waiting.lock() = Waiting {
            overrun: true,
            ..Waiting::default()
        };
        self.ready.notify_one();
    }
}
