//! Messages reach exactly their subscribers, blocked clients are served in order and never left
//! asleep beside an element, and the protocol between nodes survives any bytes.

#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

mod blocking;
mod own_writes;
mod subscriptions;
mod tracking;
mod waiters;
mod wire;
