//! One connection's queue of unsent push messages, such as pub/sub messages and invalidations.

use core::sync::atomic::{AtomicBool, Ordering};
use std::sync::Arc;

use stdx::Instant;

use crate::clock;
use crate::replica::push::{Notice, Push, PushLimits, PushQueue};

/// A [`PushQueue`] whose consumer cannot recover from an overflow, and is disconnected instead.
pub struct Mailbox {
    queue: Arc<PushQueue>,
    disconnect: Box<dyn Fn() + Send + Sync>,
    pub(super) opened: Instant,
    is_closed: AtomicBool,
}

impl Mailbox {
    /// An empty mailbox. The producer calls `disconnect`, because a slow consumer is stuck writing.
    #[must_use]
    pub fn new(limits: PushLimits, disconnect: impl Fn() + Send + Sync + 'static) -> Arc<Self> {
        Arc::new(Self {
            queue: PushQueue::new(limits),
            disconnect: Box::new(disconnect),
            opened: clock::now(),
            is_closed: AtomicBool::new(false),
        })
    }

    /// Queues a notice. Never waits.
    pub fn send(&self, notice: Notice) {
        if !self.is_closed() && self.queue.push_overflows(Push::Notice(notice)) {
            (self.disconnect)();
        }
    }

    /// Takes no more notices, because some may be missing. The consumer sends those that are
    /// queued, and disconnects its client.
    pub fn close(&self) {
        self.is_closed.store(true, Ordering::Release);
        self.queue.wake();
    }

    /// Whether [`Self::close`] was called.
    #[must_use]
    pub fn is_closed(&self) -> bool {
        self.is_closed.load(Ordering::Acquire)
    }

    /// Removes all notices. There are none after an overflow, so a client never sees a gap.
    pub fn take(&self) -> impl Iterator<Item = Notice> + use<> {
        let pushes = self.queue.take_unless_overflowed().into_iter();
        pushes.filter_map(|push| match push {
            Push::Notice(notice) => Some(notice),
            _ => None,
        })
    }

    /// Returns after a notice has arrived, which may have been taken already.
    pub async fn ready(&self) {
        self.queue.ready().await;
    }
}

impl core::fmt::Debug for Mailbox {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        f.debug_struct("Mailbox").finish_non_exhaustive()
    }
}
