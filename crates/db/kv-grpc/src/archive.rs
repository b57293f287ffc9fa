//! The service `Archive`.

use accounts::commands::ADMINISTRATION;
use kv_node::api::{ArchivedBackup, Handle};
use kv_proto::admin::v1 as pb;
use kv_proto::reason::failed;
use tokio::sync::{mpsc, watch};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Code, Request, Response, Status};

use super::guard::{Revocable, allow};

type Responses = Revocable<ReceiverStream<Result<pb::TakeFullBackupResponse, Status>>>;

/// Takes full backups into the archive.
#[derive(Debug)]
pub(super) struct ArchiveService {
    pub(super) handle: Handle,
    /// The frontend is shutting down.
    pub(super) closing: watch::Receiver<bool>,
}

#[grpc_macros::service]
impl pb::archive_server::Archive for ArchiveService {
    type TakeFullBackupStream = Responses;

    async fn take_full_backup(
        &self,
        _request: Request<pb::TakeFullBackupRequest>,
    ) -> Result<Response<Responses>, Status> {
        allow(&self.handle, ADMINISTRATION)?;
        let (admin, mut closing) = (self.handle.admin().clone(), self.closing.clone());
        let (sender, responses) = mpsc::channel(1);
        drop(tokio::spawn(async move {
            let response = tokio::select! {
                backup = admin.backup_to_archive() => match backup {
                    Ok(ArchivedBackup { location, time_ms }) => {
                        Ok(pb::TakeFullBackupResponse { location, time_ms })
                    }
                    Err(error) => Err(failed(Code::Unavailable, error.to_string(), "NO_SNAPSHOT")),
                },
                _ = closing.wait_for(|it| *it) => Err(Status::unavailable("the node is shutting down")),
                () = sender.closed() => return,
            };
            // The client may be gone.
            drop(sender.send(response).await);
        }));
        let responses = ReceiverStream::new(responses);
        Ok(Response::new(Revocable::new(&self.handle, ADMINISTRATION, responses)))
    }
}
