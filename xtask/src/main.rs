//! The project's development tools: `cargo xtask <command>`.
//!
//! Developers and CI run the same commands, `cargo xtask ci` and `test`. The tool needs only
//! a Rust toolchain. Other programs (cargo-deny, redis-server, etcd, perf) are optional, and steps
//! that are skipped without them are reported.
#![expect(
    clippy::print_stdout,
    clippy::print_stderr,
    reason = "a command line tool owns the terminal"
)]

use std::os::unix::process::CommandExt as _;
use std::process::ExitCode;

use anyhow::Result;
use clap::{Parser, Subcommand};
use xtask::{compat, sh};

mod book;
mod chart;
mod ci;
mod dist;
mod modules;
mod mutants;
mod reference;
mod runner;
mod schedulers;
mod suite;
mod tidy;

/// The project's own tools.
#[derive(Debug, Parser)]
#[command(name = "cargo xtask", bin_name = "cargo xtask")]
struct Args {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Run every test in its own process, then the doctests.
    Test(runner::TestArgs),
    /// Run CI jobs: the named ones, or smoke, test and deny when none is named.
    Ci {
        /// Which jobs.
        #[arg(value_enum)]
        jobs: Vec<ci::Job>,
    },
    /// Check what no compiler checks: manifests, layers, sizes, words, links.
    Tidy,
    /// Run mutation testing on a core crate, and list the surviving mutants.
    Mutants(mutants::MutantsArgs),
    /// Inject faults into a cluster of real processes, and check linearizability.
    Chaos(Forwarded),
    /// Run a system in the deterministic simulator.
    Sim(suite::SimArgs),
    /// Benchmark against Valkey, etcd and other systems; writes docs/benchmarks.
    Bench(Forwarded),
    /// Run Celery, Sidekiq, `BullMQ` and other Redis applications while the leader is killed.
    Compat(compat::CompatArgs),
    /// Build packages of the program into target/dist.
    #[command(visible_alias = "package")]
    Dist(dist::DistArgs),
    /// Build a program with profile-guided optimization into target/pgo.
    Pgo(Forwarded),
    /// Run jobs on a real Slurm or Kubernetes control plane, in a private network namespace.
    Schedulers(schedulers::SchedulersArgs),
    /// Rewrite expected test output; commit the difference only if you can explain it.
    Bless {
        /// Arguments for the test runner, e.g. `-p raft`.
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        args: Vec<String>,
    },
    /// Render the manual with mdBook into target/book, and check its links.
    Book,
    /// Lint the Helm chart, and render packaging/kubernetes from it.
    Chart,
    /// Regenerate what is generated under docs/, and build the API documentation.
    Docs {
        /// Fail when a generated page is stale instead of rewriting it.
        #[arg(long)]
        check: bool,
    },
}

/// Arguments that `xtask-bench` parses, `--help` included.
#[derive(clap::Args, Debug)]
#[command(disable_help_flag = true)]
struct Forwarded {
    #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
    words: Vec<String>,
}

fn main() -> ExitCode {
    sh::exit_code(match Args::parse().command {
        Command::Test(args) => runner::run(&args),
        Command::Ci { jobs } => ci::run(&jobs),
        Command::Tidy => tidy::run(),
        Command::Mutants(args) => mutants::run(&args),
        Command::Chaos(args) => forward("chaos", &args.words),
        Command::Sim(args) => suite::sim(&args),
        Command::Bench(args) => forward("bench", &args.words),
        Command::Compat(args) => compat::run(&args),
        Command::Dist(args) => dist::run(&args),
        Command::Pgo(args) => forward("pgo", &args.words),
        Command::Schedulers(args) => schedulers::run(&args),
        Command::Bless { args } => suite::bless(&args),
        Command::Chart => chart::run(false),
        Command::Book => book::run(),
        Command::Docs { check } => suite::docs(check),
    })
}

/// Runs a command of the package `xtask-bench`.
fn forward(command: &str, words: &[String]) -> Result<()> {
    let mut cargo = sh::command(sh::cargo());
    cargo.args(["run", "--quiet", "--package=xtask-bench", "--", command]).args(words);
    Err(cargo.current_dir(sh::root()).exec().into())
}
