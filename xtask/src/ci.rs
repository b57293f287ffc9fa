//! The CI jobs. The hosted workflow calls these; `.ci/run` calls `sources`, then `test --lint`.

use std::path::Path;

use anyhow::Result;
use clap::ValueEnum;
use xtask::sh;

use crate::{book, chart, runner, suite, tidy};

const CLIPPY: sh::Cargo<'_> = sh::Cargo {
    args: &["clippy", "--quiet", "--workspace", "--all-targets", "--", "-D", "warnings"],
    env: &[],
};

/// Runs the static checks that compile the workspace: clippy and rustdoc.
pub(crate) fn lint(run: impl Fn(sh::Cargo<'_>) -> Result<()>) -> Result<()> {
    run(CLIPPY)?;
    // Rustdoc needs every crate's metadata. Cargo reuses clippy's if the variables that
    // `cargo clippy` sets are equal, and the features too: the examples enable the dev-dependencies.
    let driver = Path::new(&sh::cargo()).with_file_name("clippy-driver");
    let driver = driver.to_string_lossy();
    let of_clippy = [
        ("RUSTC_WORKSPACE_WRAPPER", &*driver),
        ("CLIPPY_ARGS", "-D__CLIPPY_HACKERY__warnings__CLIPPY_HACKERY__"),
    ];
    run(sh::Cargo {
        args: &[suite::API_DOCS.args, &["--lib", "--bins", "--examples"]].concat(),
        env: &[suite::API_DOCS.env, &of_clippy].concat(),
    })
}

/// One job.
#[derive(Clone, Copy, Debug, Eq, PartialEq, ValueEnum)]
pub(crate) enum Job {
    /// The checks that compile nothing: format, tidy, the book and the chart.
    Sources,
    /// `sources`, then clippy and the API documentation, with warnings denied.
    Smoke,
    /// Every test, as `cargo xtask test`.
    Test,
    /// A few hundred simulated runs whose seeds come from the commit.
    Sim,
    /// Format, clippy and the tests of the benchmark programs in `bench/`. It measures nothing.
    Bench,
    /// Licences, advisories and sources of dependencies, where cargo-deny is installed.
    Deny,
}

/// Runs the named jobs in order, or the default ones.
pub(crate) fn run(jobs: &[Job]) -> Result<()> {
    let default = [Job::Smoke, Job::Test, Job::Deny];
    for job in if jobs.is_empty() { &default } else { jobs } {
        match job {
            Job::Sources => sources()?,
            Job::Smoke => smoke()?,
            Job::Test => runner::run(&runner::TestArgs::default())?,
            Job::Sim => sim()?,
            Job::Bench => bench()?,
            Job::Deny => deny()?,
        }
    }
    Ok(())
}

fn smoke() -> Result<()> {
    sources()?;
    lint(|cargo| sh::run_cargo(cargo.args, cargo.env))
}

fn sources() -> Result<()> {
    sh::run_cargo(&["fmt", "--all", "--", "--check"], &[])?;
    tidy::run()?;
    match sh::have(&sh::tool("mdbook"), &["--version"]) {
        true => book::run()?,
        false => eprintln!("book: NOT CHECKED, because mdbook is not installed"),
    }
    match sh::have(&sh::tool("helm"), &["version"]) {
        true => chart::run(true)?,
        false => eprintln!("chart: NOT CHECKED, because helm is not installed"),
    }
    Ok(())
}

/// Runs the Raft simulator with seeds derived from the commit, so that a run is reproducible.
fn sim() -> Result<()> {
    let first = sh::commit_seed().unwrap_or(1);
    let (first, seeds) = (first.to_string(), "300");
    let words = ["run", "--quiet", "--profile", "sim", "--package", "raft-sim", "--"];
    sh::run_cargo(&[&words[..], &["--first", &first, "--seeds", seeds]].concat(), &[])
}

fn bench() -> Result<()> {
    for line in [
        "fmt --manifest-path bench/Cargo.toml --all -- --check",
        "clippy --manifest-path bench/Cargo.toml --quiet --locked --all-targets -- -D warnings",
        "test --manifest-path bench/Cargo.toml --quiet --locked",
    ] {
        sh::run_cargo(&line.split(' ').collect::<Vec<_>>(), &[])?;
    }
    Ok(())
}

fn deny() -> Result<()> {
    if !sh::have(&sh::cargo(), &["deny", "--version"]) {
        eprintln!("skip: cargo-deny is not installed: licences and advisories are not checked");
        return Ok(());
    }
    sh::run_cargo(&["deny", "check"], &[])
}
