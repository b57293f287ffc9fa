//! Batches submitted to the log, and the channels for their replies.

use std::sync::Arc;

use group_core::Outcome;
use kv_core::limits::MATCHING_KEYS_MAX;
use kv_core::{Batch, Reply, ReplyError};
use stdx::GroupId;

use crate::error::ExecuteError;
use crate::transport::fragments::{Fragments, OUTCOME_BYTES_MAX};
use crate::transport::reply::ReplySender;
use crate::transport::{ITEM_BYTES_MAX, Outbox};

/// A longer outcome is sent in fragments, if the peer knows those.
const WHOLE_BYTES_MAX: usize = 16 << 20;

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
            // The commands have run, so their replies cannot become refusals.
            Self::Remote { connection, id } => match outcome {
                Ok(replies)
                    if replies.iter().map(encoded_bytes_max).sum::<usize>() > WHOLE_BYTES_MAX =>
                {
                    let replies = fit(replies, OUTCOME_BYTES_MAX, ReplyError::Undecided);
                    if !connection.push_fragments(Fragments::new(id, &replies)) {
                        connection.push_outcome(id, &Err(ExecuteError::Unknown));
                    }
                }
                outcome => connection.push_outcome(id, &outcome),
            },
        }
    }

    /// Replies that this node is not the leader: the commands were not executed.
    pub(crate) fn not_leader(self, error: ExecuteError, batch: Batch) {
        match self {
            Self::Local { answer } => answer.send(Err((error, batch))),
            Self::Remote { connection, id, .. } => connection.push_outcome(id, &Err(error)),
        }
    }
}

/// Replaces the replies that would exceed the largest frame, which the peer would not accept.
pub(crate) fn fit_into_frame(replies: Vec<Reply>, refusal: ReplyError) -> Vec<Reply> {
    fit(replies, ITEM_BYTES_MAX, refusal)
}

fn fit(mut replies: Vec<Reply>, bytes_max: usize, refusal: ReplyError) -> Vec<Reply> {
    // Leaves room for the header, and for an error in place of every reply.
    let mut bytes = 1 << 20;
    for reply in &mut replies {
        let size = encoded_bytes_max(reply);
        if bytes + size > bytes_max {
            *reply = Reply::Error(refusal);
        } else {
            bytes += size;
        }
    }
    replies
}

fn encoded_bytes_max(reply: &Reply) -> usize {
    /// A tag, a time, a record's metadata and its lengths.
    const FRAMING: usize = 48;
    match reply {
        Reply::Transaction(done) => {
            FRAMING + done.replies.iter().map(encoded_bytes_max).sum::<usize>()
        }
        // The peer would not decode it.
        Reply::Listing(page) if page.items.len() > MATCHING_KEYS_MAX => OUTCOME_BYTES_MAX,
        Reply::Listing(page) => reply.payload_bytes() + FRAMING + page.items.len() * FRAMING / 2,
        _ => reply.payload_bytes() + FRAMING,
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use kv_core::ListPage;
    use kv_core::limits::COMMAND_KEYS_MAX;
    use kv_core::view::key_only;

    use super::*;

    #[test]
    fn a_listing_of_more_keys_than_a_command_has_is_delivered() {
        let items = vec![key_only(Bytes::from_static(b"k")); COMMAND_KEYS_MAX + 1];
        let listing = Reply::Listing(Box::new(ListPage { items, ..ListPage::default() }));
        let fitted = fit(vec![listing], OUTCOME_BYTES_MAX, ReplyError::Undecided);
        assert!(matches!(fitted[..], [Reply::Listing(_)]));
    }

    #[test]
    fn only_the_replies_beyond_a_frame_are_replaced() {
        let value = Reply::Value(Some(vec![0; 16 << 20].into()));
        let mut replies = vec![value.clone(); 5];
        replies.push(Reply::Ok);
        let fitted = fit_into_frame(replies, ReplyError::Undecided);
        assert!(fitted[..3].iter().all(|it| *it == value));
        let unknown = Reply::Error(ReplyError::Undecided);
        assert_eq!(fitted[3..], [unknown.clone(), unknown, Reply::Ok]);
    }
}
