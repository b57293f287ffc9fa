//! The geo store as state machines: what a region and its actors know, and how regions agree.
//!
//! Every actor that serves clients has a [`Replica`] of everything. Every region has a [`Region`], which
//! collects what its actors write, exchanges it with other regions, and hands on what they write. Nothing
//! here has a clock, a disk or a network: inputs are `on_..` methods with the time as an argument, outputs
//! are polled.
//!
//! * Of two writes to a key the one with the later [`Stamp`] wins, everywhere ([`Entry::beats`]).
//! * A [`Vector`] says how far somebody knows everybody's writes. It saves sending them again; that replicas
//!   agree in the end doesn't depend on it.
//! * Counters, sets and accounts consist of keys that only one writer writes, or of whose writes the last may
//!   win, so that all of them travel and merge the same way.

mod change;
mod codec;
mod feed;
mod fuzz;
mod marks;
mod message;
mod meta;
mod names;
mod planted;
mod region;
mod replica;
mod shift;
mod stamp;
mod state;
mod table;
mod tree;
mod vector;

pub use change::{Change, Entry, KEY_BYTES_MAX, Key, Space, VALUE_BYTES_MAX, Write};
pub use codec::{Malformed, Record};
#[doc(hidden)]
pub use fuzz::fuzz_decode;
pub use message::{Data, Down, Hello, Listing, NAME_BYTES_MAX, Note, Packet, Session, Up};
#[cfg(feature = "planted")]
pub use planted::PlantedBug;
pub use region::{
    AHEAD_MAX_MS, Access, CONTACT_WAIT, Config, GAP, LostWrites, Moment, PeerStatus, Region,
    Status, Warning,
};
pub use replica::{
    AccountError, Balance, IDEMPOTENCY_KEY_BYTES_MAX, Identity, KeyReused, Overflow, Replica,
    member, set_of,
};
pub use shift::Shift;
pub use stamp::{Clock, Life, Origin, Stamp, Time};
pub use state::State;
pub use table::{Applied, Table};
pub use vector::Vector;
