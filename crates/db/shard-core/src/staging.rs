//! The coordinator of staged transactions, which exceed one log entry: see [`kv_core::staging`].
//!
//! It opens a part in each group, in ascending order, and then uploads the transaction, locking keys
//! as it goes (two-phase locking). That cannot deadlock: a group has one staged part at a time, and
//! other transactions give up their locks instead of waiting for it.

mod copy;
mod footprint;
mod key_locks;
mod session;

use std::collections::BTreeMap;

use bytes::Bytes;
use kv_core::limits::BATCH_BYTES_MAX;
use kv_core::overlay::CONFLICT;
use kv_core::staging::{StagingLimits, Tail, cut};
use kv_core::{Batch, Command, Compare, Put, Reply, ReplyError, TransactionReply};
use stdx::GroupId;

pub use self::copy::{copy_if_large, has_large_copy};
use self::footprint::Footprint;
pub use self::key_locks::{KeyLocks, LockHolder};
use self::session::{Abort, NOT_KEPT, Session, Terms};
use crate::cross_shard::{Coordinator, is_moving, merge, reserved_key};

/// How the groups' replies make up those of a branch.
#[derive(Default)]
struct Origins {
    /// For each group, the position in the branch of every command that it was sent.
    positions: BTreeMap<GroupId, Vec<usize>>,
    /// For each command, whether its reply is the sum of those of its parts, or else the last
    /// that is not `Ok`.
    is_sum: Vec<bool>,
}

/// Runs a batch of one transaction, which may have tokens, and its tail in stages. `None` if they
/// cannot be divided, and nothing ran.
pub async fn run_with_tail<C: Coordinator>(
    coordinator: &C,
    head: &Batch,
    tail: &dyn Tail,
) -> Option<Result<Reply, C::Error>> {
    let (command, _) = head.each().next()?;
    retry(coordinator, &command, Some(tail), coordinator.staging_limits()).await
}

/// Runs a batch of one command in stages. `None` if it cannot be divided, but fits an entry.
pub(crate) async fn run_staged<C: Coordinator>(
    coordinator: &C,
    batch: &Batch,
    limits: StagingLimits,
) -> Option<Result<Reply, C::Error>> {
    let (command, _) = batch.each().next()?;
    if let Some(outcome) = retry(coordinator, &command, None, limits).await {
        return Some(outcome);
    }
    // An executor can turn it into a transaction of single records.
    let fits = batch.bytes().len() <= BATCH_BYTES_MAX && batch.validate().is_ok();
    (!fits).then_some(Ok(Reply::Error(ReplyError::AcrossGroups)))
}

async fn retry<C: Coordinator>(
    coordinator: &C,
    command: &Command<'_>,
    tail: Option<&dyn Tail>,
    limits: StagingLimits,
) -> Option<Result<Reply, C::Error>> {
    let (terms, command) = Terms::of(command, tail.is_some());
    let footprint = Footprint::of(command, tail)?;
    let earlier = match terms.recall(coordinator).await {
        Ok(earlier) => earlier,
        Err(abort) => return Some(abort),
    };
    let terms = terms.with_earlier(earlier.as_ref());
    let (mut backoff, mut attempts) = (coordinator.patience(), 0);
    loop {
        let session = Session::new(coordinator, limits, terms, &footprint, attempts)?;
        let outcome = attempt(session, command, tail).await.or_else(|abort| abort);
        if !outcome.as_ref().is_ok_and(is_moving) || !coordinator.wait_for_keys(&mut backoff).await
        {
            return Some(outcome);
        }
        attempts += 1;
    }
}

async fn attempt<C: Coordinator>(
    mut session: Session<'_, C>,
    command: &Command<'_>,
    tail: Option<&dyn Tail>,
) -> Result<Reply, Abort<C>> {
    let (succeeded, origins) = match upload(&mut session, command, tail).await {
        Ok(uploaded) => uploaded,
        Err(abort) => return Err(session.abort(abort).await),
    };
    if let Some(reply) = command.foreseen() {
        let reply = Reply::decode(&mut Bytes::copy_from_slice(reply));
        let reply = reply.unwrap_or(Reply::Error(ReplyError::AnswerTooLarge));
        session.commit(&reply).await?;
        return Ok(reply);
    }
    let mut results = session.commit(&NOT_KEPT).await?;
    let mut replies = vec![None; origins.is_sum.len()];
    for (group, positions) in origins.positions {
        let partials = results.remove(&group).filter(|it| it.len() == positions.len());
        for (nth, partial) in positions.into_iter().zip(partials.ok_or(Err(C::UNKNOWN))?) {
            replies[nth] = Some(match replies[nth].take() {
                Some(earlier) if origins.is_sum[nth] => {
                    merge(&Command::Count, vec![earlier, partial])
                }
                Some(error @ Reply::Error(_)) => error,
                Some(earlier) if partial == Reply::Ok => earlier,
                _ => partial,
            });
        }
    }
    let mut replies: Vec<_> = replies.into_iter().flatten().collect();
    let reply = match command {
        Command::Transaction(_) => {
            Reply::Transaction(Box::new(TransactionReply { succeeded, replies }))
        }
        _ => replies.pop().unwrap_or(Reply::Nil),
    };
    session.save(&reply).await;
    Ok(reply)
}

/// Evaluates the comparisons, and stages only the branch that they select.
async fn upload<C: Coordinator>(
    session: &mut Session<'_, C>,
    command: &Command<'_>,
    tail: Option<&dyn Tail>,
) -> Result<(bool, Origins), Abort<C>> {
    session.open().await?;
    let succeeded = match command {
        Command::Transaction(it) if !it.compares.is_empty() => {
            session.compare(&it.compares).await?
        }
        // A retry must not find the saved reply, in this key's slot, before the change is visible.
        _ => session.compare(command.first_key().map(Compare::anchor).as_slice()).await?,
    };
    session.end_if_repeated().await?;
    if !succeeded && command.foreseen().is_some() {
        return Err(Ok(CONFLICT));
    }
    let mut origins = Origins::default();
    push_all(session, branch(command, succeeded), &mut origins).await?;
    if succeeded && let Some(tail) = tail {
        for piece in tail.pieces() {
            let commands: Vec<_> = piece.each().map(|(command, _)| command).collect();
            push_all(session, &commands, &mut origins).await?;
        }
    }
    session.flush().await?;
    Ok((succeeded, origins))
}

async fn push_all<C: Coordinator>(
    session: &mut Session<'_, C>,
    commands: &[Command<'_>],
    origins: &mut Origins,
) -> Result<(), Abort<C>> {
    for command in commands {
        if let Command::Transaction(conditions) = command {
            if !session.compare(&conditions.compares).await? {
                return Err(Ok(CONFLICT));
            }
            continue;
        }
        let pieces = divide(command, session.limits.chunk_bytes);
        for piece in pieces.as_deref().unwrap_or_else(|| core::slice::from_ref(command)) {
            for group in session.groups_of(piece) {
                origins.positions.entry(group).or_default().push(origins.is_sum.len());
                session.push(group, piece).await?;
            }
        }
        origins.is_sum.push(command.is_count() || matches!(command, Command::Delete { .. }));
    }
    Ok(())
}

fn branch<'c, 'a>(command: &'c Command<'a>, succeeded: bool) -> &'c [Command<'a>] {
    match command {
        Command::Transaction(transaction) => transaction.branch(succeeded),
        other => core::slice::from_ref(other),
    }
}

/// One command for each key or piece of a large string, if that has the same effect.
fn divide<'a>(command: &Command<'a>, piece_bytes: usize) -> Option<Vec<Command<'a>>> {
    if !footprint::is_divisible(command) {
        return None;
    }
    let delete = |key| Command::Delete { keys: vec![key] };
    Some(match (command, reserved_key(command)) {
        // It fails as the whole command would.
        (_, Some(key)) => vec![delete(key)],
        (Command::Delete { keys }, _) => keys.iter().copied().map(delete).collect(),
        (Command::MultiPut { pairs, .. }, _) => {
            let puts = pairs.iter().map(|&(key, value)| Command::Put(Put::new(key, value)));
            puts.flat_map(|put| cut(put, piece_bytes)).collect()
        }
        _ => cut(command.clone(), piece_bytes).collect(),
    })
}
