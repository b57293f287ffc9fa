//! Internal: sharding logic: numbered slot configurations (from 1), their transitions, slot
//! migration and request routing.
//!
//! A [`Configuration`] records each slot's *assigned* group and its *current* owner. An
//! administrator changes the assignment ([`Configuration::join`], `leave`, `assign`, `balance`),
//! which increments the configuration number. Groups then migrate slots until ownership matches,
//! without a new number: see [`lead()`] and [`hand_over()`].
//!
//! Replicas are placed by the administrator, or evenly across nodes and zones
//! ([`Configuration::spread_nodes`]); a new node receives its share automatically
//! ([`Configuration::fill`]). Slots can move to less loaded groups ([`Configuration::relieve`]),
//! and the number of groups can follow the load ([`Configuration::resize`]).
//!
//! A group that has lost its majority is [abandoned](Configuration::abandon), and a new one
//! [succeeds](succeed) it from the best surviving replica.
//!
//! [`route`] runs a client's batch wherever its keys are; [`run_across`] runs a cross-shard command
//! atomically.
//!
//! Configuration changes are deterministic: the same change to the same configuration gives the
//! same result on every node. A configuration is stored by compare-and-set against its predecessor,
//! so the second of two concurrent changes must retry.

mod balance;
mod codec;
mod configuration;
mod cross_shard;
mod error;
pub mod eviction;
mod flow;
mod invariants;
mod join;
mod known;
mod lead;
mod links;
mod load;
pub mod metadata;
mod migration;
mod owners;
mod places;
mod progress;
mod records;
mod recovery;
mod relief;
mod router;
mod sizing;
mod staging;

pub use configuration::{CONTROLLER, Configuration, Ending, Group, SlotMigration};
pub use cross_shard::STAGED_IDLE_MAX;
pub use cross_shard::{
    Coordinator, HELD_MAX, ask_slot, end_part, is_moving, merge, postpone_keys, release_keys,
    release_part, reserve_keys, run_across,
};
pub use error::ChangeError;
pub use join::join_all;
pub use known::Known;
pub use lead::{Configurer, Leader, configure, lead};
pub use links::LinkTable;
pub use load::Loads;
pub use migration::{DROPPED_MAX, MigrationHost, Outcome, hand_over};
pub use places::NodeZones;
pub use progress::{MigrationCounters, Progress};
pub use recovery::{Heir, LogEnd, Loss, Recovery, ReplicaReport, ReplicaReports, succeed};
pub use relief::Relief;
pub use router::{
    Order, Router, anchor, is_shareable, ordered_groups, route, route_after_sharing, route_shared,
    safe_to_retry, shareable_groups,
};
pub use sizing::{Autoscaler, Sizing};
pub use staging::{KeyLocks, LockHolder, copy_if_large, has_large_copy, run_with_tail};
