//! A blocked client's part in a [round](super::round) of pops.

use core::time::Duration;

use bytes::Bytes;
use kv_core::{Batch, Reply, ReplyError};
use tokio::sync::oneshot;
use tokio::time::timeout;

/// The longest pop that joins a round, so that the round fits one log entry.
const POP_BYTES_MAX: usize = 4 << 10;

/// The reply to a pop that has certainly taken nothing.
pub(crate) const NOT_RUN: Reply = Reply::Error(ReplyError::Held);

/// The reply to a pop whose outcome is unknown.
pub(crate) const UNKNOWN: Reply = Reply::Error(ReplyError::Undecided);

/// A round's request for one client's pop. Dropping it declines.
#[derive(Debug)]
pub struct Invitation {
    pub(super) key: Bytes,
    pub(super) answer: oneshot::Sender<Accepted>,
    /// The longest wait for the reply.
    pub(super) reply_timeout: Duration,
}

/// A client's pop, and the way back to that client.
#[derive(Debug)]
pub(crate) struct Accepted {
    pub(super) pop: Batch,
    pub(super) reply: oneshot::Sender<Reply>,
}

impl Invitation {
    /// The key that has an element for the client.
    #[must_use]
    pub fn key(&self) -> &[u8] {
        &self.key
    }

    /// Lets the round run an idempotent pop. The reply is [`ReplyError::Held`] if that has taken
    /// nothing, and [`ReplyError::Undecided`] if it is in doubt.
    pub async fn accept(self, pop: Batch) -> Reply {
        let (reply, replied) = oneshot::channel();
        if pop.bytes().len() > POP_BYTES_MAX || self.answer.send(Accepted { pop, reply }).is_err() {
            return NOT_RUN;
        }
        timeout(self.reply_timeout, replied).await.ok().and_then(Result::ok).unwrap_or(UNKNOWN)
    }
}
