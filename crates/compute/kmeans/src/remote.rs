//! Distributed jobs: the master, the workers and their gRPC protocol.

use std::time::Duration;

use kv_client::client::{Signature, Signed};
use listen::Tls;
use listen::grpc::{self, Connector, distrust};
use tonic::service::interceptor::InterceptedService;

mod codec;
mod compat;
mod fuzz;
mod journal;
mod master;
mod pool;
mod roster;
mod segment;
mod worker;

pub(crate) use fuzz::run as fuzz_message;
#[doc(hidden)]
pub use fuzz::samples as fuzz_message_samples;
pub use journal::Journal;
pub use master::{Context, Setup, run, run_in};
pub use roster::{Roster, join};
pub use worker::{WorkerConfig, serve};

#[expect(
    unused_qualifications,
    clippy::allow_attributes,
    clippy::allow_attributes_without_reason,
    clippy::clone_on_ref_ptr,
    clippy::doc_markdown,
    clippy::too_many_lines,
    unreachable_pub,
    reason = "generated code"
)]
mod proto {
    tonic::include_proto!("kontiki.kmeans.v1");
}

/// The connect timeout. Workers are on this machine or a nearby one.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
const WINDOW_BYTES: u32 = 8 << 20;

type Client = proto::worker_client::WorkerClient<Signed>;

/// Connects to a worker, encrypted if there are certificates.
async fn connect(address: &str, tls: Option<&Tls>) -> Result<Client, tonic::Status> {
    let endpoint = grpc::endpoint(address);
    let endpoint = endpoint.map_err(|error| tonic::Status::invalid_argument(error.to_string()))?;
    let endpoint = endpoint
        .connect_timeout(CONNECT_TIMEOUT)
        .tcp_nodelay(true)
        .initial_stream_window_size(WINDOW_BYTES)
        .initial_connection_window_size(WINDOW_BYTES);
    let signature = Signature::for_service(address, tls.is_some());
    let signature =
        signature.map_err(|error| tonic::Status::invalid_argument(error.to_string()))?;
    let connector = tls.map(|tls| Connector {
        name: launch::server_name(tls, address).into(),
        ..Connector::new(tls.clone(), address)
    });
    let connected = grpc::connect(&endpoint, connector).await;
    let channel = connected.map_err(|error| {
        let trouble = distrust(&error).unwrap_or_else(|| error.to_string());
        tonic::Status::unavailable(trouble)
    })?;
    Ok(Client::new(InterceptedService::new(channel, signature))
        .max_decoding_message_size(crate::limits::MESSAGE_BYTES_MAX)
        .max_encoding_message_size(crate::limits::MESSAGE_BYTES_MAX))
}
