//! Changes that exceed a log entry: see [`kv_core::staging`].

use core::time::Duration;
use std::sync::Arc;

use group_core::Outcome;
use kv_core::staging::{StagingLimits, Tail};
use kv_core::{Batch, Reply};
use listen::Boxed;
use shard_core::{
    Coordinator as _, KeyLocks, Order, copy_if_large, has_large_copy, route, run_with_tail,
};
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::time::timeout;

use super::Database;
use super::local_reads::LocalReads;
use crate::error::ExecuteError;
use crate::replica::blocking_permits::run_blocking;
use crate::replica::working_memory::WorkingMemory;
use crate::shards::router::Router;

/// The interval at which [`ScriptLocks`] are renewed.
const RENEWAL_PERIOD: Duration = Duration::from_secs(1);

/// The reply of a transaction with a tail; `None` if it cannot be staged, and nothing ran. It may
/// contain handles of [pinned replies](super::PinnedReplies).
type Staged = Result<Option<Reply>, ExecuteError>;

/// [`KeyLocks`] that are renewed in the background. If this is dropped, they time out.
#[derive(Debug)]
pub struct ScriptLocks<'a> {
    locks: KeyLocks<'a, Router>,
    _alive: watch::Sender<()>,
}

impl<'a> ScriptLocks<'a> {
    /// Reads that pass these locks.
    #[must_use]
    pub fn reads(&self) -> LocalReads {
        LocalReads::under(self.locks.holder())
    }

    /// See [`KeyLocks::waive_space`].
    pub const fn waive_space(&mut self) {
        self.locks.waive_space();
    }

    /// Unlocks the keys.
    #[must_use]
    pub fn release(self) -> Boxed<'a, ()> {
        Box::pin(self.locks.release())
    }
}

/// Runs large changes. [`Database::execute`] does so itself if the request shows their size.
#[derive(Clone, Copy, Debug)]
pub struct Staging<'a>(pub &'a Database);

impl<'a> Staging<'a> {
    /// Runs a batch if it is one `COPY` or `RENAME` of a large collection. `None` if nothing ran.
    #[must_use]
    pub fn copy_if_large(self, batch: &'a Batch) -> Boxed<'a, Option<Outcome>> {
        Box::pin(async move {
            let outcome = copy_if_large(&self.0.router, batch).await?;
            Some(outcome.map(|reply| vec![reply]))
        })
    }

    /// Whether the commands of a transaction include such a `COPY` or `RENAME`.
    #[must_use]
    pub fn has_large_copy(self, commands: &'a Batch) -> Boxed<'a, bool> {
        Box::pin(has_large_copy(&self.0.router, commands))
    }

    /// For tests: this node stages small changes too, from now on.
    pub fn scale_down(self) {
        self.0.node.shards.staging_limits.get_or_init(|| StagingLimits::SCALED_DOWN);
    }

    #[inline]
    pub(super) fn is_needed_by(self, batch: &Batch) -> bool {
        self.0.router.staging_limits().is_exceeded_by(batch)
    }

    /// Which changes are staged.
    #[inline]
    #[must_use]
    pub fn limits(self) -> StagingLimits {
        self.0.router.staging_limits()
    }

    /// Whether a replica on this node may have a staged transaction, whose locks can last minutes.
    #[must_use]
    pub fn is_active(self) -> bool {
        // A long command may be the first step of one.
        let replicas = self.0.node.shared().replicas.all();
        replicas.iter().any(|it| it.data.is_applying_long() || it.summary().is_staging)
    }

    /// Waits until no other overlay of this node is large.
    pub async fn admit_overlay(self) -> WorkingMemory {
        self.0.node.shared().large_operations.admit_growing().await
    }

    /// Locks the keys of a script, or else the whole keyspace, after [`Self::admit_overlay`].
    /// `None` if that fails.
    #[must_use]
    pub fn lock<'k>(self, keys: Option<&'k [&'k [u8]]>) -> Boxed<'k, Option<ScriptLocks<'a>>>
    where
        'a: 'k,
    {
        Box::pin(async move {
            let taking = Box::pin(async {
                Ok(match keys {
                    Some(keys) => KeyLocks::take(&self.0.router, keys).await,
                    None => KeyLocks::take_keyspace(&self.0.router).await,
                })
            });
            let locks = until_stopped(self.0, taking).await.ok()??;
            let ((groups, renewal), alive) = (locks.renewal(), watch::Sender::new(()));
            for group in groups {
                let (router, renewal) = (self.0.router.clone(), renewal.clone());
                let mut alive = alive.subscribe();
                self.0.node.transport().spawn(async move {
                    while timeout(RENEWAL_PERIOD, alive.changed()).await.is_err() {
                        if let Err(error) = router.ask(group, renewal.clone()).await {
                            tracing::debug!("{group} did not renew a script's locks: {error}");
                        }
                    }
                });
            }
            Some(ScriptLocks { locks, _alive: alive })
        })
    }

    /// Runs a transaction and its tail, and ends any locks. It keeps the caller's thread busy.
    #[must_use]
    pub fn commit(
        self,
        locks: Option<ScriptLocks<'a>>,
        head: &'a Batch,
        tail: &'a dyn Tail,
    ) -> Boxed<'a, Staged> {
        let work = Box::pin(async move {
            if let Some(ScriptLocks { locks, _alive }) = locks
                && let Some(outcome) = locks.commit(head, tail).await
            {
                return outcome.map(Some);
            }
            run_with_tail(&self.0.router, head, tail).await.transpose()
        });
        Box::pin(until_stopped(self.0, work))
    }

    /// As [`Self::commit`] on another thread, for a transaction that needs `bytes` of memory.
    #[must_use]
    pub fn execute_with_tail(
        self,
        head: Batch,
        tail: Box<dyn Tail + Send>,
        bytes: usize,
    ) -> Boxed<'a, Staged> {
        let database = self.0.clone();
        self.coordinate(bytes, async move { Staging(&database).commit(None, &head, &*tail).await })
    }

    /// As [`Database::execute`] for a caller that keeps the batch. A large one is not copied. A
    /// reply may be the handle of a [pinned one](super::PinnedReplies).
    ///
    /// # Errors
    ///
    /// Likewise.
    pub async fn execute_shared(self, batch: &Arc<Batch>) -> Outcome {
        match self.is_needed_by(batch) {
            true => self.execute(Arc::clone(batch)).await,
            false => {
                self.0.execute_pinned(&self.0.router, Batch::clone(batch), Order::PerKey).await
            }
        }
    }

    /// It must not be generic, or every crate that awaits a write would compile the router again.
    pub(super) fn execute(self, batch: Arc<Batch>) -> Boxed<'a, Outcome> {
        let database = self.0.clone();
        self.coordinate(batch.bytes().len(), async move {
            let work = Box::pin(route(&database.router, &batch, Order::PerKey));
            until_stopped(&database, work).await
        })
    }

    /// Coordinates on a blocking thread, so that decoding millions of commands stalls no other
    /// connection. It continues if the caller is cancelled.
    fn coordinate<T: Send + 'static>(
        self,
        bytes: usize,
        work: impl Future<Output = T> + Send + 'static,
    ) -> Boxed<'a, T> {
        Box::pin(async move {
            let node = &self.0.node;
            self.0.bus.hub.eviction.count_write(bytes);
            let memory =
                node.shared().large_operations.admit(node.config().engine_memory, bytes).await;
            let (runtime, threads) =
                (Handle::current(), &self.0.node.home.replica.blocking_permits);
            let work = move || {
                let _memory = memory;
                runtime.block_on(work)
            };
            run_blocking(&threads.staged_changes, work).await
        })
    }
}

/// Runs a coordinator once it can route. If the node stops, the groups complete or drop its work.
async fn until_stopped<T>(
    database: &Database,
    work: Boxed<'_, Result<T, ExecuteError>>,
) -> Result<T, ExecuteError> {
    database.router.wait_for_configuration().await?;
    let mut stopped = database.node.shared().stopped.subscribe();
    tokio::select! {
        biased;
        () = async { drop(stopped.wait_for(|it| *it).await) } => Err(ExecuteError::Unknown),
        outcome = work => outcome,
    }
}
