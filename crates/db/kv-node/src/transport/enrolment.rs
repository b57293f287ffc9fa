//! A node's progress in finding its cluster, as the transport and the status need it.

use core::sync::atomic::{AtomicBool, Ordering};

use core::time::Duration;

use parking_lot::Mutex;
use raft::Message;
use stdx::{Instant, LogIndex, NodeId};

use crate::bootstrap::Decision;
use crate::bootstrap::cluster_id::ClusterId;
use crate::clock;
use crate::transport::received::Received;

/// For this long after its founding, a cluster gives way to one that has had its node's id and address.
/// Later, no stray node can stop it.
const YOUTH: Duration = Duration::from_secs(60);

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
    /// When this process has founded the cluster, if it has.
    founded_at: Mutex<Option<Instant>>,
    /// The node has started from a copy of its directory, and not all of its groups have caught up.
    is_copy: AtomicBool,
}

impl Enrolment {
    pub(crate) const fn new(id: ClusterId, is_pending: bool, is_copy: bool) -> Self {
        Self {
            id,
            is_pending: AtomicBool::new(is_pending),
            decision: Mutex::new(None),
            trouble: Mutex::new(None),
            is_removed: AtomicBool::new(false),
            founded_at: Mutex::new(None),
            is_copy: AtomicBool::new(is_copy),
        }
    }

    pub(crate) fn is_copy(&self) -> bool {
        self.is_copy.load(Ordering::Acquire)
    }

    pub(crate) fn confirm_copy(&self) {
        self.is_copy.store(false, Ordering::Release);
    }

    pub(crate) fn note_founding(&self) {
        self.founded_at.lock().get_or_insert_with(clock::now);
    }

    pub(crate) fn is_young(&self) -> bool {
        self.founded_at.lock().is_some_and(|at| clock::now().since(at) < YOUTH)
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
