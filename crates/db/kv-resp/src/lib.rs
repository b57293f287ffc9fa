//! Internal: the frontend for Redis clients: RESP2 and RESP3 over TCP.
//!
//! It has its own threads, each with a single-threaded runtime. A connection stays on one of them,
//! so serving it wakes no other thread. One more thread accepts connections, and assigns each to
//! the thread that has the fewest.
//!
//! See [`connection`] for how a pipeline runs and [`kv_commands`] for the commands.

mod activity;
mod clients;
mod commands;
mod connection;
mod databases;
mod denials;
mod diagnostics;
mod error;
mod eviction;
mod executor;
mod flushes;
mod fuzz;
mod idle;
mod limits;
mod metrics;
mod pushes;
mod query;
mod random;
mod scans;
mod sentinel;
mod serve;
mod session;
mod stats;

pub use fuzz::fuzz_commands;
pub use serve::{Options, RespError, RespServer};
