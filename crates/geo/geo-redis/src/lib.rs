//! Internal: the geo store's Redis semantics and users, as pure functions over a `geo-core`
//! replica.
//!
//! A connection's [`Session`] authorizes each request, and either answers it or adds it to a
//! [`Pipeline`]. A query actor runs the whole pipeline on a [`Keyspace`], which presents values,
//! counters and sets as one Redis keyspace with expiry, and collects the writes for one log record.
//! The [`Reclaimer`] deletes expired keys. [`Users`] are replicated records too.
//!
//! All state consists of ordinary last-writer-wins registers, so replication is unchanged.
//! `docs/geo/geo-redis.md` states the semantics, and `docs/internals/geo.md` the encodings.

mod census;
mod claims;
mod commands;
mod counter;
mod evict;
mod generation;
mod hash;
mod introspection;
mod keyspace;
mod lifetime;
mod local;
mod name;
mod native;
mod old_data;
mod pipeline;
mod prefetch;
mod queue;
mod reclaim;
mod scan;
mod script;
mod session;
mod settings;
mod tally;
mod transaction;
mod users;
mod view;

pub use census::KeyCount;
pub use commands::{Command, catalogue};
pub use geo_core::Staged;
pub use introspection::{Details, Info};
pub use keyspace::{Keyspace, OwnedKeyspace};
pub use kv_commands::ScriptAction;
pub use pipeline::Pipeline;
pub use reclaim::{Progress, Reclaimer};
pub use scan::Cursors;
pub use script::{Sandbox, ScriptCall};
pub use session::{Action, Route, Session};
pub use settings::{Scripting, Settings};
pub use users::{Account, DEFAULT_USER, Login, Proof, UserError, Users, is_user_record};
pub use view::{View, is_expiry_record};

/// The first character of names that clients cannot write. They belong to embedded services.
pub const RESERVED: char = '@';

/// Whether clients are barred from writing a key.
pub(crate) fn is_reserved(key: &[u8]) -> bool {
    key.first().is_some_and(|it| char::from(*it) == RESERVED)
}
