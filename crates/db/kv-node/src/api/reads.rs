//! The read path of every frontend. A read is served from a local view, waits for a read barrier,
//! or is routed to the groups that own its keys.
//!
//! Read sets are passed as closures, because the common case needs none: one group, with a basis
//! that covers every key.

use engine::{EngineError, KeyHash, ReadView};
use group_core::{Basis, Freshness, ReadSet};
use kv_core::{Batch, Reply};
use shard_core::Order;
use thiserror::Error;

use crate::api::database::answer_batch;
use crate::api::{Database, LeasedReads, PinnedReplies, Staging};
use crate::error::{ExecuteError, ReadError};
use crate::ids::HOME_GROUP;
use crate::replica::cold::{Fetching, is_cold};
use crate::replica::inbox::ReadScope;
use crate::replica::state::Replica;
use crate::shards::handle::NodeHandle;

/// Reads of one freshness. In a sharded cluster all of them are linearizable.
#[derive(Clone, Copy, Debug)]
pub struct Reads<'a> {
    database: &'a Database,
    freshness: Freshness,
}

impl Database {
    /// Reads that accept this staleness.
    #[inline]
    #[must_use]
    pub const fn reads(&self, freshness: Freshness) -> Reads<'_> {
        Reads { database: self, freshness }
    }

    /// The applied state of all keys, however stale; `None` if reads must be routed.
    #[inline]
    #[must_use]
    pub fn complete_view(&self) -> Option<ReadView<'_>> {
        if self.is_sharded() {
            return None;
        }
        Some(self.view()).filter(|view| is_complete(&self.node, view))
    }
}

/// Whether a view of the home group serves every key. If not, [`Database::execute`] routes.
#[inline]
fn is_complete(node: &NodeHandle, view: &ReadView<'_>) -> bool {
    view.slots().is_none() || {
        // The Raft thread may have given up slots, and not have published that yet.
        node.shards.home_applied(view);
        !node.shards.is_routed()
    }
}

impl<'a> Reads<'a> {
    /// Starts to serve, without waiting, reads that have all arrived.
    ///
    /// # Errors
    ///
    /// When none of them can be served that way.
    pub fn guard(self) -> Result<PipelineGuard<'a>, Fallback> {
        let Self { database, freshness } = self;
        if database.node.shards.is_routed() {
            let groups = database.leased_reads().ok_or(Fallback::Route)?;
            return Ok(PipelineGuard(Source::Groups(groups)));
        }
        let replica = &*database.node.home.replica;
        let basis = replica.basis(freshness).ok_or(Fallback::Wait)?;
        let view = database.complete_view().ok_or(Fallback::Route)?;
        Ok(PipelineGuard(Source::Home { replica, basis, view }))
    }

    /// Whether a failed read may succeed with only some of its keys.
    #[must_use]
    pub fn may_fail_by_key(self) -> bool {
        self.database.is_sharded()
    }

    /// Whether local reads should call [`Self::fetch`] first. Routed ones fetch their own records.
    #[inline]
    #[must_use]
    pub fn are_cold(self) -> bool {
        is_cold(&self.database.node.home.replica) && !self.database.is_sharded()
    }

    /// Waits until a local view can answer these commands without waiting for the disk.
    pub async fn fetch(self, batch: &Batch) {
        if self.are_cold()
            && let Some(fetching) =
                Fetching::of_commands(&self.database.node.home.replica, batch.bytes())
        {
            fetching.wait().await;
        }
    }

    /// The type of a key, if this node's replica shows that it is large. A hint: it may be stale.
    #[must_use]
    pub fn paged_kind(self, key: &[u8]) -> Option<kv_core::Kind> {
        let group = self.database.group_of(key).unwrap_or(HOME_GROUP);
        let replica = self.database.node.shared().replicas.get(group)?;
        replica.data.try_view()?.paged_kind(key)
    }

    /// Whether this node has no replica of a key, and so no hint of its size.
    #[must_use]
    pub fn is_remote(self, key: &[u8]) -> bool {
        let group = self.database.group_of(key).unwrap_or(HOME_GROUP);
        self.database.node.shared().replicas.get(group).is_none()
    }

    /// Whether this node's replica of a key's group, or else of the home group, applies a command
    /// that may take long.
    #[must_use]
    pub fn is_busy(self, key: Option<&[u8]>) -> bool {
        let node = &self.database.node;
        let group =
            key.and_then(|key| self.database.group_of(key)).unwrap_or(node.home.replica.group);
        node.shared().replicas.get(group).is_some_and(|it| it.data.is_applying_long())
    }

    /// The home group's applied time and system records. Unlike a view, they wait for no long command.
    #[must_use]
    pub fn home_state(self) -> (kv_core::ClusterTime, kv_core::SystemRecords) {
        let replica = &self.database.node.home.replica;
        (replica.time.published(), replica.system_records())
    }

    /// The system records of users and code, as far as this node knows.
    #[must_use]
    pub fn metadata(self) -> kv_core::SystemRecords {
        self.database.node.metadata()
    }

    /// Whether this node's replica of the home group is restoring a backup.
    #[must_use]
    pub fn is_restoring(self) -> bool {
        self.database.node.home.replica.summary().is_restoring
    }

    /// Waits until [`Self::metadata`] is linearizable, which no group's long command or replay
    /// delays.
    ///
    /// # Errors
    ///
    /// As [`Self::wait`].
    pub async fn wait_for_system(self) -> Result<(), ReadError> {
        self.database.node.confirm_metadata(ReadScope::SystemRecords).await
    }

    /// Waits for a read barrier. [`Freshness::Any`] then suffices for the reads that had arrived.
    ///
    /// # Errors
    ///
    /// When no leader confirms it in time.
    pub async fn wait(self) -> Result<(), ReadError> {
        self.database.node.home.barrier_for(self.freshness).await
    }

    /// One view that serves some reads, as does every later [`Database::complete_view`]; `None` if
    /// they must be routed. Holding it blocks apply.
    ///
    /// # Errors
    ///
    /// As [`Self::wait`].
    pub async fn view<'k>(
        self,
        reads: impl FnOnce() -> ReadSet<'k>,
    ) -> Result<Option<ReadView<'a>>, ReadError> {
        if self.database.is_sharded() {
            return Ok(None);
        }
        Ok(Some(self.home_view(reads).await?).filter(|view| is_complete(&self.database.node, view)))
    }

    /// As [`Self::view`], for state that never leaves the home group.
    ///
    /// # Errors
    ///
    /// As [`Self::wait`].
    pub async fn home_view<'k>(
        self,
        reads: impl FnOnce() -> ReadSet<'k>,
    ) -> Result<ReadView<'a>, ReadError> {
        let node = &self.database.node;
        if !is_cold(&node.home.replica) {
            return node.home.fresh_view(self.freshness, reads).await;
        }
        let reads = reads();
        let fetching = match &reads {
            ReadSet::Key(key) => Fetching::of_keys(&node.home.replica, &[*key]),
            ReadSet::Keys(keys) => Fetching::of_keys(&node.home.replica, keys),
            ReadSet::Prefix(_) | ReadSet::Everything => None,
        };
        if let Some(fetching) = fetching {
            fetching.wait().await;
        }
        node.home.fresh_view(self.freshness, move || reads).await
    }

    /// Runs read-only commands outside the log, wherever their keys are. Returns their replies, and
    /// whether all are from one instant.
    ///
    /// # Errors
    ///
    /// See [`QueryError`].
    pub async fn query(self, batch: Batch) -> Result<(Vec<Reply>, bool), QueryError> {
        if Staging(self.database).is_needed_by(&batch) {
            // Its view would block all writes for long.
            return Ok((self.database.execute(batch).await?, false));
        }
        let is_local = self.view(|| ReadSet::of(&batch)).await?.is_some();
        if is_local && let Some(replies) = answer_batch(self.database, &batch).await? {
            return Ok((replies, true));
        }
        // Routing may be needed no longer, but the log cannot answer every read.
        let replies = self.database.router.execute_anywhere(batch, Order::PerKey).await?;
        Ok((PinnedReplies::collect(self.database, replies).await, false))
    }
}

/// A failed [`Reads::query`].
#[derive(Debug, Error)]
pub enum QueryError {
    /// The read barrier failed.
    #[error(transparent)]
    Barrier(#[from] ReadError),
    /// The routed read failed.
    #[error(transparent)]
    Routed(#[from] ExecuteError),
    /// The storage cannot be read.
    #[error("storage failed: {0}")]
    Storage(#[from] EngineError),
}

/// What to do with a read that cannot be served at once.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Fallback {
    /// Call [`Reads::wait`].
    Wait,
    /// Pass it to [`Database::execute`].
    Route,
}

/// Serves pipelined reads with one basis for each group. It may block apply, so drop it soon.
///
/// Read with [`Self::read`], and reply only if [`Self::confirm`] then returns true.
#[derive(Debug)]
pub struct PipelineGuard<'a>(Source<'a>);

#[derive(Debug)]
enum Source<'a> {
    Home { replica: &'a Replica, basis: Basis, view: ReadView<'a> },
    Groups(LeasedReads<'a>),
}

impl PipelineGuard<'_> {
    /// Declines the reads that are not in the group of the first one. Those of one group see its
    /// log in order, whereas those of several groups may be reordered.
    #[inline]
    pub const fn confine(&mut self) {
        if let Source::Groups(groups) = &mut self.0 {
            groups.confine();
        }
    }

    /// What to do with a read that this guard declines, or does not confirm.
    #[inline]
    #[must_use]
    pub const fn fallback(&self) -> Fallback {
        match self.0 {
            Source::Home { .. } => Fallback::Wait,
            Source::Groups(_) => Fallback::Route,
        }
    }

    /// Prefetches the keys of the reads that follow: see [`ReadView::prefetch`].
    #[inline]
    pub fn prefetch(&mut self, keys: &[KeyHash]) {
        match &mut self.0 {
            Source::Home { view, .. } => view.prefetch(keys.iter().copied()),
            Source::Groups(groups) => groups.prefetch(keys),
        }
    }

    /// Runs one read on the view that has its keys, or declines it.
    #[inline]
    pub fn read<'k, T>(
        &mut self,
        reads: impl FnOnce() -> ReadSet<'k>,
        read: impl FnOnce(&ReadView<'_>) -> T,
    ) -> Option<T> {
        match &mut self.0 {
            Source::Home { replica, basis, view } => {
                replica.covers(basis, view, reads).then(|| read(view))
            }
            Source::Groups(groups) => match reads() {
                ReadSet::Key(key) => groups.read(key, read),
                _ => None,
            },
        }
    }

    /// Whether everything that was read is fresh enough.
    #[must_use]
    pub fn confirm(self) -> bool {
        match self.0 {
            Source::Home { replica, basis, view } => {
                drop(view);
                basis.confirm(replica)
            }
            Source::Groups(groups) => groups.confirm(),
        }
    }
}
