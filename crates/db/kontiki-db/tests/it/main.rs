//! Real processes: archives, their faults, restores from them, recoveries, exports and imports.

#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

mod archive;
mod archive_faults;
mod archive_uploads;
mod cluster;
mod export;
mod import;
mod manual;
mod recovery;
mod released;
mod slow_disk;
mod status;
mod stop_wait;
#[expect(dead_code, reason = "other crates' tests use the rest")]
#[path = "../../../../compute/mapreduce-data/tests/it/stores.rs"]
mod stores;
mod strict_stores;
