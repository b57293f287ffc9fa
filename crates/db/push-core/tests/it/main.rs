//! Messages reach exactly their subscribers, blocked clients are served in order with no lost
//! wakeups, and the protocol between nodes handles arbitrary bytes.

#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

mod blocking;
mod directory;
mod outage;
mod own_writes;
mod rivals;
mod subscriptions;
mod tracking;
mod waiters;
mod wire;
