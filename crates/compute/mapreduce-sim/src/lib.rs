//! Internal: deterministic simulation of the `MapReduce` core.
//!
//! Two coordinators, a few workers and a store run in [`sim::World`]. Messages are lost, duplicated
//! and reordered, processes crash and pause, map output is lost with its worker, and coordinators
//! take over while the old one still runs. Under any faults, the published result must equal the
//! sequential run's, be published once, come from durable commits, and include only the counters of
//! committed attempts; and every job must end.
//!
//! [`run()`] runs one seed. [`Scenario`] holds the parameters derived from it.

mod checks;
mod coordinator;
mod job;
mod message;
mod narration;
mod node;
mod run;
mod sandbox;
mod scenario;
mod store;
mod swarm;
mod worker;

pub use run::{Summary, record, run, run_with};
pub use scenario::{Crash, Scenario};
pub use swarm::Swarm;
