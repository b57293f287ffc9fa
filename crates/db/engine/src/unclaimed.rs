//! The pins of logged commands, from the command until a node claims them: see
//! [`kv_core::pinned`].

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use kv_core::Batch;
use kv_core::pinned::PinRequest;
use parking_lot::Mutex;

use crate::pin::{Pin, PinnedState};

/// The time after which a pin is dropped, because its handle was lost. A handle may wait for the
/// rest of its pipeline, and that for ten minutes for a staged transaction.
const KEPT: Duration = Duration::from_secs(15 * 60);

/// The same for a pin that every replica has. It must exceed the time for which a pop is repeated.
const SHARED_KEPT: Duration = Duration::from_secs(120);

/// The pinned replies of one engine that wait for their nodes.
#[derive(Debug)]
pub struct UnclaimedReplies {
    node: u64,
    /// It starts at random, so that no handle of another engine or of an earlier run fits.
    next_id: AtomicU64,
    scaled_bytes_max: AtomicUsize,
    replies: Mutex<BTreeMap<u64, Unclaimed>>,
}

#[derive(Clone, Debug)]
struct Unclaimed {
    command: Batch,
    state: Arc<PinnedState>,
    /// Every replica has it. It outlasts a claim, so that a retry finds it.
    is_shared: bool,
    since: Instant,
}

impl UnclaimedReplies {
    pub(crate) fn new(node: u64) -> Self {
        Self {
            node,
            next_id: AtomicU64::new(stdx::random_id()),
            scaled_bytes_max: AtomicUsize::new(usize::MAX),
            replies: Mutex::default(),
        }
    }

    /// Keeps a pin. Returns the node and the id of its handle.
    pub(crate) fn add(&self, pin: Pin, request: PinRequest) -> (Option<u64>, u64) {
        let PinRequest { command: encoded, keys, time, rules, shared_id } = request;
        let mut command = Batch::new();
        command.push_encoded(&encoded);
        let state = Arc::new(PinnedState::new(pin, keys, time, rules));
        let id = shared_id.unwrap_or_else(|| self.next_id.fetch_add(1, Ordering::Relaxed));
        let is_shared = shared_id.is_some();
        let reply = Unclaimed { command, state, is_shared, since: Instant::now() };
        self.replies.lock().insert(id, reply);
        ((!is_shared).then_some(self.node), id)
    }

    pub(crate) fn take(&self, id: u64) -> Option<(Batch, Arc<PinnedState>)> {
        let mut replies = self.replies.lock();
        let found = replies.get(&id)?;
        let reply = if found.is_shared { found.clone() } else { replies.remove(&id)? };
        Some((reply.command, reply.state))
    }

    pub(crate) fn remove(&self, id: u64) {
        self.replies.lock().remove(&id);
    }

    #[inline]
    pub(crate) fn scaled_bytes_max(&self) -> usize {
        self.scaled_bytes_max.load(Ordering::Relaxed)
    }

    /// Drops the pins that have waited for too long.
    pub fn expire(&self, now: Instant) {
        self.replies.lock().retain(|_, it| {
            now.saturating_duration_since(it.since) < if it.is_shared { SHARED_KEPT } else { KEPT }
        });
    }

    /// The number of pins.
    pub fn count(&self) -> usize {
        self.replies.lock().len()
    }

    /// For tests: longer replies than this are pinned, unless they are saved.
    pub fn scale_down(&self, bytes: usize) {
        self.scaled_bytes_max.store(bytes, Ordering::Relaxed);
    }
}
