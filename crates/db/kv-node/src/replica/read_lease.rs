//! Reads at a follower that holds a read lease: the node's side of [`InFlight`].

use core::sync::atomic::{AtomicBool, Ordering};

use group_core::InFlight;
use parking_lot::{RwLock, RwLockReadGuard};

use crate::clock;

/// A replica's read lease, which the Raft thread publishes before it acknowledges any entry.
#[derive(Debug, Default)]
pub(crate) struct PublishedReadLease {
    /// Spares readers and the Raft thread the lock under other policies.
    is_held: AtomicBool,
    in_flight: RwLock<InFlight>,
}

impl PublishedReadLease {
    /// The entries in flight, if the lease is valid.
    pub(crate) fn begin_read(&self) -> Option<RwLockReadGuard<'_, InFlight>> {
        if !self.is_held.load(Ordering::Acquire) {
            return None;
        }
        let now = clock::now();
        Some(self.in_flight()).filter(|it| it.is_valid(now))
    }

    /// The entries in flight. Holding them blocks the Raft thread.
    pub(crate) fn in_flight(&self) -> RwLockReadGuard<'_, InFlight> {
        self.in_flight.read()
    }

    /// Publishes the lease, or its end. Only the Raft thread calls this.
    pub(crate) fn update(&self, is_held: bool, update: impl FnOnce(&mut InFlight)) {
        if is_held || self.is_held.load(Ordering::Relaxed) {
            update(&mut self.in_flight.write());
            self.is_held.store(is_held, Ordering::Release);
        }
    }
}
