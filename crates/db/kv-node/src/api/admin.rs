//! Membership, shard and zone changes, backup, restore and shutdown.

use std::sync::Arc;

use kv_core::{Batch, Command, Reply, Restore, RestoreStep};
use raft::{Lease, LeaseClock, LeasePolicy, Zone, ZoneChange};
use shard_core::{ChangeError, Configuration};
use stdx::NodeId;

use crate::api::backup::{BackupSource, Data};
use crate::api::database::Database;
use crate::archive::handle::ArchiveHandle;
use crate::diagnosis::state::Recorder;
use crate::error::{AdminError, ExecuteError};
use crate::replica::inbox::Control;
use crate::replica::shared::ShutdownMode;
use crate::replica::transfer::transfer_leaderships;
use crate::shards::ShardError;
use crate::shards::controller::Controller;
use crate::shards::controller_sync::dismiss;
use crate::shards::handle::NodeHandle;
use crate::shards::router::Router;
use crate::shards::supply::SupplyError;

/// The administrative API of a node.
#[derive(Clone, Debug)]
pub struct Admin {
    pub(super) recorder: Arc<Recorder>,
    pub(crate) archive: ArchiveHandle,
    pub(super) database: Database,
    pub(super) node: NodeHandle,
}

impl Admin {
    /// Calls a short function soon on the Raft thread and on the log thread. An allocator releases
    /// the memory that a thread has cached only on that thread.
    pub fn run_on_threads(&self, task: fn()) {
        self.node.shared().inbox.control(Control::Run(task));
    }

    /// Removes a node from the cluster, learner or voter.
    ///
    /// # Errors
    ///
    /// See [`AdminError`]; only the leader can do it. In a cluster with a
    /// [controller](crate::shards::CONTROLLER), a leader that is to remove itself transfers
    /// leadership, and names the new leader.
    pub async fn remove_member(&self, node: NodeId) -> Result<(), AdminError> {
        let unplaced = Controller::new(&self.node).do_without(node).await;
        unplaced.map_err(|error| match error {
            // Another node may have a leader. The step is idempotent, and the member stays.
            ShardError::Read(_)
            | ShardError::Execute(
                ExecuteError::NoLeader { .. } | ExecuteError::ShuttingDown | ExecuteError::Unknown,
            ) => AdminError::NotLeader { leader: None, address: None },
            error => AdminError::Refused { reason: error.to_string().into() },
        })?;
        dismiss(&self.node, node).await
    }

    /// Sets the lease policy, by which leaders serve linearizable reads locally. Does nothing if it
    /// is unchanged.
    ///
    /// # Errors
    ///
    /// See [`AdminError`]; only the leader can do it.
    pub async fn set_lease(&self, policy: LeasePolicy) -> Result<(), AdminError> {
        self.node.members.set_lease(policy, None).await
    }

    /// Chooses the policy `everywhere`: [`LeasePolicy::Log`], and read leases for the nodes in
    /// `zones`, or for all nodes if it is empty. [`Self::set_lease`] ends it.
    ///
    /// # Errors
    ///
    /// See [`AdminError`]; only the leader can do it. It is refused if no
    /// member is in one of the zones.
    pub async fn set_lease_everywhere(
        &self,
        lease: Lease,
        zones: Vec<Zone>,
    ) -> Result<(), AdminError> {
        let policy = LeasePolicy::Log(lease, LeaseClock::Drift);
        let roster = zones.into_iter().collect();
        self.node.members.set_lease(policy, Some(roster)).await
    }

    /// Shuts the node down gracefully: transfers leadership, finishes or refuses writes in flight,
    /// and writes a checkpoint. Returns at the latest after the shutdown timeout.
    pub async fn shutdown(&self) {
        self.end(ShutdownMode::TransferLeadership).await;
    }

    /// As [`Self::shutdown`], without the leadership transfer. For stopping all nodes at once.
    pub async fn shutdown_together(&self) {
        self.end(ShutdownMode::Together).await;
    }

    /// The first step of [`Self::shutdown`], after which the node still serves.
    pub async fn transfer_leaderships(&self) {
        transfer_leaderships(&self.node.home).await;
    }

    async fn end(&self, mode: ShutdownMode) {
        self.node.shared().stop.send_replace(Some(mode));
        let mut stopped = self.node.shared().stopped.subscribe();
        // An error means that the node is gone already.
        drop(stopped.wait_for(|stopped| *stopped).await);
    }

    /// Sets the preferred zones for leaders and the number of zones that a commit must span. `None`
    /// leaves a setting unchanged.
    ///
    /// # Errors
    ///
    /// See [`AdminError`]; only the leader can do it.
    pub async fn change_zones(
        &self,
        preferred: Option<Vec<Zone>>,
        commit: Option<u8>,
    ) -> Result<(), AdminError> {
        if let Some(zones) = preferred {
            self.node.members.change_zone(ZoneChange::Prefer(zones)).await?;
        }
        match commit {
            Some(zones) => self.node.members.set_span(zones).await,
            None => Ok(()),
        }
    }

    /// Adds a node as a learner: it receives the log but does not vote.
    ///
    /// # Errors
    ///
    /// See [`AdminError`]; only the leader can do it.
    pub async fn add_member(&self, node: NodeId, address: &str) -> Result<(), AdminError> {
        self.node.members.add_member(node, address).await
    }

    /// Promotes a learner that has caught up to voter. In a cluster of more than 16 nodes it becomes
    /// a standby, which votes when it has to replace a voter.
    ///
    /// # Errors
    ///
    /// See [`AdminError`]; only the leader can do it.
    pub async fn promote(&self, node: NodeId) -> Result<(), AdminError> {
        self.node.members.promote(node).await
    }

    /// Transfers leadership to the voter `to`. `None` chooses the most up-to-date of the recently
    /// active voters, preferring those that are fit to lead. Returns the new leader.
    ///
    /// # Errors
    ///
    /// See [`AdminError`]; only the leader can do it.
    pub async fn transfer(&self, to: Option<NodeId>) -> Result<NodeId, AdminError> {
        self.node.home.transfer(to).await
    }

    /// The shard configuration with this number, or the latest, read linearizably.
    ///
    /// # Errors
    ///
    /// When it cannot be read, or is no longer kept.
    pub async fn shards(&self, number: Option<u64>) -> Result<Configuration, ShardError> {
        Controller::new(&self.node).shards(number).await
    }

    /// Changes the shard configuration. `change` runs again after a concurrent change.
    ///
    /// # Errors
    ///
    /// The error of `change`, or when the configuration cannot be written.
    pub async fn change_shards(
        &self,
        change: impl Fn(&Configuration) -> Result<Configuration, ChangeError>,
    ) -> Result<Configuration, ShardError> {
        Controller::new(&self.node).change_shards(change).await
    }

    /// The node's directory, which also takes large temporary files.
    #[must_use]
    pub fn data_dir(&self) -> &std::path::Path {
        &self.node.config().data_dir
    }

    /// The data for a backup: of all groups at one instant, if the cluster is sharded.
    ///
    /// # Errors
    ///
    /// When a group's snapshot is not available.
    pub async fn backup(&self) -> Result<BackupSource, SupplyError> {
        Ok(BackupSource(if self.node.is_sharded() {
            Data::Groups(Router::new(&self.node).supplies().await?)
        } else {
            Data::Home(self.node.clone(), tokio::runtime::Handle::current())
        }))
    }

    /// Runs one step of the restore with this id, in every group that it concerns.
    ///
    /// # Errors
    ///
    /// Every error but [`ExecuteError::Unknown`] means that the step was not executed.
    pub async fn restore(&self, id: u64, step: RestoreStep<'_>) -> Result<Reply, ExecuteError> {
        if self.node.was_sharded() {
            let is_last = matches!(step, RestoreStep::End { .. });
            let reply = Router::new(&self.node).restore_anywhere(id, step).await?;
            if is_last && reply == Reply::Ok {
                self.database.publish_metadata().await?;
            }
            return Ok(reply);
        }
        let mut batch = Batch::new();
        batch.push(&Command::Restore(Restore { id, step }));
        let mut replies = self.database.execute(batch).await?;
        Ok(replies.pop().unwrap_or(Reply::Nil))
    }
}
