//! The game over real connections and stores, with restarts.

#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

mod classic;
mod protocols;
mod telnet;
