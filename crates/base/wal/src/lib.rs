//! Internal: the write-ahead log shared by all of a node's Raft groups: checksummed, safe against
//! torn writes, in binary or text format.
//!
//! A node appends the writes of all its groups as one batch, syncs once, and then notifies the
//! groups. After a crash, [`open()`] returns everything that was synced, possibly followed by a
//! prefix of what was not. Otherwise it fails with a [`CorruptError`] that names the file and
//! offset. It never repairs by discarding synced data.
//!
//! ```no_run
//! use stdx::{GroupId, LogIndex, NodeId, Term};
//! use wal::{Append, Identity, LogEntry, Options, Vote};
//!
//! # fn main() -> Result<(), Box<dyn std::error::Error>> {
//! let identity = Identity { cluster: 0xc0ffee, node: NodeId::new(1) };
//! let mut opened = wal::open("data/log".as_ref(), Options::new(identity))?;
//!
//! let group = GroupId::new(0);
//! let entries = [LogEntry {
//!     index: LogIndex::new(1),
//!     term: Term::new(1),
//!     kind: 0,
//!     payload: "set x 1".into(),
//! }];
//! let vote = Some(Vote { term: Term::new(1), vote: Some(identity.node) });
//! opened.log.append(&[Append { vote, ..Append::entries(group, &entries) }])?; // one write
//! opened.log.sync()?; // one fdatasync
//!
//! let reader = opened.log.reader(); // for any thread
//! let (from, to) = (LogIndex::new(1), LogIndex::new(1));
//! assert_eq!(reader.entries(group, from, to, 1 << 20)?, entries);
//! # Ok(())
//! # }
//! ```
//!
//! # Two formats
//!
//! [`Format::Binary`] stores all groups in one sequence of segments. [`Format::Text`] uses a
//! directory of human-readable files per group. Both share their recovery rules and tests. The
//! design is in `docs/internals/wal.md`, and the layouts are in the modules.
//!
//! # Trade-offs
//!
//! * The first failed write or fsync poisons the log ([`WalError::Poisoned`]), because the state of
//!   the disk is unknown until a restart.
//! * The in-memory index has one point per group per 16 KiB, so reading an entry may read up to 16
//!   KiB before it.
//! * An idle group's live state is rewritten when its segment becomes the oldest.
//!
//! # Non-goals
//!
//! * Storing state machines: the crate holds only the log, and compacts it on request.
//! * Repair: a node with a corrupt log must be replaced or restored, because losing a vote or an
//!   acknowledged entry breaks the guarantees of the whole cluster.

mod binary;
mod check;
pub mod disk;
mod dump;
mod error;
mod fuzz;
pub mod limits;
mod log;
mod open;
mod options;
mod shape;
mod text;

pub use check::{Checked, CheckedGroup, Copied, check, open_copy};
pub use dump::{DumpError, dump, dump_on};
pub use error::{CorruptError, OpenError, PoisonCause, ReadError, WalError};
pub use fuzz::{fuzz_recover, fuzz_samples};
pub use log::{Append, Base, Log, LogEntry, LogReader, Opened, Recovered, Spares, Usage, Vote};
pub use open::{format, identity, open, open_on};
pub use options::{Format, Identity, Options};
pub use text::{EntryText, EscapedText, PayloadText, escape, unescape};
