//! The Live Sequence Protocol over UDP, for tokio.
//!
//! A [`Client`] has one connection, a [`Server`] many; both carry messages in order and
//! exactly once, and both notice within a stated time that the other end is gone. The
//! protocol itself is [`lsp_core`]; this crate gives it a socket, a clock and randomness.
//!
//! ```
//! use bytes::Bytes;
//! use lsp::{Client, Config, Server};
//!
//! # tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(async {
//! let server = Server::bind("127.0.0.1:0".parse()?, Config::default()).await?;
//! let client = Client::connect(server.local_addr(), Config::default()).await?;
//! client.write(Bytes::from_static(b"hello")).await?;
//! let (id, message) = server.read().await?;
//! server.write(id, message?).await?;
//! assert_eq!(client.read().await?, "hello");
//! client.close().await?;
//! server.close().await?;
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! # })?;
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! # Guarantees
//!
//! * **`write`** queues a message and returns; it waits only while the connection's queue is full
//!   ([`lsp_core::Config::send_messages_max`] and `send_bytes_max`). Its return does not imply
//!   delivery.
//! * **`read`** returns messages in order, exactly once. After a connection is lost, it returns the
//!   remaining messages and then the error. A server's `read` also returns the connection id,
//!   serves readable connections round-robin, and reports the end of each one once.
//! * **`close`** stops reading and writing, waits until the peer has acknowledged what was
//!   written, and fails if a peer was lost before that. When it returns, the socket is
//!   closed and nothing is left running.
//! * **Dropping** a [`Client`] or a [`Server`] does the same as `close`, in the background: the
//!   task continues until the written data is acknowledged or the peer is lost, at most about
//!   `epoch_limit` epochs of silence later. The outcome is not reported; call `close` to get it. A
//!   runtime that shuts down ends the task at once.
//! * Every call is cancel-safe: a dropped `read` or `write` has no effect, and a dropped `close`
//!   continues in the background.
//!
//! # How it is driven
//!
//! One task owns the socket. It wakes for a datagram, a write or a timer, passes received datagrams
//! to the core, and sends the core's output, both in batches. One system call receives up to 32
//! datagrams, or many more if the kernel coalesces them (GRO), and one sends up to 64 of equal
//! length (GSO). Applications and the task share the core behind a mutex. Messages are queued
//! nowhere else, so the core's limits are the only ones. See `docs/internals/lsp.md`.
//!
//! The cost of a wake-up does not depend on the number of connections: they are indexed by address
//! and timers by deadline, so idle ones are not visited.

mod client;
mod config;
mod driver;
mod error;
mod server;
mod shared;
mod socket;
mod sources;

pub use client::Client;
pub use config::Config;
pub use error::{
    BindError, CloseError, ConnError, ConnectError, ReadError, RebindError, ServerClosed,
    WriteError,
};
pub use lsp_core::{
    ConfigError, ConnId, EndpointStats, KEY_BYTES, Keys, Path, Protocol, PublicKey, SecretKey,
    SharedKey, Validation, Version,
};
pub use server::{Incoming, Server};
pub use shared::Stats;
