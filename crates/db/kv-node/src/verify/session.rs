//! One replica's side of a verification.

use core::time::Duration;
use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use engine::{Digest, EngineError, Waiting};
use kv_core::Batch;
use stdx::GroupId;
use tokio::sync::{OwnedMutexGuard, mpsc};
use tokio::task::spawn_blocking;
use tokio::time::timeout;

use crate::clock;
use crate::error::describe;
use crate::replica::handle::ReplicaHandle;
use crate::replica::state::Replica;
use crate::replica::verification::Verdict;
use crate::shards::handle::NodeHandle;

/// How long a verification waits for an earlier one of the same replica.
const TURN_WAIT_MAX: Duration = Duration::from_secs(10);

/// How long a replica waits for the marker. Its changes accumulate in memory meanwhile.
const MARKER_WAIT_MAX: Duration = Duration::from_secs(60);

/// A request of the coordinator: see [`crate::verify`]. The numbers are sent to peers.
#[derive(Clone, Copy, Debug)]
pub(super) enum Step {
    Prepare = 1,
    Arm = 2,
    Mark = 3,
    Digest = 4,
    Agreed = 5,
    Diverged = 6,
}

impl Step {
    pub(super) fn decode(bytes: &[u8]) -> Option<Self> {
        let all =
            [Self::Prepare, Self::Arm, Self::Mark, Self::Digest, Self::Agreed, Self::Diverged];
        all.into_iter().find(|step| bytes == [*step as u8])
    }

    /// Only a stalled disk reaches it: a node that fails is detected by its heartbeats.
    pub(super) const fn timeout(self) -> Duration {
        Duration::from_secs(match self {
            Self::Prepare => 240,
            Self::Digest => 6 * 3_600,
            Self::Arm | Self::Mark | Self::Agreed | Self::Diverged => 30,
        })
    }
}

/// The reply to a step, or the reason for which the replica drops out.
pub(super) type StepReply = Result<Bytes, String>;

/// Dropping it stops the work.
pub(super) struct Session {
    handle: ReplicaHandle,
    marker: Bytes,
    /// Shared with the blocking tasks, which may outlive the session.
    turn: Arc<OwnedMutexGuard<()>>,
    /// From [`Step::Arm`] on: its reply, and then that of [`Step::Digest`].
    replies: Option<mpsc::Receiver<StepReply>>,
}

impl Session {
    pub(super) async fn open(node: &NodeHandle, group: GroupId, id: u64) -> Result<Self, String> {
        let handle = node.of_group(group).ok_or("it has no replica at present")?;
        let turn = Arc::clone(&handle.replica.verification.turn).lock_owned();
        let turn = timeout(TURN_WAIT_MAX, turn).await;
        let turn = Arc::new(turn.map_err(|_| "another verification is running")?);
        Ok(Self { handle, marker: format!("verify/{id:016x}").into(), turn, replies: None })
    }

    pub(super) async fn run(&mut self, step: Step) -> StepReply {
        let (replica, turn) = (Arc::clone(&self.handle.replica), Arc::clone(&self.turn));
        match step {
            Step::Prepare => {
                // An armed replica cannot install a snapshot, so it must not be far behind.
                self.handle.read_barrier().await.map_err(|error| describe(&error))?;
                let written = spawn_blocking(move || (replica.engine.checkpoint(), turn)).await;
                written.map_err(|error| describe(&error))?.0.map_err(|error| describe(&error))?;
            }
            Step::Arm => {
                let (marker, (sender, replies)) = (self.marker.clone(), mpsc::channel(2));
                self.replies = Some(replies);
                drop(spawn_blocking(move || {
                    let reply = match digest(&replica, &marker, &sender) {
                        Ok(Some(digest)) => Ok(digest.encode()),
                        Ok(None) => {
                            Err("it missed the marked entry, or a flush followed it".into())
                        }
                        Err(error) => Err(describe(&error)),
                    };
                    // This fails if the session has ended.
                    drop((sender.try_send(reply), turn));
                }));
                return self.next_reply().await;
            }
            Step::Mark => {
                let mut batch = Batch::new();
                batch.push(&engine::marker(&self.marker));
                self.handle.execute_in_group(batch).await.map_err(|error| describe(&error))?;
            }
            Step::Digest => return self.next_reply().await,
            Step::Agreed | Step::Diverged => {
                let has_diverged = matches!(step, Step::Diverged);
                if has_diverged {
                    let group = replica.group.get();
                    tracing::error!("the replica of group {group} differs: see `kontiki verify`");
                }
                let verdict = Verdict { has_diverged, at_seconds: clock::wall_ms() / 1_000 };
                *replica.verification.verdict.lock() = Some(verdict);
            }
        }
        Ok(Bytes::new())
    }

    async fn next_reply(&mut self) -> StepReply {
        let replies = self.replies.as_mut().ok_or("the steps are out of order")?;
        replies.recv().await.ok_or("it is shutting down")?
    }
}

/// Replies once the marker may be proposed, and hashes the state at its entry.
fn digest(
    replica: &Replica,
    marker: &[u8],
    replies: &mpsc::Sender<StepReply>,
) -> Result<Option<Digest>, EngineError> {
    let began = Instant::now();
    // A shutdown needs the checkpoint lock.
    let is_wanted =
        || !replies.is_closed() && !replica.is_retired() && replica.node.stop.borrow().is_none();
    let mut wait = |waiting| match waiting {
        Waiting::Ready => replies.try_send(Ok(Bytes::new())).is_ok(),
        Waiting::Still => is_wanted() && began.elapsed() < MARKER_WAIT_MAX,
    };
    match replica.engine.snapshot_of_halt(marker, &mut wait)? {
        Some(mut snapshot) => Digest::read(&mut snapshot, &is_wanted),
        None => Ok(None),
    }
}
