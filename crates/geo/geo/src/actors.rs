//! A region's actors, and the interfaces to their environment.
//!
//! They are independent of the runtime and of the implementations of [`Journal`] and [`Net`], so
//! the server and the simulator run the same code.

mod batch;
mod hub;
mod query;

use std::sync::Arc;

use bytes::Bytes;

pub use batch::{Answer, Answers, Batch, Collection, Event, Operation, Refusal};
pub use hub::{Health, Hub, HubMessage, Snapshot};
pub(crate) use query::Mode;
pub use query::{Query, QueryMessage, Transaction, Unsent, WISH_AGAIN};

/// What to do when a record is durable, or can't be.
pub type Receipt = Box<dyn FnOnce(Result<(), Arc<str>>) + Send>;

/// Where records are kept.
pub trait Journal: Send + Sync + 'static {
    /// Writes a record behind those before it. Never waits; the receipt is called from anywhere, in order.
    ///
    /// # Errors
    ///
    /// With the receipt, when too much waits for the disk already.
    fn append(&self, record: Bytes, receipt: Receipt) -> Result<(), Receipt>;

    /// Whether the state should be written down, so that old records can go.
    fn wants_checkpoint(&self) -> bool;

    /// Everything up to here is durable, and its receipts were given.
    fn position(&self) -> u64;

    /// Begins to write down the state. It will have every record up to this position.
    fn begin_checkpoint(&self, position: u64);

    /// Writes a piece of the state. False when there is no room at the moment: try again.
    fn add_to_checkpoint(&self, record: &Bytes) -> bool;

    /// The state is complete: the records that it has can go.
    fn end_checkpoint(&self);
}

/// The way to other regions.
pub trait Net: Send + Sync + 'static {
    /// Sends a packet. It may get lost.
    fn send(&self, address: &str, packet: Bytes);

    /// Keeps a packet that makes no sense, for people to look at.
    fn set_aside(&self, packet: &Bytes, why: &str);
}

/// Milliseconds since 1970, as the wall's clock shows them.
pub type Wall = Arc<dyn Fn() -> u64 + Send + Sync>;
