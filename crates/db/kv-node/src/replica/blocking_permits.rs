//! Limits on the blocking threads that listings, `KEYS`, delayed reads, lagging watches and large
//! changes occupy.

use std::panic::resume_unwind;
use std::sync::Arc;

use tokio::sync::Semaphore;
use tokio::task::spawn_blocking;

/// Listings of one replica that build the key index or read the disk at the same time.
const PREPARATIONS_MAX: usize = 8;

/// `KEYS` commands and long reads that one replica finishes, and `KEYS` commands that one node
/// assembles, at the same time. Each may hold gigabytes. Others wait.
const BULK_READS_MAX: usize = 4;

/// Watches of one replica that read the history file at the same time.
const HISTORY_READS_MAX: usize = 2;

/// Reads of one replica that wait on a thread for a long command.
const DELAYED_READS_MAX: usize = 8;

/// Staged transactions that one node coordinates at the same time. A group admits only one.
const STAGED_CHANGES_MAX: usize = 4;

/// Large replies that one replica streams at the same time, each from a thread of its own.
const STREAMS_MAX: usize = 32;

/// A replica's share of the blocking threads. A bulk read waits for preparations and matches,
/// so they cannot share permits.
#[derive(Debug)]
pub(crate) struct BlockingPermits {
    pub(crate) preparations: Arc<Semaphore>,
    pub(crate) matches: Arc<Semaphore>,
    pub(crate) bulk_reads: Arc<Semaphore>,
    pub(crate) delayed_reads: Arc<Semaphore>,
    pub(crate) staged_changes: Arc<Semaphore>,
    pub(crate) history_reads: Arc<Semaphore>,
    pub(crate) streams: Arc<Semaphore>,
}

impl Default for BlockingPermits {
    fn default() -> Self {
        Self {
            preparations: Arc::new(Semaphore::new(PREPARATIONS_MAX)),
            matches: Arc::new(Semaphore::new(BULK_READS_MAX)),
            bulk_reads: Arc::new(Semaphore::new(BULK_READS_MAX)),
            delayed_reads: Arc::new(Semaphore::new(DELAYED_READS_MAX)),
            staged_changes: Arc::new(Semaphore::new(STAGED_CHANGES_MAX)),
            history_reads: Arc::new(Semaphore::new(HISTORY_READS_MAX)),
            streams: Arc::new(Semaphore::new(STREAMS_MAX)),
        }
    }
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
