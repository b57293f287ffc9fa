//! Bounded queues that carry effects from apply to a waiting client.
//!
//! A producer never waits. When a queue is full it is emptied and marked as overflowed, so a slow
//! client costs others neither time nor memory. Its consumer then recovers from the replicated
//! state: a watch reads the history, and a lock wait reads the lock.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;
use kv_core::{Passed, Revision};
use parking_lot::Mutex;
use push_core::Message;
use stdx::{GroupId, LogIndex};
use tokio::sync::Notify;

/// An effect that a client waits for.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(crate) enum Push {
    /// An entry that changed a watched key.
    Revision(Revision),
    /// See [`kv_core::Effect::LockGranted`].
    LockGranted(Passed),
    /// See [`kv_core::Effect::Reset`].
    Reset,
    /// See [`crate::push::Mailbox`].
    Notice(Notice),
}

/// A message that is pushed to a client.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Notice {
    /// A published message.
    Message {
        /// The message.
        message: Arc<Message>,
        /// The subscription that matched, if it is a pattern.
        pattern: Option<Bytes>,
        /// Of a keyspace event: the entry that caused it.
        origin: Option<(GroupId, LogIndex)>,
    },
    /// A cached key has changed; `None` stands for all keys.
    Invalidate(Option<Bytes>),
    /// A line of `MONITOR`.
    Command(Bytes),
    /// One entry has changed these stored keys of a broadcast prefix.
    InvalidateMany(Vec<Bytes>),
    /// The client that should have received an invalidation has gone.
    RedirectBroken,
}

/// The capacity of a [`PushQueue`].
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct PushLimits {
    /// The number of pushes.
    pub pushes_max: usize,
    /// Their size, which the last one may exceed.
    pub bytes_max: usize,
}

/// The pushes that one connection or stream has not consumed yet.
#[derive(Debug)]
pub struct PushQueue {
    limits: PushLimits,
    queued: Mutex<Queued>,
    ready: Notify,
}

/// Pushes were dropped.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) struct Overflow;

#[derive(Debug, Default)]
struct Queued {
    pushes: VecDeque<Push>,
    bytes: usize,
    has_overflowed: bool,
}

impl Push {
    fn bytes(&self) -> usize {
        match self {
            Self::Revision(revision) => revision.changes.len(),
            Self::LockGranted(grant) => grant.name.len() + grant.owner.len(),
            Self::Reset | Self::Notice(Notice::Invalidate(None) | Notice::RedirectBroken) => 0,
            Self::Notice(Notice::InvalidateMany(keys)) => {
                keys.iter().map(|key| size_of::<Bytes>() + key.len()).sum()
            }
            Self::Notice(Notice::Message { message, pattern, .. }) => {
                let pattern = pattern.as_ref().map_or(0, Bytes::len);
                message.channel.len() + message.payload.len() + pattern
            }
            Self::Notice(Notice::Invalidate(Some(bytes)) | Notice::Command(bytes)) => bytes.len(),
        }
    }
}

impl PushLimits {
    /// The limits of a gRPC call or an embedded client.
    pub const CALL: Self = Self { pushes_max: 1_024, bytes_max: 1 << 20 };
}

impl PushQueue {
    /// An empty queue.
    #[must_use]
    pub fn new(limits: PushLimits) -> Arc<Self> {
        Arc::new(Self { limits, queued: Mutex::default(), ready: Notify::new() })
    }

    pub(crate) fn push(&self, push: Push) {
        self.push_locked(&mut self.queued.lock(), push);
    }

    /// As [`Self::push`]. Returns true if this push made the queue overflow.
    pub(crate) fn push_overflows(&self, push: Push) -> bool {
        let mut queued = self.queued.lock();
        let had_overflowed = queued.has_overflowed;
        self.push_locked(&mut queued, push);
        queued.has_overflowed && !had_overflowed
    }

    /// Pushes a revision unless it is the last push: several of its changes may match one watch.
    pub(crate) fn push_revision(&self, revision: &Revision) {
        let mut queued = self.queued.lock();
        let last = queued.pushes.back();
        if !matches!(last, Some(Push::Revision(last)) if last.index == revision.index) {
            self.push_locked(&mut queued, Push::Revision(revision.clone()));
        }
    }

    fn push_locked(&self, queued: &mut Queued, push: Push) {
        if queued.has_overflowed {
            return;
        }
        if queued.pushes.len() >= self.limits.pushes_max || queued.bytes > self.limits.bytes_max {
            *queued = Queued::overflowed();
        } else {
            queued.bytes += push.bytes();
            queued.pushes.push_back(push);
        }
        self.ready.notify_one();
    }

    /// Drops all pushes, and makes the consumer recover.
    pub(crate) fn overflow(&self) {
        *self.queued.lock() = Queued::overflowed();
        self.ready.notify_one();
    }

    /// Removes all pushes. An overflow is reported once.
    pub(crate) fn take(&self) -> Result<VecDeque<Push>, Overflow> {
        let queued = core::mem::take(&mut *self.queued.lock());
        if queued.has_overflowed {
            return Err(Overflow);
        }
        Ok(queued.pushes)
    }

    /// Removes all pushes. A queue that has overflowed stays so, and has none.
    pub(crate) fn take_unless_overflowed(&self) -> VecDeque<Push> {
        let mut queued = self.queued.lock();
        queued.bytes = 0;
        core::mem::take(&mut queued.pushes)
    }

    /// Makes [`Self::ready`] return.
    pub(crate) fn wake(&self) {
        self.ready.notify_one();
    }

    /// Returns after a push or an overflow, which may have been taken already.
    pub(crate) async fn ready(&self) {
        self.ready.notified().await;
    }
}

impl Queued {
    fn overflowed() -> Self {
        Self { has_overflowed: true, ..Self::default() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn revision(index: u64, bytes: usize) -> Revision {
        Revision { index: LogIndex::new(index), changes: vec![0; bytes].into() }
    }

    #[test]
    fn a_queue_overflows_one_push_past_either_limit_and_then_works_again() {
        let queue = PushQueue::new(PushLimits { pushes_max: 3, bytes_max: 10 });
        for (sizes, fits) in [
            (&[1, 1, 1][..], true),
            (&[1, 1, 1, 1], false),
            (&[10, 500], true),
            (&[11, 0], false),
            (&[11, 0, 0], false),
            (&[500], true),
        ] {
            let revisions = (1..).zip(sizes).map(|(at, size)| revision(at, *size));
            for revision in revisions.clone() {
                queue.push_revision(&revision);
                queue.push_revision(&revision);
            }
            let all = revisions.map(Push::Revision).collect();
            assert_eq!(queue.take(), fits.then_some(all).ok_or(Overflow));
        }
    }
}
