//! `cargo xtask bench`: compares Kontiki with its alternatives on the local machine.
//!
//! Every system runs in its own fresh directory on loopback, one at a time. Rounds are interleaved
//! (A B C, A B C, ..) so that noise affects all systems alike, and the table shows medians.
//! Throughput on a shared machine is unreliable, so the table also has CPU time and fsyncs per
//! operation, which hardly depend on other load.
//!
//! This is a package of its own so that `cargo xtask test` need not compile it first.
#![expect(
    clippy::print_stdout,
    clippy::print_stderr,
    reason = "a command line tool owns the terminal"
)]

use std::fs;
use std::path::PathBuf;
use std::process::{Command, ExitCode};

use anyhow::{Context as _, Result, bail};
use clap::{Args, Parser, ValueEnum};
use xtask::sh::{self, build_kontiki};

mod actors;
mod all;
mod applications;
mod chaos;
mod cores;
mod encryption;
mod excerpt;
mod geo;
mod geo_store;
mod kmeans;
mod kv;
mod lsp;
mod mapreduce;
mod market;
mod measure;
mod miner;
mod mud;
mod pgo;
mod plot;
mod process;
mod program;
mod report;
mod rows;
mod shard;
mod summary;
mod sweep;
mod systems;
mod valkey_cluster;
mod wide;

/// The commands that `cargo xtask` passes on.
#[derive(Debug, Parser)]
#[command(name = "cargo xtask", bin_name = "cargo xtask")]
enum Task {
    /// Benchmark against Valkey, etcd and other systems; writes bench/results and docs/benchmarks.
    Bench(Box<BenchArgs>),
    /// Inject faults into a cluster of real processes, and check linearizability.
    Chaos(chaos::ChaosArgs),
    /// Build a program with profile-guided optimization into target/pgo.
    Pgo(pgo::PgoArgs),
}

/// Which benchmark.
#[derive(Clone, Copy, Debug, Eq, PartialEq, ValueEnum)]
enum Bench {
    /// Every ratio of the summary in bench/results; fails if one has dropped by over 15 %.
    All,
    /// The database beside Valkey and etcd.
    Kv,
    /// A web application and two job queues beside Valkey; installs them as `compat` does.
    Applications,
    /// The CPU time and memory of every family of the database's commands, beside Valkey.
    Wide,
    /// MapReduce beside DuckDB, Polars, Spark and GNU sort.
    Mapreduce,
    /// The consensus core beside raft-rs and openraft.
    Raft,
    /// LSP beside QUIC and TCP on a link with known faults; needs root.
    Lsp,
    /// Lease policies between distant regions; real nodes need root.
    Geo,
    /// k-means beside scikit-learn, faiss and Spark.
    Kmeans,
    /// The miner's kernels, and a pool with distant workers.
    Miner,
    /// The actors' runtime beside kameo, ractor and a bare channel.
    Actors,
    /// The geo store: inside its process, beside Redis and Valkey, and in three regions.
    GeoStore,
    /// The text game with 5,000 players, and Evennia with its own bots.
    Mud,
    /// The effect of slot migration on clients, and the overhead of Raft groups.
    Shard,
    /// The market: purchases beside Postgres, searches, streams, shoppers.
    Market,
}

/// Arguments of `cargo xtask bench`.
#[derive(Args, Clone, Debug)]
#[expect(clippy::struct_excessive_bools, reason = "each is a flag of its own")]
pub(crate) struct BenchArgs {
    /// Which benchmark.
    #[arg(value_enum)]
    bench: Bench,
    /// The number of rounds; the table has medians. `geo` measures once.
    #[arg(long, default_value_t = 5)]
    rounds: usize,
    /// A smoke test with a reduced load, not fit for comparisons. For `all`: two rounds at
    /// full size; a ratio that drops is measured again in `--rounds` rounds.
    #[arg(long)]
    quick: bool,
    /// For `all`: only these benchmarks.
    #[arg(long, value_enum, value_delimiter = ',')]
    benches: Vec<Bench>,
    /// For `all`: write the measured ratios into the summary instead of failing on a drop.
    #[arg(long, conflicts_with = "dry")]
    update: bool,
    /// For `kv`: also measure this other `kontiki` binary in every round, and compare the two.
    #[arg(long, value_name = "BINARY")]
    baseline: Option<PathBuf>,
    /// For `kv --rows scale`: the number of keys.
    #[arg(long, default_value_t = 10_000_000, value_parser = clap::value_parser!(u64).range(10_000..=100_000_000))]
    keys: u64,
    /// For `kv --rows large`: the size of the data. All rows need about as much disk space.
    #[arg(long, default_value_t = 30_000, value_parser = clap::value_parser!(u64).range(1..=10_000_000))]
    data_mb: u64,
    /// For `kv --rows large`: the memory budget.
    #[arg(long, default_value_t = 1_024)]
    memory_mib: u64,
    /// For `kv`, `shard`, `geo`, `geo-store` and `kmeans`: only these rows. Only complete sections
    /// are written.
    #[arg(long, value_enum, value_delimiter = ',')]
    rows: Vec<rows::Rows>,
    /// For `kv` and `wide`: only these systems.
    #[arg(long, value_enum, value_delimiter = ',')]
    only: Vec<systems::System>,
    /// Only these parts of `mapreduce`.
    #[arg(long, value_enum, value_delimiter = ',')]
    parts: Vec<mapreduce::Part>,
    /// For `mapreduce --parts minhash,embedding`: the number of documents (40,000 and 2,400).
    #[arg(long, value_parser = clap::value_parser!(u64).range(10..))]
    documents: Option<u64>,
    /// For `mapreduce --parts corpus`: the size of the input, in files of 2 MB.
    #[arg(long, default_value_t = 20_000, value_parser = clap::value_parser!(u64).range(2..))]
    corpus_mb: u64,
    /// For `mapreduce --parts sweep`: the rows of the largest table.
    #[arg(long, default_value_t = 1_000_000, value_parser = clap::value_parser!(u64).range(1..))]
    table_rows: u64,
    /// For `kmeans`, `applications` and the sweeps: only the measurements whose name contains one of
    /// these. Needs `--dry`.
    #[arg(long, value_delimiter = ',', requires = "dry")]
    shapes: Vec<String>,
    /// Set by `all`: the measurements that it needs.
    #[arg(skip)]
    headlines: Vec<summary::Headline>,
    /// For `lsp`: only these parts.
    #[arg(long, value_enum, value_delimiter = ',')]
    part: Vec<lsp::Part>,
    /// For `lsp` and `geo`: keep earlier results for the measurements that this run skips.
    #[arg(long)]
    resume: bool,
    /// For `geo --rows leases`: only these lease policies.
    #[arg(long, value_enum, value_delimiter = ',')]
    policy: Vec<geo::Policy>,
    /// For `geo-store`: only memory, restart and throughput beside Valkey.
    #[arg(long, conflicts_with = "rows")]
    beside_valkey: bool,
    /// For `mud`: the number of players.
    #[arg(long, default_value_t = 5_000)]
    players: u64,
    /// The duration of each load of `kv` (3; `large` 30), `applications` (3), `geo-store` (2),
    /// `mud` (20), `shard` (40) and the sweeps (0.5).
    #[arg(long, value_parser = clap::value_parser!(u64).range(1..=3_600))]
    seconds: Option<u64>,
    /// For `mud`: without Evennia. For `mapreduce`: without Spark and mrjob, which are slow.
    #[arg(long)]
    alone: bool,
    /// Write nothing under docs/ or bench/results/.
    #[arg(long)]
    dry: bool,
}

fn main() -> ExitCode {
    sh::exit_code(match Task::parse() {
        Task::Bench(args) => run(&args),
        Task::Chaos(args) => chaos::run(&args),
        Task::Pgo(args) => pgo::run(&args),
    })
}

/// Runs a benchmark and writes its table.
fn run(args: &BenchArgs) -> Result<()> {
    if args.rounds == 0 {
        bail!("--rounds must be at least 1");
    }
    args.check_rows()?;
    if let Ok(stolen) = process::Stolen::now() {
        report::STEAL_AT_START.get_or_init(|| stolen);
    }
    let tables = match args.bench {
        Bench::All => return all::run(args),
        Bench::Kv => kv::run(args)?,
        Bench::Applications => vec![applications::run(args)?],
        Bench::Wide => wide::run(args)?,
        Bench::Mapreduce => mapreduce::run(args)?,
        Bench::Raft => vec![cores::run(args)?],
        Bench::Lsp => vec![lsp::run(args)?],
        Bench::Geo => geo::run(args)?,
        Bench::Kmeans => kmeans::run(args)?,
        Bench::Miner => vec![miner::run(args)?],
        Bench::Actors => vec![actors::run(args)?],
        Bench::GeoStore => geo_store::run(args)?,
        Bench::Mud => vec![mud::run(args)?],
        Bench::Shard => shard::run(args)?,
        Bench::Market => vec![market::run(args)?],
    };
    for table in tables {
        print!("{}", table.markdown());
        table.save(args.dry)?;
    }
    Ok(())
}

/// The directory for the benchmarks' data and results.
fn directory() -> Result<PathBuf> {
    let directory = sh::root().join("target/bench");
    fs::create_dir_all(&directory).with_context(|| directory.display().to_string())?;
    Ok(directory)
}

/// Builds a program of the `bench/` workspace and returns its path, unless the directory
/// `KONTIKI_BENCH_PROGRAMS` has it.
fn build_peer(package: &str) -> Result<PathBuf> {
    if let Some(program) = prebuilt(package) {
        return Ok(program);
    }
    let manifest = sh::root().join("bench/Cargo.toml").display().to_string();
    let target = sh::root().join("bench/target").display().to_string();
    let words = ["build", "--quiet", "--release", "--package", package];
    let place = ["--manifest-path", &manifest, "--target-dir", &target];
    sh::run_cargo(&[&words[..], &place].concat(), &[])?;
    Ok(sh::root().join("bench/target/release").join(package))
}

/// The program of this name in `KONTIKI_BENCH_PROGRAMS`, if there is one.
fn prebuilt(name: &str) -> Option<PathBuf> {
    let directory = PathBuf::from(std::env::var_os("KONTIKI_BENCH_PROGRAMS")?);
    Some(directory.join(name)).filter(|program| program.exists())
}

/// A program's version output, on one line.
fn version_of(program: &str, args: &[&str]) -> String {
    let output = Command::new(program).args(args).output();
    let text = output.map(|output| String::from_utf8_lossy(&output.stdout).into_owned());
    text.ok().and_then(|text| text.lines().next().map(str::to_owned)).unwrap_or_default()
}
