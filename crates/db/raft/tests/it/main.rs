//! The consensus core: scripted scenarios, a named test for every pitfall in `TRAPS.md`, the wire
//! format, quorums against their definition, and hundreds of random runs.
#![expect(clippy::unwrap_used, reason = "a test that can't go on stops")]

mod cluster;
mod codec;
mod copies;
mod disk;
mod keepalives;
mod leases;
mod limits;
mod nonsense;
mod notices;
#[cfg(feature = "planted")]
mod planted;
mod pulls;
mod quiescence;
mod quorum_brute;
mod random;
mod read_leases;
mod returning;
mod snapshots;
mod story;
mod traps;
