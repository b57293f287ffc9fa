//! The I/O of a migration's source group: drives [`shard_core::lead()`].

use core::time::Duration;
use std::sync::Arc;

use kv_core::shards::{ShiftStep, Underway};
use kv_core::{Reply, SlotSet};
use shard_core::{Configuration, Configurer, Leader, Outcome, SlotMigration, hand_over};
use stdx::GroupId;
use tokio::sync::MutexGuard;
use tokio::time::{Instant, sleep};

use crate::clock;
use crate::error::{ExecuteError, describe};
use crate::replica::handle::ReplicaHandle;
use crate::shards::backoff::Backoff;
use crate::shards::controller::Controller;
use crate::shards::handle::NodeHandle;
use crate::shards::migration::{Migration, batch_of};
use crate::shards::throttle::{DropCount, Throttle, migration_bytes};
use crate::shards::{Known, ShardError};

/// The lower bound on the number of slots that one migration may take.
const SLOTS_LEAST: u64 = 64;

/// The migrations out of a group that this node leads.
#[derive(Clone)]
pub(super) struct Migrations<'h> {
    pub(super) node: &'h NodeHandle,
    pub(super) source: &'h ReplicaHandle,
    pub(super) controller: Controller,
}

impl<'h> Migrations<'h> {
    pub(super) fn new(node: &'h NodeHandle, source: &'h ReplicaHandle) -> Self {
        Self { node, source, controller: Controller::new(node) }
    }

    /// Derives the next configuration from the current one, unless `change` returns `None`.
    pub(super) async fn configure(
        &self,
        change: impl Fn(&Configuration) -> Option<Configuration> + Send + Sync,
    ) -> Result<bool, ShardError> {
        let mut backoff = Backoff::new(self.source.node().config.leader_wait);
        loop {
            match shard_core::configure(self, &change).await {
                Err(_) if backoff.wait().await => {}
                outcome => return outcome,
            }
        }
    }
}

/// The current configuration, with the lock that keeps this node's other leaders from changing it.
pub(super) struct Turn<'h> {
    known: Arc<Known>,
    _alone: MutexGuard<'h, ()>,
}

impl AsRef<Configuration> for Turn<'_> {
    fn as_ref(&self) -> &Configuration {
        &self.known.configuration
    }
}

impl<'h> Configurer for Migrations<'h> {
    type Error = ShardError;
    type Latest = Turn<'h>;

    async fn latest(&self) -> Result<Turn<'h>, ShardError> {
        Ok(Turn {
            _alone: self.node.shards.turn.lock().await,
            known: self.controller.certain_shards().await?,
        })
    }

    async fn replace(&self, latest: Turn<'h>, next: &Configuration) -> Result<bool, ShardError> {
        let progress = self.progress_with(&latest.known.configuration, next);
        self.controller.write_shards(&latest.known, next, progress).await
    }

    fn now(&self) -> stdx::Instant {
        clock::now()
    }

    fn random(&self) -> u64 {
        stdx::random_id()
    }

    async fn rest(&self, duration: Duration) {
        sleep(duration).await;
    }
}

impl Leader for Migrations<'_> {
    fn group(&self) -> GroupId {
        self.source.replica.group
    }

    fn shifts(&self) -> Vec<Underway> {
        self.source.replica.data.view_in_task().shifts()
    }

    async fn shift(&self, id: u64, step: ShiftStep<'_>) -> Result<Reply, ShardError> {
        let batch = batch_of(id, step);
        let mut replies =
            self.controller.groups.ask_with_retries(self.group(), || batch.clone()).await?;
        Ok(replies.pop().ok_or(ExecuteError::Unknown)?)
    }

    async fn drop_records(&self, id: u64) -> Result<(), ShardError> {
        let (mut throttle, mut count) = (Throttle::new(self.node, self.source), DropCount::new());
        loop {
            let (began, count_max) = (Instant::now(), count.at_most(throttle.limits().dropped));
            match self.shift(id, ShiftStep::Drop { count_max }).await? {
                Reply::Integer(_) => {
                    count.record(began.elapsed());
                    throttle.pause(began.elapsed()).await;
                }
                _ => return Ok(()),
            }
        }
    }

    fn slots_at_once(&self, held: usize) -> usize {
        // Slots that have already migrated count toward the data size until they are dropped.
        let going = self.shifts().into_iter().map(|it| it.slots.len());
        let with_data = held + going.sum::<usize>();
        let bytes_each =
            self.source.replica.engine.stats().data_bytes / (with_data as u64).max(1) + 1;
        let slots = (migration_bytes(self.node) / bytes_each).max(SLOTS_LEAST);
        usize::try_from(slots).unwrap_or(usize::MAX)
    }

    async fn hand_over(&self, handover: &SlotMigration) -> Result<Outcome<ShardError>, ShardError> {
        let SlotMigration { slots, from, to, .. } = handover;
        let migration = Migration::new(self.clone());
        let outcome = self.with_progress(handover, hand_over(&migration, handover)).await;
        self.source.replica.engine.track(SlotSet::default());
        let outcome = outcome?;
        match &outcome {
            Outcome::Moved => {
                let waited = migration.pause().map_or_else(String::new, |pause| {
                    format!("; they were unavailable for {} ms", pause.as_millis())
                });
                tracing::info!("slots {slots} migrated from {from} to {to}{waited}");
            }
            // It is retried at once, so the operator need not act.
            Outcome::Stayed(Some(error)) => {
                tracing::info!("slots {slots} stay in {from} for now: {}", describe(error));
            }
            Outcome::Stayed(None) => tracing::info!("slots {slots} stay in {from} for now"),
            Outcome::Open => {
                tracing::info!("the outcome of migrating slots {slots} to {to} is not known yet");
            }
        }
        Ok(outcome)
    }
}
