//! Reads at a follower that holds a read lease: the node's side of [`InFlight`].

use core::sync::atomic::{AtomicBool, Ordering};

use engine::{EngineError, ReadView};
use group_core::InFlight;
use kv_core::Batch;
use parking_lot::RwLock;

use crate::clock;
use crate::node::inheritance::{Scope, may_expire};

/// A replica's read lease, which the Raft thread publishes before it acknowledges any entry.
#[derive(Debug, Default)]
pub(crate) struct PublishedReadLease {
    /// Spares readers and the Raft thread the lock under other policies.
    is_held: AtomicBool,
    in_flight: RwLock<InFlight>,
}

/// Proof that the lease was valid after a read began. It needs no confirmation: every write that
/// the read must see is in this node's log by then, so it is either applied or in flight.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ReadLeaseGuard<'a> {
    in_flight: &'a RwLock<InFlight>,
    /// No write was in flight, so any read of keys may be served.
    pub(crate) is_clear: bool,
    /// No entry at all was in flight, so a read barrier has nothing to wait for.
    pub(crate) is_empty: bool,
}

impl PublishedReadLease {
    /// Starts a read, if the lease is valid.
    pub(crate) fn begin_read(&self) -> Option<ReadLeaseGuard<'_>> {
        if !self.is_held.load(Ordering::Acquire) {
            return None;
        }
        let now = clock::now();
        let in_flight = self.in_flight.read();
        in_flight.is_valid(now).then(|| ReadLeaseGuard {
            in_flight: &self.in_flight,
            is_clear: in_flight.is_clear(),
            is_empty: in_flight.is_empty(),
        })
    }

    /// Publishes the lease, or its end. Only the Raft thread calls this.
    pub(crate) fn update(&self, is_held: bool, update: impl FnOnce(&mut InFlight)) {
        if is_held || self.is_held.load(Ordering::Relaxed) {
            update(&mut self.in_flight.write());
            self.is_held.store(is_held, Ordering::Release);
        }
    }
}

impl ReadLeaseGuard<'_> {
    /// Whether no entry in flight affects a read. `view` blocks apply, so the index of entries in
    /// flight covers everything that the view lacks.
    pub(crate) fn settles(
        self,
        scope: Scope<'_>,
        view: &ReadView<'_>,
    ) -> Result<bool, EngineError> {
        match scope {
            _ if self.is_clear => Ok(true),
            Scope::Keys(keys) => self.settles_keys(keys, view),
            Scope::Prefix(prefix) => {
                let in_flight = self.in_flight.read();
                Ok(!in_flight.touches_prefix(prefix) && !in_flight.expires_any_key())
            }
        }
    }

    /// The same for all commands of a read-only batch.
    pub(crate) fn settles_batch(self, batch: &Batch, view: &ReadView<'_>) -> bool {
        if self.is_clear {
            return true;
        }
        let mut keys = Vec::new();
        for (command, _) in batch.each() {
            let before = keys.len();
            command.for_each_key(&mut |key| keys.push(key));
            if keys.len() == before || command.is_keyspace_wide() || command.reads_unnamed_keys() {
                return false;
            }
        }
        // The read itself reports a storage error.
        self.settles_keys(&keys, view).unwrap_or(false)
    }

    fn settles_keys(self, keys: &[&[u8]], view: &ReadView<'_>) -> Result<bool, EngineError> {
        // Not held while records are read, which may wait for the disk.
        let latest_ms = {
            let in_flight = self.in_flight.read();
            // A read that names no key may depend on any.
            if keys.is_empty() || keys.iter().any(|key| in_flight.touches_key(key)) {
                return Ok(false);
            }
            in_flight.latest_ms()
        };
        Ok(!may_expire(keys, view, latest_ms)?)
    }
}
