//! Bounded-staleness reads, and the task that keeps a proof ready for them.

use core::sync::atomic::Ordering;
use core::time::Duration;

use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use crate::accounts::AGE_MAX;
use crate::clock;
use crate::error::ReadError;
use crate::node::handle::ReplicaHandle;
use crate::node::inbox::ReadScope;
use crate::node::staleness::{DEMAND_SPAN, PROOF_WAIT, QUESTIONS_MAX, SETTLE_PAUSE, pause_for};

/// The task that refreshes a node's proof for as long as the node runs.
pub(crate) async fn keep_fresh(handle: ReplicaHandle) {
    tokio::join!(settle(&handle), keep_asking(&handle));
}

/// Confirms the users as soon as there is a leader, so that the first clients need not wait.
async fn settle(handle: &ReplicaHandle) {
    while !handle.users_are_fresh().await {
        sleep(SETTLE_PAUSE).await;
    }
}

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
    /// Whether this node's view of the users is at most [`AGE_MAX`] old, without asking a peer.
    pub(crate) fn users_are_fresh_now(&self) -> bool {
        let are_fresh = self.is_metadata_within(AGE_MAX);
        if are_fresh {
            self.node().permissions.settle();
        }
        are_fresh
    }

    /// As [`Self::users_are_fresh_now`], but asks the leader if necessary.
    pub(crate) async fn users_are_fresh(&self) -> bool {
        if !self.node().permissions.are_in_use() || self.users_are_fresh_now() {
            return true;
        }
        let confirmed = Box::pin(self.confirm_metadata(ReadScope::Everything));
        let is_proven = matches!(timeout(PROOF_WAIT, confirmed).await, Ok(Ok(())));
        if is_proven {
            self.node().permissions.settle();
        }
        is_proven
    }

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
