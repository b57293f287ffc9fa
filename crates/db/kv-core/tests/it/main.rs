//! The semantics of every command; the codec round-trips and rejects everything else; expiry
//! depends on the log alone, not on any wall clock.

#![expect(clippy::unwrap_used, reason = "a test may stop at the first surprise")]

mod algebra;
mod allowance;
mod batch;
mod bounds;
mod calls;
mod changes;
mod cleanup;
mod codec;
mod expiry;
mod large_replies;
mod lazy_index;
mod lock_world;
mod locks;
mod once;
mod opcodes;
mod overlay;
mod pages;
mod patches;
mod restore;
mod runs;
mod semantics;
mod several;
mod shards;
mod slot_locks;
mod staging;
mod state;
mod table;
mod timekeeper;
mod transactions;
mod watch;
mod wrong_clocks;
