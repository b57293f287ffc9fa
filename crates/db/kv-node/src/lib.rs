//! Internal: the database node: the Raft, log and snapshot threads, the peer transport, and
//! sharding.
//!
//! Start one with [`node::Node`], and use it through [`api`]. The frontends are separate crates.

pub mod accounts;
pub mod activity;
pub mod api;
mod archive;
mod bootstrap;
mod clock;
mod condition;
pub mod config;
mod diagnosis;
mod disk;
mod error;
mod eviction;
mod features;
mod health;
mod ids;
mod log_entry;
pub mod log_lines;
pub mod log_text;
pub mod node;
pub mod process;
pub mod push;
pub mod shards;
mod snapshot;
mod streamed;
mod supervision;
pub mod survivor;
mod trace;
mod transport;
mod verify;
pub mod visitors;

pub use exposition;
pub use transport::{fuzz_frames, fuzz_frames_samples};
