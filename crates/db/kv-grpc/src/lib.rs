//! Internal: the gRPC frontend: the services `Kv`, `Lock`, `Admin`, `Accounts`, `Shards`,
//! `Replicas`, `Archive`, `Diagnostics` and `Classic`, with reflection and health checks.
//!
//! Any node answers any call: writes are forwarded to the leader, linearizable reads wait for its
//! confirmation. Only membership changes and leadership transfers must be sent to the leader; the
//! error gives its address in the metadata key `kontiki-leader`.

mod accounts_service;
mod admin;
mod archive;
mod backup;
mod classic;
mod deadline;
mod diagnostics;
mod fuzz;
mod guard;
mod health;
mod hidden;
mod incoming;
mod kv_service;
mod leaderless;
mod lease;
mod lock_service;
mod message_quota;
mod operations;
mod pipeline;
mod shards_service;
mod stats;
mod status;
pub mod txn;
mod verify;
mod watch;

use core::future::Future;
use core::time::Duration;
use std::sync::Arc;

use kv_core::limits::BATCH_BYTES_MAX;
use kv_node::api::Handle;
use kv_node::api::accounts::UNAUTHENTICATED_REQUEST_BYTES_MAX as OPEN_BYTES_MAX;
use kv_node::api::exposition::{Collector, Exposition};
use kv_proto::accounts::v1::accounts_server::AccountsServer;
use kv_proto::admin::v1::admin_server::AdminServer;
use kv_proto::admin::v1::archive_server::ArchiveServer;
use kv_proto::admin::v1::diagnostics_server::DiagnosticsServer;
use kv_proto::admin::v1::replicas_server::ReplicasServer;
use kv_proto::classic::v1::classic_server::ClassicServer;
use kv_proto::kv::v1::kv_server::KvServer;
use kv_proto::lock::v1::lock_server::LockServer;
use kv_proto::shard::v1::shards_server::ShardsServer;
use listen::Boxed;
use thiserror::Error;
use tokio::net::TcpStream;
use tokio::sync::mpsc;
use tonic::service::Routes;
use tonic::transport::Server;

use diagnostics::DiagnosticsService;
pub use fuzz::fuzz_requests;
pub use kv_proto::reason::{LEADER_KEY, OUTCOME_KEY, OUTCOME_REJECTED};
use stats::GrpcStats;

/// The largest message: the largest batch plus its framing.
const MESSAGE_BYTES_MAX: usize = BATCH_BYTES_MAX + (1 << 20);

/// The limit on concurrent calls of one connection; more wait in the client.
const STREAMS_MAX: u32 = 1_024;

/// The HTTP/2 flow-control windows, in bytes.
const STREAM_WINDOW_BYTES: u32 = 1 << 20;
const CONNECTION_WINDOW_BYTES: u32 = 4 << 20;

/// The keepalive interval of idle connections.
const KEEPALIVE: Duration = Duration::from_secs(30);

/// Why the gRPC frontend stopped.
#[derive(Debug, Error)]
pub enum GrpcError {
    /// The gRPC reflection descriptors are invalid: a build error.
    #[error("cannot build the gRPC reflection service")]
    Reflection(#[source] tonic_reflection::server::Error),
    /// Serving failed.
    #[error("the gRPC listener failed")]
    Serve(#[source] tonic::transport::Error),
}

/// The gRPC frontend's counters, for `/metrics`.
#[derive(Clone, Debug, Default)]
pub struct GrpcMetrics(Arc<GrpcStats>);

impl Collector for GrpcMetrics {
    fn collect(&self, text: &mut Exposition) {
        self.0.collect(text);
    }
}

/// Serves incoming connections until `shutdown`, then finishes the calls in flight. TLS connections
/// are taken from the node directly.
///
/// # Errors
///
/// When the services can't be made or the server fails.
pub async fn serve(
    handle: Handle,
    incoming: mpsc::Receiver<TcpStream>,
    metrics: GrpcMetrics,
    shutdown: impl Future<Output = ()>,
) -> Result<(), GrpcError> {
    let activity = handle.admission().activity();
    activity.register(Arc::<GrpcStats>::downgrade(&metrics.0));
    listen::serve_until(shutdown, |stopped| serve_all(handle, incoming, metrics, stopped)).await
}

fn serve_all(
    handle: Handle,
    incoming: mpsc::Receiver<TcpStream>,
    metrics: GrpcMetrics,
    shutdown: Boxed<'static, ()>,
) -> Boxed<'static, Result<(), GrpcError>> {
    Box::pin(async move {
        let incoming = incoming::Incoming {
            plain: incoming,
            others: handle.admission().take_grpc_streams(),
            connections: handle.admission().connections().clone(),
        };
        let described = || {
            tonic_reflection::server::Builder::configure()
                .register_encoded_file_descriptor_set(kv_proto::FILE_DESCRIPTOR_SET)
                .register_encoded_file_descriptor_set(tonic_health::pb::FILE_DESCRIPTOR_SET)
        };
        let reflection = described().build_v1().map_err(GrpcError::Reflection)?;
        // Many tools support only v1alpha: grpc_cli, and older versions of Postman and grpcui.
        let older_reflection = described().build_v1alpha().map_err(GrpcError::Reflection)?;
        let (reporter, health) = tonic_health::server::health_reporter();
        let (closing, is_closing) = tokio::sync::watch::channel(false);
        let shutdown = async {
            shutdown.await;
            // End the calls that would otherwise run forever.
            closing.send_replace(true);
        };
        let kv_closing = is_closing.clone();
        let kv = kv_service::KvService {
            handle: handle.clone(),
            stats: metrics.0,
            closing: is_closing.clone(),
        };
        let classic = ClassicServer::new(classic::ClassicService { kv: kv.clone() });
        // No limit on responses here: it would turn an executed transaction into an error.
        let kv = KvServer::new(kv).max_decoding_message_size(MESSAGE_BYTES_MAX);
        let replicas =
            verify::ReplicasService { handle: handle.clone(), closing: is_closing.clone() };
        let archive =
            archive::ArchiveService { handle: handle.clone(), closing: is_closing.clone() };
        let admin = AdminServer::new(admin::AdminService {
            handle: handle.clone(),
            backups: backup::Backups::new(is_closing),
        })
        .max_decoding_message_size(MESSAGE_BYTES_MAX);
        let lock = LockServer::new(lock_service::LockService {
            handle: handle.clone(),
            closing: kv_closing,
        });
        let accounts =
            AccountsServer::new(accounts_service::AccountsService { handle: handle.clone() });
        let shards = ShardsServer::new(shards_service::ShardsService { handle: handle.clone() });
        let settings = Server::builder()
            .max_concurrent_streams(STREAMS_MAX)
            .initial_stream_window_size(STREAM_WINDOW_BYTES)
            .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
            .http2_keepalive_interval(Some(KEEPALIVE));
        let routes = Routes::new(kv)
            .add_service(lock)
            .add_service(admin)
            .add_service(accounts)
            .add_service(shards)
            .add_service(ReplicasServer::new(replicas))
            .add_service(ArchiveServer::new(archive))
            .add_service(DiagnosticsServer::new(DiagnosticsService { handle: handle.clone() }))
            .add_service(classic)
            // These three need no authentication.
            .add_service(health.max_decoding_message_size(OPEN_BYTES_MAX))
            .add_service(reflection.max_decoding_message_size(OPEN_BYTES_MAX))
            .add_service(older_reflection.max_decoding_message_size(OPEN_BYTES_MAX));
        let guard = guard::Guard(handle.clone());
        let server = listen::grpc::serve(settings, &guard, routes, incoming, shutdown);
        tokio::select! {
            served = server => served.map_err(GrpcError::Serve),
            never = health::report(handle, reporter) => match never {},
        }
    })
}
