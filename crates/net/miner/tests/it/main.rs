//! The pool over real sockets on loopback: interoperability with the original programs, and lost
//! peers. The tests with real processes and signals are in `cli`.
#![expect(clippy::unwrap_used, reason = "tests: helpers are not recognised as such")]

mod early_worker;
mod header;
mod original;
mod plain_lsp;
mod pool;
mod world;
