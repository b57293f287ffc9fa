//! Reads, writes, locks and watches, wherever the keys are.

use core::sync::atomic::Ordering;
use core::time::Duration;

use bytes::Bytes;
use engine::{EngineError, Preparation, ReadView};
use group_core::{Freshness, ReadSet};
use kv_core::timekeeper::ASTRAY_MS;
use kv_core::{Batch, Command, ListQuery, Reply};
use stdx::{GroupId, LogIndex};
use tokio::task::coop::consume_budget;

use super::pinned_replies::PinnedReplies;
use super::staging::Staging;
use crate::clock;
use crate::config::LogFormat;
use crate::error::{ExecuteError, ReadError, describe};
use crate::levels::Feature;
use crate::push::handle::Bus;
use crate::replica::handle::{ReadGuard, execute_error};
use crate::replica::inheritance::Scope;
use crate::replica::watches::{Subject, Watch};
use crate::shards::backoff::Backoff;
use crate::shards::follow::{FollowError, Following, Places, begin_here};
use crate::shards::handle::NodeHandle;
use crate::shards::router::Router;
use crate::shards::{Order, is_moving};
use crate::trace::Record;

/// The time for which the reply to an idempotent write is kept for retries.
pub const ANSWER_KEPT: Duration = Duration::from_secs(600);

/// The data API of a node. It routes each request to the groups that own its keys.
#[derive(Clone, Debug)]
pub struct Database {
    pub(crate) bus: Bus,
    pub(crate) node: NodeHandle,
    pub(super) router: Router,
    /// For pipelines that write: see [`Router::logs_large_reads`].
    pub(super) pipeline_router: Router,
}

impl Database {
    pub(super) fn new(bus: Bus) -> Self {
        let (node, router) = (bus.node.clone(), Router::new(&bus.node));
        Self { bus, node, pipeline_router: router.clone().logging_large_reads(), router }
    }

    /// Runs encoded commands and returns one reply per command once they are durable on a quorum
    /// and applied. A node that is not the leader forwards them. In a sharded cluster, commands
    /// that share no key may overlap: see [`Self::execute_ordered`].
    ///
    /// # Errors
    ///
    /// Every error but [`ExecuteError::Unknown`] means that nothing was or will be executed.
    pub async fn execute(&self, batch: Batch) -> Result<Vec<Reply>, ExecuteError> {
        self.execute_ordered(batch, Order::PerKey).await
    }

    /// As [`Self::execute`], with a choice of which commands keep their order across shards.
    ///
    /// # Errors
    ///
    /// As [`Self::execute`].
    pub async fn execute_ordered(
        &self,
        batch: Batch,
        order: Order,
    ) -> Result<Vec<Reply>, ExecuteError> {
        let replies = self.execute_pinned(&self.router, batch, order).await;
        // Reads under a lease never wait, so a loop of them would starve the node's own tasks.
        consume_budget().await;
        Ok(PinnedReplies::collect(self, replies?).await)
    }

    /// As [`Self::execute_ordered`], but a large reply may be a [`kv_core::pinned::Handle`].
    pub(super) async fn execute_pinned(
        &self,
        router: &Router,
        batch: Batch,
        order: Order,
    ) -> Result<Vec<Reply>, ExecuteError> {
        if Staging(self).is_needed_by(&batch) {
            return Staging(self).execute(batch.into()).await;
        }
        self.bus.hub.eviction.count_write(batch.bytes().len());
        if self.node.shards.is_routed() || batch.is_foreseen() {
            return router.execute_anywhere(batch, order).await;
        }
        // Only a leader with a lease knows for certain that the cluster is not sharded.
        if self.try_read().is_none()
            && !self.node.is_all_at_home(&batch).await.map_err(execute_error)?
        {
            return router.execute_anywhere(batch, order).await;
        }
        // Even there, a staged transaction may lock some keys before the batch is applied.
        let replies = self.node.home.execute_in_group(batch.clone()).await?;
        if replies.iter().any(is_moving) {
            return router.execute_moved(&batch, replies, order).await;
        }
        Ok(replies)
    }

    /// Whether reads may go into the log. False for the text format, which they would clutter.
    #[must_use]
    pub fn logs_reads(&self) -> bool {
        self.node.config().log_format == LogFormat::Binary
    }

    /// Whether the lease policy gives this node read leases, so that its clients need not be
    /// directed to the leader.
    #[must_use]
    pub fn takes_read_leases(&self) -> bool {
        self.node.shared().is_on_roster()
    }

    /// Serves a linearizable read without waiting, under a lease that covers its keys.
    /// On `None`, fall back to [`Self::read_barrier`].
    ///
    /// # Errors
    ///
    /// The error of `read`, or a storage error.
    pub fn read_now<T>(
        &self,
        scope: Scope<'_>,
        read: impl FnOnce(&ReadView<'_>) -> Result<T, EngineError>,
    ) -> Result<Option<T>, EngineError> {
        let view = self.node.home.replica.fresh_view_now(Freshness::Linearizable, || scope.into());
        view.map(|view| read(&view)).transpose()
    }

    /// A bounded-staleness read of the locally applied state. Returns `None` if this node cannot
    /// prove that its staleness is within `bound`; fall back to [`Self::wait_for_proof`].
    ///
    /// # Errors
    ///
    /// The error of `read`.
    pub fn read_within<T, E>(
        &self,
        bound: Duration,
        read: impl FnOnce(&ReadView<'_>) -> Result<T, E>,
    ) -> Result<Option<T>, E> {
        let view =
            self.node.home.replica.fresh_view_now(Freshness::Within(bound), || ReadSet::Everything);
        view.map(|view| read(&view)).transpose()
    }

    /// The Unix time by this node's clock, corrected for its offset from the cluster's time if that
    /// exceeds one second. Safe to call while holding a view.
    #[must_use]
    pub fn time_of_day(&self) -> Duration {
        let own = Duration::from_nanos(clock::wall_nanos());
        let error_ms = self.node.home.replica.time.error_ms.load(Ordering::Relaxed);
        let errors = self.node.home.clock_errors();
        let wrong_ms = errors
            .get(&self.node.home.replica.time.node)
            .filter(|ahead_ms| ahead_ms.unsigned_abs() > ASTRAY_MS);
        let ahead_ms = wrong_ms.map_or(0, |ahead_ms| *ahead_ms) - error_ms;
        let size = Duration::from_millis(ahead_ms.unsigned_abs());
        if ahead_ms < 0 { own.saturating_add(size) } else { own.saturating_sub(size) }
    }

    /// A linearizable view without waiting: at the leader, while its lease is valid.
    #[inline]
    #[must_use]
    pub fn try_read(&self) -> Option<ReadGuard<'_>> {
        self.node.home.try_read()
    }

    /// Waits until every write acknowledged before this call is applied here. [`Self::view`] is
    /// then linearizable.
    ///
    /// # Errors
    ///
    /// When no leader confirms that in time.
    pub async fn read_barrier(&self) -> Result<(), ReadError> {
        self.node.home.read_barrier().await
    }

    /// Waits until every node will find a change of the users or the code that has just been
    /// written.
    ///
    /// # Errors
    ///
    /// [`ExecuteError::Unknown`]: the change may take effect later.
    pub async fn publish_metadata(&self) -> Result<(), ExecuteError> {
        self.node.publish_metadata().await.map_err(|error| {
            tracing::debug!("cannot publish a change of users or code: {}", describe(&error));
            ExecuteError::Unknown
        })
    }

    /// As [`Self::read_barrier`], and tries to advance the state machine's clock, which only log
    /// entries move. A backup's remaining TTLs are relative to that clock. A sharded cluster skips
    /// this step, because its backup begins with a log entry.
    ///
    /// # Errors
    ///
    /// As [`Self::read_barrier`].
    pub async fn backup_barrier(&self) -> Result<(), ReadError> {
        self.read_barrier().await?;
        if self.is_sharded() {
            return Ok(());
        }
        let (mut tick, mut backoff) = (Batch::new(), Backoff::new(self.execute_timeout()));
        tick.push(&Command::Tick);
        while let Err(error) = self.execute(tick.clone()).await {
            let is_lasting = matches!(error, ExecuteError::DiskFull | ExecuteError::ShuttingDown);
            // A cluster that cannot write can still be backed up.
            if is_lasting || !backoff.wait().await {
                tracing::warn!("the backup has the TTLs as of the last write: {error}");
                return Ok(());
            }
        }
        self.read_barrier().await
    }

    /// As [`Self::read_barrier`], for a bounded-staleness read that [`Self::read_within`] refused.
    ///
    /// # Errors
    ///
    /// [`ReadError::TooOld`] when the leader does not answer in time.
    pub async fn wait_for_proof(&self, bound: Duration) -> Result<(), ReadError> {
        self.node.home.wait_for_proof(bound).await
    }

    /// The home group's applied state: linearizable right after [`Self::read_barrier`]. It ignores
    /// key locks, so it may show a part of a transaction that exceeds a log entry.
    #[inline]
    #[must_use]
    pub fn view(&self) -> ReadView<'_> {
        self.node.home.replica.data.blocking_view()
    }

    /// Builds the key index and loads evicted records ahead of a listing, so that it holds its view
    /// only briefly. Keep the result until the listing is done. A routed listing prepares itself.
    ///
    /// # Errors
    ///
    /// When the storage cannot be read.
    pub async fn prepare_listing(
        &self,
        query: &ListQuery<'_>,
    ) -> Result<Option<Preparation>, EngineError> {
        let needed = self.complete_view().and_then(|view| view.prepare([Command::List(*query)]));
        self.node.home.run_preparation(needed).await
    }

    /// Answers a read-only command from one instant of the applied state: linearizable after
    /// [`Self::read_barrier`]. Listings and `KEYS` do not block writes, as they may in a view.
    /// `None` if the cluster is sharded or about to be.
    ///
    /// # Errors
    ///
    /// When the storage cannot be read.
    pub async fn answer_applied(&self, read: &Command<'_>) -> Result<Option<Reply>, EngineError> {
        let mut batch = Batch::new();
        batch.push(read);
        Ok(answer_batch(self, &batch).await?.and_then(|mut replies| replies.pop()))
    }

    /// Runs a read whose reply may have millions of keys on a blocking thread, so that merging,
    /// filtering and encoding it stalls no other connection. Dropping the future cancels the read.
    pub async fn run_bulk_read<T: Send + 'static>(
        &self,
        read: impl Future<Output = T> + Send + 'static,
    ) -> T {
        self.node.home.run_bulk_read(read).await
    }

    /// The group that owns a key, as far as this node knows; `None` if the cluster has never been
    /// sharded.
    #[must_use]
    pub fn group_of(&self, key: &[u8]) -> Option<GroupId> {
        let known = self.node.shards.known()?;
        Some(known.at(0).holder(kv_core::hash_slot(key)))
    }

    /// The contiguous slot range around a key's slot that belongs to the same group; `None` if the
    /// cluster has never been sharded.
    #[must_use]
    pub fn slots_around(&self, key: &[u8]) -> Option<core::ops::RangeInclusive<u16>> {
        let known = self.node.shards.known()?;
        Some(known.at(0).held_with(kv_core::hash_slot(key)))
    }

    /// Runs a batch in one group, without routing.
    ///
    /// # Errors
    ///
    /// As [`Self::execute`].
    pub async fn ask(&self, group: GroupId, batch: Batch) -> Result<Vec<Reply>, ExecuteError> {
        let replies = self.router.groups().ask(group, batch).await?;
        Ok(PinnedReplies::collect(self, replies).await)
    }

    /// Whether the keys are in several groups. [`Self::view`] then has only some of them.
    #[inline]
    #[must_use]
    pub fn is_sharded(&self) -> bool {
        self.node.is_sharded()
    }

    /// Whether the cluster has ever had several groups.
    #[must_use]
    pub fn was_sharded(&self) -> bool {
        self.node.was_sharded()
    }

    /// Returns once the keys are in several groups, or the node has stopped.
    pub async fn until_sharded(&self) {
        let mut changes = self.node.shards.watch();
        while !self.is_sharded() && changes.changed().await.is_ok() {}
    }

    /// Whether every member of the cluster understands a feature, so that it may be used.
    ///
    /// The answer is the same for all groups. Nodes learn of a new level up to a second apart, so
    /// the old encoding stays valid; decoding must never depend on this.
    #[inline]
    #[must_use]
    pub fn supports(&self, feature: Feature) -> bool {
        self.node.shared().features.supports(feature)
    }

    /// The cluster's time in milliseconds, by which keys and locks expire: see [`kv_core::time`].
    #[must_use]
    pub fn now_ms(&self) -> u64 {
        self.node.home.now_ms()
    }

    /// The longest time for which a write waits for its outcome.
    #[must_use]
    pub fn execute_timeout(&self) -> Duration {
        self.node.config().execute_timeout
    }

    /// Watches a prefix in the home group, from a revision or from now.
    ///
    /// # Errors
    ///
    /// When the revision is no longer kept or does not exist yet, or there are too many watches.
    pub async fn watch(&self, prefix: Bytes, from: Option<LogIndex>) -> Result<Watch, FollowError> {
        begin_here(self.node.home.clone(), Subject::Prefix(prefix), from).await
    }

    /// Watches a prefix in all groups, from a revision of each or from now.
    ///
    /// # Errors
    ///
    /// As [`Self::watch`], and when a group cannot be reached.
    pub async fn watch_all(
        &self,
        prefix: Bytes,
        from: Option<Places>,
    ) -> Result<Following, FollowError> {
        Following::begin(self.node.clone(), Subject::Prefix(prefix), from).await
    }

    /// Notes a read in the node's trace file, if it has one.
    pub fn trace_read(&self, key: &Bytes) {
        if let Some(trace) = &self.node.shared().trace {
            trace.tell([Record::Read(key.clone())]);
        }
    }
}

pub(super) async fn answer_batch(
    database: &Database,
    batch: &Batch,
) -> Result<Option<Vec<Reply>>, EngineError> {
    let _prepared = database.node.home.prepare(batch).await?;
    let engine = &database.node.home.replica.engine;
    let replies = database.complete_view().map(|view| view.answer_batch_briefly(engine, batch));
    match replies.transpose()? {
        Some(replies) => database.node.home.finish(replies).await.map(Some),
        None => Ok(None),
    }
}
