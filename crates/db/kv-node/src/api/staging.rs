//! Changes that exceed a log entry: see [`kv_core::staging`].

use group_core::Outcome;
use kv_core::Batch;
use kv_core::staging::StagingLimits;
use listen::Boxed;
use shard_core::{Coordinator as _, Order, copy_if_large, route};
use tokio::runtime::Handle;

use super::Database;
use crate::error::ExecuteError;
use crate::node::listings::run_blocking;

/// Runs large changes. [`Database::execute`] does so itself if the request shows their size.
/// Internal.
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

    /// For tests: this node stages small changes too, from now on.
    pub fn scale_down(self) {
        self.0.home.node().shards.staging_limits.get_or_init(|| StagingLimits::SCALED_DOWN);
    }

    #[inline]
    pub(super) fn is_needed_by(self, batch: &Batch) -> bool {
        self.0.router.staging_limits().is_some_and(|it| it.is_exceeded_by(batch))
    }

    /// Coordinates on a blocking thread, so that decoding millions of commands stalls no other
    /// connection. It continues if the caller is cancelled.
    pub(super) fn execute(self, batch: Batch) -> Boxed<'a, Outcome> {
        Box::pin(async move {
            let router = self.0.router.clone();
            router.wait_for_configuration().await?;
            let (runtime, threads) = (Handle::current(), &self.0.home.replica.blocking_permits);
            let mut stopped = self.0.home.node().stopped.subscribe();
            let work = async move {
                tokio::select! {
                    biased;
                    // The groups complete or drop what was staged.
                    _ = stopped.wait_for(|it| *it) => Err(ExecuteError::Unknown),
                    outcome = route(&router, &batch, Order::PerKey) => outcome,
                }
            };
            run_blocking(&threads.staged_changes, move || runtime.block_on(work)).await
        })
    }
}
