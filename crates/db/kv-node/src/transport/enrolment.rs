//! A node's progress in finding its cluster, as the transport and the status need it.

use core::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;
use raft::Message;
use stdx::{LogIndex, NodeId};

use crate::bootstrap::Decision;
use crate::bootstrap::cluster_id::ClusterId;
use crate::transport::received::Received;

/// The state that `node/enrol.rs` maintains.
#[derive(Debug)]
pub(crate) struct Enrolment {
    pub(crate) id: ClusterId,
    /// Whether Raft messages are filtered by `decision`.
    is_pending: AtomicBool,
    decision: Mutex<Option<Decision>>,
    /// Why the node is outside its cluster, for its operator.
    trouble: Mutex<Option<Box<str>>>,
    is_removed: AtomicBool,
}

impl Enrolment {
    pub(crate) const fn new(id: ClusterId, is_pending: bool) -> Self {
        Self {
            id,
            is_pending: AtomicBool::new(is_pending),
            decision: Mutex::new(None),
            trouble: Mutex::new(None),
            is_removed: AtomicBool::new(false),
        }
    }

    /// Whether the node is listed in `peers`, and has no data yet.
    pub(crate) fn is_pending(&self) -> bool {
        self.is_pending.load(Ordering::Acquire)
    }

    pub(crate) fn decided(&self, decision: Decision) {
        *self.decision.lock() = Some(decision);
    }

    /// The node has data, so it takes all messages from now on.
    pub(crate) fn complete(&self) {
        self.is_pending.store(false, Ordering::Release);
    }

    pub(crate) fn trouble(&self) -> Option<Box<str>> {
        self.trouble.lock().clone()
    }

    pub(crate) fn set_trouble(&self, text: Option<&str>) {
        *self.trouble.lock() = text.map(Into::into);
    }

    pub(crate) fn is_removed(&self) -> bool {
        self.is_removed.load(Ordering::Acquire)
    }

    pub(crate) fn set_removed(&self, is_removed: bool) {
        self.is_removed.store(is_removed, Ordering::Release);
    }

    /// Drops the Raft messages that a node with an empty log must not act on.
    pub(super) fn filter(&self, received: &mut Received, has_empty_log: impl FnOnce() -> bool) {
        if !self.is_pending() || !has_empty_log() {
            return;
        }
        let decision = *self.decision.lock();
        match decision {
            Some(Decision::Found { .. }) => {}
            Some(Decision::Follow { .. }) => received.messages.retain(|(_, it)| !elects_empty(it)),
            _ => received.messages.clear(),
        }
    }
}

/// The trouble of a node that `witness` has met with another data directory.
pub(crate) fn describe_lost_data(own: NodeId, witness: NodeId) -> String {
    let (own, witness) = (own.get(), witness.get());
    format!(
        "node {own} does not vote, because node {witness} has recorded an earlier data directory \
         for it; if most nodes have lost their data, keep the directory of node {witness} and see \
         `kontiki recover --help`"
    )
}

/// Whether a message to an empty node could make it, or another empty one, the leader.
fn elects_empty(message: &Message) -> bool {
    match message {
        Message::RequestPreVoteReply(_) | Message::RequestVoteReply(_) => true,
        Message::RequestPreVote(request) => request.last_index == LogIndex::ZERO,
        Message::RequestVote(request) => request.last_index == LogIndex::ZERO,
        _ => false,
    }
}
