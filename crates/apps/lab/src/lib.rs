//! Internal: the laboratory: `kontiki sim`.
//!
//! * [`SYSTEMS`] is the registry of simulated systems. Each is a [`sim::Scenario`] that records a
//!   run as typed events.
//! * `narration` renders such a run as text, and `page` as a self-contained HTML page.
//! * A `script` is a seed and a user's actions. The `player` runs it, the `server` lets a page edit
//!   it, and `exercises` give it a goal.
//! * [`gallery`] runs classic failures, each with and without its safeguard.
//! * `history` reads a history of client operations, checks it for linearizability, and draws the
//!   counterexample.
//!
//! `docs/guide/laboratory.md` is the manual.

pub mod cli;
mod exercises;
pub mod fuzz;
pub mod gallery;
mod history;
mod narration;
mod page;
mod player;
mod script;
mod server;
mod systems;

pub use systems::{SYSTEMS, System};
