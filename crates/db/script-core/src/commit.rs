//! Sends the transactions of a round, in one batch per group where that is possible.

use std::collections::BTreeMap;

use bytes::Bytes;
use futures_util::future::join_all;
use kv_core::overlay::{Commit, EncodedCommit, EncodedCommits, Overlay};
use kv_core::{Batch, Command, Reply, ReplyError};

use crate::cluster::{Cluster, Observer};
use crate::job::{Attempt, Job, Stop};

/// A larger transaction is sent by itself.
const BATCHED_BYTES_MAX: usize = 64 << 10;

/// A transaction with tokens gives its reply.
type Verdict<E> = Result<Option<Reply>, Stop<E>>;

/// A transaction that changes the results of its jobs.
#[derive(Debug)]
pub struct Correction<E> {
    /// The positions of those jobs in the round.
    pub units: Vec<usize>,
    /// The keys that they used.
    pub(crate) keys: Vec<Bytes>,
    /// The reply to a transaction with tokens, which may be that of an earlier attempt; or else why
    /// it has not succeeded.
    pub(crate) result: Result<Reply, Stop<E>>,
}

/// The idempotency key and fencing token of a round's only job, and its reply.
#[derive(Debug)]
pub struct Tokens {
    /// The job's command, reduced to the tokens and the first key.
    original: Batch,
    reply: Reply,
}

impl Tokens {
    /// The tokens of a round, if it has any.
    pub fn of<J: Job, E>(ran: &[Attempt<J, E>]) -> Option<Self> {
        let (job, result) = ran.first()?;
        let (mut command, mut original) = (job.with_tokens()?, Batch::new());
        let reply = J::reply(result.as_ref().ok()?)?.clone();
        let key = command.first_key().unwrap_or_default();
        *command.unwrapped() = Command::GetDelete { key };
        original.push(&command);
        Some(Self { original, reply })
    }

    fn wrap(&self, commit: &mut Commit) {
        let (original, _) = self.original.each().next().expect("it was decoded before");
        commit.wrap(original, &self.reply);
    }
}

pub(crate) struct Committer<'a, C, O> {
    pub(crate) cluster: &'a C,
    pub(crate) observer: &'a O,
    pub(crate) overlay: &'a Overlay,
    pub(crate) tokens: Option<Tokens>,
}

impl<C: Cluster, O: Observer> Committer<'_, C, O> {
    /// Commits all units in one staged transaction, if they are large or have locks, and ends
    /// those. `None` if nothing ran.
    pub(crate) async fn commit_staged(
        &self,
        locks: Option<C::Locks>,
        has_keyspace_lock: bool,
    ) -> Option<Vec<Correction<C::Error>>> {
        let overlay = self.overlay;
        if locks.is_none() && !overlay.exceeds(&self.cluster.staging_limits()) {
            return None;
        }
        let Some(head) = overlay.commit_head() else {
            self.cluster.unlock(locks?).await;
            return None;
        };
        let Commit { units, batch, .. } = self.with_tokens(head);
        let pending = self.observer.begin(&units, || overlay.used_keys());
        let verdict = match self.cluster.execute_staged(locks, &batch, overlay).await.transpose() {
            None => None,
            // Its parts have timed out.
            Some(Ok(Reply::Error(ReplyError::Held))) => Some(Err(Stop::Conflict)),
            // An ordinary commit can ask for a waiver, but it would not notice a phantom.
            Some(reply)
                if Self::is_disk_full(&reply)
                    && !has_keyspace_lock
                    && overlay.adds_nothing(&units) =>
            {
                None
            }
            Some(reply) => Some(self.verdict(reply)),
        };
        if let Some(pending) = pending {
            self.observer.end(pending, matches!(verdict, Some(Ok(_))));
        }
        let correction = verdict?.transpose().map(|result| {
            let keys = if result.is_err() { overlay.used_keys() } else { Vec::new() };
            Correction { units, keys, result }
        });
        Some(Vec::from_iter(correction))
    }

    /// Runs transactions concurrently.
    pub(crate) async fn commit_all(
        &self,
        commits: &EncodedCommits<'_>,
        may_batch: bool,
    ) -> Vec<Correction<C::Error>> {
        let mut sent = Vec::new();
        for batch in self.batches(commits, may_batch) {
            sent.push(self.commit_batch(batch));
        }
        join_all(sent).await.into_iter().flatten().collect()
    }

    /// Gives the small writes of each group one batch, and every other transaction its own.
    fn batches<'c>(
        &self,
        commits: &'c EncodedCommits<'_>,
        may_batch: bool,
    ) -> Vec<Vec<EncodedCommit<'c>>> {
        let (mut alone, mut by_group) = (Vec::new(), BTreeMap::<_, Vec<_>>::new());
        for commit in commits.iter() {
            let mut groups = commit.keys.iter().map(|key| self.cluster.group_of(key));
            let group = groups.next().flatten();
            let is_batched = may_batch
                && commit.writes
                && commit.is_checked()
                && commit.encoded_bytes() <= BATCHED_BYTES_MAX
                && (group.is_none() || groups.all(|it| it == group));
            match is_batched {
                true => by_group.entry(group).or_default().push(commit),
                false => alone.push(vec![commit]),
            }
        }
        by_group.into_values().chain(alone).collect()
    }

    async fn commit_batch(&self, commits: Vec<EncodedCommit<'_>>) -> Vec<Correction<C::Error>> {
        let mut pending = Vec::with_capacity(commits.len());
        for commit in &commits {
            pending.push(self.observer.begin(commit.units, || commit.owned_keys()));
        }
        let mut replies = None;
        if commits.len() > 1 {
            let bytes = commits.iter().map(EncodedCommit::encoded_bytes).sum();
            let mut batch = Batch::with_capacity(bytes);
            commits.iter().for_each(|it| it.append_to(&mut batch));
            replies = Some(self.cluster.execute(batch).await.map(Vec::into_iter));
        }
        let mut corrections = Vec::new();
        for (commit, pending) in commits.into_iter().zip(pending) {
            let reply = replies.as_mut().map(|replies| match replies {
                Ok(replies) => replies.next().ok_or(C::UNKNOWN),
                Err(error) => Err(error.clone()),
            });
            let verdict = match reply {
                // On a full disk, some may be admitted by themselves.
                Some(reply) if !Self::is_disk_full(&reply) => self.verdict(reply),
                _ => self.commit_alone(commit).await,
            };
            if let Some(pending) = pending {
                self.observer.end(pending, verdict.is_ok());
            }
            match verdict.transpose() {
                None => self.observer.committed(commit.units),
                Some(result) => {
                    let (units, keys) = (commit.units.to_vec(), commit.owned_keys());
                    corrections.push(Correction { units, keys, result });
                }
            }
        }
        corrections
    }

    /// Runs a transaction. One that only compares needs no log entry.
    async fn commit_alone(&self, commit: EncodedCommit<'_>) -> Verdict<C::Error> {
        let Commit { batch, .. } = self.with_tokens(commit.to_commit());
        if batch.is_empty() {
            return Ok(None);
        }
        if !batch.is_checked() && batch.each().next().is_none() {
            return Err(Stop::Failed(C::TOO_LARGE));
        }
        if !commit.writes && self.tokens.is_none() {
            return self.verdict(Self::only_reply(self.cluster.read(batch).await));
        }
        let mut reply = Self::only_reply(self.cluster.execute(batch.clone()).await);
        // Only now, so that ordinary commits are no larger.
        if Self::is_disk_full(&reply) && self.overlay.adds_nothing(commit.units) {
            reply = Self::only_reply(self.cluster.execute(Overlay::waive_space(&batch)).await);
        }
        self.verdict(reply)
    }

    /// A round with tokens has one job, and so one transaction.
    fn with_tokens(&self, mut commit: Commit) -> Commit {
        if let Some(tokens) = &self.tokens {
            tokens.wrap(&mut commit);
        }
        commit
    }

    fn verdict(&self, reply: Result<Reply, C::Error>) -> Verdict<C::Error> {
        match reply? {
            Reply::Error(ReplyError::VersionMismatch { .. }) => Err(Stop::Conflict),
            reply if self.tokens.is_some() => Ok(Some(reply)),
            // The leader could not apply a delta, but other replicas may have.
            Reply::Transaction(done) if done.succeeded && done.replies.contains(&Reply::Nil) => {
                Err(Stop::Failed(C::UNKNOWN))
            }
            Reply::Transaction(done) if done.succeeded => Ok(None),
            Reply::Transaction(_) => Err(Stop::Conflict),
            // It may have met the locks of a staged transaction, which can last minutes.
            Reply::Error(ReplyError::Held | ReplyError::Elsewhere) if self.cluster.is_staging() => {
                Err(Stop::Conflict)
            }
            Reply::Error(error) => Err(Stop::Failed(C::refused(error))),
            _ => Err(Stop::Failed(C::UNKNOWN)),
        }
    }

    fn only_reply(replies: Result<Vec<Reply>, C::Error>) -> Result<Reply, C::Error> {
        replies?.pop().ok_or(C::UNKNOWN)
    }

    fn is_disk_full(reply: &Result<Reply, C::Error>) -> bool {
        match reply {
            Ok(reply) => matches!(reply, Reply::Error(ReplyError::DiskFull)),
            Err(error) => C::is_out_of_space(error),
        }
    }
}
