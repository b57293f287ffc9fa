//! Conformance of `lsp-core` to the Live Sequence Protocol.
//!
//! Covers the 64 named tests of CMU 15-440 (the original) in virtual time, the connection state
//! table, seeded soak runs, the codec under truncation and bit flips, and the benefits of adaptive
//! recovery.

#![expect(
    clippy::unwrap_used,
    clippy::print_stdout,
    reason = "a test may panic, and says what it ran"
)]

use lsp_sim::{net, wires};

mod adaptive;
mod basic;
mod bounds;
mod cack;
mod checksums;
mod closing;
mod codec;
mod configs;
mod connection;
mod damage;
mod others;
mod soak;
mod streaming;
mod transitions;
mod v2;
mod window;
