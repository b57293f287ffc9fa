//! Internal: the miner pool over LSP: a server, workers and clients.
//!
//! * [`Server`] drives `miner_core::Pool`: it turns messages into its inputs and its actions into
//!   messages, runs spot checks with its own kernel, and persists jobs in a [`kv::store::Store`].
//! * [`worker::run_until`] hashes the ranges that the server assigns, on several threads.
//! * [`client::ask_until`] submits one job and waits for its result.
//! * [`block::search`] searches for the nonce of a Bitcoin header, on several threads, without a
//!   pool.
//! * [`stratum::serve`] serves block templates to stock miners over Stratum v1.
//! * [`address::script`] converts a Bitcoin address to its output script.
//! * [`template::Template`] builds headers and whole blocks from a Bitcoin node's reply to
//!   `getblocktemplate`.
//!
//! The original CMU 15-440 clients and miners work with this server, and these clients and workers
//! with an original server: see `miner_core::Message`.
//!
//! # Trade-offs
//!
//! The server's state machine is one task, and anything that could block it runs elsewhere: a peer
//! whose queue is full is disconnected, a separate task writes the newest record of each job, and
//! checks run on blocking threads.

pub mod address;
pub mod block;
pub mod client;
mod monitoring;
mod retry;
mod saver;
mod server;
pub mod stratum;
pub mod template;
pub mod worker;

use std::time::Duration;

use miner_core::{Message, RequestExtension};
use miner_kernels::Problem;
use tracing::debug;

pub use server::{ServeError, Server, ServerConfig};

/// The timeout for a graceful close at shutdown.
const GOODBYE: Duration = Duration::from_secs(1);

/// Closes the connection gracefully, so that the peer need not wait for a timeout.
pub(crate) async fn leave(client: &lsp::Client) {
    match tokio::time::timeout(GOODBYE, client.close()).await {
        Ok(Ok(())) => {}
        Ok(Err(error)) => debug!(%error, "the server was already lost"),
        Err(_) => debug!("the server did not acknowledge the close"),
    }
}

/// The payload size that every peer accepts, as the original specifies.
pub(crate) const PAYLOAD_BYTES_MAX: usize = 1_000;

/// Bytes of the longest request that a worker may be sent for a message.
pub(crate) fn request_bytes(problem: Problem, message: &str) -> usize {
    let longest = Message::Request {
        data: message.to_owned(),
        lower: u64::MAX,
        upper: u64::MAX,
        extension: RequestExtension::Worker { range: u64::MAX, problem },
    };
    longest.encode().len()
}
