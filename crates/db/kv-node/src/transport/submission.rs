//! Batches submitted to the log, and the channels for their replies.

use std::sync::Arc;

use group_core::Outcome;
use kv_core::Batch;
use stdx::GroupId;

use crate::error::ExecuteError;
use crate::transport::Outbox;
use crate::transport::reply::ReplySender;

/// An outcome, or the batch back if this node is not the leader.
pub(crate) type LocalOutcome = Result<Outcome, (ExecuteError, Batch)>;

/// Commands that go into the log together.
#[derive(Debug)]
pub(crate) struct Submission {
    pub(crate) group: GroupId,
    pub(crate) batch: Batch,
    pub(crate) responder: Responder,
}

/// The recipient of an outcome.
#[derive(Debug)]
pub(crate) enum Responder {
    /// A local frontend.
    Local { answer: ReplySender<LocalOutcome> },
    /// A peer, which forwarded the commands over this connection with this id.
    Remote { connection: Arc<Outbox>, id: u64 },
}

impl Responder {
    /// Sends the outcome. The requester may have given up.
    pub(crate) fn answer(self, outcome: Outcome) {
        match self {
            Self::Local { answer } => answer.send(Ok(outcome)),
            Self::Remote { connection, id } => connection.push_outcome(id, &outcome),
        }
    }

    /// Replies that this node is not the leader: the commands were not executed.
    pub(crate) fn not_leader(self, error: ExecuteError, batch: Batch) {
        match self {
            Self::Local { answer } => answer.send(Err((error, batch))),
            Self::Remote { connection, id } => connection.push_outcome(id, &Err(error)),
        }
    }
}
