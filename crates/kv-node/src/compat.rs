//! The methods that [`Handle`] had before the API was split. Each forwards to one of its parts.

#![expect(clippy::missing_errors_doc, reason = "each links to its documentation")]

use core::time::Duration;
use std::collections::BTreeMap;
use std::sync::Arc;

use engine::{EngineError, ReadView};
use kv_core::{Batch, Claimant, Fence, HeldLock, Reply};
use raft::{LeasePolicy, Zone};
use stdx::{GroupId, NodeId};

use crate::node::{
    AdminError, ExecuteError, Feature, FeatureLevels, Handle, InheritedGuard, LockError,
    NodeStatus, ReadError, ReadGuard, Scope,
};
use crate::shards::{ChangeError, Configuration, Departure, Health, Order, ShardError};

impl Handle {
    /// See [`Database::supports`](crate::api::Database::supports).
    #[must_use]
    pub fn supports(&self, feature: Feature) -> bool {
        self.database().supports(feature)
    }

    /// See [`Monitor::feature_levels`](crate::api::Monitor::feature_levels).
    #[must_use]
    pub fn feature_levels(&self) -> FeatureLevels {
        self.monitor().feature_levels()
    }

    /// See [`Database::execute`](crate::api::Database::execute).
    pub async fn execute(&self, batch: Batch) -> Result<Vec<Reply>, ExecuteError> {
        self.database().execute(batch).await
    }

    /// See [`Database::execute_ordered`](crate::api::Database::execute_ordered).
    pub async fn execute_ordered(
        &self,
        batch: Batch,
        order: Order,
    ) -> Result<Vec<Reply>, ExecuteError> {
        self.database().execute_ordered(batch, order).await
    }

    /// See [`Database::try_read`](crate::api::Database::try_read).
    #[must_use]
    pub fn try_read(&self) -> Option<ReadGuard<'_>> {
        self.database().try_read()
    }

    /// See [`Database::read_barrier`](crate::api::Database::read_barrier).
    pub async fn read_barrier(&self) -> Result<(), ReadError> {
        self.database().read_barrier().await
    }

    /// See [`Database::view`](crate::api::Database::view).
    #[must_use]
    pub fn view(&self) -> ReadView<'_> {
        self.database().view()
    }

    /// See [`Monitor::leader`](crate::api::Monitor::leader).
    #[must_use]
    pub fn leader(&self) -> Option<(NodeId, Option<Arc<str>>)> {
        self.monitor().leader()
    }

    /// See [`Monitor::wait_ready`](crate::api::Monitor::wait_ready).
    pub async fn wait_ready(&self) {
        self.monitor().wait_ready().await;
    }

    /// See [`Monitor::status`](crate::api::Monitor::status).
    #[must_use]
    pub fn status(&self) -> NodeStatus {
        self.monitor().status()
    }

    /// See [`Admin::add_member`](crate::api::Admin::add_member).
    pub async fn add_member(&self, node: NodeId, address: &str) -> Result<(), AdminError> {
        self.admin().add_member(node, address).await
    }

    /// See [`Admin::promote`](crate::api::Admin::promote).
    pub async fn promote(&self, node: NodeId) -> Result<(), AdminError> {
        self.admin().promote(node).await
    }

    /// See [`Admin::remove_member`](crate::api::Admin::remove_member).
    pub async fn remove_member(&self, node: NodeId) -> Result<(), AdminError> {
        self.admin().remove_member(node).await
    }

    /// See [`Admin::set_lease`](crate::api::Admin::set_lease).
    pub async fn set_lease(&self, policy: LeasePolicy) -> Result<(), AdminError> {
        self.admin().set_lease(policy).await
    }

    /// See [`Admin::transfer`](crate::api::Admin::transfer).
    pub async fn transfer(&self, to: Option<NodeId>) -> Result<NodeId, AdminError> {
        self.admin().transfer(to).await
    }

    /// See [`Admin::shutdown`](crate::api::Admin::shutdown).
    pub async fn shutdown(&self) {
        self.admin().shutdown().await;
    }

    /// See [`Admin::shutdown_together`](crate::api::Admin::shutdown_together).
    pub async fn shutdown_together(&self) {
        self.admin().shutdown_together().await;
    }

    /// See [`Database::try_inherited`](crate::api::Database::try_inherited).
    #[must_use]
    pub fn try_inherited(&self) -> Option<InheritedGuard<'_>> {
        self.database().try_inherited()
    }

    /// See [`Database::read_now`](crate::api::Database::read_now).
    pub fn read_now<T>(
        &self,
        scope: Scope<'_>,
        read: impl FnOnce(&ReadView<'_>) -> Result<T, EngineError>,
    ) -> Result<Option<T>, EngineError> {
        self.database().read_now(scope, read)
    }

    /// See [`Database::acquire_lock`](crate::api::Database::acquire_lock).
    pub async fn acquire_lock(
        &self,
        name: &[u8],
        owner: &[u8],
        ttl: Duration,
        wait: Duration,
    ) -> Result<Option<u64>, LockError> {
        self.database().acquire_lock(name, owner, ttl, wait).await
    }

    /// See [`Database::renew_lock`](crate::api::Database::renew_lock).
    pub async fn renew_lock(&self, fence: Fence<'_>, ttl: Duration) -> Result<(), LockError> {
        self.database().renew_lock(fence, ttl).await
    }

    /// See [`Database::release_lock`](crate::api::Database::release_lock).
    pub async fn release_lock(&self, name: &[u8], who: Claimant<'_>) -> Result<bool, LockError> {
        self.database().release_lock(name, who).await
    }

    /// See [`Database::look_at_lock`](crate::api::Database::look_at_lock).
    pub async fn look_at_lock(
        &self,
        name: &[u8],
    ) -> Result<Option<(HeldLock, Duration)>, ReadError> {
        self.database().look_at_lock(name).await
    }

    /// See [`Database::read_within`](crate::api::Database::read_within).
    pub fn read_within<T, E>(
        &self,
        bound: Duration,
        read: impl FnOnce(&ReadView<'_>) -> Result<T, E>,
    ) -> Result<Option<T>, E> {
        self.database().read_within(bound, read)
    }

    /// See [`Database::wait_for_proof`](crate::api::Database::wait_for_proof).
    pub async fn wait_for_proof(&self, bound: Duration) -> Result<(), ReadError> {
        self.database().wait_for_proof(bound).await
    }

    /// See [`Database::now_ms`](crate::api::Database::now_ms).
    #[must_use]
    pub fn now_ms(&self) -> u64 {
        self.database().now_ms()
    }

    /// See [`Database::time_of_day`](crate::api::Database::time_of_day).
    #[must_use]
    pub fn time_of_day(&self) -> Duration {
        self.database().time_of_day()
    }

    /// See [`Admin::change_zones`](crate::api::Admin::change_zones).
    pub async fn change_zones(
        &self,
        preferred: Option<Vec<Zone>>,
        commit: Option<u8>,
    ) -> Result<(), AdminError> {
        self.admin().change_zones(preferred, commit).await
    }

    /// See [`Database::is_sharded`](crate::api::Database::is_sharded).
    #[must_use]
    pub fn is_sharded(&self) -> bool {
        self.database().is_sharded()
    }

    /// See [`Admin::shards`](crate::api::Admin::shards).
    pub async fn shards(&self, number: Option<u64>) -> Result<Configuration, ShardError> {
        self.admin().shards(number).await
    }

    /// See [`Admin::change_shards`](crate::api::Admin::change_shards).
    pub async fn change_shards(
        &self,
        change: impl Fn(&Configuration) -> Result<Configuration, ChangeError>,
    ) -> Result<Configuration, ShardError> {
        self.admin().change_shards(change).await
    }

    /// See [`Monitor::controller_nodes`](crate::api::Monitor::controller_nodes).
    #[must_use]
    pub fn controller_nodes(&self) -> Vec<NodeId> {
        self.monitor().controller_nodes()
    }

    /// See [`Monitor::health`](crate::api::Monitor::health).
    #[must_use]
    pub fn health(&self) -> Health {
        self.monitor().health()
    }

    /// See [`Monitor::leader_of`](crate::api::Monitor::leader_of).
    #[must_use]
    pub fn leader_of(&self, group: GroupId) -> Option<NodeId> {
        self.monitor().leader_of(group)
    }

    /// See [`Monitor::departures`](crate::api::Monitor::departures).
    #[must_use]
    pub fn departures(&self, configuration: &Configuration) -> BTreeMap<GroupId, Departure> {
        self.monitor().departures(configuration)
    }
}
