//! Cross-shard reads: one consistent snapshot, normally without a log entry.
//!
//! A read first tries the optimistic double collect of [`kv_core::view`]. If writers interfere,
//! it takes the locks of a transaction, reads from views again, and releases the locks. Values
//! never enter a log, and there is no decision to record.

use bytes::Bytes;
use kv_core::limits::BATCH_COMMANDS_MAX;
use kv_core::overlay::CONFLICT;
use kv_core::{
    Batch, Command, Compare, Reply, ReplyError, ShardRead, SlotSet, Transaction, TransactionReply,
};
use stdx::GroupId;

use super::locks::{Abort, Locks, Policy};
use super::shares::{Share, Shares, limit_replies, locate, merge_replies, scope_of, split};
use super::{Coordinator, RETRY, only_if};
use crate::join::join_all;

/// Optimistic rounds before a read of single keys takes locks. A keyspace-wide read scans its
/// groups in every round, and gets only one.
const OPTIMISTIC_ROUNDS: usize = 2;

/// The most reads in one group: its reply also carries an index and a stamp.
const READS_MAX: usize = BATCH_COMMANDS_MAX - 2;

/// One group's reply to a [`ShardRead`].
struct Collected {
    applied: u64,
    stamp: Bytes,
    replies: Vec<Reply>,
}

/// Runs a transaction of reads on one snapshot, optionally only over some slots.
pub(super) async fn read<C: Coordinator>(
    coordinator: &C,
    transaction: &Transaction<'_>,
    within: Option<&SlotSet>,
    attempt: usize,
) -> Result<TransactionReply, Abort<C>> {
    // The branch is known only once the compares are read, so both branches are read with them.
    let compared = transaction.compares.iter().map(Compare::read);
    let reads = compared.chain(transaction.commands().cloned());
    let reads = only_if(Vec::new(), reads.collect());
    let scope = within.cloned().or_else(|| scope_of(&reads));
    let placement = locate(coordinator, &reads, scope.as_ref(), attempt);
    let shares = split(&reads, &placement.ok_or(Ok(RETRY))?);
    let shares = &shares.ok_or(Ok(super::UNSUPPORTED))?;
    if shares.values().any(|it| it.part.then.len() > READS_MAX) {
        return Err(Ok(Reply::Error(ReplyError::AnswerTooLarge)));
    }
    let snapshot = Snapshot { coordinator, shares };
    let rounds = if scope.is_some() { 1 } else { OPTIMISTIC_ROUNDS };
    let replies = snapshot.take(rounds).await?.into_iter().map(|it| {
        Reply::Transaction(Box::new(TransactionReply { succeeded: true, replies: it.replies }))
    });
    let merged = merge_replies(&reads, snapshot.shares, replies.collect());
    evaluate(transaction, merged.ok_or(Ok(RETRY))?.replies).map_err(Ok)
}

/// Picks the branch from the replies to the compares' reads and to both branches.
fn evaluate(
    transaction: &Transaction<'_>,
    mut replies: Vec<Reply>,
) -> Result<TransactionReply, Reply> {
    let mut then = replies.split_off(transaction.compares.len());
    let otherwise = then.split_off(transaction.then.len());
    let mut succeeded = true;
    for (compare, reply) in transaction.compares.iter().zip(replies) {
        succeeded &= compare.holds_for(&reply).ok_or(reply)?;
    }
    let mut replies = if succeeded { then } else { otherwise };
    limit_replies(transaction.branch(succeeded), &mut replies);
    Ok(TransactionReply { succeeded, replies })
}

struct Snapshot<'s, 'a, C> {
    coordinator: &'s C,
    shares: &'s Shares<'a>,
}

impl<C: Coordinator> Snapshot<'_, '_, C> {
    async fn take(&self, optimistic_rounds: usize) -> Result<Vec<Collected>, Abort<C>> {
        for _ in 0..optimistic_rounds {
            match self.optimistic().await {
                Err(Ok(RETRY)) => {}
                outcome => return outcome,
            }
        }
        let mut policy = Policy::default();
        loop {
            let id = self.coordinator.unique();
            let mut locks = Locks::new(self.coordinator, &id, policy);
            let outcome = self.locked(&mut locks, &id).await;
            policy.is_ordered = locks.is_out_of_order;
            locks.release().await;
            match outcome {
                _ if policy.is_ordered => {}
                // Writers queue for these keys. They are unlocked between two of them, so a later
                // optimistic round succeeds without delaying any.
                Err(Ok(CONFLICT)) => return Err(Ok(RETRY)),
                outcome => return outcome,
            }
        }
    }

    async fn optimistic(&self) -> Result<Vec<Collected>, Abort<C>> {
        let collected = self.collect(&[], true).await?;
        if collected.len() <= 1 {
            return Ok(collected);
        }
        let asked = self.shares.iter().zip(&collected);
        let asked = asked.map(|((group, share), first)| {
            let read = ShardRead { validates: Some(first.applied), ..shard_read(share, &[], true) };
            self.ask(*group, read)
        });
        for (first, reply) in collected.iter().zip(join_all(asked.collect()).await) {
            match reply? {
                Reply::Ok => {}
                Reply::Value(Some(stamp)) if stamp == first.stamp => {}
                _ => return Err(Ok(RETRY)),
            }
        }
        Ok(collected)
    }

    /// Reads under locks. A group drops locks that it has held for too long, and a delayed request
    /// may take them again, so two rounds must find the same locks.
    async fn locked(
        &self,
        locks: &mut Locks<'_, C>,
        id: &[u8],
    ) -> Result<Vec<Collected>, Abort<C>> {
        let prepares = self.shares.iter().map(|(group, share)| {
            // Each group decides for itself, so it can drop the locks while others are down.
            let slot = share.slot();
            locks.request((*group, slot), share.locking(slot, &[]), None)
        });
        let prepares: Vec<_> = prepares.collect();
        locks.take(&prepares).await?;
        let before = self.collect(id, false).await?;
        let collected = self.collect(id, true).await?;
        let mut rounds = before.iter().zip(&collected);
        if rounds.all(|(before, after)| before.stamp == after.stamp) {
            Ok(collected)
        } else {
            Err(Ok(RETRY))
        }
    }

    async fn collect(&self, holder: &[u8], reads: bool) -> Result<Vec<Collected>, Abort<C>> {
        let asked = self.shares.iter();
        let asked = asked.map(|(group, share)| self.ask(*group, shard_read(share, holder, reads)));
        let mut outcomes = join_all(asked.collect()).await;
        // Locks cannot cure a failed group or a moved slot, so those take precedence.
        let is_fatal = |it: &Result<_, Abort<C>>| it.as_ref().is_err_and(|it| *it != Ok(RETRY));
        if let Some(at) = outcomes.iter().position(is_fatal) {
            outcomes.swap(0, at);
        }
        let parsed = outcomes.into_iter().map(|it| parse(it?).ok_or(Ok(RETRY)));
        parsed.collect()
    }

    async fn ask(&self, group: GroupId, read: ShardRead<'_>) -> Result<Reply, Abort<C>> {
        let mut batch = Batch::new();
        batch.push(&Command::Read(Box::new(read)));
        match self.coordinator.ask(group, batch).await.map_err(Err)?.pop() {
            Some(error @ Reply::Error(_)) => Err(Ok(error)),
            reply => reply.ok_or(Err(C::UNKNOWN)),
        }
    }
}

fn shard_read<'a>(share: &Share<'a>, holder: &'a [u8], reads: bool) -> ShardRead<'a> {
    ShardRead {
        holder,
        slots: share.slots.clone().unwrap_or_default(),
        reads: share.part.then.iter().filter(|_| reads).cloned().collect(),
        validates: None,
    }
}

fn parse(reply: Reply) -> Option<Collected> {
    let Reply::Transaction(done) = reply else {
        return None;
    };
    let mut replies = done.replies.into_iter();
    let (Reply::Version(applied), Reply::Value(Some(stamp))) = (replies.next()?, replies.next()?)
    else {
        return None;
    };
    Some(Collected { applied, stamp, replies: replies.collect() })
}
