//! Internal: LSP endpoints on a simulated network.
//!
//! [`net`] is the network that the tests of `lsp-core` script. [`Soak`] is one randomized run on
//! it, and [`Swarm`] offers such runs as a [`sim::Scenario`].
#![expect(
    clippy::missing_panics_doc,
    clippy::unwrap_used,
    reason = "the harness checks by assertion, so every panic is a finding"
)]

mod narration;
pub mod net;
mod sandbox;
mod soak;
mod swarm;
mod windows;
pub mod wires;

pub use soak::Soak;
pub use swarm::Swarm;
