//! The simulated database, as the executor's core reaches it through one server.

use core::convert::Infallible;
use core::time::Duration;

use bytes::Bytes;
use kv_core::overlay::{CONFLICT, Overlay};
use kv_core::staging::StagingLimits;
use kv_core::{Batch, Reply, ReplyError, hash_slot};
use script_core::{Cluster, Job as _, Observer};
use shard_core::{
    Coordinator as _, KeyLocks, Order, postpone_keys, release_keys, reserve_keys, route,
    run_with_tail,
};
use stdx::GroupId;

use super::executor::Job;
use super::{QueueBug, Queues, bugs};
use crate::coordinator::Router;
use crate::{Lost, lock};

/// Why a job has failed.
#[derive(Clone, Copy, Debug)]
pub(super) enum Failure {
    /// It has written nothing.
    Unwritten,
    /// It may or may not have taken effect.
    Unknown,
    /// No commit of this workload may get this reply.
    Unexpected(ReplyError),
}

pub(super) struct RoutedCluster<'a> {
    pub(super) queues: &'a Queues,
    pub(super) router: &'a Router,
}

impl<'a> Cluster for RoutedCluster<'a> {
    type Job = Job;
    type Error = Failure;
    type Locks = KeyLocks<'a, Router>;

    const UNKNOWN: Failure = Failure::Unknown;
    const TOO_LARGE: Failure = Failure::Unexpected(ReplyError::TooLarge);
    const CONTENDED: Failure = Failure::Unwritten;

    fn refused(error: ReplyError) -> Failure {
        match error {
            ReplyError::Held | ReplyError::Elsewhere | ReplyError::NotReached => Failure::Unwritten,
            ReplyError::Undecided => Failure::Unknown,
            other => Failure::Unexpected(other),
        }
    }

    fn is_out_of_space(_: &Failure) -> bool {
        false
    }

    fn date_ms(&self) -> u64 {
        lock(&self.queues.world).date_ms()
    }

    fn group_of(&self, key: &[u8]) -> Option<GroupId> {
        Some(self.router.holder(hash_slot(key), 0))
    }

    fn staging_limits(&self) -> StagingLimits {
        self.router.staging_limits()
    }

    fn is_staging(&self) -> bool {
        lock(&self.queues.world).staged_chunks.is_some()
    }

    async fn lock(&self, job: &Job) -> Option<Self::Locks> {
        let mut keys = job.work.declared_keys();
        keys.extend(job.state().contended().iter().map(|key| &key[..]));
        KeyLocks::take(self.router, &keys).await
    }

    async fn unlock(&self, locks: Self::Locks) {
        locks.release().await;
    }

    async fn reserve(&self, keys: &[&[u8]], duration: Duration) {
        // The commit still compares versions.
        let (Ok(()) | Err(Lost)) = reserve_keys(self.router, keys, duration).await;
    }

    async fn postpone_expiry(&self, keys: &[&[u8]], duration: Duration) {
        postpone_keys(self.router, keys, duration).await;
    }

    async fn release(&self, keys: &[&[u8]]) {
        release_keys(self.router, keys).await;
    }

    async fn read(&self, batch: Batch) -> Result<Vec<Reply>, Failure> {
        self.router.run(&batch).await.map(|reply| vec![reply]).ok_or(Failure::Unwritten)
    }

    async fn execute(&self, mut batch: Batch) -> Result<Vec<Reply>, Failure> {
        if self.queues.bug == Some(QueueBug::CommitUnchecked) {
            batch = bugs::unchecked(&batch);
        }
        if self.queues.draw(|it| it.chance(1, 4)) {
            let world = lock(&self.queues.world);
            let unchecked = (self.queues.bug == Some(QueueBug::DeltaUnchecked)).then_some(&*world);
            if let Some(damaged) = bugs::with_inexact_delta(&batch, unchecked) {
                batch = damaged;
                self.queues.ledger().summary.inexact_deltas += 1;
            }
        }
        self.queues.ledger().summary.batches += u64::from(batch.len() > 1);
        let replies = match batch.len() {
            1 => self.router.run(&batch).await.map(|reply| vec![reply]),
            _ => route(self.router, &batch, Order::PerKey).await.ok(),
        };
        match replies {
            None if self.queues.bug == Some(QueueBug::UnknownRetried) => {
                Ok(vec![CONFLICT; batch.len()])
            }
            replies => replies.ok_or(Failure::Unknown),
        }
    }

    async fn execute_staged(
        &self,
        locks: Option<Self::Locks>,
        head: &Batch,
        tail: &Overlay,
    ) -> Result<Option<Reply>, Failure> {
        let mut outcome = match locks {
            Some(locks) => locks.commit(head, tail).await,
            None => None,
        };
        if outcome.is_none() {
            outcome = run_with_tail(self.router, head, tail).await;
        }
        outcome.transpose().map_err(|Lost| Failure::Unknown)
    }
}

impl Observer for RoutedCluster<'_> {
    type Pending = Infallible;

    fn begin(&self, _: &[usize], _: impl FnOnce() -> Vec<Bytes>) -> Option<Infallible> {
        None
    }

    fn end(&self, pending: Infallible, _: bool) {
        match pending {}
    }

    fn committed(&self, units: &[usize]) {
        self.queues.ledger().summary.shared_commits += u64::from(units.len() > 1);
    }
}
