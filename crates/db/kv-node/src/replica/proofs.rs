//! Bounded-staleness reads, and the task that keeps a proof ready for them.

use core::sync::atomic::Ordering;
use core::time::Duration;

use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use crate::clock;
use crate::error::ReadError;
use crate::replica::handle::ReplicaHandle;
use crate::replica::staleness::{DEMAND_SPAN, PROOF_WAIT, QUESTIONS_MAX, pause_for};

/// Requests read indexes periodically while bounded reads arrive.
pub(crate) async fn keep_asking(handle: &ReplicaHandle) {
    let staleness = &handle.replica.staleness;
    let mut questions = JoinSet::new();
    loop {
        staleness.notifier.notified().await;
        // Tracks the tightest staleness bound of the current window and the previous one.
        let (mut before, mut began) = (u64::MAX, clock::now());
        while staleness.is_wanted() {
            if questions.len() >= QUESTIONS_MAX {
                questions.join_next().await;
            }
            let asker = handle.clone();
            questions.spawn(async move {
                // A read that finds no proof gets its own error.
                let _answer = asker.read_barrier().await;
            });
            let bound = staleness.bound.load(Ordering::Relaxed).min(before);
            sleep(pause_for(Duration::from_nanos(bound))).await;
            while questions.try_join_next().is_some() {}
            if clock::now().since(began) > DEMAND_SPAN {
                before = staleness.bound.swap(u64::MAX, Ordering::Relaxed);
                began = clock::now();
            }
        }
        staleness.bound.store(u64::MAX, Ordering::Relaxed);
    }
}

impl ReplicaHandle {
    /// Waits until this replica is fresh enough for a read that has just arrived. It is then
    /// linearizable.
    ///
    /// # Errors
    ///
    /// [`ReadError::TooOld`] when the leader does not answer in time.
    pub(crate) async fn wait_for_proof(&self, bound: Duration) -> Result<(), ReadError> {
        let backoff = bound.clamp(PROOF_WAIT, self.node().config.read_timeout.max(PROOF_WAIT));
        match timeout(backoff, self.read_barrier()).await {
            Ok(Err(ReadError::ShuttingDown)) => Err(ReadError::ShuttingDown),
            Ok(Ok(())) => Ok(()),
            Ok(Err(_)) | Err(_) => Err(ReadError::TooOld { bound }),
        }
    }
}
