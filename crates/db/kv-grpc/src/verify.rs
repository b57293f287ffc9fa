//! The service `Replicas`.

use accounts::commands::ADMINISTRATION;
use kv_node::api::{Comparison, Handle};
use kv_proto::admin::v1 as pb;
use stdx::GroupId;
use tokio::sync::{mpsc, watch};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status};

use super::guard::{Revocable, allow};
use super::shards_service::refused;
use super::status::rejected;

type Responses = Revocable<ReceiverStream<Result<pb::VerifyResponse, Status>>>;

/// Compares replicas.
#[derive(Debug)]
pub(super) struct ReplicasService {
    pub(super) handle: Handle,
    /// The frontend is shutting down.
    pub(super) closing: watch::Receiver<bool>,
}

#[grpc_macros::service]
impl pb::replicas_server::Replicas for ReplicasService {
    type VerifyStream = Responses;

    async fn verify(
        &self,
        request: Request<pb::VerifyRequest>,
    ) -> Result<Response<Responses>, Status> {
        allow(&self.handle, ADMINISTRATION)?;
        let (admin, wanted) = (self.handle.admin().clone(), request.into_inner().groups);
        let mut groups = admin.replica_nodes().await.map_err(|it| refused(&it, &self.handle))?;
        if let Some(id) = wanted.iter().find(|id| !groups.contains_key(&GroupId::new(**id))) {
            return Err(rejected(Status::invalid_argument(format!("there is no group {id}"))));
        }
        groups.retain(|id, _| wanted.is_empty() || wanted.contains(&id.get()));
        let (mut closing, (sender, responses)) = (self.closing.clone(), mpsc::channel(1));
        drop(tokio::spawn(async move {
            // One group at a time, so that a node reads one checkpoint at a time.
            for (group, nodes) in groups {
                let response = tokio::select! {
                    comparison = admin.verify(group, &nodes) => Ok(describe(group, comparison)),
                    _ = closing.wait_for(|it| *it) => Err(Status::unavailable("the node is shutting down")),
                    () = sender.closed() => return,
                };
                let is_last = response.is_err();
                if sender.send(response).await.is_err() || is_last {
                    return;
                }
            }
        }));
        let responses = ReceiverStream::new(responses);
        Ok(Response::new(Revocable::new(&self.handle, ADMINISTRATION, responses)))
    }
}

fn describe(group: GroupId, comparison: Comparison) -> pb::VerifyResponse {
    let replicas = comparison.replicas.into_iter().map(|(node, result)| {
        let error = result.as_ref().err().cloned().unwrap_or_default();
        let (records, divergence) = result.unwrap_or_default();
        pb::VerifiedReplica {
            node_id: node.get(),
            error,
            records,
            differing_slots: divergence.slots.iter().map(u32::from).collect(),
            state_differs: divergence.state,
        }
    });
    let (group, index) = (group.get(), comparison.index.get());
    pb::VerifyResponse { group, index, replicas: replicas.collect() }
}
