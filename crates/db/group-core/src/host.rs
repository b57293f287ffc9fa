//! The interface that a group requires from its node.

use std::collections::BTreeSet;

use bytes::Bytes;
use kv_core::batch::Rules;
use kv_core::{Batch, ClusterTime, Reply, SystemChange};
use raft::{Entry, Membership, TransferError};
use stdx::{Instant, LogIndex, NodeId};

use crate::error::{AdminError, ExecuteError, ReadError};

/// The result of a batch of commands.
pub type Outcome = Result<Vec<Reply>, ExecuteError>;

/// The node that hosts a replica: it delivers replies, and owns the state machine, cluster time and
/// the disk.
///
/// Reply handles are taken by value, so no request is answered twice.
pub trait Host {
    /// The reply handle of a batch.
    type Writer;
    /// The reply handle of a linearizable read.
    type Reader;
    /// The reply handle of a membership change.
    type Changer;
    /// The reply handle of a leadership transfer.
    type Mover;
    /// A fatal error of the state machine.
    type Error;

    /// Delivers the outcome of a batch.
    fn answer(&mut self, writer: Self::Writer, outcome: Outcome);

    /// Returns commands that were not executed, so that they can be sent to another node.
    fn give_back(&mut self, writer: Self::Writer, batch: Batch, leader: Option<NodeId>);

    /// Reports whether the state machine may be read now.
    fn answer_read(&mut self, reader: Self::Reader, result: Result<(), ReadError>);

    /// Reports whether a membership change has committed.
    fn answer_change(&mut self, changer: Self::Changer, result: Result<(), AdminError>);

    /// Reports the leader after a transfer.
    fn answer_transfer(&mut self, mover: Self::Mover, result: Result<NodeId, AdminError>);

    /// Applies an entry. If `replies` is given, appends one per command.
    ///
    /// # Errors
    ///
    /// When the state machine fails, which stops the group.
    fn apply(&mut self, entry: &Entry, replies: Option<&mut Vec<Reply>>)
    -> Result<(), Self::Error>;

    /// The rules of new entries, which all replicas must know.
    fn rules(&self) -> Rules {
        Rules::NEWEST
    }

    /// The earliest expiry of any key or lock, in cluster time.
    fn next_deadline(&self) -> Option<u64>;

    /// Reserves the node for a sweep of expired keys, after those of its other groups. Returns the
    /// start of that turn.
    fn reserve_sweep(&mut self, now: Instant, _length: core::time::Duration) -> Instant {
        now
    }

    /// Whether a sweep may have to read the disk. Entries then sweep only the keys that they name.
    fn is_cold(&self) -> bool {
        false
    }

    /// The keys that a tick of a cold replica names: those that have been read ahead since the last
    /// call. `None` asks for an ordinary sweep. It must not block.
    fn take_swept_keys(&mut self) -> Option<Vec<Box<[u8]>>> {
        None
    }

    /// Whether a tick should move no records of a swap. It must not block.
    fn pauses_moves(&self) -> bool {
        false
    }

    /// Shows readers of system records the changes of a committed entry before it is applied, and
    /// after those of all earlier entries. Returns false if that is not possible.
    fn publish_system_changes(&mut self, _index: LogIndex, _changes: &[SystemChange<'_>]) -> bool {
        false
    }

    /// The cluster time of the applied state.
    fn applied_time(&self) -> ClusterTime;

    /// The size of the data.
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

    /// Whether the state machine has too many unflushed changes to accept more. This is temporary.
    fn is_saturated(&self) -> bool;

    /// Whether the disk is too full for writes.
    fn is_disk_full(&self) -> bool;

    /// Records whether this node leads with a full disk because no other voter has space.
    fn set_alone(&mut self, is_alone: bool);

    /// Whether a lease read has started since the last call.
    fn take_was_read(&mut self) -> bool;

    /// Reports an event for metrics, logs and traces.
    fn notice(&mut self, notice: Notice<'_>);
}

/// An event for observability. The host may ignore it.
#[derive(Clone, Copy, Debug)]
pub enum Notice<'a> {
    /// Submissions were batched into this payload, which is about to be proposed.
    Packed(&'a Bytes),
    /// The core has accepted the proposal.
    Proposed {
        /// The number of submissions.
        submissions: usize,
        /// The number of their commands.
        commands: usize,
        /// Their bytes.
        bytes: usize,
    },
    /// The cluster's wall-clock time is being corrected.
    CalendarWrong {
        /// The amount by which it was ahead.
        ahead_ms: i64,
    },
    /// Leadership is transferred because this disk is much slower than the others'.
    SlowDisk,
    /// Leadership is transferred because this disk is full.
    FullDisk {
        /// The target.
        to: NodeId,
    },
    /// Leadership is transferred because this node [is partitioned](crate::Contact).
    CutOff {
        /// The target.
        to: NodeId,
    },
    /// Leadership is transferred to a voter in a more preferred zone.
    BetterZone {
        /// The target.
        to: NodeId,
        /// Whether the transfer has started.
        result: Result<(), TransferError>,
    },
}
