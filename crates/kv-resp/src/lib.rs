//! The door for Redis clients: RESP2 and RESP3 over TCP.
//!
//! The door has threads of its own, each with a single-threaded runtime: a connection lives on
//! one of them for good, so serving it wakes no other thread. One more thread accepts, and hands
//! each connection to whichever has the fewest.
//!
//! See [`connection`] for how a pipeline runs and [`table`] for the commands.

mod arguments;
mod clients;
mod commands;
mod connection;
mod denials;
mod error;
mod fuzz;
mod limits;
mod looks;
mod metrics;
mod process;
mod random;
mod scans;
mod serve;
mod session;
mod stats;
mod table;

pub use fuzz::fuzz_commands;
pub use serve::{Options, RespError, RespServer};
