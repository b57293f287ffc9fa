//! What a round needs from its node.

use core::time::Duration;

use bytes::Bytes;
use kv_core::overlay::Overlay;
use kv_core::staging::StagingLimits;
use kv_core::{Batch, Reply, ReplyError};
use stdx::GroupId;

use crate::job::Job;

/// The database, as one node reaches it.
pub trait Cluster {
    /// The node's jobs.
    type Job: Job;
    /// The error that a job's client gets.
    type Error: Clone;
    /// The locks of a staged transaction that has yet to be committed.
    type Locks;

    /// The error of a commit that may or may not have taken effect.
    const UNKNOWN: Self::Error;
    /// The error of a commit that no replica could decode.
    const TOO_LARGE: Self::Error;
    /// The error of a job that is abandoned after its conflicts. It has written nothing.
    const CONTENDED: Self::Error;

    /// The error of a commit with this reply.
    fn refused(error: ReplyError) -> Self::Error;

    /// Whether a commit was refused because a disk is full.
    fn is_out_of_space(error: &Self::Error) -> bool;

    /// The current date by the cluster's clock.
    fn date_ms(&self) -> u64;

    /// The group of a key; `None` if the cluster has never been sharded.
    fn group_of(&self, key: &[u8]) -> Option<GroupId>;

    /// Which commits are staged; `None` if none can be.
    fn staging_limits(&self) -> StagingLimits;

    /// Whether a staged transaction may hold locks.
    fn is_staging(&self) -> bool;

    /// Locks a job's declared and contended keys, or the whole keyspace if it has listed keys.
    /// `None` if that fails.
    fn lock(&self, job: &Self::Job) -> impl Future<Output = Option<Self::Locks>>;

    /// Ends locks without a commit.
    fn unlock(&self, locks: Self::Locks) -> impl Future<Output = ()>;

    /// Tries to reserve keys. Without its reservation, a commit only risks another conflict.
    fn reserve(&self, keys: &[&[u8]], duration: Duration) -> impl Future<Output = ()>;

    /// Tries to keep reserved keys from expiring.
    fn postpone_expiry(&self, keys: &[&[u8]], duration: Duration) -> impl Future<Output = ()>;

    /// Ends reservations.
    fn release(&self, keys: &[&[u8]]) -> impl Future<Output = ()>;

    /// Answers read-only commands linearizably.
    fn read(&self, batch: Batch) -> impl Future<Output = Result<Vec<Reply>, Self::Error>>;

    /// Runs commands through the log.
    fn execute(&self, batch: Batch) -> impl Future<Output = Result<Vec<Reply>, Self::Error>>;

    /// Runs a staged transaction, and ends any locks. `None` if it cannot be staged, and nothing ran.
    fn execute_staged(
        &self,
        locks: Option<Self::Locks>,
        head: &Batch,
        tail: &Overlay,
    ) -> impl Future<Output = Result<Option<Reply>, Self::Error>>;
}

/// Follows the transactions of a round while others are still in flight. A job's *unit* is its
/// position in the round.
pub trait Observer {
    /// What it keeps of a transaction in flight.
    type Pending;

    /// The transaction of these units and keys is about to be submitted.
    fn begin(&self, units: &[usize], keys: impl FnOnce() -> Vec<Bytes>) -> Option<Self::Pending>;

    /// That transaction has ended.
    fn end(&self, pending: Self::Pending, has_succeeded: bool);

    /// These units have committed, and their results are final.
    fn committed(&self, units: &[usize]);
}
