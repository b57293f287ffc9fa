//! The laboratory: `kontiki sim`.
//!
//! * [`SYSTEMS`] is the registry of simulated systems. Each is a [`sim::Scenario`] that records a
//!   run as typed events.
//! * `narration` renders such a run as text, and `page` as a self-contained HTML page.
//! * [`gallery`] runs classic failures, each with and without its safeguard.
//! * `history` reads a history of client operations, checks it for linearizability, and draws the
//!   counterexample.
//!
//! `docs/guide/laboratory.md` is the manual.

pub mod cli;
#[doc(hidden)]
pub mod fuzz;
pub mod gallery;
mod history;
mod narration;
mod page;
mod systems;

pub use systems::{SYSTEMS, System};
