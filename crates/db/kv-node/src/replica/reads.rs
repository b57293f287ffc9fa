//! Reads from one replica: the node's side of [`Basis`].

use core::ops::Deref;
use core::time::Duration;
use std::sync::Arc;

use engine::{DeferredReplies, EngineError, ReadView};
use group_core::{Basis, Evidence, Freshness, InFlight, Inheritance, ReadSet};
use kv_core::{Batch, View};

use crate::clock;
use crate::error::ReadError;
use crate::replica::cold::Fetching;
use crate::replica::handle::ReplicaHandle;
use crate::replica::publish::LeaseEpoch;
use crate::replica::state::Replica;

impl Evidence for Replica {
    fn leader_lease(&self) -> Option<u64> {
        self.published.begin_read().map(|epoch| epoch.0)
    }

    fn keeps_leader_lease(&self, epoch: u64) -> bool {
        self.published.confirm_read(LeaseEpoch(epoch))
    }

    fn inherited_lease(&self) -> Option<Arc<Inheritance>> {
        self.published.inherited_lease()
    }

    fn read_lease(&self) -> Option<impl Deref<Target = InFlight>> {
        self.published.read_lease.begin_read()
    }

    fn in_flight(&self) -> impl Deref<Target = InFlight> {
        self.published.read_lease.in_flight()
    }

    fn is_within(&self, bound: Duration) -> bool {
        self.staleness.proof().is_some_and(|proof| proof.allows(clock::now(), bound))
    }
}

impl Replica {
    /// [`Basis::choose`]. Also keeps a staleness proof ready while bounded reads arrive.
    pub(crate) fn basis(&self, freshness: Freshness) -> Option<Basis> {
        let basis = Basis::choose(self, freshness);
        if let Freshness::Within(bound) = freshness
            && !matches!(basis, Some(Basis::LeaderLease(_)))
        {
            self.staleness.want(bound);
        }
        basis
    }

    /// [`Basis::covers`]. A storage error counts as false, and is reported by the read itself.
    #[inline]
    pub(crate) fn covers<'k>(
        &self,
        basis: &Basis,
        view: &ReadView<'_>,
        reads: impl FnOnce() -> ReadSet<'k>,
    ) -> bool {
        basis.covers_everything() || self.try_covers(basis, view, &reads()).unwrap_or(false)
    }

    fn try_covers(
        &self,
        basis: &Basis,
        view: &ReadView<'_>,
        reads: &ReadSet<'_>,
    ) -> Result<bool, EngineError> {
        basis.covers(self, reads, view.time(), |key| View::borrow(view, key))
    }

    /// A view that is fresh enough for some reads, unless they must wait. A view does not change,
    /// so its basis is confirmed before it is read.
    pub(crate) fn fresh_view_now<'k>(
        &self,
        freshness: Freshness,
        reads: impl FnOnce() -> ReadSet<'k>,
    ) -> Option<ReadView<'_>> {
        let basis = self.basis(freshness)?;
        let view = self.data.try_view()?;
        (self.covers(&basis, &view, reads) && basis.confirm(self)).then_some(view)
    }
}

impl ReplicaHandle {
    /// A view that is fresh enough for some reads, after a read barrier if necessary.
    pub(crate) async fn fresh_view<'k>(
        &self,
        freshness: Freshness,
        reads: impl FnOnce() -> ReadSet<'k>,
    ) -> Result<ReadView<'_>, ReadError> {
        if let Some(view) = self.replica.fresh_view_now(freshness, reads) {
            return Ok(view);
        }
        self.barrier_for(freshness).await?;
        Ok(self.replica.data.view_in_task())
    }

    /// A read barrier, with the timeout and the error that suit a freshness.
    pub(crate) async fn barrier_for(&self, freshness: Freshness) -> Result<(), ReadError> {
        match freshness {
            Freshness::Within(bound) => self.wait_for_proof(bound).await,
            Freshness::Linearizable | Freshness::Any => self.read_barrier().await,
        }
    }
}

/// Answers read-only commands linearizably. The calling thread waits neither for the disk nor for a
/// long command.
pub(crate) async fn answer_batch(
    handle: &ReplicaHandle,
    batch: &Batch,
) -> Result<Result<DeferredReplies, EngineError>, ReadError> {
    let replica = &handle.replica;
    if let Some(fetching) = Fetching::of_commands(replica, batch.bytes()) {
        fetching.wait().await;
    }
    if let Some(view) = replica.fresh_view_now(Freshness::Linearizable, || ReadSet::of(batch)) {
        return Ok(view.answer_batch_briefly(&replica.engine, batch));
    }
    handle.read_barrier().await?;
    let (engine, batch) = (Arc::clone(&replica.engine), batch.clone());
    Ok(replica.read(move |view| view.answer_batch_briefly(&engine, &batch)).await)
}
