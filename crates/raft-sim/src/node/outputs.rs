//! What a node tells clients and checkers.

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
    /// Its contents.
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

/// What became of a client's write.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct WriteEnd {
    /// Which one.
    pub number: u64,
    /// What the client is told.
    pub outcome: Outcome,
    /// What was applied then: with replies, this is its entry.
    pub index: LogIndex,
}

/// What the harness wants to know about the inputs since it last asked.
#[derive(Debug, Default)]
pub struct Outputs {
    /// Entries handed to the disk.
    pub appended: Vec<Appended>,
    /// Entries applied.
    pub applied: Vec<Applied>,
    /// Writes that ended.
    pub writes: Vec<WriteEnd>,
    /// Reads that may be served now, or not, by number.
    pub reads: Vec<(u64, Result<(), ReadError>)>,
    /// Changes of members that ended, by the place that they were to have in the log.
    pub changes: Vec<(Proposed, Result<(), AdminError>)>,
    /// Hand-overs that an operator asked for, and that ended.
    pub transfers: Vec<Result<NodeId, AdminError>>,
    /// Entries with more than one submission.
    pub packed: u64,
    /// Votes granted to others: term and candidate.
    pub votes: Vec<(Term, NodeId)>,
    /// The core's events.
    pub events: Vec<Event>,
    /// Indexes of snapshots that replaced the state.
    pub installed: Vec<LogIndex>,
    /// Snapshots sent to the end for a leader elsewhere.
    pub pulled: u64,
    /// How often it began to doze as the leader.
    pub dozes: u64,
}
