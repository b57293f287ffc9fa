//! `Query.Backup`: streams a snapshot of the region as the bytes of a backup file.

use actors::ActorRef;
use geo_core::Access;
use tokio::sync::{OwnedSemaphorePermit, mpsc};
use tonic::Status;

use crate::actors::{HubMessage, Refusal};
use crate::backup::Encoder;
use crate::grpc::{ADMINISTRATION, gone, status_of};
use crate::proto as pb;
use crate::users::Caller;

/// The limit on encoded chunks buffered for a slow client.
const PIECES_MAX: usize = 2;

type Response = Result<pb::BackupResponse, Status>;

/// Takes the snapshot, and starts to send it. `permit` is held for as long as the snapshot.
pub(super) async fn start(
    hub: &ActorRef<HubMessage>,
    caller: Caller,
    permit: OwnedSemaphorePermit,
) -> Result<mpsc::Receiver<Response>, Status> {
    let health = hub.ask(HubMessage::Health).await.map_err(gone)?;
    match health.access {
        Access::Loading => return Err(status_of(&Refusal::Loading)),
        Access::NameTaken => return Err(status_of(&Refusal::NameTaken)),
        Access::CatchingUp | Access::Full => {}
    }
    let snapshot = hub.ask(HubMessage::Snapshot).await.map_err(gone)?;
    let encoder = Encoder::new(&health.status.region, snapshot);
    let (responses, pieces) = mpsc::channel(PIECES_MAX);
    tokio::spawn(async move {
        let send = async {
            for data in encoder {
                if responses.send(Ok(pb::BackupResponse { data })).await.is_err() {
                    return;
                }
            }
        };
        let denial = tokio::select! {
            () = send => None,
            denial = caller.revoked(|it| it.allow(ADMINISTRATION, &[])) => Some(denial),
        };
        drop(permit);
        if let Some(denial) = denial {
            // Report the error to the client if it is still connected.
            let _gone = responses.send(Err(denial.into())).await.is_err();
        }
    });
    Ok(pieces)
}
