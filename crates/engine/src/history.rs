//! The latest changes of an engine, for all threads.

use bytes::Bytes;
use kv_core::{HistoryGone, Piece};
use parking_lot::Mutex;
use stdx::{ByteSize, LogIndex};

/// The latest revisions, up to a number of bytes.
#[derive(Debug)]
pub struct History(Mutex<kv_core::History>);

impl History {
    /// Begins behind the last applied entry.
    pub(crate) fn new(bytes_max: ByteSize, applied: LogIndex) -> Self {
        Self(Mutex::new(kv_core::History::new(bytes_max, applied)))
    }

    /// See [`kv_core::History::note`].
    pub(crate) fn note(&self, index: LogIndex, changes: Bytes, restoring: (bool, bool)) {
        self.0.lock().note(index, changes, restoring);
    }

    /// See [`kv_core::History::begin_again`].
    pub(crate) fn begin_again(&self, applied: LogIndex) {
        self.0.lock().begin_again(applied);
    }

    /// See [`kv_core::History::limit`].
    pub(crate) fn limit(&self, bytes_max: ByteSize) {
        self.0.lock().limit(bytes_max);
    }

    /// How much is kept.
    pub(crate) fn bytes(&self) -> u64 {
        self.0.lock().bytes()
    }

    /// The revision that the next entry will have.
    #[must_use]
    pub fn next(&self) -> LogIndex {
        self.0.lock().next()
    }

    /// See [`kv_core::History::since`].
    ///
    /// # Errors
    ///
    /// When some of them are no longer kept.
    pub fn since(&self, from: LogIndex, bytes_max: usize) -> Result<Piece, HistoryGone> {
        self.0.lock().since(from, bytes_max)
    }
}
