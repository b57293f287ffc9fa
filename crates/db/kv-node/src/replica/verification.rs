//! What a replica keeps between verifications.

use std::sync::Arc;

use parking_lot::Mutex;

/// One replica's state.
#[derive(Debug, Default)]
pub(crate) struct Verification {
    /// Held by the verification in progress, which bounds their threads and pinned checkpoints.
    pub(crate) turn: Arc<tokio::sync::Mutex<()>>,
    pub(crate) verdict: Mutex<Option<Verdict>>,
}

impl Verification {
    /// Whether the last verification found that this replica differs.
    pub(crate) fn has_diverged(&self) -> bool {
        self.verdict.lock().is_some_and(|it| it.has_diverged)
    }
}

/// The result of a verification.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Verdict {
    pub(crate) has_diverged: bool,
    /// Unix time.
    pub(crate) at_seconds: u64,
}
