//! Internal: one Raft group on one node: the `raft` core and the requests that wait on it.
//!
//! Real and simulated nodes run the same [`Group`], each with its own [`Host`]. One iteration of
//! the driver's loop:
//!
//! ```text
//! on_message, raft.on_..       messages, completions
//! on_time, read, propose       timers and new requests
//! flush
//! until there is no more work {
//!     raft.poll_persist
//!     poll_committed, apply    on the group, never on the core
//!     settle
//!     publish                  before a message reveals the commit index
//!     update_in_flight         with read leases: before a message acknowledges an entry
//!     raft.poll_transmit, poll_read_lease_message, poll_fetch, poll_snapshot
//!     poll_event               on the group, never on the core
//! }
//! age_log_cache                optional: frees memory after writes
//! next_look                    when the next iteration is due
//! ```
//!
//! # Non-goals
//!
//! * Log storage, networking and snapshots: the driver performs these for the core.
//! * Frontend logic: nothing is forwarded or retried here.

pub mod backlog;
mod batch_window;
mod config;
mod contact;
mod error;
mod group;
mod host;
mod in_flight;
mod keepalives;
mod limbo;
pub mod neighbours;
mod planted;
mod reads;
mod reservations;
mod slow_disk;
pub mod voters;

pub use batch_window::GATHERED_BYTES_MAX;
pub use config::Config;
pub use contact::Contact;
pub use error::{AdminError, ExecuteError, ReadError};
pub use group::Group;
pub use group::propose::{pause_proposals, transfer_time};
pub use group::publish::{Leadership, Publication};
pub use group::read::read_system;
pub use group::task::ApplyTask;
pub use host::{Host, Notice, Outcome};
pub use in_flight::InFlight;
pub use keepalives::{Keepalives, ThreadState};
pub use limbo::Inheritance;
pub use planted::Planted;
pub use reads::Freshness;
pub use reads::{Basis, Evidence, ReadSet};
pub use reservations::Reservations;
