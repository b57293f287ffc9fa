//! The marketplace's processes: servers on a [`kv::store::Store`], and the original's sellers and buyers.
//!
//! ```text
//! HTTP -> web ------+
//!                   v
//! gRPC -> Classic --> Counter --> one transaction for many requests --> store
//!            |                                                            |
//!            +----> Catalogue (items in memory) <--- what changed --------+
//!                   Courier, streams <--- notices ------------------------+
//! ```
//!
//! All rules are in `market_core`. A [`Server`] keeps nothing that matters: it can be killed at any moment,
//! and several can serve the same cluster.
//!
//! # Trade-offs
//!
//! The original's clients are called back at an address that they name. So a market that only this machine
//! can reach calls only this machine, and one that others can reach calls whatever address it is told.

mod audit;
mod bells;
mod catalogue;
mod classic;
pub mod client;
mod console;
mod counter;
mod courier;
pub mod demo;
mod doors;
mod format;
pub mod import;
mod office;
mod records;
mod server;
mod settings;
mod shop;
pub mod show;
mod web;

pub use console::Console;
pub use server::{Config, ServeError, Server, Web};
pub use web::{Provider, demo_provider};
