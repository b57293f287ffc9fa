//! Planted bugs in scripts, blocking commands and collections.

use bytes::BytesMut;
use kv_core::batch::take_payload_header;
use kv_core::collections::Call;
use kv_core::{Batch, Command};

/// A planted bug that [`run_queues`](crate::run_queues) must find.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
#[non_exhaustive]
pub enum QueueBug {
    /// A pop whose outcome is unknown is repeated under a new idempotency key.
    PopRepeated,
    /// A later pop drops the saved reply of one that may still be in flight.
    ReplyDropped,
    /// A waiter that leaves does not wake its successor.
    SuccessorSleeps,
    /// A script commits without comparing the versions that it has read.
    CommitUnchecked,
    /// A script stores a deadline by the clock of the group that its key has just left.
    ClockOmitted,
    /// A follower draws the members of an `SPOP` itself.
    FollowerReseeds,
    /// A commit whose outcome is unknown counts as a conflict, so its scripts run again.
    UnknownRetried,
    /// Of the scripts that share a failed transaction, all but the first are acknowledged.
    SharerAcknowledged,
}

/// A log entry whose random commands have another seed.
pub(crate) fn reseeded(entry: &[u8]) -> BytesMut {
    let (mut commands, mut changed, mut batch) = (entry, BytesMut::new(), Batch::new());
    let header = take_payload_header(&mut commands).expect("it was encoded here");
    while !commands.is_empty() {
        let mut command = Command::decode(&mut commands).expect("it was encoded here");
        if let Command::Call(call) = command.unwrapped() {
            *call = Call::new(call.op(), call.args()[1..].to_vec(), 0);
        }
        batch.push(&command);
    }
    header.encode(&mut changed);
    changed.extend_from_slice(batch.bytes());
    changed
}

/// A commit without its compares.
pub(super) fn unchecked(commit: &Batch) -> Batch {
    let mut batch = Batch::new();
    for (mut command, _) in commit.each() {
        if let Command::Transaction(transaction) = &mut command
            && !transaction.then.is_empty()
        {
            transaction.compares.clear();
        }
        batch.push(&command);
    }
    batch
}
