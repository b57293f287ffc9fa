//! The Live Sequence Protocol, version 2: encrypted, with congestion control and migration.
//!
//! A client offers it in the payload of an ordinary Connect, which version 1 servers ignore; a
//! server that supports it replies in binary. From then on the connection shares only its semantics
//! with version 1: messages in order, exactly once, and a heartbeat every epoch. The numbered
//! clauses are in `docs/spec/lsp2.md`.
//!
//! * [`packet`], [`frame`], [`varint`]: encoding; [`noise`], [`crypto`], [`cookie`]: cryptography;
//! * [`send_stream`], [`receive_stream`]: messages as a stream of bytes;
//! * [`acks`], [`recovery`], [`mtu`]: acknowledgements, loss recovery and path MTU discovery;
//! * [`state`], [`connection`]: one connection. The [`Endpoint`](crate::Endpoint) routes packets.

mod acks;
pub(crate) mod connection;
pub(crate) mod cookie;
pub(crate) mod crypto;
pub(crate) mod frame;
mod mtu;
pub(crate) mod noise;
pub(crate) mod packet;
mod ranges;
mod receive_stream;
mod recovery;
mod send_stream;
pub(crate) mod state;
mod varint;
