//! An engine's stream of effects: its subscribers, and the latest changes for readers that lag.

use core::fmt;
use core::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, OnceLock};

use kv_core::{Effects, EventFilter, HistoryGone, Piece};
use parking_lot::{Mutex, RwLock};
use stdx::{ByteSize, LogIndex};

use crate::yielder::Yielder;

/// Receives the effects of every applied entry, in log order. See [`crate::Engine::subscribe`].
pub type Subscriber = Box<dyn Fn(&Effects) + Send + Sync>;

/// The latest revisions, up to a number of bytes.
pub struct History {
    revisions: Mutex<kv_core::History>,
    subscribers: RwLock<Vec<Subscriber>>,
    event_bits: OnceLock<Arc<AtomicU32>>,
}

impl History {
    /// Starts after the last applied entry.
    pub(crate) fn new(bytes_max: ByteSize, applied: LogIndex) -> Self {
        Self {
            revisions: Mutex::new(kv_core::History::new(bytes_max, applied)),
            subscribers: RwLock::default(),
            event_bits: OnceLock::new(),
        }
    }

    /// Records the keyspace events that pass the [`EventFilter`] with these bits, which are read
    /// once per entry. Only the first call counts.
    pub fn select_events(&self, bits: Arc<AtomicU32>) {
        self.event_bits.get_or_init(|| bits);
    }

    pub(crate) fn event_filter(&self) -> EventFilter {
        let bits = self.event_bits.get();
        EventFilter::from_bits(bits.map_or(0, |bits| bits.load(Ordering::Relaxed)))
    }

    pub(crate) fn subscribe(&self, subscriber: Subscriber) {
        self.subscribers.write().push(subscriber);
    }

    /// Retains the effects of an entry, then passes them to the subscribers.
    pub(crate) fn publish(&self, effects: &Effects) {
        self.revisions.lock().record(effects);
        let subscribers = self.subscribers.read();
        subscribers.iter().for_each(|notify| notify(effects));
    }

    /// See [`kv_core::History::limit`].
    pub(crate) fn limit(&self, bytes_max: ByteSize) {
        self.revisions.lock().limit(bytes_max);
    }

    /// Compresses the revisions before `end`. For a background thread: 64 MiB take about 0.1 s.
    pub fn compress(&self, end: LogIndex) {
        let mut yielder = Yielder::default();
        loop {
            let Some(block) = self.revisions.lock().plain_block(end) else {
                return;
            };
            let block = block.compress();
            self.revisions.lock().replace(block);
            yielder.yield_if_due();
        }
    }

    /// The size of the retained changes before compression.
    pub(crate) fn bytes(&self) -> u64 {
        self.revisions.lock().bytes()
    }

    /// The revision of the next entry.
    #[must_use]
    pub fn next(&self) -> LogIndex {
        self.revisions.lock().next()
    }

    /// See [`kv_core::History::since`].
    ///
    /// # Errors
    ///
    /// When some of the revisions are no longer retained.
    pub fn since(&self, from: LogIndex, bytes_max: usize) -> Result<Piece, HistoryGone> {
        let piece = self.revisions.lock().unresolved_since(from, bytes_max)?;
        Ok(piece.resolve())
    }
}

impl fmt::Debug for History {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("History")
            .field("revisions", &self.revisions)
            .finish_non_exhaustive()
    }
}
