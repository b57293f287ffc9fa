//! An engine's stream of effects: its subscribers, and the latest changes for readers that lag.

use core::fmt;
use core::sync::atomic::{AtomicU32, Ordering};
use std::path::PathBuf;
use std::sync::{Arc, OnceLock};

use kv_core::{Effects, EventFilter, HistoryGone, Piece, StoredBytes, UnresolvedPiece};
use parking_lot::{Mutex, RwLock};
use stdx::{ByteSize, LogIndex};

use crate::spill::{Block, EXTENT_BYTES, Spill};
use crate::yielder::Yielder;

/// Receives the effects of every applied entry, in log order. See [`crate::Engine::subscribe`].
pub type Subscriber = Box<dyn Fn(&Effects) + Send + Sync>;

/// The file is synced after this many blocks: about half a MiB.
const BLOCKS_PER_SYNC: usize = 8;

/// An unnamed temporary file for the old revisions of any number of histories.
#[derive(Debug)]
pub struct HistoryFile(Arc<Spill>);

impl HistoryFile {
    /// The file is created in this directory on first use.
    #[must_use]
    pub fn new(dir: PathBuf) -> Self {
        Self(Spill::new(dir, 0))
    }

    fn store(&self, bytes: &[u8]) -> Box<dyn StoredBytes> {
        let extents = bytes.chunks(EXTENT_BYTES).map(|it| self.0.store(it));
        Box::new(Extents(extents.collect()))
    }
}

#[derive(Debug)]
struct Extents(Box<[Block]>);

impl StoredBytes for Extents {
    fn load(&self) -> Option<Vec<u8>> {
        let extents: Result<Vec<_>, _> = self.0.iter().map(Block::bytes).collect();
        let lost = |error: &_| tracing::warn!("part of the watch history is lost: {error}");
        Some(extents.inspect_err(lost).ok()?.concat())
    }
}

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

    /// Compresses the revisions before `end`, and moves them to a file if there is one. For a
    /// background thread: 64 MiB take about 0.1 s, plus the time to write them.
    pub fn compress(&self, end: LogIndex, file: Option<&HistoryFile>) {
        let mut yielder = Yielder::default();
        for count in 1_usize.. {
            let Some(block) = self.revisions.lock().plain_block(end) else {
                return;
            };
            let block = block.compress(|bytes| match file {
                Some(file) => file.store(bytes),
                None => Box::new(bytes.to_vec()),
            });
            self.revisions.lock().replace(block);
            if let Some(file) = file.filter(|_| count % BLOCKS_PER_SYNC == 0) {
                file.0.flush();
            }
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
    /// When some of the revisions are no longer retained, or cannot be read back.
    pub fn since(&self, from: LogIndex, bytes_max: usize) -> Result<Piece, HistoryGone> {
        self.unresolved_since(from, bytes_max)?.resolve()
    }

    /// The part of [`Self::since`] that does no I/O.
    ///
    /// # Errors
    ///
    /// When some of the revisions are no longer retained.
    pub fn unresolved_since(
        &self,
        from: LogIndex,
        bytes_max: usize,
    ) -> Result<UnresolvedPiece, HistoryGone> {
        self.revisions.lock().unresolved_since(from, bytes_max)
    }

    /// See [`kv_core::History::across_flushes_since`].
    ///
    /// # Errors
    ///
    /// When some of the revisions are no longer retained.
    pub fn across_flushes_since(
        &self,
        from: LogIndex,
        bytes_max: usize,
    ) -> Result<UnresolvedPiece, HistoryGone> {
        self.revisions.lock().across_flushes_since(from, bytes_max)
    }
}

impl fmt::Debug for History {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("History").field("revisions", &self.revisions).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;

    #[test]
    fn revisions_of_any_size_come_back_from_the_file() {
        let (dir, mut prng) = (tempfile::tempdir().unwrap(), stdx::Prng::from_seed(1));
        let file = HistoryFile::new(dir.path().to_owned());
        let history = History::new(ByteSize::mib(8), LogIndex::ZERO);
        for (index, len) in (1..).zip([10, 70_000, 3 * EXTENT_BYTES, 500, 66_000, 10]) {
            let changes = (0..len).map(|_| prng.below(256).to_le_bytes()[0]);
            let (index, changes) = (LogIndex::new(index), changes.collect::<Bytes>());
            history.revisions.lock().note(index, changes, (false, false));
        }
        let all = |from| history.since(LogIndex::new(from), usize::MAX).unwrap();
        let expected: Vec<_> = (1..8).map(all).collect();
        history.compress(history.next(), Some(&file));
        assert!(file.0.is_used());
        assert!((1..8).map(all).eq(expected));
    }
}
