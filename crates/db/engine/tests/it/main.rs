//! Guarantees of the storage engines.
//!
//! The disk engine behaves like the memory engine across evictions, checkpoints, reopens and
//! snapshot installs; a crash loses nothing that the log can't replay; corrupt data is refused.

#![expect(clippy::unwrap_used, reason = "a test may stop at the first surprise")]

mod answers;
mod cache;
mod cold;
mod compaction;
mod crash;
mod damage;
mod effects;
mod expiry;
mod full;
mod halt;
mod listing;
mod long_reads;
mod model;
mod moving;
mod pins;
mod readers;
mod redis;
mod remap;
mod runs;
mod scan;
mod snapshots;
mod swap;
mod sweep;
mod warm_up;
mod workload;
