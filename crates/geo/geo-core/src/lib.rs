//! Internal: the geo store's state machines: a state-based CRDT and its replication protocol.
//!
//! Every query actor has a full [`Replica`]. Every region has a [`Region`], which collects its
//! actors' writes, exchanges them with other regions, and distributes theirs. Nothing here has a
//! clock, a disk or a network: inputs are `on_..` methods that take the time, and outputs are
//! polled.
//!
//! * Each key is a last-writer-wins register, ordered by hybrid logical clock [`Stamp`]s
//!   ([`Entry::beats`]).
//! * A version [`Vector`] avoids resending writes. Convergence does not depend on it.
//! * Counters, sets and escrow accounts are composed of such registers, so they all replicate and
//!   merge the same way.

mod change;
mod codec;
mod counter;
mod family;
pub mod fuzz;
mod marks;
mod message;
mod meta;
mod moment;
mod names;
mod old_data;
mod planted;
mod redis_key;
mod region;
mod replica;
mod share;
mod stamp;
mod state;
mod table;
mod text;
mod tree;
mod vector;

pub use change::{Change, Entry, KEY_BYTES_MAX, Key, Space, VALUE_BYTES_MAX, Write};
pub use codec::{Malformed, Record};
pub use counter::{CounterPart, Total, split_name};
pub use family::{CLAIM_PREFIX, GENERATION_BYTES, HASH_PREFIX};
pub use fuzz::fuzz_decode;
pub use message::{Data, Down, Hello, Listing, NAME_BYTES_MAX, Note, Packet, Session, Up};
pub use meta::{EXPIRY_PREFIX, RENEWAL_PREFIX, transactions_key};
pub use moment::{AHEAD_MAX_MS, Moment};
pub use old_data::Shift;
#[cfg(feature = "planted")]
pub use planted::PlantedBug;
pub use redis_key::key_of;
pub use region::{
    Access, CONTACT_WAIT, Config, GAP, Lane, PeerStatus, Region, Removal, Status, Warning,
};
pub use replica::{
    AccountError, Balance, CensusRules, IDEMPOTENCY_KEY_BYTES_MAX, Identity, KeyReused, Lifespan,
    Lifespans, Replica, member, prefixed_name, set_of,
};
pub use share::{Absence, Horizon, LostWrites, Overwritten, Share};
pub use stamp::{Clock, Incarnation, Origin, Stamp, Time};
pub use state::State;
pub use table::{
    Applied, Classes, Classify, Kind, Overlay, Row, Staged, Table, TableRows, WriteBuffer,
    reclassify,
};
pub use text::{split_text, text_of, text_suffix};
pub use vector::Vector;
