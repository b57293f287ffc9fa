//! Batches whose writes are stamped, and wait for the disk.

use actors::Reply;
use bytes::Bytes;
use geo_core::{Change, Session};

use crate::actors::{Answer, Answers, Operation};

/// A batch with writes, to be finished once they are durable.
#[derive(Debug)]
pub(super) struct Pending {
    pub(super) steps: Vec<Step>,
    pub(super) session: Session,
    pub(super) reply: Option<Reply<Answers>>,
    /// If set, the last step writes its idempotency record.
    pub(super) idempotency_key: Option<Bytes>,
    /// The number of the last staged write that its end commits or discards.
    pub(super) staged_through: u64,
}

#[derive(Debug)]
pub(super) enum Step {
    /// A change, and the answer once it is committed.
    Write(Change, Answer),
    /// The same for several changes.
    Writes(Vec<Change>, Answer),
    /// The changes of a transaction. They have no answers.
    Transaction(Vec<Change>),
    Read(Operation),
}

impl Pending {
    /// A write by the actor itself, with no waiting client.
    pub(super) fn own(change: Change) -> Self {
        Self {
            steps: vec![Step::Write(change, Answer::Done)],
            session: Session::default(),
            reply: None,
            idempotency_key: None,
            staged_through: 0,
        }
    }
}

impl Step {
    pub(super) fn changes(&self) -> &[Change] {
        match self {
            Self::Write(change, _) => core::slice::from_ref(change),
            Self::Writes(changes, _) | Self::Transaction(changes) => changes,
            Self::Read(_) => &[],
        }
    }

    pub(super) fn bytes(&self) -> usize {
        self.changes().iter().map(Change::bytes).sum()
    }
}
