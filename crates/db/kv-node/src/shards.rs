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
//! | [`handle`], [`state`] | the node as a whole, and its view of the configuration |
//! | [`hosting`], [`leaving`], [`resync`] | start, remove and renew this node's replicas |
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
//! | [`recovery`] | replace a group that has lost its majority |
//! | [`follow`] | watches across groups |
//! | [`topology`] | the layout that cluster clients are shown |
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
pub(crate) mod follow;
pub(crate) mod handle;
mod hosting;
mod leaders;
mod leaving;
mod load;
pub(crate) mod maintenance;
mod members;
pub(crate) mod metadata;
pub(crate) mod metadata_copy;
mod migration;
mod migration_source;
mod parts;
pub(crate) mod progress;
mod queues;
pub(crate) mod recovery;
mod requests;
mod restore;
pub(crate) mod resync;
pub(crate) mod router;
mod rules;
pub(crate) mod state;
pub(crate) mod supply;
mod throttle;
pub(crate) mod topology;

use shard_core::Known;

pub use error::ShardError;
pub use progress::Departure;
pub(crate) use shard_core::is_moving;
pub use shard_core::{CONTROLLER, ChangeError, Configuration, Order, Progress, Sizing};
