//! The client's calls for backup and restore.

use core::time::Duration;

use bytes::Bytes;
use kv_proto::admin::v1::admin_client::AdminClient;
use kv_proto::admin::v1::archive_client::ArchiveClient;
pub use kv_proto::admin::v1::restore_request::Step as RestoreStep;
use kv_proto::admin::v1::{
    BackupBegun, BackupRequest, BackupResponse, RestoreRequest, TakeFullBackupRequest,
    TakeFullBackupResponse,
};
pub use kv_proto::admin::v1::{RestoreAbandon, RestoreOutcome, RestoreResponse};
use tokio::time::timeout;
use tonic::{Request, Status, Streaming};

use super::channels::Target;
use super::{Client, Failed, MESSAGE_BYTES_MAX, Outcome, Repeat};

/// How often a full backup is requested, if the nodes that wait for it fail.
const ARCHIVE_ATTEMPTS_MAX: usize = 3;
/// The timeout for the first chunk, before which a node writes a checkpoint.
const FIRST_PIECE_MAX: Duration = Duration::from_secs(300);
/// The timeout for each later chunk, which the node only has to read.
const SILENCE_MAX: Duration = Duration::from_secs(60);

/// A backup being streamed from a node.
#[derive(Debug)]
pub struct Backup {
    /// Its header.
    pub begun: BackupBegun,
    first: Option<Bytes>,
    pieces: Streaming<BackupResponse>,
}

impl Client {
    /// Starts a backup, from a follower if one answers, to spare the leader. With `stale`, a node
    /// may send its local state without contacting a quorum.
    ///
    /// # Errors
    ///
    /// When no node can send one.
    pub async fn backup(&self, stale: bool) -> Result<Backup, Failed> {
        let mut failure = None;
        for target in self.sources().await {
            let request = self.rpc.sign(BackupRequest { stale });
            match begin(&target, request).await {
                Ok(backup) => return Ok(backup),
                // The first refusal says why: the nodes that do not answer come last.
                Err(status) => {
                    failure = failure.or_else(|| Some(Failed::at(&target.address, &status)));
                }
            }
        }
        let none = || Failed::new(&Status::unavailable("no node was contacted"));
        Err(failure.unwrap_or_else(none))
    }

    /// Has the cluster upload a full backup to its archive. The timeout covers only the start.
    /// Internal.
    #[doc(hidden)]
    pub async fn backup_to_archive(&self) -> Result<TakeFullBackupResponse, Failed> {
        let call = |channel, request| async move {
            ArchiveClient::new(channel).take_full_backup(request).await
        };
        let mut attempts = 0;
        loop {
            attempts += 1;
            let begun = self.attempt_write(TakeFullBackupRequest {}, Repeat::Always, call).await;
            let failed = match begun.committed()?.message().await {
                Ok(Some(response)) => return Ok(response),
                Ok(None) => Failed::new(&Status::unavailable("the node sent nothing")),
                Err(status) => Failed::new(&status),
            };
            // A failure without a reason is that of the node or the connection.
            if !failed.reason.is_empty() || attempts == ARCHIVE_ATTEMPTS_MAX {
                return Err(failed);
            }
        }
    }

    /// All nodes in order of preference: followers, the most up to date first, then the leader,
    /// then unreachable nodes.
    async fn sources(&self) -> Vec<Target> {
        let statuses = self.status_of_all().await;
        let mut ranked: Vec<_> = self.rpc.channels.all().into_iter().collect();
        ranked.sort_by_key(|target| {
            let status = statuses.iter().find(|(address, _)| *address == target.address);
            match status {
                Some((_, Ok(status))) => {
                    let leads = status.leader == status.node_id;
                    (u8::from(leads), u64::MAX - status.applied)
                }
                _ => (2, 0),
            }
        });
        ranked
    }

    /// Sends one step of a restore, retrying until its outcome is known or the call times out.
    pub async fn restore(&self, id: u64, step: RestoreStep) -> Outcome<RestoreResponse> {
        let step = Some(step);
        let request = RestoreRequest { id, step };
        self.attempt_write(request, Repeat::Always, |channel, request| async move {
            let client = AdminClient::new(channel);
            let mut client = client.max_encoding_message_size(MESSAGE_BYTES_MAX);
            client.restore(request).await
        })
        .await
    }
}

async fn begin(target: &Target, request: Request<BackupRequest>) -> Result<Backup, Status> {
    let mut client = AdminClient::new(target.channel.clone());
    let begun = async {
        let mut pieces = client.backup(request).await?.into_inner();
        let first = pieces.message().await?;
        let first = first.ok_or_else(|| Status::unavailable("the node sent nothing"))?;
        Ok(Backup { begun: first.begun.unwrap_or_default(), first: Some(first.data), pieces })
    };
    let late = || Status::deadline_exceeded("the node did not start the backup in time");
    timeout(FIRST_PIECE_MAX, begun).await.unwrap_or_else(|_| Err(late()))
}

impl Backup {
    /// The next bytes; none at the end.
    ///
    /// # Errors
    ///
    /// When the node cannot continue. The backup must then be restarted at another one.
    pub async fn next(&mut self) -> Result<Option<Bytes>, Failed> {
        if let Some(first) = self.first.take() {
            return Ok(Some(first));
        }
        match timeout(SILENCE_MAX, self.pieces.message()).await {
            Ok(Ok(piece)) => Ok(piece.map(|piece| piece.data)),
            Ok(Err(status)) => Err(Failed::new(&status)),
            Err(_) => Err(Failed::new(&Status::unavailable("the node stopped responding"))),
        }
    }
}
