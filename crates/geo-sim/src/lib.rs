//! The geo store's own actors in the simulated world.
//!
//! Regions run in [`sim::World`], each with the hub and the query actors that a server runs, in an order drawn from the
//! seed. Packets get lost, repeated and reordered, regions are cut off, crash and lose what wasn't synced, disks are full,
//! clocks are wrong. Clients go from region to region with their sessions. Whatever happens, no client may see
//! something older than what it has seen, no coin may be spent twice, and when the faults are over all regions must
//! agree: on what the last writers wrote, on sums of counters, and that what was deleted is gone.
//!
//! [`run()`] runs one seed. What is drawn from it is in [`Scenario`].

mod aftermath;
mod checks;
mod clients;
mod disasters;
mod node;
mod run;
mod scenario;

pub use run::{Summary, run, run_with};
pub use scenario::{Plant, Scenario};
