//! Internal: `kontiki import`: copies a Redis dump, or a running Redis, into a cluster.
//!
//! Items added after `cbb5205` may change in any release.
//!
//! The importer is a RESP client of both sides.
//!
//! ```text
//! source - replica -+- dump file - convert ---+- target - cluster
//!                   +- spool ----- translate -+
//! ```
//!
//! `convert`, `translate` and `deadlines` are pure: they decide which commands the cluster gets.
//! `target` applies each of them exactly once. At the cut-over, `release` restores the deadlines
//! and `compare` checks the result, and copies keys again where the replay was not exact.
//! `docs/guide/migrating-from-redis.md` is the user's guide.

pub mod cli;

mod client;
mod compare;
mod connection;
mod convert;
mod deadlines;
mod dump;
mod endpoint;
mod error;
mod keys;
mod live;
mod plan;
mod release;
mod replica;
mod report;
mod request;
mod spool;
mod target;
mod translate;

#[doc(hidden)]
pub use deadlines::HOLD_KEY;
pub use error::Error;
