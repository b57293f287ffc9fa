//! The game as people reach it: real connections, real stores, restarts.

#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

mod classic;
mod protocols;
mod telnet;
