//! The miner pool over LSP: a server, workers and clients.
//!
//! * [`Server`] drives `miner_core::Pool`: it turns messages into its inputs and its actions
//!   into messages, checks samples with its own kernel, and keeps jobs in a
//!   [`kv::store::Store`].
//! * [`worker::run_until`] hashes what the server hands out, on several threads.
//! * [`client::ask_until`] submits one job and waits for its result.
//! * [`block::search`] looks for the nonce of a Bitcoin header, on several threads, without
//!   a pool.
//! * [`stratum::serve`] hands block templates to stock miners over Stratum v1.
//! * [`address::script`] converts a Bitcoin address to its output script.
//! * [`template::Template`] makes such headers, and whole blocks, of what a Bitcoin node
//!   answers to `getblocktemplate`.
//!
//! An original client or miner of the course works with our server, and ours with an
//! original server: see `miner_core::Message`.
//!
//! # Trade-offs
//!
//! The server's state machine is one task. What it may wait for is done elsewhere: a peer
//! whose queue is full is disconnected rather than waited for, records are written by a task
//! that always writes the newest, and checks run on blocking threads.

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

/// How long an end that was asked to stop says goodbye.
const GOODBYE: Duration = Duration::from_secs(1);

/// Tells the other end that this one goes, so that it need not find out by silence.
pub(crate) async fn leave(client: &lsp::Client) {
    match tokio::time::timeout(GOODBYE, client.close()).await {
        Ok(Ok(())) => {}
        Ok(Err(error)) => debug!(%error, "the server was already lost"),
        Err(_) => debug!("the server did not acknowledge the close"),
    }
}

/// Bytes of a message that every peer takes: the payload that the original asks for.
pub(crate) const PAYLOAD_BYTES_MAX: usize = 1_000;

/// Bytes of the longest request that a worker may be sent for a message.
pub(crate) fn request_bytes(problem: Problem, message: &str) -> usize {
    let longest = Message::Request {
        data: message.to_owned(),
        lower: u64::MAX,
        upper: u64::MAX,
        extension: RequestExtension::Worker {
            range: u64::MAX,
            problem,
        },
    };
    longest.encode().len()
}
