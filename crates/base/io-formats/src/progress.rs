//! Task progress and cancellation, shared between threads through atomics.

use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

use crate::limits;

/// The progress counters of one task attempt, shared by reference or in an [`Arc`].
#[derive(Debug, Default)]
pub struct Progress {
    /// Records read.
    pub input_records: AtomicU64,
    /// Bytes read.
    pub input_bytes: AtomicU64,
    /// Bytes to read, as far as is known.
    pub total_bytes: AtomicU64,
    /// Records emitted or written.
    pub output_records: AtomicU64,
    /// Bytes written.
    pub output_bytes: AtomicU64,
    /// Bytes uploaded to an object store.
    pub uploaded_bytes: AtomicU64,
    /// Runs written because memory was full.
    pub spills: AtomicU64,
    /// The index of the split being read, among the task's splits.
    pub split: AtomicUsize,
    status: Mutex<String>,
}

/// The values of a [`Progress`] at one moment.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct ProgressSnapshot {
    /// Records read so far.
    pub input_records: u64,
    /// Bytes read so far, of `total_bytes`.
    pub input_bytes: u64,
    /// The expected total of bytes to read; 0 if unknown.
    pub total_bytes: u64,
    /// Records emitted (map) or written (reduce) so far.
    pub output_records: u64,
    /// Bytes written so far.
    pub output_bytes: u64,
    /// Bytes uploaded to an object store so far.
    pub uploaded_bytes: u64,
    /// Runs written because memory was full.
    pub spills: u64,
    /// A streaming program's latest status text (`reporter:status:`).
    pub status: String,
}

impl Progress {
    /// Creates zeroed counters.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// The current values.
    #[must_use]
    pub fn snapshot(&self) -> ProgressSnapshot {
        ProgressSnapshot {
            input_records: self.input_records.load(Ordering::Relaxed),
            input_bytes: self.input_bytes.load(Ordering::Relaxed),
            total_bytes: self.total_bytes.load(Ordering::Relaxed),
            output_records: self.output_records.load(Ordering::Relaxed),
            output_bytes: self.output_bytes.load(Ordering::Relaxed),
            uploaded_bytes: self.uploaded_bytes.load(Ordering::Relaxed),
            spills: self.spills.load(Ordering::Relaxed),
            status: self.status.lock().unwrap_or_else(PoisonError::into_inner).clone(),
        }
    }

    /// The zero-based index of the split that a map task is reading, or read last.
    #[must_use]
    pub fn split(&self) -> usize {
        self.split.load(Ordering::Relaxed)
    }

    /// Adds to one of the counters.
    #[inline]
    pub fn add(counter: &AtomicU64, amount: u64) {
        counter.fetch_add(amount, Ordering::Relaxed);
    }

    /// Replaces the status line, truncated to [`limits::NAME_BYTES_MAX`].
    pub fn set_status(&self, text: &str) {
        let end = text.floor_char_boundary(limits::NAME_BYTES_MAX);
        let mut status = self.status.lock().unwrap_or_else(PoisonError::into_inner);
        text[..end].clone_into(&mut status);
    }
}

/// [`Cancel::cancel`] was called.
#[derive(Clone, Copy, Debug, Eq, PartialEq, thiserror::Error)]
#[error("cancelled")]
pub struct Cancelled;

/// A cancellation token. A task checks it at every block of input and output.
#[derive(Clone, Debug, Default)]
pub struct Cancel {
    flag: Arc<AtomicBool>,
}

impl Cancel {
    /// Creates a token that is not cancelled.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Stops every task that holds a clone.
    pub fn cancel(&self) {
        self.flag.store(true, Ordering::Relaxed);
    }

    /// Whether the task was cancelled.
    #[must_use]
    #[inline]
    pub fn is_cancelled(&self) -> bool {
        self.flag.load(Ordering::Relaxed)
    }

    /// Lets a task return early with `?`.
    ///
    /// # Errors
    ///
    /// If the task was cancelled.
    #[inline]
    pub fn check(&self) -> Result<(), Cancelled> {
        if self.is_cancelled() {
            return Err(Cancelled);
        }
        Ok(())
    }
}
