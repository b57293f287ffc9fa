//! One transaction for the cross-shard writes of several clients.
//!
//! Requests that are pending at the same time may take effect in any order, so running them in one
//! transaction is linearizable. It must not make one of them fail, though. So each runs by itself
//! if a key stays locked, if a disk is full, or if a group that not all of them need cannot prepare.

use kv_core::{
    AppendReturning, Batch, Command, Reply, ReplyError, Returning, TransactionReply, hash_slot,
};
use stdx::GroupId;

use super::plan::BUNDLE_GROUP_CHANGES_MAX;
use super::{NOT_RUN, Router};
use crate::configuration::Configuration;
use crate::cross_shard::{is_moving, run_shared};

/// Whether a command may share a transaction: it is unconditional, can be split by group, and cannot
/// use up the limits on replies and created data, which apply to the whole transaction.
#[must_use]
pub fn is_shareable(command: &Command<'_>) -> bool {
    match command {
        Command::Transaction(it) => {
            it.compares.is_empty() && it.otherwise.is_empty() && it.then.iter().all(is_shareable)
        }
        Command::MultiPut { only_if_none_exists, .. } => !only_if_none_exists,
        Command::Put(put) => put.returning != Returning::Old,
        Command::Append { returning, .. } => *returning != AppendReturning::OldValue,
        Command::Call(call) => call.op().is_bounded,
        Command::Delete { .. }
        | Command::Increment { .. }
        | Command::Expire { .. }
        | Command::Persist { .. } => true,
        _ => false,
    }
}

/// The groups of a batch's keys, in order, if it may share a transaction with others.
#[must_use]
pub fn shareable_groups(batch: &Batch, configuration: &Configuration) -> Option<Vec<GroupId>> {
    let (mut groups, mut is_cross_shard) = (Vec::new(), false);
    for (command, _) in batch.each() {
        let may_span_groups = match &command {
            Command::Delete { keys } => keys.len() > 1,
            other => matches!(other, Command::MultiPut { .. } | Command::Transaction(_)),
        };
        if !may_span_groups || !is_shareable(&command) {
            return None;
        }
        let first = groups.len();
        command.for_each_key(&mut |key| groups.push(configuration.holder(hash_slot(key))));
        is_cross_shard |= groups[first..].windows(2).any(|pair| pair[0] != pair[1]);
    }
    groups.sort_unstable();
    groups.dedup();
    // Without a two-phase commit, there is nothing to save.
    is_cross_shard.then_some(groups)
}

/// The same for a batch that needs a transaction to keep [strict order](super::Order::Strict).
#[must_use]
pub fn ordered_groups(batch: &Batch, configuration: &Configuration) -> Option<Vec<GroupId>> {
    let mut groups = Vec::new();
    for (command, _) in batch.each() {
        is_shareable(&command).then_some(())?;
        command.for_each_key(&mut |key| groups.push(configuration.holder(hash_slot(key))));
    }
    groups.dedup();
    let needs_transaction = groups.len() > BUNDLE_GROUP_CHANGES_MAX + 1;
    groups.sort_unstable();
    groups.dedup();
    needs_transaction.then_some(groups)
}

/// Runs batches that have [`shareable_groups`] in one transaction. Returns the replies of each,
/// or `None` if nothing ran and each must be [routed](super::route) by itself.
///
/// # Errors
///
/// As [`super::route`], for all of them.
pub async fn route_shared<R: Router>(
    router: &R,
    batches: &[Batch],
) -> Result<Option<Vec<Vec<Reply>>>, R::Error> {
    // Transactions do not nest, so they are flattened, and their lengths are kept.
    let (mut writes, mut lengths) = (Vec::new(), Vec::new());
    for (command, _) in batches.iter().flat_map(Batch::each) {
        router.observe(&command);
        if let Command::Transaction(transaction) = command {
            lengths.push(Some(transaction.then.len()));
            writes.extend(transaction.then);
        } else {
            lengths.push(None);
            writes.push(command);
        }
    }
    let outcome = run_shared(router, writes).await;
    let (is_unreached, is_disk_full) = match &outcome {
        Ok(reply) => (*reply == NOT_RUN, *reply == Reply::Error(ReplyError::DiskFull)),
        Err(error) => (*error != R::UNKNOWN, R::refusal(error) == ReplyError::DiskFull),
    };
    if is_disk_full || is_unreached && !need_the_same_groups(router, batches) {
        return Ok(None);
    }
    let mut replies = match outcome? {
        refusal if is_moving(&refusal) => return Ok(None),
        Reply::Transaction(done) => nest(done.replies, &lengths),
        failure => vec![failure; lengths.len()],
    }
    .into_iter();
    let replies = batches.iter().map(|it| replies.by_ref().take(it.len()).collect());
    Ok(Some(replies.collect()))
}

/// Gives each flattened transaction its own reply.
fn nest(replies: Vec<Reply>, lengths: &[Option<usize>]) -> Vec<Reply> {
    let mut replies = replies.into_iter();
    let nested = lengths.iter().map(|length| match length {
        Some(length) => Reply::Transaction(Box::new(TransactionReply {
            succeeded: true,
            replies: replies.by_ref().take(*length).collect(),
        })),
        None => replies.next().unwrap_or(Reply::Error(ReplyError::Undecided)),
    });
    nested.collect()
}

fn need_the_same_groups<R: Router>(router: &R, batches: &[Batch]) -> bool {
    let known = router.known();
    let groups = |batch| {
        let configuration = &known.as_ref()?.configuration;
        shareable_groups(batch, configuration).or_else(|| ordered_groups(batch, configuration))
    };
    batches.windows(2).all(|pair| groups(&pair[0]) == groups(&pair[1]))
}
