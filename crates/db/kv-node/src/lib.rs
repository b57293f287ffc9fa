//! Internal: the database node: the Raft, log and snapshot threads, the peer transport, and
//! sharding.
//!
//! Start one with [`node::Node`], and use it through [`api`]. The frontends are separate crates.

mod accounts;
mod activity;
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
mod evictor;
mod features;
mod fuzz;
mod health;
mod ids;
mod levels;
mod log_entry;
pub mod log_lines;
pub mod log_text;
mod membership;
pub mod node;
mod process;
mod push;
mod replica;
mod reports;
mod shards;
mod streamed;
mod supervision;
pub mod survivor;
mod trace;
mod transport;
mod verify;
mod visitors;

pub use fuzz::{fuzz_frames, fuzz_frames_samples};
