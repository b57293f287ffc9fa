//! Runs the slow parts of listings and `KEYS` on blocking threads, where they delay no write.

use core::sync::atomic::Ordering;
use std::panic::resume_unwind;
use std::sync::Arc;

use engine::{DeferredReplies, EngineError, Preparation};
use kv_core::{Batch, Command, Reply};
use tokio::runtime;
use tokio::sync::{Semaphore, oneshot};
use tokio::task::spawn_blocking;

use crate::node::handle::ReplicaHandle;

impl ReplicaHandle {
    /// What the listings of a batch need before they run, if anything. See [`Self::run_preparation`].
    pub(crate) fn preparation(&self, batch: &Batch) -> Option<Preparation> {
        let listings: Vec<_> = batch.each_except_calls().filter(has_listing).collect();
        (!listings.is_empty()).then(|| self.view().prepare(listings))?
    }

    /// Runs a preparation; keep the result until the listings are done. The work continues if the
    /// caller gives up, so that a retry finds the index built.
    pub(crate) async fn run_preparation(
        &self,
        preparation: Option<Preparation>,
    ) -> Result<Option<Preparation>, EngineError> {
        let Some(mut preparation) = preparation else {
            return Ok(None);
        };
        let replica = Arc::clone(&self.replica);
        let work = move || {
            while !preparation.step()? {
                if replica.node.shutting_down.load(Ordering::Acquire) || replica.is_retired() {
                    break;
                }
            }
            Ok(Some(preparation))
        };
        run_blocking(&self.replica.blocking_permits.preparations, work).await
    }

    /// As [`Self::run_preparation`] for listings in a log entry, which would otherwise scan while it is
    /// applied. They run even if this fails.
    pub(crate) async fn prepare_entry(&self, needed: Option<Preparation>) -> Option<Preparation> {
        self.run_preparation(needed).await.unwrap_or_else(|error| {
            tracing::error!("could not prepare a listing: {error}");
            None
        })
    }

    /// Matches the `KEYS` commands of a batch.
    pub(crate) async fn finish(&self, replies: DeferredReplies) -> Result<Vec<Reply>, EngineError> {
        if replies.is_finished() {
            return replies.finish();
        }
        run_blocking(&self.replica.blocking_permits.matches, || replies.finish()).await
    }

    /// See [`crate::api::Database::run_bulk_read`].
    pub(crate) async fn run_bulk_read<T: Send + 'static>(
        &self,
        read: impl Future<Output = T> + Send + 'static,
    ) -> T {
        let runtime = runtime::Handle::current();
        let (_waiting, cancelled) = oneshot::channel::<()>();
        let read = async {
            tokio::select! {
                biased;
                _ = cancelled => None,
                output = read => Some(output),
            }
        };
        let threads = &self.replica.blocking_permits.bulk_reads;
        let output = run_blocking(threads, move || runtime.block_on(read)).await;
        output.expect("only dropping this future cancels the read")
    }
}

/// Whether a command may need a preparation.
pub(super) fn has_listing(command: &Command<'_>) -> bool {
    let mut is_found = matches!(command, Command::Scan { .. });
    kv_core::view::for_each_listing(command, &mut |_| is_found = true);
    is_found
}

/// Runs `work` on a blocking thread, once `threads` has a permit.
pub(crate) async fn run_blocking<T: Send + 'static>(
    threads: &Arc<Semaphore>,
    work: impl FnOnce() -> T + Send + 'static,
) -> T {
    let permit = Arc::clone(threads).acquire_owned().await;
    let permit = permit.expect("the semaphore is never closed");
    let task = spawn_blocking(move || {
        let _permit = permit;
        work()
    });
    match task.await.map_err(tokio::task::JoinError::try_into_panic) {
        Ok(output) => output,
        Err(Ok(panic)) => resume_unwind(panic),
        // The runtime is shutting down, and is about to drop the caller.
        Err(Err(_)) => core::future::pending().await,
    }
}
