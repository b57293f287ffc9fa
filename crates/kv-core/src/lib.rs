//! The replicated key/value state machine: commands, what they mean, how they and the
//! records are written as bytes. No input or output, no clock, no chance.
//!
//! ```text
//! front door      Batch::put / push(&Command)         borrowed keys and values, encoded once
//! leader          begin_payload + batches' bytes      one log entry, stamped with its time
//! every replica   StateMachine::apply_entry(table)    in log order, the same everywhere
//! front door      Reply, one a command
//! ```
//!
//! Where to look: [`command`] and [`reply`] for what can be said, [`machine`] for what it
//! means, [`time`] for when something ends and [`timekeeper`] for who says so, [`lock`] for locks and
//! fences, [`codec`] and [`batch`] for the bytes, [`table`] for what storage must do, [`layout`] for how it
//! stores, [`slot`] for hash slots, [`shards`] for groups that have some of them, [`system`] for what isn't data, [`glob`] for patterns, [`limits`] for every
//! bound.
//!
//! # Trade-offs
//!
//! * Semantics are Redis's, to the last digit of `INCRBYFLOAT`, because its clients are
//!   ours; but expiry and relative deadlines follow the log's time, never a local clock.
//! * A record carries its number of writes, for compare-and-set; a key that is deleted and
//!   made anew counts on, so that no version comes twice (`versions`).
//! * Commands borrow from the log entry: nothing is copied before it reaches the table,
//!   and a command can't outlive its entry.
//!
//! # It is not
//!
//! * A parser of any client's protocol: front doors turn words into commands, check
//!   lengths and refuse deadlines that Redis refuses.

pub mod batch;
mod changes;
pub mod codec;
pub mod command;
mod extended;
pub mod glob;
mod history;
pub mod layout;
pub mod limits;
mod listing;
pub mod lock;
pub mod machine;
mod map_table;
pub mod matching;
pub mod number;
pub mod once;
pub mod planted;
pub mod reply;
pub mod restore;
pub mod shards;
pub mod slot;
mod slot_set;
pub mod system;
pub mod table;
pub mod time;
pub mod timekeeper;
mod transaction;
pub mod value;
mod versions;
pub mod view;

pub use batch::{Batch, begin_payload, decode_replies, encode_replies};
pub use changes::{Change, Recorded, Recording, Touched};
pub use codec::{DecodeError, encode_put};
pub use command::{
    AppendReturning, Changes, Command, Condition, Deadline, ExpireCondition, Expiry, Put, Returning,
};
pub use extended::Extended;
pub use glob::glob_match;
pub use history::{History, HistoryGone, Piece, Revision};
pub use listing::{ListItem, ListPage, ListQuery};
pub use lock::{Claimant, Fence, Fenced, HeldLock, LockCommand, Passed, Turn};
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
pub use system::{SystemChange, SystemRecord, SystemRecords};
pub use table::{Record, Table};
pub use time::{ClusterTime, Stamp};
pub use timekeeper::{ClockReport, Timekeeper};
pub use transaction::{Compare, Operand, Relation, Transaction};
pub use value::{Kind, Meta};
pub use view::{ShardRead, View};
