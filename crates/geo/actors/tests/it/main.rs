//! The runtime from outside: mailboxes and messages between nodes as the original course tests
//! them, supervision, death watch, and runs that can be repeated.

#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

mod mailbox;
mod relay;
mod remote;
mod stage;
mod supervision;
