//! Internal: the Redis command layer: the command table, argument parsing, key positions, ACL
//! categories and replies. It uses no I/O, clock or randomness, so connections and transactions
//! share it. The geo store uses its rows too, and the replies of [`acl`] and [`hello`].
//!
//! A request names a row ([`Spec`]), whose [`Handler`] turns it into `kv-core` commands and their
//! replies into RESP:
//!
//! | Handler | Becomes | Reply |
//! | --- | --- | --- |
//! | write | one command of the log | [`write_reply`] |
//! | [`Read`] | one read per key, run against a view or wherever the key is | [`Read::answer`] |
//! | [`Listing`] | a [`Walk`] of keyspace-wide reads | [`Walk::write`] |
//! | local, [`Control`] | nothing: the frontend runs it | |
//!
//! `docs/internals/commands.md` has the recipe for a new command.

pub mod acl;
pub mod arguments;
mod call;
mod commands;
pub mod databases;
mod error;
mod flags;
pub mod hello;
mod listing;
mod read;
mod reply;
mod role;
mod spec;
mod streamed;
mod table;
pub mod unknown;
mod window;

pub use call::has_malformed_key;
pub use commands::strings_write::has_valid_lengths;
pub use error::CommandError;
pub use flags::{Flags, Keys};
pub use listing::{Listing, Method, Walk};
pub use read::{AccessCounts, Context, Hits, Read, Source};
pub use reply::{REPLY_BYTES_MAX, Shape, write_list, write_reply};
pub use role::{LibraryAction, Role, ScriptAction};
pub use spec::{Control, Handler, ListingHandler, Spec, WriteHandler};
pub use streamed::StreamedReply;
pub use table::{Command, CommandTable, Lookup, catalogue};
pub use window::ReplyWindow;
