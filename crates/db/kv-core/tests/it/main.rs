//! What every command means, step by step and readable; that the codec takes back
//! what it gave and nothing else; that expiry depends on the log alone, and on no
//! clock that somebody can set.

#![expect(clippy::unwrap_used, reason = "a test may stop at the first surprise")]

mod batch;
mod bounds;
mod calls;
mod changes;
mod codec;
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
mod state;
mod table;
mod timekeeper;
mod transactions;
mod wrong_clocks;
