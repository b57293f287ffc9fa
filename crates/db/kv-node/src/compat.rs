//! The methods that [`Handle`] had before the API was split. Each forwards to one of its parts.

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
    #[deprecated(note = "use `database().supports`")]
    #[must_use]
    pub fn supports(&self, feature: Feature) -> bool {
        self.database().supports(feature)
    }

    #[deprecated(note = "use `monitor().feature_levels`")]
    #[must_use]
    pub fn feature_levels(&self) -> FeatureLevels {
        self.monitor().feature_levels()
    }

    #[deprecated(note = "use `database().execute`")]
    pub async fn execute(&self, batch: Batch) -> Result<Vec<Reply>, ExecuteError> {
        self.database().execute(batch).await
    }

    #[deprecated(note = "use `database().execute_ordered`")]
    pub async fn execute_ordered(
        &self,
        batch: Batch,
        order: Order,
    ) -> Result<Vec<Reply>, ExecuteError> {
        self.database().execute_ordered(batch, order).await
    }

    #[deprecated(note = "use `database().try_read`")]
    #[must_use]
    pub fn try_read(&self) -> Option<ReadGuard<'_>> {
        self.database().try_read()
    }

    #[deprecated(note = "use `database().read_barrier`")]
    pub async fn read_barrier(&self) -> Result<(), ReadError> {
        self.database().read_barrier().await
    }

    #[deprecated(note = "use `database().view`")]
    #[must_use]
    pub fn view(&self) -> ReadView<'_> {
        self.database().view()
    }

    #[deprecated(note = "use `monitor().leader`")]
    #[must_use]
    pub fn leader(&self) -> Option<(NodeId, Option<Arc<str>>)> {
        self.monitor().leader()
    }

    #[deprecated(note = "use `monitor().wait_ready`")]
    pub async fn wait_ready(&self) {
        self.monitor().wait_ready().await;
    }

    #[deprecated(note = "use `monitor().status`")]
    #[must_use]
    pub fn status(&self) -> NodeStatus {
        self.monitor().status()
    }

    #[deprecated(note = "use `admin().add_member`")]
    pub async fn add_member(&self, node: NodeId, address: &str) -> Result<(), AdminError> {
        self.admin().add_member(node, address).await
    }

    #[deprecated(note = "use `admin().promote`")]
    pub async fn promote(&self, node: NodeId) -> Result<(), AdminError> {
        self.admin().promote(node).await
    }

    #[deprecated(note = "use `admin().remove_member`")]
    pub async fn remove_member(&self, node: NodeId) -> Result<(), AdminError> {
        self.admin().remove_member(node).await
    }

    #[deprecated(note = "use `admin().set_lease`")]
    pub async fn set_lease(&self, policy: LeasePolicy) -> Result<(), AdminError> {
        self.admin().set_lease(policy).await
    }

    #[deprecated(note = "use `admin().transfer`")]
    pub async fn transfer(&self, to: Option<NodeId>) -> Result<NodeId, AdminError> {
        self.admin().transfer(to).await
    }

    #[deprecated(note = "use `admin().shutdown`")]
    pub async fn shutdown(&self) {
        self.admin().shutdown().await;
    }

    #[deprecated(note = "use `admin().shutdown_together`")]
    pub async fn shutdown_together(&self) {
        self.admin().shutdown_together().await;
    }

    #[deprecated(note = "use `database().try_inherited`")]
    #[must_use]
    pub fn try_inherited(&self) -> Option<InheritedGuard<'_>> {
        self.database().try_inherited()
    }

    #[deprecated(note = "use `database().read_now`")]
    pub fn read_now<T>(
        &self,
        scope: Scope<'_>,
        read: impl FnOnce(&ReadView<'_>) -> Result<T, EngineError>,
    ) -> Result<Option<T>, EngineError> {
        self.database().read_now(scope, read)
    }

    #[deprecated(note = "use `database().acquire_lock`")]
    pub async fn acquire_lock(
        &self,
        name: &[u8],
        owner: &[u8],
        ttl: Duration,
        wait: Duration,
    ) -> Result<Option<u64>, LockError> {
        self.database().acquire_lock(name, owner, ttl, wait).await
    }

    #[deprecated(note = "use `database().renew_lock`")]
    pub async fn renew_lock(&self, fence: Fence<'_>, ttl: Duration) -> Result<(), LockError> {
        self.database().renew_lock(fence, ttl).await
    }

    #[deprecated(note = "use `database().release_lock`")]
    pub async fn release_lock(&self, name: &[u8], who: Claimant<'_>) -> Result<bool, LockError> {
        self.database().release_lock(name, who).await
    }

    #[deprecated(note = "use `database().look_at_lock`")]
    pub async fn look_at_lock(
        &self,
        name: &[u8],
    ) -> Result<Option<(HeldLock, Duration)>, ReadError> {
        self.database().look_at_lock(name).await
    }

    #[deprecated(note = "use `database().read_within`")]
    pub fn read_within<T, E>(
        &self,
        bound: Duration,
        read: impl FnOnce(&ReadView<'_>) -> Result<T, E>,
    ) -> Result<Option<T>, E> {
        self.database().read_within(bound, read)
    }

    #[deprecated(note = "use `database().wait_for_proof`")]
    pub async fn wait_for_proof(&self, bound: Duration) -> Result<(), ReadError> {
        self.database().wait_for_proof(bound).await
    }

    #[deprecated(note = "use `database().now_ms`")]
    #[must_use]
    pub fn now_ms(&self) -> u64 {
        self.database().now_ms()
    }

    #[deprecated(note = "use `database().time_of_day`")]
    #[must_use]
    pub fn time_of_day(&self) -> Duration {
        self.database().time_of_day()
    }

    #[deprecated(note = "use `admin().change_zones`")]
    pub async fn change_zones(
        &self,
        preferred: Option<Vec<Zone>>,
        commit: Option<u8>,
    ) -> Result<(), AdminError> {
        self.admin().change_zones(preferred, commit).await
    }

    #[deprecated(note = "use `database().is_sharded`")]
    #[must_use]
    pub fn is_sharded(&self) -> bool {
        self.database().is_sharded()
    }

    #[deprecated(note = "use `admin().shards`")]
    pub async fn shards(&self, number: Option<u64>) -> Result<Configuration, ShardError> {
        self.admin().shards(number).await
    }

    #[deprecated(note = "use `admin().change_shards`")]
    pub async fn change_shards(
        &self,
        change: impl Fn(&Configuration) -> Result<Configuration, ChangeError>,
    ) -> Result<Configuration, ShardError> {
        self.admin().change_shards(change).await
    }

    #[deprecated(note = "use `monitor().controller_nodes`")]
    #[must_use]
    pub fn controller_nodes(&self) -> Vec<NodeId> {
        self.monitor().controller_nodes()
    }

    #[deprecated(note = "use `monitor().health`")]
    #[must_use]
    pub fn health(&self) -> Health {
        self.monitor().health()
    }

    #[deprecated(note = "use `monitor().leader_of`")]
    #[must_use]
    pub fn leader_of(&self, group: GroupId) -> Option<NodeId> {
        self.monitor().leader_of(group)
    }

    #[deprecated(note = "use `monitor().departures`")]
    #[must_use]
    pub fn departures(&self, configuration: &Configuration) -> BTreeMap<GroupId, Departure> {
        self.monitor().departures(configuration)
    }
}

pub use crate::visitors::Frontend as Door;

#[deprecated = "renamed to `CountsByFrontend`"]
pub type Doors = crate::visitors::CountsByFrontend;

#[deprecated = "renamed to `ConnectionCounts`"]
pub type Visits = crate::visitors::ConnectionCounts;

#[deprecated = "renamed to `SlotMigration`"]
pub type Handover = crate::shards::SlotMigration;
