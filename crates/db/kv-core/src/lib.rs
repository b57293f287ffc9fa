//! Internal: the replicated key/value state machine: commands, their semantics, and the encoding of
//! commands and records. It uses no I/O, clock or randomness.
//!
//! ```text
//! frontend        Batch::put / push(&Command)         borrowed keys and values, encoded once
//! leader          begin_payload + batches' bytes      one timestamped log entry
//! every replica   StateMachine::apply_entry(table)    in log order, deterministically
//! frontend        one Reply per command
//! ```
//!
//! | Module | Content |
//! | --- | --- |
//! | [`command`], [`reply`] | requests and results |
//! | [`types`], [`opcode`] | the opcodes of each data type: codec, keys, permission, text, execution |
//! | [`collections`] | hashes, lists, sets, sorted sets and streams |
//! | [`database`] | numbered databases |
//! | [`machine`] | applying log entries |
//! | [`overlay`] | optimistic execution outside the log |
//! | [`time`], [`timekeeper`] | cluster time, and how nodes agree on it |
//! | [`lock`] | locks and fencing tokens |
//! | [`effects`] | what waiting clients are notified of |
//! | [`codec`], [`batch`] | encoding |
//! | [`table`], [`layout`] | the storage interface and the record layout |
//! | [`slot`], [`shards`] | hash slots, migration and two-phase commit |
//! | [`system`] | replicated metadata |
//! | [`glob`] | key patterns |
//! | [`limits`] | all limits |
//!
//! # Trade-offs
//!
//! * Semantics match Redis, to the last digit of `INCRBYFLOAT`, so that Redis clients work. But
//!   expiry and relative deadlines use the log's time, never a local clock.
//! * A record's version counts its writes, for compare-and-set. The count continues if a key is
//!   deleted and recreated, so versions never repeat (`versions`).
//! * Commands borrow from the log entry: nothing is copied before it reaches the table, and a
//!   command cannot outlive its entry.
//!
//! # Non-goals
//!
//! * Parsing client protocols: frontends build commands, check lengths, and reject the deadlines
//!   that Redis rejects.

mod allowance;
pub mod batch;
mod changes;
pub mod codec;
pub mod collections;
pub mod command;
pub mod cost;
pub mod database;
pub mod delta;
mod edits;
pub mod effects;
mod events;
pub mod eviction;
mod execution;
mod extended;
mod hidden;
mod history;
mod large_reply;
pub mod layout;
pub mod limits;
mod listing;
pub mod lock;
pub mod machine;
mod map_table;
pub mod matching;
pub mod number;
pub mod offline;
pub mod once;
pub mod opcode;
mod options;
pub mod overlay;
mod patched;
pub mod pinned;
pub mod planted;
mod properties;
pub mod remap;
pub mod reply;
mod reply_pins;
pub mod restore;
pub mod rollout;
mod rules;
pub mod shards;
pub mod slot;
mod slot_set;
pub mod staging;
pub mod streamed;
pub mod system;
pub mod table;
pub mod time;
pub mod timekeeper;
mod transaction;
pub mod types;
pub mod value;
mod versions;
pub mod view;
mod watch;
mod wire;

pub use batch::{Batch, begin_payload, decode_replies, encode_replies};
pub use changes::{Change, Recorded, Recording, Touched};
pub use codec::{DecodeError, encode_put};
pub use command::{
    AppendReturning, Changes, Command, Condition, Deadline, ExpireCondition, Expiry, Put, Returning,
};
pub use effects::{Effect, Effects};
pub use events::{Event, EventFilter};
pub use extended::Extended;
pub use history::{
    Block, History, HistoryGone, Piece, PlainBlock, Revision, StoredBytes, UnresolvedPiece,
};
pub use listing::{KeyPattern, ListItem, ListPage, ListQuery};
pub use lock::{Claimant, Fence, Fenced, HeldLock, LockCommand, Passed, Turn};
pub use machine::staged_lock_bytes;
pub use machine::{ApplyError, StateMachine};
pub use map_table::MapTable;
pub use matching::{Match, digest};
pub use once::{Once, RequestName};
pub use planted::Planted;
pub use reply::{Reply, ReplyError, Seen, TransactionReply};
pub use restore::{Restore, RestoreStep};
pub use shards::{Part, Shift};
pub use slot::{SLOT_COUNT, hash_slot};
pub use slot_set::{NotSlots, SlotSet};
pub use stdx::glob::{self, glob_match};
pub use system::{SystemChange, SystemRecord, SystemRecords};
pub use table::{Patch, Record, Splice, Table};
pub use time::{ClusterTime, Stamp};
pub use timekeeper::{ClockReport, Timekeeper};
pub use transaction::{Compare, Operand, Relation, Transaction};
pub use types::databases::DatabaseCommand;
pub use types::strings::StringCommand;
pub use value::{Kind, Meta};
pub use view::{ShardRead, View};

/// LZ4's block format, for the engine's snapshots.
pub use lz4_flex::block as lz4;
