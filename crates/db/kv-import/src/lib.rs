//! Internal: `kontiki import`: copies a Redis dump, or a running Redis, into a cluster.
//!
//! The importer is a RESP client of both sides.
//!
//! ```text
//! shard - replica -+- dump file - convert ---+- target - cluster
//!                  +- spool ----- translate -+
//! shard - notifications - scan --- convert --+      (if the source forbids replication)
//! ```
//!
//! `convert`, `translate` and `deadlines` are pure: they decide which commands the cluster gets.
//! `target` applies each of them exactly once. `release` restores the deadlines, and `compare`
//! checks the result and copies keys again where the replay was not exact. `verify` runs both while
//! following, so that the cut-over compares only the latest `changes`.
//! `docs/guide/migrating-from-redis.md` is the user's guide.

pub mod cli;
pub mod replace;

mod changes;
mod client;
mod cluster;
mod compare;
mod connection;
mod convert;
mod deadlines;
mod dump;
mod endpoint;
mod error;
mod keys;
mod live;
mod migration;
mod notifications;
mod plan;
mod release;
mod replica;
mod report;
mod request;
mod scan;
mod selection;
mod settings;
mod spool;
mod subscription;
mod target;
mod translate;
mod users;
mod verify;
mod watchdog;

pub use deadlines::HOLD_KEY;
pub use error::Error;
