//! Concurrent Redis commands in several regions converge to what `docs/geo/geo-redis.md` states.

#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

mod generated;
mod generations;
mod hashes;
mod old_data;
mod region;
mod scripts;
mod stories;
mod transactions;
