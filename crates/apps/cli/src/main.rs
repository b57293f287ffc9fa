//! The `kontiki` binary: the database's commands (`kv-cli`), and those of every other service.

use std::io;
use std::process::ExitCode;
use std::time::Duration;

// Linked for its side effect: it sets the global allocator.
use allocator as _;
use anyhow::Result;
use clap::Subcommand;
use cli_base::log::{self, LogArgs};
use cli_base::process::runtime;

mod hints;
#[cfg(test)]
mod tests;

#[derive(Debug, Subcommand)]
enum Service {
    // The help text is on the argument struct.
    Lsp(lsp_cli::LspArgs),
    /// Run or use the eventually consistent, multi-region store.
    Geo(geo_cli::GeoArgs),
    /// Cluster points with k-means, using mapper and reducer processes.
    Kmeans(kmeans_cli::KmeansArgs),
    /// Mine proofs of work: run a pool server, worker or client, or solve Bitcoin headers.
    Miner(miner_cli::MinerArgs),
    /// Run a marketplace, or use one as a seller or buyer.
    Market(market_cli::MarketArgs),
    /// Run or play a multiplayer text game.
    Mud(mud_cli::MudArgs),
    Mr(mapreduce::cli::MrArgs),
    // The help text is on the argument struct.
    Sim(lab::cli::SimArgs),
    // The help text is on the argument struct.
    Demo(tour::DemoArgs),
}

impl kv_cli::Services for Service {
    fn run(self, log: &LogArgs) -> Result<ExitCode> {
        if !matches!(self, Self::Sim(_)) {
            log::start(log, None)?;
        }
        match self {
            Self::Lsp(args) => lsp_cli::run(args).map_err(hints::of_lsp),
            Self::Geo(args) => geo_cli::run(args),
            Self::Kmeans(args) => kmeans_cli::run(args),
            Self::Miner(args) => miner_cli::run(args).map_err(hints::of_lsp),
            Self::Market(args) => market_cli::run(args),
            Self::Mud(args) => mud_cli::run(args),
            Self::Mr(args) => mr(args, log),
            Self::Sim(args) => Ok(lab::cli::run(args, &mut io::stdout().lock())?.into()),
            Self::Demo(args) => tour::run(&args),
        }
    }

    async fn check(self) -> Result<()> {
        match self {
            Self::Geo(args) => args.check(),
            Self::Miner(args) => args.check(),
            Self::Market(args) => args.check(),
            Self::Mud(args) => args.check().await,
            Self::Mr(args) => args.check().map_err(hints::of_mapreduce),
            Self::Lsp(_) | Self::Kmeans(_) | Self::Sim(_) | Self::Demo(_) => {
                unreachable!("these have no configuration file")
            }
        }
    }
}

fn main() -> ExitCode {
    kv_cli::main::<Service>()
}

fn mr(args: mapreduce::cli::MrArgs, log: &LogArgs) -> Result<ExitCode> {
    cli_base::process::allow_many_files();
    let json = log.log_json.then_some("--log-json");
    let program = mapreduce::cli::Program {
        prefix: json.into_iter().chain(["mr"]).map(str::to_owned).collect(),
        log_level: log.log_level.clone(),
        registry: mapreduce::Registry::new(),
    };
    let runtime = runtime()?;
    let code = runtime.block_on(mapreduce::cli::run(args, program));
    // A thread blocked on the job's code must not keep the process alive.
    runtime.shutdown_timeout(Duration::from_millis(200));
    code.map_err(hints::of_mapreduce)
}
