//! One transaction for the cross-shard writes of several clients.
//!
//! Requests that are pending at the same time may take effect in any order, so running them in one
//! transaction is linearizable. It must not make one of them fail, though. So each runs by itself
//! if a key stays locked, if a disk is full, or if a group that not all of them need cannot prepare.

use kv_core::{Batch, Command, Reply, ReplyError, TransactionReply, hash_slot};
use stdx::GroupId;

use super::plan::{Route, StepwiseCost};
use super::{NOT_RUN, Router};
use crate::configuration::Configuration;
use crate::cross_shard::{is_moving, run_shared};

/// Whether a command may share a transaction: it is unconditional, can be split by group, and cannot
/// use up the limit on created data, which applies to the whole transaction. Large replies are pinned.
#[must_use]
pub fn is_shareable(command: &Command<'_>) -> bool {
    match command {
        Command::Transaction(it) => {
            it.compares.is_empty()
                && it.otherwise.is_empty()
                && !it.then.is_empty()
                && it.then.iter().all(is_shareable)
        }
        Command::MultiPut { only_if_none_exists, .. } => !only_if_none_exists,
        Command::Call(call) => call.keys().len() == 1 && !call.reads_unnamed_keys(),
        Command::String(_) => command.is_read() && has_one_key(command),
        Command::Get { .. }
        | Command::Look { .. }
        | Command::Put(_)
        | Command::Append { .. }
        | Command::Delete { .. }
        | Command::DeleteIf { .. }
        | Command::Increment { .. }
        | Command::IncrementFloat { .. }
        | Command::GetDelete { .. }
        | Command::GetExpire { .. }
        | Command::Expire { .. }
        | Command::Persist { .. } => true,
        _ => false,
    }
}

fn has_one_key(command: &Command<'_>) -> bool {
    let mut count = 0;
    command.for_each_key(&mut |_| count += 1);
    count == 1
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
        if !may_span_groups || !is_shareable(&command) || command.is_read_only() {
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
    let (mut groups, mut cost) = (Vec::new(), StepwiseCost::default());
    for (command, _) in batch.each() {
        is_shareable(&command).then_some(())?;
        let first = groups.len();
        command.for_each_key(&mut |key| groups.push(configuration.holder(hash_slot(key))));
        let route = match &groups[first..] {
            [group, others @ ..] if others.iter().all(|it| it == group) => Route::Group(*group),
            _ => Route::Across,
        };
        cost.add(&command, route);
    }
    groups.sort_unstable();
    groups.dedup();
    cost.exceeds_a_transaction().then_some(groups)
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
    let commands = batches.iter().flat_map(Batch::each).map(|(command, _)| command);
    let (commands, nesting) = flatten(commands.inspect(|it| router.observe(it)));
    let outcome = run_shared(router, commands).await;
    let (is_unreached, is_disk_full) = match &outcome {
        Ok(reply) => (*reply == NOT_RUN, *reply == Reply::Error(ReplyError::DiskFull)),
        Err(error) => (*error != R::UNKNOWN, R::refusal(error) == ReplyError::DiskFull),
    };
    if is_disk_full || is_unreached && !need_the_same_groups(router, batches) {
        return Ok(None);
    }
    let mut replies = match outcome? {
        refusal if is_moving(&refusal) => return Ok(None),
        reply => nesting.replies(reply),
    }
    .into_iter();
    let replies = batches.iter().map(|it| replies.by_ref().take(it.len()).collect());
    Ok(Some(replies.collect()))
}

/// For each command that was flattened, its length if it was a transaction.
pub(super) struct Nesting(Vec<Option<usize>>);

/// The commands of one transaction that runs these. Transactions do not nest.
pub(super) fn flatten<'a>(
    commands: impl Iterator<Item = Command<'a>>,
) -> (Vec<Command<'a>>, Nesting) {
    let (mut flat, mut lengths) = (Vec::new(), Vec::new());
    for command in commands {
        if let Command::Transaction(transaction) = command {
            lengths.push(Some(transaction.then.len()));
            flat.extend(transaction.then);
        } else {
            lengths.push(None);
            flat.push(command);
        }
    }
    (flat, Nesting(lengths))
}

impl Nesting {
    /// The reply to each command, from that of their transaction.
    pub(super) fn replies(&self, reply: Reply) -> Vec<Reply> {
        let Reply::Transaction(done) = reply else { return vec![reply; self.0.len()] };
        let mut replies = done.replies.into_iter();
        let nested = self.0.iter().map(|length| match length {
            Some(length) => Reply::Transaction(Box::new(TransactionReply {
                succeeded: true,
                replies: replies.by_ref().take(*length).collect(),
            })),
            None => replies.next().unwrap_or(Reply::Error(ReplyError::Undecided)),
        });
        nested.collect()
    }
}

fn need_the_same_groups<R: Router>(router: &R, batches: &[Batch]) -> bool {
    let known = router.known();
    let groups = |batch| {
        let configuration = &known.as_ref()?.configuration;
        shareable_groups(batch, configuration).or_else(|| ordered_groups(batch, configuration))
    };
    batches.windows(2).all(|pair| groups(&pair[0]) == groups(&pair[1]))
}
