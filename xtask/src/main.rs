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

use std::process::ExitCode;

use clap::{Parser, Subcommand};

mod api;
mod bench;
mod chaos;
mod ci;
mod compat;
mod dist;
mod modules;
mod mutants;
mod reference;
mod runner;
mod schedulers;
mod sh;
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
    /// Check that the public Rust items of the released commits are intact.
    Api,
    /// Run mutation testing on a core crate, and list the surviving mutants.
    Mutants(mutants::MutantsArgs),
    /// Inject faults into a cluster of real processes, and check linearizability.
    Chaos(chaos::ChaosArgs),
    /// Run a system in the deterministic simulator.
    Sim(suite::SimArgs),
    /// Benchmark against Valkey, etcd and other systems; writes docs/benchmarks.
    Bench(bench::BenchArgs),
    /// Run Celery, Sidekiq, `BullMQ` and other Redis applications while the leader is killed.
    Compat(compat::CompatArgs),
    /// Run the database, or the compute jobs, on real input, at full size.
    Demo(suite::DemoArgs),
    /// Build packages of the program into target/dist.
    #[command(visible_alias = "package")]
    Dist(dist::DistArgs),
    /// Build kontiki-db with profile-guided optimization into target/pgo.
    Pgo,
    /// Run jobs on a real Slurm or Kubernetes control plane, in a private network namespace.
    Schedulers(schedulers::SchedulersArgs),
    /// Rewrite expected test output; commit the difference only if you can explain it.
    Bless {
        /// Arguments for the test runner, e.g. `-p raft`.
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        args: Vec<String>,
    },
    /// Regenerate what is generated under docs/, and build the API documentation.
    Docs {
        /// Fail when a generated page is stale instead of rewriting it.
        #[arg(long)]
        check: bool,
    },
}

fn main() -> ExitCode {
    let result = match Args::parse().command {
        Command::Test(args) => runner::run(&args),
        Command::Ci { jobs } => ci::run(&jobs),
        Command::Tidy => tidy::run(),
        Command::Api => api::run(),
        Command::Mutants(args) => mutants::run(&args),
        Command::Chaos(args) => chaos::run(&args),
        Command::Sim(args) => suite::sim(&args),
        Command::Bench(args) => bench::run(&args),
        Command::Compat(args) => compat::run(&args),
        Command::Demo(args) => suite::demo(&args),
        Command::Dist(args) => dist::run(&args),
        Command::Pgo => bench::pgo::run(),
        Command::Schedulers(args) => schedulers::run(&args),
        Command::Bless { args } => suite::bless(&args),
        Command::Docs { check } => suite::docs(check),
    };
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("error: {error:#}");
            ExitCode::FAILURE
        }
    }
}
