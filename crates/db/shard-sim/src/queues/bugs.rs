//! Planted bugs in scripts, blocking commands and collections.

use bytes::BytesMut;
use kv_core::batch::take_payload_header;
use kv_core::collections::Call;
use kv_core::delta::{self, PageDeltas};
use kv_core::overlay::OptimisticCommand;
use kv_core::{Batch, Command};

use crate::world::World;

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
    /// A page gets the hunks that were made for another page, with a matching checksum.
    DeltaUnchecked,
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

/// A commit in which one delta has the wrong checksum, as if the script had read a page with a
/// flipped bit. `None` if it edits no two pages of a key. With a world, that page gets the hunks of
/// another instead.
pub(super) fn with_inexact_delta(commit: &Batch, unchecked: Option<&World>) -> Option<Batch> {
    let (mut command, _) = commit.each().next().filter(|_| commit.len() == 1)?;
    let Command::Transaction(transaction) = command.unwrapped() else { return None };
    let pages = transaction.then.iter_mut().find_map(|command| match command {
        Command::Optimistic(OptimisticCommand::Edit { pages, .. }) => Some(pages),
        _ => None,
    })?;
    let (mut list, mut deltas) = (PageDeltas::new(pages), Vec::new());
    while let Some((page, delta)) = list.next_page() {
        deltas.push((page.to_vec(), delta.to_vec()));
    }
    let [(page, delta), (_, foreign), ..] = &mut deltas[..] else { return None };
    delta[0] ^= 1;
    if let Some(world) = unchecked {
        let stored = world.groups.values().find_map(|it| it.led().table.0.get(&page[..]))?;
        let (mut damaged, mut forced) = (Vec::new(), BytesMut::new());
        let _fit = delta::apply(&stored.1, &[&delta[..4], &foreign[4..]].concat(), &mut damaged);
        *delta = delta::encode(&stored.1, &damaged, &mut forced).then(|| forced.to_vec())?;
    }
    let mut encoded = BytesMut::new();
    for (page, delta) in &deltas {
        delta::put_page(&mut encoded, &[], page, delta);
    }
    *pages = &encoded;
    let mut batch = Batch::new();
    batch.push(&command);
    Some(batch)
}
