//! The service `Diagnostics`.

use kv_core::database::split;
use kv_node::api::Handle;
use kv_node::api::diagnosis::{Diagnosis, Viewer};
use kv_proto::admin::v1 as pb;
use tonic::{Request, Response, Status};

use super::guard::{allow, caller};

/// Reports the causes of an incident.
#[derive(Debug)]
pub(super) struct DiagnosticsService {
    pub(super) handle: Handle,
}

#[grpc_macros::service]
impl pb::diagnostics_server::Diagnostics for DiagnosticsService {
    async fn diagnose(
        &self,
        _request: Request<pb::DiagnoseRequest>,
    ) -> Result<Response<pb::DiagnoseResponse>, Status> {
        allow(&self.handle, "info")?;
        let user = caller(&self.handle)?;
        let viewer = user.as_deref().map_or(Viewer::Trusted, Viewer::User);
        Ok(Response::new(describe(self.handle.monitor().diagnose(viewer).await)))
    }
}

fn describe(found: Diagnosis) -> pb::DiagnoseResponse {
    let nodes = found.nodes.into_iter().map(|it| pb::NodeResources {
        node_id: it.id,
        cpu_percent: it.cpu_percent,
        disk_free_bytes: it.disk_free_bytes,
    });
    let hot_keys = found.hot_keys.iter().map(|it| {
        let (database, key) = split(&it.key);
        pb::HotKey {
            database: database.into(),
            key: key.to_vec().into(),
            accesses_per_minute: it.per_minute,
        }
    });
    let large_keys = found.large_keys.iter().map(|it| {
        let (database, key) = split(&it.key);
        let (key, kind) = (key.to_vec().into(), it.kind.to_owned());
        pb::LargeKey { database: database.into(), key, kind, bytes: it.bytes }
    });
    let slow_commands = found.slow_commands.into_iter().map(|it| pb::SlowCommand {
        node_id: it.node,
        at_ms: it.at_ms,
        micros: it.micros,
        arguments: it.arguments.into_iter().map(Into::into).collect(),
        client: it.client,
        user: it.user,
    });
    let errors = found.errors.into_iter().map(|it| pb::ErrorCount {
        protocol: it.protocol,
        kind: it.kind,
        count: it.count,
        last_ms: it.last_ms,
    });
    let events =
        found.events.into_iter().map(|it| pb::ClusterEvent { at_ms: it.at_ms, text: it.text });
    pb::DiagnoseResponse {
        nodes: nodes.collect(),
        hot_keys: hot_keys.collect(),
        large_keys: large_keys.collect(),
        search_complete: found.is_search_complete,
        slow_commands: slow_commands.collect(),
        errors: errors.collect(),
        events: events.collect(),
        notes: found.notes.into_iter().map(str::to_owned).collect(),
    }
}
