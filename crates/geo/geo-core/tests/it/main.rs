//! The CRDT laws, exhaustively on small states, and regions that exchange packets directly.

#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

mod actors;
mod buffers;
mod bursts;
mod clocks;
mod copies;
mod drawn;
mod idempotency;
mod laws;
mod membership;
mod messages;
mod outages;
mod regions;
mod repairs;
mod replicas;
mod sizes;
mod stalled_clocks;
mod status;
mod steps_back;
mod transactions;
mod upgrades;
mod write_clock;
