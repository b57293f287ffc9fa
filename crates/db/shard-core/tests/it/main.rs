//! Configuration changes as groups join and leave.
//!
//! The tests of MIT 6.5840's shard controller are mixed with ours: `TestBasic` is
//! `groups_come_and_go` and the next three, and so on; see each test.

#![expect(clippy::unwrap_used, reason = "a test may stop at the first surprise")]

mod across;
mod codec;
mod controller;
mod enqueues;
mod links;
mod load;
mod metadata;
mod moving;
mod places;
mod progress;
mod recovery;
mod replacement;
mod router;
mod shared;
mod sizing;
mod split;
mod staged;
mod strict;
