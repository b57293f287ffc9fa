//! Internal: a Raft group in the simulated world: cluster harness, safety and liveness checkers.
//!
//! * [`RaftNode`] is a simulated machine around the `Group` that real nodes run.
//! * [`Cluster`] is a world of them with clients and [`checkers`] that run after every step.
//! * [`run_seed`] draws a run from a seed; [`Swarm`] offers such runs as a [`sim::Scenario`].
//! * [`Users`] are users of the real database: `kv-core` on every node.
//! * [`regions`] measures the lease policies across regions.
//! * [`Scenario`] is for scripted tests.
//!
//! `docs/internals/simulation.md` explains the output.

pub mod checkers;
mod clients;
mod cluster;
mod command;
mod coverage;
mod database;
mod explore;
mod machine;
mod node;
pub mod operations;
mod options;
mod read_leases;
pub mod regions;
mod run;
mod sandbox;
mod scenario;
mod snapshots;
mod storage;
mod swarm;
mod users;
mod wire;

pub use clients::{Clients, Served};
pub use cluster::{Cluster, Task, node_id};
pub use command::Command;
pub use coverage::Coverage;
pub use database::Database;
pub use explore::{Exploration, ExploreOptions, explore, explore_read_leases};
pub use machine::Machine;
pub use node::{Appended, Applied, DISK_RESERVE, NodeConfig, Outputs, RaftNode, WriteEnd, is_data};
pub use options::{Options, SYSTEM_KINDS};
pub use run::{RunOptions, Summary, draw_plan, run, run_plan, run_quiescing, run_seed};
pub use sandbox::with_unconfirmed_reads;
pub use scenario::{ELECTION_TIMEOUT, Scenario};
pub use snapshots::Snapshots;
pub use storage::LogStore;
pub use swarm::Swarm;
pub use users::{Outcomes, Users};
pub use wire::Packet;
