//! Sharding: the drivers of routing, two-phase commit, slot migration and rebalancing.
//!
//! The slot configuration is a record of the controller, group 0 (see `shard_core`). With one
//! group, requests are routed only while a staged transaction has locked keys.
//!
//! Four types act on the whole cluster: [`client::GroupClient`] reaches any one group,
//! [`controller::Controller`] reads and changes the configuration through it, and
//! [`router::Router`] and [`migration_source::Migrations`] build on both.
//!
//! | Module | Job |
//! | --- | --- |
//! | [`state`] | this node's view of the configuration |
//! | [`client`] | requests to one group, local or remote |
//! | [`controller`], [`controller_sync`] | create group 0, and keep its members those of the cluster |
//! | [`metadata`], [`metadata_copy`] | group 0's copy of the users and the code |
//! | [`change`] | configuration changes by administrators |
//! | [`router`], [`parts`] | route requests; run cross-shard transactions |
//! | [`batching`], [`cleanup`], [`queues`], [`conflicts`] | share transactions between clients; delete their decision records |
//! | [`maintenance`] | each leader's loop: migrations and abandoned transactions |
//! | [`migration`], [`migration_source`], [`progress`], [`throttle`] | slot migration, its progress and throttle |
//! | [`members`], [`rules`], [`leaders`] | a group's replicas, lease policy, zones and leader |
//! | [`requests`], [`load`] | request counts per slot, and balancing by load |
//! | [`barrier`], [`supply`], [`restore`] | a consistent backup of all groups, and its restore |
//! | [`follow`] | watches across groups |
//! | [`health`], [`topology`] | degraded groups; the layout that cluster clients are shown |
//!
//! `docs/internals/sharding.md` has the protocols.

pub(crate) mod backoff;
mod barrier;
mod batching;
mod change;
pub(crate) mod cleanup;
pub(crate) mod client;
mod conflicts;
pub(crate) mod controller;
pub(crate) mod controller_sync;
mod error;
pub mod follow;
mod health;
mod leaders;
mod load;
pub(crate) mod maintenance;
mod members;
pub(crate) mod metadata;
pub(crate) mod metadata_copy;
mod migration;
mod migration_source;
mod parts;
mod progress;
mod queues;
mod requests;
mod restore;
pub(crate) mod router;
mod rules;
pub(crate) mod state;
pub(crate) mod supply;
mod throttle;
pub mod topology;

use crate::node::handle::ReplicaHandle;
pub use error::ShardError;
pub use health::{DegradedGroup, Health};
pub use progress::Departure;
pub use shard_core::Known;
pub(crate) use shard_core::is_moving;
pub use shard_core::{
    CONTROLLER, ChangeError, Configuration, Group, Order, Progress, Sizing, SlotMigration,
};

impl ReplicaHandle {
    /// Whether there were ever several groups. The home group's state may then be incomplete.
    pub(crate) fn was_sharded(&self) -> bool {
        self.node().shards.was_sharded()
    }

    /// Whether keys are in several groups. Then this replica has only some of them.
    pub(crate) fn is_sharded(&self) -> bool {
        self.node().shards.is_sharded()
    }
}
