//! Internal: deterministic simulation of the geo store.
//!
//! Regions run in [`sim::World`] with the server's own hub and query actors, scheduled by the seed.
//! Packets are lost, duplicated and reordered. Regions are partitioned, crash, lose their disks,
//! are restored from copies and are forgotten. Disks fill up, clocks jump, and other stores try to
//! join. Clients move between regions with their sessions, and retry with idempotency keys. Session
//! guarantees must hold throughout and no coin may be spent twice. After the faults, all regions
//! must converge on the last writes, the right sums, and no tombstones. One run in four then draws
//! faults against Redis keys that have an expiry, among them suspensions, outages and slow links.
//!
//! [`run()`] runs one seed. [`Scenario`] holds what is drawn from it.

mod checks;
mod clients;
mod disasters;
mod expiry;
mod guarantees;
mod links;
mod liveness;
mod narration;
mod node;
mod resurrection;
mod reunion;
mod run;
mod sandbox;
mod scenario;
mod swarm;
mod throttle;

pub use guarantees::run_guarantees;
pub use links::{BadLink, Load, run_bad_link};
pub use resurrection::{Tombstones, delete_during_partition};
pub use run::{Summary, run, run_with};
pub use sandbox::open_with_compaction;
pub use scenario::{Plant, Scenario};
pub use swarm::Swarm;
