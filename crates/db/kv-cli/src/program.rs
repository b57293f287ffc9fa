//! The top level of a `kontiki` binary: parsing, dispatch and exit codes.
//!
//! Exit codes follow grep: 0 is yes, 1 is no (an absent key, a failed comparison), 2 is an error. A
//! closed output pipe is success.

use std::os::unix::process::parent_id;
use std::process::ExitCode;
use std::{env, fs, io};

use anyhow::Result;
use clap::{ArgMatches, CommandFactory as _, FromArgMatches as _, Parser, Subcommand};
use cli_base::log::{self, LogArgs};
use cli_base::process::runtime;
use cli_base::{error, note, settings};

use crate::{
    VERSION, backup, cert, client, cluster, data, import, lock, member, recover, serve, shard,
    status, txn, umask, up, user, verify, wal, watch,
};

/// The commands that a binary has besides those of the database.
pub trait Services: Subcommand {
    /// Runs the command. Logging has not started yet.
    ///
    /// # Errors
    ///
    /// If the command fails.
    fn run(self, log: &LogArgs) -> Result<ExitCode>;

    /// Runs the startup checks of a long-running command.
    fn check(self) -> impl Future<Output = Result<()>>;
}

/// Kontiki is the classic distributed systems in one program, each built to survive failures. It
/// has a sharded key/value database on Raft for Redis clients, MapReduce and k-means, a
/// multi-region store with a text game, a mining pool over a reliable UDP protocol, and a
/// marketplace.
///
/// Start a cluster on this machine with `kontiki up`, then use any Redis client, gRPC, or the
/// commands below. Exit codes: 0 success, 1 a negative result (such as a missing key), 2 an error.
#[derive(Debug, Parser)]
#[command(name = "kontiki", version = VERSION, propagate_version = true)]
struct Args<S: Services> {
    #[command(subcommand)]
    command: Command<S>,
    #[command(flatten)]
    log: LogArgs,
}

#[derive(Debug, Subcommand)]
enum Command<S: Services> {
    #[command(flatten)]
    Database(Box<DatabaseCommand>),
    #[command(flatten)]
    Service(S),
    /// Inspect a node's write-ahead log.
    Wal(wal::WalArgs),
    /// Print a completion script for a shell.
    Completions {
        /// Which shell.
        shell: clap_complete::Shell,
    },
}

// A variant's doc comment replaces the whole help of its argument struct, so commands with a
// longer help have none here.
#[derive(Debug, Subcommand)]
enum DatabaseCommand {
    Up(up::UpArgs),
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
    ///
    /// A node's first listing builds its key index. While the cluster has a leader, the command
    /// waits for that beyond --timeout, for up to an hour.
    List(data::ListArgs),
    /// Compare and set: store a value only if the key is as expected.
    Cas(data::CasArgs),
    Txn(txn::TxnArgs),
    Watch(watch::WatchArgs),
    Lock(lock::LockArgs),
    Status(status::StatusArgs),
    Top(status::top::TopArgs),
    /// Check the settings of a long-running command.
    Config(settings::check::ConfigArgs),
    Backup(backup::BackupArgs),
    Restore(backup::restore::RestoreArgs),
    Recover(recover::RecoverArgs),
    Verify(verify::VerifyArgs),
    Import(import::ImportArgs),
    Export(backup::export::ExportArgs),
    /// Change the membership, or transfer leadership.
    Member(member::MemberArgs),
    Shard(shard::ShardArgs),
    User(user::UserArgs),
    Cert(cert::CertArgs),
    /// Show or change the cluster's lease policy and zone rules.
    Cluster(cluster::ClusterArgs),
}

/// Runs the command that this process's arguments name, and prints its error, if any.
#[must_use]
pub fn main<S: Services>() -> ExitCode {
    let ran = parse::<S>().and_then(run);
    match ran.and_then(|code| cli_base::output::check().map(|()| code)) {
        Ok(code) => code,
        Err(error) if error::is_broken_pipe(&error) => ExitCode::SUCCESS,
        Err(error) => {
            error::print(&error);
            let is_refusal = error.downcast_ref::<client::Fenced>().is_some();
            ExitCode::from(if is_refusal { 1 } else { 2 })
        }
    }
}

/// The whole command line interface.
#[must_use]
pub fn command<S: Services>() -> clap::Command {
    crate::help::with_groups(settings::extend(Args::<S>::command()))
}

fn parse<S: Services>() -> Result<Args<S>> {
    let matches = settings::parse(command::<S>)?;
    crate::config::variables::refuse_misspelt(command::<S>)?;
    umask::restrict(&matches);
    Ok(Args::from_arg_matches(&matches).unwrap_or_else(|error| error.exit()))
}

fn run<S: Services>(args: Args<S>) -> Result<ExitCode> {
    if cfg!(quick_profile) && !args.log.log_json && !is_started_by_itself() {
        note!(
            "note: this is a quick build, which is unfit for measurements; use --release for those"
        );
    }
    match args.command {
        Command::Database(database) => match *database {
            DatabaseCommand::Config(config) => {
                log::start(&args.log, None)?;
                crate::config::variables::warn_of_unknown(&command::<S>());
                runtime()?.block_on(settings::check::run(config, command::<S>, check::<S>))
            }
            other => run_database(other, &args.log),
        },
        Command::Service(service) => service.run(&args.log),
        Command::Wal(args) => wal::run(args),
        Command::Completions { shell } => {
            let mut text = Vec::new();
            let mut command = settings::endpoint::with_flag(command::<S>());
            clap_complete::generate(shell, &mut command, "kontiki", &mut text);
            io::Write::write_all(&mut io::stdout(), &text)?;
            Ok(ExitCode::SUCCESS)
        }
    }
}

/// Whether the parent process runs the same binary, as it does for the nodes of `kontiki up`.
fn is_started_by_itself() -> bool {
    let parent = fs::read_link(format!("/proc/{}/exe", parent_id()));
    parent.is_ok_and(|parent| env::current_exe().is_ok_and(|own| own == parent))
}

/// Runs a service's startup checks.
async fn check<S: Services>(matches: &ArgMatches) -> Result<()> {
    let args = Args::<S>::from_arg_matches(matches)?;
    log::filter(&args.log)?;
    match args.command {
        Command::Database(database) => match *database {
            DatabaseCommand::Serve(args) => args.check(),
            _ => unreachable!("no other command of the database is a service"),
        },
        Command::Service(service) => service.check().await,
        _ => unreachable!("no other command is a service"),
    }
}

fn run_database(command: DatabaseCommand, log: &LogArgs) -> Result<ExitCode> {
    match command {
        DatabaseCommand::Up(up) => {
            log::drop_when_stalled();
            log::start(log, None)?;
            runtime()?.block_on(up::run(up, log))
        }
        DatabaseCommand::Serve(serve) => {
            let config = serve.into_config()?;
            log::start(log, config.logged_node())?;
            let runtime = runtime()?;
            let code = runtime.block_on(serve::run(config));
            // A blocked connection must not keep the process alive after the node has stopped.
            runtime.shutdown_timeout(std::time::Duration::from_secs(1));
            code
        }
        DatabaseCommand::Cert(args) => cert::run(args),
        other => {
            log::start(log, None)?;
            runtime()?.block_on(client(other))
        }
    }
}

/// The commands that talk to a cluster.
async fn client(command: DatabaseCommand) -> Result<ExitCode> {
    match command {
        DatabaseCommand::Get(args) => data::get(args).await,
        DatabaseCommand::Put(args) => data::put(args).await,
        DatabaseCommand::Append(args) => data::append(args).await,
        DatabaseCommand::Del(args) => data::del(args).await,
        DatabaseCommand::List(args) => data::list(args).await,
        DatabaseCommand::Cas(args) => data::cas(args).await,
        DatabaseCommand::Txn(args) => txn::run(args).await,
        DatabaseCommand::Watch(args) => watch::run(args).await,
        DatabaseCommand::Lock(args) => lock::run(args).await,
        DatabaseCommand::Status(args) => status::run(args).await,
        DatabaseCommand::Top(args) => status::top::run(args).await,
        DatabaseCommand::Backup(args) => backup::run(args).await,
        DatabaseCommand::Restore(args) => backup::restore::run(args).await,
        DatabaseCommand::Recover(args) => recover::run(&args).await,
        DatabaseCommand::Verify(args) => verify::run(args).await,
        DatabaseCommand::Import(args) => import::run(args).await,
        DatabaseCommand::Export(args) => backup::export::run(args).await,
        DatabaseCommand::Member(args) => member::run(args).await,
        DatabaseCommand::Shard(args) => shard::run(args).await,
        DatabaseCommand::User(args) => user::run(args).await,
        DatabaseCommand::Cluster(args) => cluster::run(args).await,
        DatabaseCommand::Up(_)
        | DatabaseCommand::Serve(_)
        | DatabaseCommand::Cert(_)
        | DatabaseCommand::Config(_) => {
            unreachable!("these are handled before")
        }
    }
}
