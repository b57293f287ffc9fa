//! `cargo xtask sim lsp`: see [`sim::scenario::main`].

use std::process::ExitCode;

/// The default number of seeds.
const SEEDS: u64 = 1_000;

fn main() -> Result<ExitCode, String> {
    let words: Vec<_> = std::env::args().skip(1).collect();
    sim::scenario::main(&lsp_sim::Swarm, &words, SEEDS)
}
