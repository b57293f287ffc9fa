//! Runs the slow parts of listings and `KEYS` on blocking threads, where they delay no write.

use core::sync::atomic::Ordering;
use std::sync::Arc;

use engine::{DeferredReplies, EngineError, Preparation};
use kv_core::{Batch, Command, Reply};
use tokio::runtime;
use tokio::sync::oneshot;

use crate::replica::blocking_permits::run_blocking;
use crate::replica::handle::ReplicaHandle;

impl ReplicaHandle {
    /// Prepares the listings of a batch, if it has any. Keep the result until they are done.
    pub(crate) async fn prepare(&self, batch: &Batch) -> Result<Option<Preparation>, EngineError> {
        if batch.is_checked() || !batch.each_except_calls().any(|it| has_listing(&it)) {
            return Ok(None);
        }
        let batch = batch.clone();
        let preparing = async {
            let needed = self.replica.read(move |view| view.prepare(batch.each_except_calls()));
            self.run_preparation(needed.await).await
        };
        Box::pin(preparing).await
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

    /// As [`Self::prepare`] for listings in a log entry, which would otherwise scan while it is
    /// applied. They run even if this fails.
    pub(crate) async fn prepare_entry(&self, batch: &Batch) -> Option<Preparation> {
        self.prepare(batch).await.unwrap_or_else(|error| {
            tracing::error!("could not prepare a listing: {error}");
            None
        })
    }

    /// Matches the `KEYS` commands of a batch, and runs its long reads.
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
pub(crate) fn has_listing(command: &Command<'_>) -> bool {
    let mut is_found = matches!(command, Command::Scan { .. });
    kv_core::view::for_each_listing(command, &mut |_| is_found = true);
    is_found
}
