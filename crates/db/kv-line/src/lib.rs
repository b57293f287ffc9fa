//! Internal: the line protocol frontend: `Put:key:value`, `Get:key`, `Delete:key` and
//! `Update:key:old:new` over TCP, as `nc` and telnet send them.
//!
//! `docs/database/line.md` says what clients may rely on. See [`connection`] for how requests run, [`values`] for
//! how a key's values are stored, and [`outlet`] for clients that don't read their answers.

mod access;
mod connection;
mod fuzz;
mod limits;
mod lines;
mod outlet;
mod queue;
mod request;
mod serve;
mod values;

pub use fuzz::fuzz_lines;
pub use serve::{LineError, LineServer, Options};
