//! The interface that a group requires from its node.

use std::collections::BTreeSet;

use bytes::Bytes;
use kv_core::{Batch, ClusterTime, Reply};
use raft::{Entry, Membership, TransferError};
use stdx::{Instant, NodeId};

use crate::error::{AdminError, ExecuteError, ReadError};

/// What became of a batch of commands.
pub type Outcome = Result<Vec<Reply>, ExecuteError>;

/// A group's node: the way to whoever waits, the state machine, the cluster's time, the disk.
///
/// Answers take who waits by value, so nobody is answered twice.
pub trait Host {
    /// Who waits for the replies to a batch.
    type Writer;
    /// Who waits until a read is linearizable.
    type Reader;
    /// Who waits for a change of members.
    type Changer;
    /// Who waits for another leader.
    type Mover;
    /// Why the state machine can't go on.
    type Error;

    /// Tells the outcome of a batch.
    fn answer(&mut self, writer: Self::Writer, outcome: Outcome);

    /// Gives back commands that were certainly not executed: another node may take them.
    fn give_back(&mut self, writer: Self::Writer, batch: Batch, leader: Option<NodeId>);

    /// Tells whether the state machine may be read now.
    fn answer_read(&mut self, reader: Self::Reader, result: Result<(), ReadError>);

    /// Tells whether a change is committed.
    fn answer_change(&mut self, changer: Self::Changer, result: Result<(), AdminError>);

    /// Tells who leads after a hand-over.
    fn answer_transfer(&mut self, mover: Self::Mover, result: Result<NodeId, AdminError>);

    /// Applies an entry; if somebody wants replies, there is one for each command.
    ///
    /// # Errors
    ///
    /// When the state machine fails: that is the end of the group.
    fn apply(&mut self, entry: &Entry, replies: Option<&mut Vec<Reply>>)
    -> Result<(), Self::Error>;

    /// The earliest end of any key or lock, by the count of the cluster's time.
    fn next_deadline(&self) -> Option<u64>;

    /// The time of what is applied.
    fn applied_time(&self) -> ClusterTime;

    /// How much data there is.
    fn data_bytes(&self) -> u64;

    /// See [`kv_core::Timekeeper::now_ms`].
    fn now_ms(&self) -> u64;

    /// See [`kv_core::Timekeeper::when`].
    fn when(&self, now: Instant, count_ms: u64) -> Instant;

    /// See [`kv_core::Timekeeper::is_in_step`].
    fn is_in_step(&self) -> bool;

    /// See [`kv_core::Timekeeper::applied`].
    fn catch_up_time(&mut self, applied: ClusterTime);

    /// See [`kv_core::Timekeeper::lead`].
    fn lead_time(&mut self, voters: &BTreeSet<NodeId>, applied: ClusterTime);

    /// See [`kv_core::Timekeeper::follow`].
    fn follow_time(&mut self);

    /// See [`kv_core::Timekeeper::correction`].
    fn correction(&self, members: &Membership, applied: ClusterTime) -> Option<i64>;

    /// Whether so many changes wait for the disk that there should be no more for now. It ends by itself.
    fn is_saturated(&self) -> bool;

    /// Whether the disk has no room for writes.
    fn is_disk_full(&self) -> bool;

    /// Says whether this node leads with a full disk because nobody has a better one.
    fn set_alone(&mut self, is_alone: bool);

    /// Whether anybody began a read under the lease since this was last asked.
    fn take_was_read(&mut self) -> bool;

    /// Something for counters, logs and traces.
    fn notice(&mut self, notice: Notice<'_>);
}

/// What a group did of its own accord. Nothing depends on anybody's looking at it.
#[derive(Clone, Copy, Debug)]
pub enum Notice<'a> {
    /// Submissions were packed into this payload, which is about to be proposed.
    Packed(&'a Bytes),
    /// The core took it.
    Proposed {
        /// How many submissions it has.
        submissions: usize,
        /// Their commands.
        commands: usize,
        /// Their bytes.
        bytes: usize,
    },
    /// The cluster's time of day is put right.
    CalendarWrong {
        /// How far it was ahead.
        ahead_ms: i64,
    },
    /// Leadership is given away: this disk is much slower than the others'.
    SlowDisk,
    /// Leadership is given away: this disk is full.
    FullDisk {
        /// To whom.
        to: NodeId,
    },
    /// Leadership is given away: this node [is cut off](crate::Contact).
    CutOff {
        /// To whom.
        to: NodeId,
    },
    /// Leadership is given to a voter in a more preferred zone.
    BetterZone {
        /// To whom.
        to: NodeId,
        /// Whether the hand-over began.
        result: Result<(), TransferError>,
    },
}
