//! The `kontiki` binary: flags, configuration, terminal.
//!
//! Every subcommand is a module. What was typed (`*Args`, one definition for each flag, from
//! which `--help`, completions and the environment variables come too) is turned into what
//! it means before anything happens, so that a wrong flag costs nothing.
//!
//! Exit codes follow grep: 0 is yes, 1 is no (an absent key, a failed comparison), 2 is an error. A
//! closed output pipe is success.
#![expect(
    clippy::print_stdout,
    clippy::print_stderr,
    reason = "the command line owns the terminal"
)]

use std::io;
use std::process::ExitCode;

// Linked for what it does.
use allocator as _;
use anyhow::{Context as _, Result};
use clap::{FromArgMatches as _, Parser, Subcommand};

mod address;
mod backup;
mod cert;
mod client;
mod cluster;
mod config;
mod counted;
mod data;
mod date;
mod error;
mod fence;
mod geo;
mod http;
mod import;
mod kmeans;
mod lock;
mod log;
mod lsp;
mod market;
mod member;
mod miner;
mod mud;
mod recover;
mod secret;
mod serve;
mod settings;
mod shard;
mod span;
mod status;
mod txn;
mod umask;
mod up;
mod user;
mod wal;
mod watch;

/// A durable, linearizable key/value database that Redis clients talk to.
///
/// Start a cluster on this machine with `kontiki up`, then use any Redis client, gRPC, or
/// the commands below. Exit codes: 0 yes, 1 no (an absent key, say), 2 trouble.
#[derive(Debug, Parser)]
#[command(name = "kontiki", version = env!("KONTIKI_VERSION"), propagate_version = true)]
struct Args {
    #[command(subcommand)]
    command: Command,
    #[command(flatten)]
    log: log::LogArgs,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Run a cluster of processes on this machine.
    Up(up::UpArgs),
    /// Run one node: alone, or as a member of a cluster.
    Serve(Box<serve::ServeArgs>),
    /// Read a key.
    Get(data::GetArgs),
    /// Store a value.
    Put(data::PutArgs),
    /// Add to the end of a value.
    Append(data::AppendArgs),
    /// Delete keys.
    Del(data::DelArgs),
    /// List keys and values by prefix.
    List(data::ListArgs),
    /// Store a value only if the key still holds what you expect.
    Cas(data::CasArgs),
    // The pages of these are where their arguments are: longer, with examples.
    Txn(txn::TxnArgs),
    Watch(watch::WatchArgs),
    Lock(lock::LockArgs),
    /// Show every node: role, term, indexes, lag, disk.
    Status(status::StatusArgs),
    Top(status::top::TopArgs),
    /// Check the settings of a long-running command.
    Config(settings::check::ConfigArgs),
    // Its page is where its arguments are.
    Backup(backup::BackupArgs),
    Restore(backup::restore::RestoreArgs),
    Recover(recover::RecoverArgs),
    Import(import::ImportArgs),
    /// Change who belongs to the cluster, or who leads it.
    Member(member::MemberArgs),
    // Its page is where its arguments are.
    Shard(shard::ShardArgs),
    /// Say who may use the cluster, and what they may do.
    User(user::UserArgs),
    /// Make certificates for nodes and clients.
    Cert(cert::CertArgs),
    /// Look at or change what the cluster as a whole has agreed on.
    Cluster(cluster::ClusterArgs),
    // This one's, too.
    Lsp(lsp::LspArgs),
    /// Run a store for several regions: each answers at once, and they agree afterwards.
    Geo(geo::GeoArgs),
    /// Find the clusters of points: k-means, with mappers and reducers as processes.
    Kmeans(kmeans::KmeansArgs),
    /// Find proofs of work: a pool's server, its workers and clients, and Bitcoin headers.
    Miner(miner::MinerArgs),
    /// Run a marketplace, and sell and buy there.
    Market(market::MarketArgs),
    /// Play a text game, or run one for many.
    Mud(mud::MudArgs),
    /// Run MapReduce jobs.
    Mr(mapreduce::cli::MrArgs),
    // Its page is where its arguments are.
    Sim(lab::cli::SimArgs),
    /// Look into a node's log on disk.
    Wal(wal::WalArgs),
    /// Print a completion script for a shell.
    Completions {
        /// Which shell.
        shell: clap_complete::Shell,
    },
}

fn main() -> ExitCode {
    match parse().and_then(run) {
        Ok(code) => code,
        Err(error) if error::is_broken_pipe(&error) => ExitCode::SUCCESS,
        Err(error) => {
            error::print(&error);
            let is_refusal = error.downcast_ref::<client::Fenced>().is_some();
            ExitCode::from(if is_refusal { 1 } else { 2 })
        }
    }
}

fn parse() -> Result<Args> {
    let matches = settings::command().get_matches_from(settings::words()?);
    umask::restrict(&matches);
    Ok(Args::from_arg_matches(&matches).unwrap_or_else(|error| error.exit()))
}

fn run(args: Args) -> Result<ExitCode> {
    match args.command {
        Command::Completions { shell } => {
            let mut text = Vec::new();
            clap_complete::generate(shell, &mut settings::command(), "kontiki", &mut text);
            io::Write::write_all(&mut io::stdout(), &text)?;
            Ok(ExitCode::SUCCESS)
        }
        Command::Up(up) => {
            log::start(&args.log, None)?;
            runtime()?.block_on(up::run(up, &args.log))
        }
        Command::Kmeans(kmeans) => {
            log::start(&args.log, None)?;
            let runtime = runtime()?;
            let code = runtime.block_on(kmeans::run(kmeans));
            // Results of tasks that still run would not be reported.
            runtime.shutdown_background();
            code
        }
        Command::Market(market) => {
            log::start(&args.log, None)?;
            let runtime = runtime()?;
            let code = runtime.block_on(market::run(market));
            // A connection that blocks must not keep a program that was told to stop.
            runtime.shutdown_timeout(std::time::Duration::from_secs(1));
            code
        }
        Command::Serve(serve) => {
            let config = serve.into_config()?;
            log::start(&args.log, config.logged_node())?;
            let runtime = runtime()?;
            let code = runtime.block_on(serve::run(config));
            // A connection that blocks must not keep a node that has stopped.
            runtime.shutdown_timeout(std::time::Duration::from_secs(1));
            code
        }
        Command::Mr(mr) => {
            log::start(&args.log, None)?;
            let json = args.log.log_json.then_some("--log-json");
            let program = mapreduce::cli::Program {
                prefix: json.into_iter().chain(["mr"]).map(str::to_owned).collect(),
                log_level: args.log.log_level,
                registry: mapreduce::Registry::new(),
            };
            let runtime = runtime()?;
            let code = runtime.block_on(mapreduce::cli::run(mr, program));
            // A thread that waits for the job's code must not keep the process.
            runtime.shutdown_timeout(std::time::Duration::from_millis(200));
            code.map_err(error::of_mapreduce)
        }
        Command::Sim(args) => Ok(lab::cli::run(args, &mut io::stdout().lock())?.into()),
        Command::Wal(args) => wal::run(args),
        Command::Cert(args) => cert::run(args),
        Command::Recover(survivors) => {
            log::start(&args.log, None)?;
            recover::run(&survivors)
        }
        other => {
            log::start(&args.log, None)?;
            runtime()?.block_on(client(other))
        }
    }
}

/// The commands that talk to a cluster.
async fn client(command: Command) -> Result<ExitCode> {
    match command {
        Command::Get(args) => data::get(args).await,
        Command::Put(args) => data::put(args).await,
        Command::Append(args) => data::append(args).await,
        Command::Del(args) => data::del(args).await,
        Command::List(args) => data::list(args).await,
        Command::Cas(args) => data::cas(args).await,
        Command::Txn(args) => txn::run(args).await,
        Command::Watch(args) => watch::run(args).await,
        Command::Lock(args) => lock::run(args).await,
        Command::Status(args) => status::run(args).await,
        Command::Top(args) => status::top::run(args).await,
        Command::Config(args) => settings::check::run(args).await,
        Command::Backup(args) => backup::run(args).await,
        Command::Restore(args) => backup::restore::run(args).await,
        Command::Import(args) => import::run(args).await,
        Command::Member(args) => member::run(args).await,
        Command::Shard(args) => shard::run(args).await,
        Command::User(args) => user::run(args).await,
        Command::Cluster(args) => cluster::run(args).await,
        Command::Geo(args) => geo::run(args).await,
        Command::Lsp(args) => lsp::run(args).await,
        Command::Miner(args) => miner::run(args).await,
        Command::Mud(args) => mud::run(args).await,
        Command::Up(_)
        | Command::Serve(_)
        | Command::Kmeans(_)
        | Command::Market(_)
        | Command::Mr(_)
        | Command::Cert(_)
        | Command::Sim(_)
        | Command::Wal(_)
        | Command::Recover(_)
        | Command::Completions { .. } => {
            unreachable!("these are handled before")
        }
    }
}

fn runtime() -> Result<tokio::runtime::Runtime> {
    tokio::runtime::Builder::new_multi_thread()
        .enable_all()
        .build()
        .context("cannot start the threads that serve connections")
}
