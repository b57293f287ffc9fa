//! A region's actors, and the interfaces to their environment.
//!
//! They are independent of the runtime and of the implementations of [`Journal`] and [`Net`], so
//! the server and the simulator run the same code.

mod batch;
mod hub;
mod query;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64};

use bytes::Bytes;
use geo_core::Lane;

pub use batch::{Answer, Answers, Batch, Collection, Event, Operation, Refusal};
pub use hub::{Health, Hub, HubMessage, Snapshot};
pub(crate) use query::Mode;
pub(crate) use query::WISH_AGAIN;
pub use query::{Query, QueryMessage, Transaction, Unsent};

/// What the query actors share with the rest of the process.
#[derive(Clone, Debug, Default)]
pub(crate) struct Gauges {
    /// The number of expired keys that were reclaimed.
    pub(crate) expired: Arc<AtomicU64>,
    pub(crate) is_out_of_memory: Arc<AtomicBool>,
}

/// The callback for a record that has become durable, or has failed.
pub type Receipt = Box<dyn FnOnce(Result<(), Arc<str>>) + Send>;

/// The records of one actor. Each depends on those before it, so none may follow a gap, although a
/// small record still fits on a disk that was too full for a large one.
#[derive(Clone, Debug, Default)]
pub struct Sequence {
    pub(crate) failure: Arc<std::sync::OnceLock<Arc<str>>>,
}

/// A region's write-ahead log and checkpoints.
pub trait Journal: Send + Sync + 'static {
    /// Appends a record without blocking. Callbacks run in order, on any thread.
    ///
    /// # Errors
    ///
    /// Returns the callback if the log's queue is full.
    fn append(&self, record: Bytes, receipt: Receipt) -> Result<(), Receipt>;

    /// As [`Self::append`], but the record fails if an earlier one of `sequence` has failed.
    ///
    /// # Errors
    ///
    /// As [`Self::append`].
    fn append_in(
        &self,
        _sequence: &Sequence,
        record: Bytes,
        receipt: Receipt,
    ) -> Result<(), Receipt> {
        self.append(record, receipt)
    }

    /// Whether the disk has not answered for seconds. Writes that are stamped may then stay
    /// invisible to replication for any time.
    fn is_stalled(&self) -> bool {
        false
    }

    /// Whether a checkpoint is due, so that the log can be compacted.
    fn wants_checkpoint(&self) -> bool;

    /// The position up to which records are durable and their callbacks have run.
    fn position(&self) -> u64;

    /// Begins a checkpoint that will cover every record up to this position.
    fn begin_checkpoint(&self, position: u64);

    /// Adds a record to the checkpoint. Returns false if its queue is full: retry later.
    fn add_to_checkpoint(&self, record: &Bytes) -> bool;

    /// Completes the checkpoint, and compacts the log.
    fn end_checkpoint(&self);
}

/// The transport to other regions.
pub trait Net: Send + Sync + 'static {
    /// Sends a packet. It may get lost.
    fn send(&self, address: &str, lane: Lane, packet: Bytes);

    /// Saves a malformed packet for inspection.
    fn set_aside(&self, packet: &Bytes, why: &str);
}

/// The wall clock, in milliseconds since 1970.
pub type Wall = Arc<dyn Fn() -> u64 + Send + Sync>;
