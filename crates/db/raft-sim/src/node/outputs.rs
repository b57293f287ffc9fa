//! A node's outputs for clients and checkers.

use group_core::{AdminError, Outcome, ReadError};
use raft::{Entry, Event, Proposed};
use stdx::{LogIndex, NodeId, Term};

/// An entry that was handed to the disk.
#[derive(Clone, Copy, Debug)]
pub struct Appended {
    /// The term of the entry before.
    pub previous_term: Option<Term>,
    /// Its position.
    pub index: LogIndex,
    /// Its term.
    pub term: Term,
    /// The hash of its payload.
    pub hash: u64,
}

/// An entry that was applied.
#[derive(Clone, Debug)]
pub struct Applied {
    /// The entry.
    pub entry: Entry,
    /// The node's term at that time.
    pub in_term: Term,
}

/// The completion of a client's write.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct WriteEnd {
    /// The write's number.
    pub number: u64,
    /// Its outcome.
    pub outcome: Outcome,
    /// The applied index at that time. With replies, it is the write's entry.
    pub index: LogIndex,
}

/// A node's outputs since the harness last took them.
#[derive(Debug, Default)]
pub struct Outputs {
    /// Entries handed to the disk.
    pub appended: Vec<Appended>,
    /// Entries applied.
    pub applied: Vec<Applied>,
    /// Completed writes.
    pub writes: Vec<WriteEnd>,
    /// Confirmed or refused reads, by number.
    pub reads: Vec<(u64, Result<(), ReadError>)>,
    /// Membership changes that ended, with their proposed log positions.
    pub changes: Vec<(Proposed, Result<(), AdminError>)>,
    /// Requested leadership transfers that ended.
    pub transfers: Vec<Result<NodeId, AdminError>>,
    /// Entries with more than one submission.
    pub packed: u64,
    /// Votes granted to others: term and candidate.
    pub votes: Vec<(Term, NodeId)>,
    /// The core's events.
    pub events: Vec<Event>,
    /// Indexes of snapshots that replaced the state.
    pub installed: Vec<LogIndex>,
    /// Snapshots that this node finished sending on behalf of a leader.
    pub pulled: u64,
    /// How often it quiesced as the leader.
    pub quiescences: u64,
}
