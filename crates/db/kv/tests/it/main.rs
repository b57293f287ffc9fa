//! Nodes with real files and connections, in one process: durability across restarts, replication
//! across failures, and the frontends' replies.

#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

mod clerks;
mod clocks;
mod cluster;
mod collections;
mod data_types;
mod databases;
mod differential;
mod faults;
mod frontends;
mod gathering;
mod grpc;
mod http;
mod info;
mod leases;
mod line;
mod listings;
mod locks;
mod lossy;
mod members;
mod once;
mod operations;
mod order;
mod people;
mod pipeline;
mod push;
mod read_leases;
mod redirects;
mod repairs;
mod resp_atomic;
mod resp_clients;
mod resp_raw;
mod resp_reads;
mod resp_transcript;
mod security;
mod shard_backups;
mod shard_controller;
mod shard_parts;
mod shard_progress;
mod shard_scenarios;
mod shard_sizing;
mod shard_watches;
mod shards;
mod single;
mod staleness;
mod store;
mod switch;
mod three;
mod topology;
mod topology_faults;
mod upgrades;
mod users;
mod watch;
mod zones;
