//! Batches submitted to the log, and the channels for their replies.

use std::sync::Arc;

use group_core::Outcome;
use kv_core::Batch;
use stdx::GroupId;
use tokio::sync::oneshot;

use crate::error::ExecuteError;
use crate::transport::Outbox;

/// Commands that go into the log together.
#[derive(Debug)]
pub(crate) struct Submission {
    pub(crate) group: GroupId,
    pub(crate) batch: Batch,
    pub(crate) responder: Responder,
}

/// Where the outcome goes.
#[derive(Debug)]
pub(crate) enum Responder {
    /// A local frontend, which gets the batch back if this node is not the leader.
    Local {
        answer: oneshot::Sender<Result<Outcome, (ExecuteError, Batch)>>,
    },
    /// Another node, which forwarded the commands over this connection under this number.
    Remote { connection: Arc<Outbox>, id: u64 },
}

impl Responder {
    /// Sends the outcome. The requester may have given up.
    pub(crate) fn answer(self, outcome: Outcome) {
        match self {
            Self::Local { answer } => drop(answer.send(Ok(outcome))),
            Self::Remote { connection, id } => connection.push_outcome(id, &outcome),
        }
    }

    /// Tells that another node leads: the commands were certainly not executed.
    pub(crate) fn not_leader(self, error: ExecuteError, batch: Batch) {
        match self {
            Self::Local { answer } => drop(answer.send(Err((error, batch)))),
            Self::Remote { connection, id } => connection.push_outcome(id, &Err(error)),
        }
    }
}
