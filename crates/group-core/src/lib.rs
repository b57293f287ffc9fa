//! One Raft group of a node: the `raft` core, and everybody who waits for something of it. Real nodes and
//! simulated ones run the same [`Group`], each with a [`Host`] of its own.
//!
//! A turn of whoever drives it:
//!
//! ```text
//! raft.on_..                   messages, completions
//! on_time, read, propose       what is due, and what has arrived
//! flush
//! until nothing is left to do {
//!     raft.poll_persist
//!     poll_committed, apply     the group's, never the core's
//!     settle
//!     publish                  before a message tells the commit index
//!     raft.poll_transmit, poll_fetch, poll_snapshot
//!     poll_event               the group's, never the core's
//! }
//! next_look                    when the next turn is due
//! ```
//!
//! # It is not
//!
//! * A log, a network or a snapshot: what the core wants of those is the driver's business.
//! * A door: nothing is forwarded or tried again here.

mod config;
mod contact;
mod error;
mod gather;
mod group;
mod host;
mod limbo;
mod slow_disk;

pub use config::Config;
pub use contact::Contact;
pub use error::{AdminError, ExecuteError, ReadError};
pub use gather::GATHERED_BYTES_MAX;
pub use group::Group;
pub use group::publish::{Leadership, Publication};
pub use host::{Host, Notice, Outcome};
pub use limbo::index_entry;
