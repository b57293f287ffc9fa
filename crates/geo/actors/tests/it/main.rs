//! Black-box tests of the runtime: the CMU 15-440 mailbox and remote messaging tests,
//! supervision, death watch, and reproducible runs.

#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

mod mailbox;
mod relay;
mod remote;
mod stage;
mod supervision;
