//! The commands that run cargo on the project: blessing, simulation and documentation.

use anyhow::{Context as _, Result};
use clap::{Args, ValueEnum};
use xtask::sh;

use crate::reference;

/// Rewrites the tests' expected output.
pub(crate) fn bless(args: &[String]) -> Result<()> {
    let scope: &[&str] = if args.is_empty() { &["--workspace"] } else { &[] };
    let rest: Vec<&str> = args.iter().map(String::as_str).collect();
    let env = [("UPDATE_EXPECT", "1"), ("REWRITE", "1")];
    sh::run_cargo(&[&["test"], scope, &rest].concat(), &env)
}

/// Which system to simulate.
#[derive(Clone, Copy, Debug, ValueEnum)]
enum System {
    /// The consensus core under crashes, partitions, bad disks and bad clocks.
    Raft,
    /// The same, with group-wide lease policies such as `log` and `wait-out`.
    Leases,
    /// The same, with read leases at followers.
    Everywhere,
    /// The same, with zone-aware commits and leader placement.
    Zones,
    /// The same, with a group that is mostly idle and quiesces.
    Quiesce,
    /// The database's guarantees: idempotent writes, transactions, locks, watches.
    Database,
    /// The `MapReduce` core under crashes, losses and two coordinators.
    Mapreduce,
    /// The geo store's actors under partitions, crashes, full disks and wrong clocks.
    Geo,
    /// Slot migration and cross-shard transactions under leader changes.
    Shards,
    /// LSP endpoints under loss, reordering, duplication and corruption.
    Lsp,
}

/// Arguments of `cargo xtask sim`.
#[derive(Args, Debug)]
pub(crate) struct SimArgs {
    /// The system to simulate.
    #[arg(value_enum)]
    system: System,
    /// Run this one seed (decimal or 0x hexadecimal), as a failure prints it.
    #[arg(long, conflicts_with = "seeds")]
    seed: Option<String>,
    /// Run this many seeds, counted up from the first.
    #[arg(long)]
    seeds: Option<u64>,
    /// The first of several seeds.
    #[arg(long, requires = "seeds")]
    first: Option<String>,
    /// End each run after this many steps.
    #[arg(long)]
    steps: Option<u64>,
}

/// Runs the simulator, optimised and with its assertions on.
pub(crate) fn sim(args: &SimArgs) -> Result<()> {
    let package = match args.system {
        System::Raft
        | System::Leases
        | System::Everywhere
        | System::Zones
        | System::Quiesce
        | System::Database => "raft-sim",
        System::Mapreduce => "mapreduce-sim",
        System::Geo => "geo-sim",
        System::Shards => "shard-sim",
        System::Lsp => "lsp-sim",
    };
    let mut words: Vec<String> = ["run", "--quiet", "--profile", "sim", "--package", package, "--"]
        .map(str::to_owned)
        .into();
    let mut push = |flag: &str, value: Option<String>| {
        if let Some(value) = value {
            words.extend([flag.to_owned(), value]);
        }
    };
    push("--seed", args.seed.clone());
    push("--seeds", args.seeds.map(|n| n.to_string()));
    push("--first", args.first.clone());
    push("--steps", args.steps.map(|n| n.to_string()));
    let flag = match args.system {
        System::Leases => Some("--leases"),
        System::Everywhere => Some("--everywhere"),
        System::Zones => Some("--zones"),
        System::Quiesce => Some("--quiesce"),
        System::Database => Some("--database"),
        System::Raft | System::Mapreduce | System::Geo | System::Shards | System::Lsp => None,
    };
    words.extend(flag.map(str::to_owned));
    sh::run_cargo(&words, &[]).context("the simulation found a fault, or could not run")
}

/// Builds the API documentation with every warning an error.
pub(crate) const API_DOCS: sh::Cargo<'_> = sh::Cargo {
    args: &["doc", "--quiet", "--workspace", "--no-deps", "--document-private-items"],
    env: &[("RUSTDOCFLAGS", "-D warnings")],
};

/// Regenerates `docs/reference/`, and builds the API documentation.
pub(crate) fn docs(check: bool) -> Result<()> {
    reference::run(check)?;
    API_DOCS.run()
}
