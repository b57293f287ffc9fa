//! Regions as clients see them: the CMU 15-440 tests with their thresholds, and durability,
//! security and backups.

#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

#[path = "../../../actors/tests/it/relay.rs"]
mod relay;

mod accounts;
mod backups;
mod clients;
mod clocks;
mod counters;
mod durable;
mod hub_thread;
mod local_sync;
mod one_actor;
mod redis;
mod redis_clients;
mod redis_differential;
mod redis_pipelines;
mod redis_scripts;
mod regions;
mod released;
mod remote_sync;
mod requests;
mod startup;
mod trouble;
mod users;
