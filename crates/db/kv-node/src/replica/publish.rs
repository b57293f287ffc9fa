//! The state that the Raft thread publishes to other threads, lock-free on the read path.
//!
//! Readers check the lease's expiry and its *epoch*. An epoch is one period of uninterrupted
//! leadership whose lease was never revoked; its number changes with the leader, the term or a
//! revocation. A read is valid if the epoch is the same before and after it and the lease is still
//! valid after it: a lease renewed within one term proves that no other leader was elected in
//! between.
//!
//! Reads must also be monotonic. Once a message with a commit index is sent, a follower may serve
//! what it commits. So the commit index is published here *before* it is sent, and a read starts
//! only once everything up to it is applied here too.
//!
//! A new leader without a lease may have an [`Inheritance`] instead. It is not consulted while a
//! lease is valid, so it costs nothing then.

use core::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::Arc;

use group_core::{Inheritance, Leadership};
use parking_lot::Mutex;
use raft::{Inherited, Membership, PeerProgress};
use stdx::{Instant, LogIndex, Term};
use tokio::sync::watch;

use crate::clock;
use crate::replica::read_lease::PublishedReadLease;
use crate::replica::status::Role;

/// The rest of a group's state, for the status.
#[derive(Clone, Debug)]
pub(crate) struct Snapshot {
    pub(crate) role: Role,
    pub(crate) term: Term,
    pub(crate) last_index: LogIndex,
    pub(crate) durable: LogIndex,
    pub(crate) committed: LogIndex,
    pub(crate) applied: LogIndex,
    pub(crate) first_index: LogIndex,
    pub(crate) membership: Arc<Membership>,
    pub(crate) progress: Vec<PeerProgress>,
    /// See [`raft::Raft::is_forgetful`].
    pub(crate) is_forgetful: bool,
}

/// One group's published state.
#[derive(Debug)]
pub(crate) struct Published {
    /// End of the lease in nanoseconds of the node's clock; zero while reads may not be served.
    lease_until: AtomicU64,
    epoch: AtomicU64,
    /// Followers may have exposed everything up to this index.
    floor: AtomicU64,
    applied: AtomicU64,
    leading: AtomicBool,
    /// A read used the lease, which the worker cannot see otherwise.
    was_read: AtomicBool,
    /// Notified when the snapshot's members or their policies change.
    members: watch::Sender<()>,
    inheritance: Mutex<Option<Arc<Inheritance>>>,
    pub(crate) read_lease: PublishedReadLease,
    leadership: watch::Sender<Leadership>,
    snapshot: Mutex<Snapshot>,
}

/// Proof that the lease was valid when a read began.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LeaseEpoch(pub(super) u64);

impl Published {
    pub(crate) fn new(snapshot: Snapshot) -> Self {
        Self {
            lease_until: AtomicU64::new(0),
            epoch: AtomicU64::new(0),
            floor: AtomicU64::new(0),
            applied: AtomicU64::new(snapshot.applied.get()),
            leading: AtomicBool::new(false),
            was_read: AtomicBool::new(false),
            members: watch::Sender::new(()),
            inheritance: Mutex::default(),
            read_lease: PublishedReadLease::default(),
            leadership: watch::Sender::new(Leadership::default()),
            snapshot: Mutex::new(snapshot),
        }
    }

    /// Starts a read: returns the epoch if the lease is valid.
    pub(crate) fn begin_read(&self) -> Option<LeaseEpoch> {
        // Usually set already; skipping the store keeps the cache line shared among readers.
        if !self.was_read.load(Ordering::Relaxed) {
            self.was_read.store(true, Ordering::Relaxed);
        }
        let epoch = self.epoch.load(Ordering::Acquire);
        let floor = self.floor.load(Ordering::Acquire);
        let current = self.applied.load(Ordering::Acquire) >= floor;
        (current && self.lease_is_running()).then_some(LeaseEpoch(epoch))
    }

    /// Ends a read: returns whether it was linearizable.
    pub(crate) fn confirm_read(&self, began: LeaseEpoch) -> bool {
        // The lease is checked first: seeing one granted after a revocation implies seeing the new
        // epoch.
        self.lease_is_running() && self.epoch.load(Ordering::Acquire) == began.0
    }

    /// Whether a read has started since the last call.
    pub(crate) fn take_was_read(&self) -> bool {
        self.was_read.load(Ordering::Relaxed) && self.was_read.swap(false, Ordering::Relaxed)
    }

    fn lease_is_running(&self) -> bool {
        let until = self.lease_until.load(Ordering::Acquire);
        // The clock is read after the lease, so a process paused in between finds it expired.
        until != 0 && clock::now().as_nanos() < until
    }

    /// Publishes the lease. Only the worker calls this.
    pub(crate) fn set_lease(&self, until: Option<Instant>) {
        let until = until.map_or(0, Instant::as_nanos);
        let before = self.lease_until.swap(until, Ordering::AcqRel);
        if until == 0 && before != 0 {
            self.epoch.fetch_add(1, Ordering::AcqRel);
        }
    }

    /// What a new leader may serve now, before it has a lease of its own.
    pub(crate) fn inherited_lease(&self) -> Option<Arc<Inheritance>> {
        let inheritance = self.inheritance.lock().clone()?;
        // The clock is read after the state, as with a lease.
        inheritance.is_valid(clock::now()).then_some(inheritance)
    }

    /// Publishes what may be served without a lease, made by `make` if it isn't known yet. Only
    /// the worker calls this.
    pub(crate) fn set_inheritance(
        &self,
        basis: Option<Inherited>,
        make: impl FnOnce(Inherited) -> Inheritance,
    ) {
        {
            let mut current = self.inheritance.lock();
            let known = |known: &Arc<Inheritance>| basis.is_some_and(|basis| known.is_of(basis));
            if current.as_ref().is_some_and(known) {
                return;
            }
            *current = None;
        }
        if let Some(basis) = basis {
            let made = Arc::new(make(basis));
            *self.inheritance.lock() = Some(made);
        }
    }

    /// Everything up to `floor` may become visible at followers from now on.
    pub(crate) fn raise_floor(&self, floor: LogIndex) {
        self.floor.store(floor.get(), Ordering::Release);
    }

    /// The engine has applied everything up to `applied`.
    pub(crate) fn set_applied(&self, applied: LogIndex) {
        self.applied.store(applied.get(), Ordering::Release);
    }

    /// Publishes the leadership, after revoking the lease of an earlier epoch.
    pub(crate) fn set_leadership(&self, leadership: Leadership, leading: bool) {
        self.leading.store(leading, Ordering::Release);
        self.leadership.send_if_modified(|known| {
            let changed = *known != leadership;
            *known = leadership;
            changed
        });
    }

    pub(crate) fn applied(&self) -> LogIndex {
        LogIndex::new(self.applied.load(Ordering::Acquire))
    }

    pub(crate) fn is_leading(&self) -> bool {
        self.leading.load(Ordering::Acquire)
    }

    pub(crate) fn leadership(&self) -> Leadership {
        *self.leadership.borrow()
    }

    pub(crate) fn watch_leadership(&self) -> watch::Receiver<Leadership> {
        self.leadership.subscribe()
    }

    pub(crate) fn has_lease(&self) -> bool {
        self.lease_is_running()
    }

    pub(crate) fn set_snapshot(&self, snapshot: Snapshot) {
        let members = Arc::clone(&snapshot.membership);
        let before = core::mem::replace(&mut *self.snapshot.lock(), snapshot);
        if !Arc::ptr_eq(&before.membership, &members) {
            self.members.send_replace(());
        }
    }

    pub(crate) fn watch_members(&self) -> watch::Receiver<()> {
        self.members.subscribe()
    }

    pub(crate) fn snapshot(&self) -> Snapshot {
        self.snapshot.lock().clone()
    }
}

#[cfg(test)]
mod tests {
    use core::time::Duration;

    use super::*;

    fn published() -> Published {
        Published::new(Snapshot {
            role: Role::Follower,
            term: Term::ZERO,
            last_index: LogIndex::ZERO,
            durable: LogIndex::ZERO,
            committed: LogIndex::ZERO,
            applied: LogIndex::ZERO,
            first_index: LogIndex::new(1),
            membership: Arc::default(),
            progress: Vec::new(),
            is_forgetful: false,
        })
    }

    #[test]
    fn a_lease_that_ends_during_the_read_does_not_confirm_it() {
        let published = published();
        assert!(published.begin_read().is_none());
        published.set_lease(Some(clock::now().after(Duration::from_secs(60))));
        let began = published.begin_read().unwrap();
        assert!(published.confirm_read(began));
        published.set_lease(Some(clock::now()));
        assert!(!published.confirm_read(began));
    }

    #[test]
    fn a_read_waits_for_what_a_follower_may_have_shown() {
        let published = published();
        published.set_lease(Some(clock::now().after(Duration::from_secs(60))));
        published.raise_floor(LogIndex::new(7));
        assert!(published.begin_read().is_none());
        published.set_applied(LogIndex::new(7));
        let began = published.begin_read().unwrap();
        published.raise_floor(LogIndex::new(8));
        assert!(published.confirm_read(began), "it may stand before entry 8");
    }

    #[test]
    fn a_lease_taken_back_and_regained_does_not_confirm_a_read_from_before() {
        let published = published();
        let later = Some(clock::now().after(Duration::from_secs(60)));
        published.set_lease(later);
        let began = published.begin_read().unwrap();
        published.set_lease(None);
        published.set_lease(later);
        assert!(!published.confirm_read(began));
        assert!(published.begin_read().is_some());
    }
}
