//! The HTTP frontend, connected to the counters of the other frontends.

use std::net::SocketAddr;
use std::sync::Arc;

use kv_grpc::GrpcMetrics;
pub use kv_http::{HttpError, HttpServer, Recorder};
use kv_node::exposition::Collector;
use kv_node::node::Handle;
use kv_resp::RespServer;

/// The sources of the HTTP frontend's pages.
#[derive(Debug)]
pub struct Sources {
    /// The node.
    pub handle: Handle,
    /// The process's metrics; `None` in tests that run several nodes in one process.
    pub recorder: Option<Recorder>,
    /// The gRPC frontend's counters.
    pub grpc: GrpcMetrics,
    /// The address of the gRPC listener.
    pub grpc_address: SocketAddr,
    resp: Option<(Arc<dyn Collector>, SocketAddr)>,
}

impl Sources {
    /// The sources of a node with these frontends.
    #[must_use]
    pub fn new(
        handle: Handle,
        recorder: Option<Recorder>,
        grpc: GrpcMetrics,
        grpc_address: SocketAddr,
        resp: Option<&RespServer>,
    ) -> Self {
        Self {
            handle,
            recorder,
            grpc,
            grpc_address,
            resp: resp.map(|server| (server.metrics(), server.local_addr())),
        }
    }
}

impl From<Sources> for kv_http::Sources {
    fn from(sources: Sources) -> Self {
        let (resp, resp_address) = sources.resp.unzip();
        let grpc: Arc<dyn Collector> = Arc::new(sources.grpc);
        Self {
            handle: sources.handle,
            recorder: sources.recorder,
            frontends: resp.into_iter().chain([grpc]).collect(),
            grpc_address: sources.grpc_address,
            resp_address,
        }
    }
}
