//! One client's place in the wait queues of its keys.

use std::sync::Arc;

use bytes::Bytes;
use push_core::{Prospect, Ticket, Wanted};
use tokio::sync::Notify;

use crate::push::hub::Hub;

/// A client that runs a blocking command. Dropping it passes the turn to the next client.
#[derive(Debug)]
pub struct Waiting {
    hub: Arc<Hub>,
    ticket: Ticket,
    wake: Arc<Notify>,
    takes_surplus: bool,
}

impl Waiting {
    pub(super) fn new(hub: Arc<Hub>, wanted: Wanted, keys: Vec<Bytes>) -> Self {
        let wake = Arc::new(Notify::new());
        Self { ticket: hub.arrive(wanted, keys, Arc::clone(&wake)), hub, wake, takes_surplus: true }
    }

    /// The index of the key that the client may take from, given the elements that each key has.
    #[must_use]
    pub fn choose(&self, available: &[u64]) -> Option<usize> {
        self.hub.choose(self.ticket, available, self.takes_surplus)
    }

    /// Whether another client is queued ahead of this one. If so, a key may have changed without
    /// waking this one.
    #[must_use]
    pub fn is_behind(&self) -> bool {
        self.hub.is_behind(self.ticket)
    }

    /// Predicts whether an element will remain for this client once those ahead of it are served.
    /// `available` is the number of elements in each key.
    #[must_use]
    pub fn prospect(&self, available: &[u64]) -> Prospect {
        self.hub.prospect(self.ticket, available)
    }

    /// Announces to all nodes that the client has blocked. Later clients queue behind it. Returns
    /// true if a peer acknowledged: that peer may have seen an earlier change without waking the
    /// client.
    pub async fn block(&mut self) -> bool {
        self.takes_surplus = false;
        let mut is_acknowledged = false;
        for response in self.hub.announce(self.ticket) {
            is_acknowledged |= response.await.is_ok();
        }
        is_acknowledged
    }

    /// Lets the client take an element that those ahead of it do not need, as before it blocked.
    pub const fn allow_surplus(&mut self) {
        self.takes_surplus = true;
    }

    /// Leaves the wait queue, as dropping does, and waits until each peer acknowledges or fails.
    pub async fn leave(self) {
        for response in self.hub.leave(self.ticket) {
            // A peer that has failed forgets the waiters of this node.
            drop(response.await);
        }
    }

    /// Makes the next [`Self::woken`] return at once.
    pub fn wake(&self) {
        self.wake.notify_one();
    }

    /// Returns once the client should check its keys again.
    pub async fn woken(&self) {
        self.wake.notified().await;
    }
}

impl Drop for Waiting {
    fn drop(&mut self) {
        self.hub.leave(self.ticket);
    }
}
