//! Internal: foundation types for all Kontiki crates: ids, time, seeded randomness, sizes and
//! backoff.
//!
//! Except for [`random_id`], nothing here does I/O, reads a clock or starts a thread. The protocol
//! crates (`raft`, `kv-core`, ...) can therefore be pure state machines that both a simulator and a
//! real node drive: the caller passes in an [`Instant`] for the time and a seed for randomness.
//!
//! ```
//! use core::time::Duration;
//! use stdx::{Instant, NodeId, Prng};
//!
//! let node = NodeId::new(3);
//! assert_eq!(node.to_string(), "n3");
//!
//! let start = Instant::EPOCH;
//! let later = start.after(Duration::from_millis(5));
//! assert_eq!(later.since(start), Duration::from_millis(5));
//!
//! let mut one = Prng::from_seed(7);
//! let mut two = Prng::from_seed(7);
//! assert_eq!(one.next_u64(), two.next_u64());
//! ```

mod backoff;
mod bytesize;
pub mod calendar;
pub mod duration;
pub mod error;
mod fingerprint;
pub mod glob;
mod id;
mod instant;
pub mod leb128;
mod prng;
mod random;

pub use backoff::Backoff;
pub use bytesize::{ByteSize, ParseByteSizeError};
pub use fingerprint::Fingerprint;
pub use id::{GroupId, LogIndex, NodeId, Term};
pub use instant::Instant;
pub use prng::Prng;
pub use random::random_id;
