//! Point-in-time recovery with real processes: archives, their faults, and restores from them.

#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

mod archive;
mod archive_faults;
mod cluster;
#[expect(dead_code, reason = "other crates' tests use the rest")]
#[path = "../../../../compute/mapreduce-data/tests/it/stores.rs"]
mod stores;
