//! What becomes of a configuration when groups come and go. The tests of MIT 6.5840's shard controller stand beside
//! ours: `TestBasic` is `groups_come_and_go` and the next three, and so on; see each.

#![expect(clippy::unwrap_used, reason = "a test may stop at the first surprise")]

mod across;
mod codec;
mod controller;
mod load;
mod moving;
mod places;
mod progress;
mod replacement;
mod router;
mod shared;
mod sizing;
mod split;
