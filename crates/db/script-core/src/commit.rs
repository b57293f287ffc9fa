//! Sends the transactions of a round, in one batch per group where that is possible.

use std::collections::BTreeMap;

use futures_util::future::join_all;
use kv_core::overlay::{Commit, Overlay};
use kv_core::{Batch, Reply, ReplyError};
use kv_node::api::{Database, ExecuteError, ScriptLocks, Staging};
use parking_lot::Mutex;

use super::host::Stop;
use super::no_loop::NoLoop;
use crate::error::{CommandError, FromNode as _};
use crate::query::read;

/// A larger transaction is sent by itself.
const BATCHED_BYTES_MAX: usize = 64 << 10;

/// A transaction with tokens gives its reply.
type Verdict = Result<Option<Reply>, Stop>;

/// Runs transactions concurrently. They must not be batched if any has tokens, or releases a
/// reservation: a leader would give priority to its whole batch. The units of those that succeed
/// are added to `succeeded` at once.
pub(super) async fn commit_all(
    database: &Database,
    overlay: &Overlay,
    commits: Vec<Commit>,
    may_batch: bool,
    no_loop: &NoLoop<'_>,
    succeeded: &Mutex<Vec<usize>>,
) -> Vec<(Commit, Verdict)> {
    let (mut alone, mut by_group) = (Vec::new(), BTreeMap::<_, Vec<_>>::new());
    let may_batch = may_batch && commits.len() > 1;
    for commit in commits {
        let group = commit.keys.first().and_then(|key| database.group_of(key));
        let is_batched = may_batch
            && commit.batch.bytes().len() <= BATCHED_BYTES_MAX
            && !commit.batch.is_read_only()
            && (group.is_none()
                || commit.keys[1..].iter().all(|key| database.group_of(key) == group));
        match is_batched {
            true => by_group.entry(group).or_default().push(commit),
            false => alone.push(vec![commit]),
        }
    }
    let sent = by_group.into_values().chain(alone).map(|commits| async move {
        let begin =
            |at: usize| Some((at, no_loop.begin(&commits[at], || commits[at].keys.clone())?));
        let own: Vec<_> = (0..commits.len()).filter_map(begin).collect();
        let verdicts = commit_batch(database, overlay, commits).await;
        own.into_iter().for_each(|(at, own)| own.end(verdicts[at].1.is_ok()));
        let done = verdicts.iter().filter(|it| matches!(it.1, Ok(None)));
        succeeded.lock().extend(done.flat_map(|it| &it.0.units));
        verdicts
    });
    join_all(sent).await.into_iter().flatten().collect()
}

/// Commits all units in one staged transaction, if they are large or have locks, and ends those.
/// `wrap` adds any tokens, and tells whether it did. `None` if nothing ran.
pub(super) async fn commit_staged(
    database: &Database,
    overlay: &Overlay,
    locks: Option<ScriptLocks<'_>>,
    no_loop: &NoLoop<'_>,
    wrap: impl Fn(&mut Commit) -> bool,
) -> Option<(Commit, Verdict)> {
    if locks.is_none() && !overlay.exceeds(&Staging(database).limits()?) {
        return None;
    }
    let Some(mut commit) = overlay.commit_head() else {
        locks?.release().await;
        return None;
    };
    let has_tokens = wrap(&mut commit);
    let own = no_loop.begin(&commit, || overlay.used_keys());
    let reply = Staging(database).commit(locks, &commit.batch, overlay).await.transpose();
    let verdict = reply.and_then(|reply| match reply {
        // Its parts have timed out.
        Ok(Reply::Error(ReplyError::Held)) => Some(Err(Stop::Conflict)),
        // An ordinary commit can ask for a waiver.
        Ok(Reply::Error(ReplyError::DiskFull)) | Err(ExecuteError::DiskFull)
            if overlay.adds_nothing(&commit.units) =>
        {
            None
        }
        reply => Some(verdict(reply.map_err(CommandError::of_execute), has_tokens)),
    });
    if let Some(own) = own {
        own.end(matches!(verdict, Some(Ok(_))));
    }
    let verdict = verdict?;
    if verdict.is_err() {
        commit.keys = overlay.used_keys();
    }
    Some((commit, verdict))
}

async fn commit_batch(
    database: &Database,
    overlay: &Overlay,
    commits: Vec<Commit>,
) -> Vec<(Commit, Verdict)> {
    let mut replies = vec![None; commits.len()];
    if commits.len() > 1 {
        let mut batch = Batch::with_capacity(commits.iter().map(|it| it.batch.bytes().len()).sum());
        commits.iter().for_each(|it| batch.append(&it.batch));
        let mut outcome = database.execute(batch).await.map(Vec::into_iter);
        replies.fill_with(|| match outcome.as_mut().map(Iterator::next) {
            // Some may be admitted by themselves.
            Ok(Some(Reply::Error(ReplyError::DiskFull))) | Err(ExecuteError::DiskFull) => None,
            Ok(reply) => Some(reply.ok_or(CommandError::UNKNOWN)),
            Err(error) => Some(Err(CommandError::of_execute(*error))),
        });
    }
    let mut verdicts = Vec::with_capacity(commits.len());
    for (commit, reply) in commits.into_iter().zip(replies) {
        let verdict = match reply {
            Some(reply) => verdict(reply, false),
            None => commit_alone(database, overlay, &commit).await,
        };
        verdicts.push((commit, verdict));
    }
    verdicts
}

/// Runs a transaction. One that only compares needs no log entry.
async fn commit_alone(database: &Database, overlay: &Overlay, commit: &Commit) -> Verdict {
    let batch = &commit.batch;
    let Some((command, _)) = batch.each().next() else {
        return match batch.is_empty() {
            true => Ok(None),
            // It has a field that no node would decode.
            false => Err(CommandError::COMMAND_TOO_LARGE.into()),
        };
    };
    let has_tokens = command.foreseen().is_some();
    if command.is_read_only() {
        return verdict(read(database, &command).await, has_tokens);
    }
    drop(command);
    let mut replies = database.execute(batch.clone()).await;
    // Only now, so that ordinary commits are no larger.
    if let Ok([Reply::Error(ReplyError::DiskFull)]) | Err(ExecuteError::DiskFull) =
        replies.as_deref()
        && overlay.adds_nothing(&commit.units)
    {
        replies = database.execute(Overlay::waive_space(batch)).await;
    }
    let replies = replies.map_err(CommandError::of_execute);
    verdict(replies.and_then(|mut it| it.pop().ok_or(CommandError::UNKNOWN)), has_tokens)
}

fn verdict(reply: Result<Reply, CommandError>, has_tokens: bool) -> Verdict {
    match reply? {
        Reply::Error(ReplyError::VersionMismatch { .. }) => Err(Stop::Conflict),
        reply if has_tokens => Ok(Some(reply)),
        Reply::Transaction(done) if done.succeeded => Ok(None),
        Reply::Transaction(_) => Err(Stop::Conflict),
        Reply::Error(error) => Err(CommandError::of_reply(error, "eval").into()),
        _ => Err(CommandError::UNKNOWN.into()),
    }
}
