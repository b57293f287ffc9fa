//! The database, as the executor's core reaches it from this node.

use std::time::Duration;

use bytes::Bytes;
use kv_core::overlay::Overlay;
use kv_core::staging::StagingLimits;
use kv_core::{Batch, Reply, ReplyError};
use kv_node::api::{Database, Freshness, ScriptLocks, Staging, WorkingMemory};
use script_core::Cluster;
use stdx::GroupId;

use super::declared::for_each_key;
use super::job::Job;
use crate::error::{CommandError, FromNode as _};

/// The error of a job that has lost conflicts for too long.
pub(crate) const CONTENDED: CommandError = CommandError::fixed(
    "TRYAGAIN keys were changed or expired during every attempt; nothing was written",
);

pub(super) struct NodeCluster<'a>(pub(super) &'a Database);

/// The locks of a long job, whose overlay is admitted as a large one from the start.
pub(super) struct Locks<'a> {
    pub(super) keys: ScriptLocks<'a>,
    /// It is passed on to the overlay's host.
    pub(super) memory: Option<WorkingMemory>,
}

impl<'a> Cluster for NodeCluster<'a> {
    type Job = Job;
    type Error = CommandError;
    type Locks = Locks<'a>;

    const UNKNOWN: CommandError = CommandError::UNKNOWN;
    const TOO_LARGE: CommandError = CommandError::COMMAND_TOO_LARGE;
    const CONTENDED: CommandError = CONTENDED;

    fn refused(error: ReplyError) -> CommandError {
        CommandError::of_reply(error, "eval")
    }

    fn is_out_of_space(error: &CommandError) -> bool {
        error.is_out_of_space()
    }

    fn date_ms(&self) -> u64 {
        let (time, _) = self.0.reads(Freshness::Any).home_state();
        time.date_of(self.0.now_ms().max(time.now_ms()))
    }

    fn group_of(&self, key: &[u8]) -> Option<GroupId> {
        self.0.group_of(key)
    }

    fn staging_limits(&self) -> StagingLimits {
        Staging(self.0).limits()
    }

    fn is_staging(&self) -> bool {
        Staging(self.0).is_active()
    }

    async fn lock(&self, job: &Job) -> Option<Locks<'a>> {
        let (staging, mut keys) = (Staging(self.0), Vec::new());
        for_each_key(&job.frontend, &job.work, &mut |key| keys.push(Bytes::copy_from_slice(key)));
        keys.retain(|key| kv_commands::arguments::is_key(key));
        let keys: Vec<_> = keys.iter().chain(job.state.contended()).map(|key| &key[..]).collect();
        let memory = Some(staging.admit_overlay().await);
        let keys = staging.lock((!job.state.lists).then_some(&keys[..])).await?;
        Some(Locks { keys, memory })
    }

    async fn unlock(&self, locks: Locks<'a>) {
        locks.keys.release().await;
    }

    async fn reserve(&self, keys: &[&[u8]], duration: Duration) {
        if let Err(error) = self.0.reserve(keys, duration).await {
            tracing::debug!("keys could not be reserved: {error}");
        }
    }

    async fn postpone_expiry(&self, keys: &[&[u8]], duration: Duration) {
        self.0.postpone_expiry(keys, duration).await;
    }

    async fn release(&self, keys: &[&[u8]]) {
        self.0.release(keys).await;
    }

    async fn read(&self, batch: Batch) -> Result<Vec<Reply>, CommandError> {
        let answer = self.0.reads(Freshness::Linearizable).query(batch).await;
        answer.map(|(replies, _)| replies).map_err(CommandError::of_query)
    }

    async fn execute(&self, batch: Batch) -> Result<Vec<Reply>, CommandError> {
        self.0.execute(batch).await.map_err(CommandError::of_execute)
    }

    async fn execute_staged(
        &self,
        locks: Option<Locks<'a>>,
        head: &Batch,
        tail: &Overlay,
    ) -> Result<Option<Reply>, CommandError> {
        let mut locks = locks.map(|it| it.keys);
        // A job with locks is the only unit of its round.
        if let Some(locks) = locks.as_mut().filter(|_| tail.adds_nothing(&[0])) {
            locks.waive_space();
        }
        let committing = Staging(self.0).commit(locks, head, tail);
        committing.await.map_err(CommandError::of_execute)
    }
}
