//! What the frontends keep of their clients, for admission and for the status.

use listen::ClientQuotas;
use parking_lot::Mutex;

use crate::activity::Activity;
use crate::api::grpc_queue::{GRPC_BACKLOG, OtherGrpc};
use crate::replica::status::LineStatus;
use crate::shards::handle::NodeHandle;
use crate::visitors::Connections;

#[derive(Debug)]
pub(crate) struct Clients {
    pub(crate) other_grpc: OtherGrpc,
    pub(super) connections: Connections,
    pub(super) activity: Activity,
    /// The per-client quotas, if any are configured.
    pub(super) quotas: Option<ClientQuotas>,
    /// Counted by the line frontend.
    pub(super) line: Mutex<LineStatus>,
}

impl Clients {
    pub(super) fn new(node: &NodeHandle) -> Self {
        Self {
            other_grpc: OtherGrpc::new(GRPC_BACKLOG),
            connections: Connections::of(node.id()),
            activity: Activity::default(),
            quotas: ClientQuotas::new(node.config().client_allowance),
            line: Mutex::default(),
        }
    }
}
