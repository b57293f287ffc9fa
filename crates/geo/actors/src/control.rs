//! An actor's externally visible state: its name, its counters, and whether it has terminated.

use core::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::collections::BTreeMap;

use parking_lot::Mutex;
use tokio::sync::Notify;

stdx::id! {
    /// Identifies an actor within a process. IDs are never reused.
    pub struct ActorId("a");
}

/// The cause of an actor's termination.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum End {
    /// It stopped, or its system did.
    Stopped,
    /// It panicked more often than its budget allows.
    Failed,
}

/// An actor's counters.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Report {
    /// Its ID.
    pub id: ActorId,
    /// Its name.
    pub name: Box<str>,
    /// Messages handled.
    pub handled: u64,
    /// Messages returned to their senders because the mailbox was full.
    pub refused: u64,
    /// Errors that its handlers returned.
    pub errors: u64,
    /// Restarts after a panic.
    pub restarts: u64,
}

/// How many messages one actor has sent to another one.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Traffic {
    /// The sender.
    pub from: ActorId,
    /// The receiver, which may be the sender.
    pub to: ActorId,
    /// The number of messages.
    pub messages: u64,
}

/// Shared by an actor and its references.
pub(crate) struct Control {
    pub(crate) id: ActorId,
    pub(crate) name: Box<str>,
    pub(crate) handled: AtomicU64,
    pub(crate) refused: AtomicU64,
    pub(crate) errors: AtomicU64,
    pub(crate) restarts: AtomicU64,
    sent: Mutex<BTreeMap<ActorId, u64>>,
    closed: AtomicBool,
    closing: Notify,
    ending: Mutex<Ending>,
}

#[derive(Default)]
struct Ending {
    end: Option<End>,
    /// Termination callbacks. Each holds a slot in its watcher's mailbox.
    watchers: Vec<Box<dyn FnOnce(End) + Send>>,
}

impl Control {
    pub(crate) fn new(id: ActorId, name: &str) -> Self {
        Self {
            id,
            name: name.into(),
            handled: AtomicU64::new(0),
            refused: AtomicU64::new(0),
            errors: AtomicU64::new(0),
            restarts: AtomicU64::new(0),
            sent: Mutex::default(),
            closed: AtomicBool::new(false),
            closing: Notify::new(),
            ending: Mutex::default(),
        }
    }

    pub(crate) fn count_sent(&self, to: ActorId) {
        *self.sent.lock().entry(to).or_default() += 1;
    }

    /// Asks the mailbox's owner to stop receiving.
    pub(crate) fn close(&self) {
        self.closed.store(true, Ordering::Release);
        self.closing.notify_one();
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.closed.load(Ordering::Acquire)
    }

    /// Returns when [`close`](Self::close) was called. For one waiter.
    pub(crate) async fn closed(&self) {
        while !self.is_closed() {
            self.closing.notified().await;
        }
    }

    /// Notifies the watchers. Only the first termination counts.
    pub(crate) fn end(&self, end: End) {
        self.close();
        let watchers = {
            let mut ending = self.ending.lock();
            ending.end.get_or_insert(end);
            core::mem::take(&mut ending.watchers)
        };
        for watcher in watchers {
            watcher(end);
        }
    }

    /// Calls `watcher` on termination, or now if the actor has terminated.
    pub(crate) fn watch(&self, watcher: Box<dyn FnOnce(End) + Send>) {
        let ended = {
            let mut ending = self.ending.lock();
            match ending.end {
                Some(end) => end,
                None => return ending.watchers.push(watcher),
            }
        };
        watcher(ended);
    }

    pub(crate) fn report(&self) -> Report {
        Report {
            id: self.id,
            name: self.name.clone(),
            handled: self.handled.load(Ordering::Relaxed),
            refused: self.refused.load(Ordering::Relaxed),
            errors: self.errors.load(Ordering::Relaxed),
            restarts: self.restarts.load(Ordering::Relaxed),
        }
    }

    pub(crate) fn traffic(&self) -> Vec<Traffic> {
        let from = self.id;
        let traffic = |(&to, &messages): (&ActorId, &u64)| Traffic { from, to, messages };
        self.sent.lock().iter().map(traffic).collect()
    }
}

impl core::fmt::Debug for Control {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        write!(f, "{} ({})", self.id, self.name)
    }
}
