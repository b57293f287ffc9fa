//! The command line of the compute engine, for `kontiki mr` and for binaries with jobs in Rust.

/// Prints a line. A closed pipe, as after `head`, is not an error: the job continues.
macro_rules! say {
    ($($text:tt)*) => {
        crate::cli::print(format_args!($($text)*))
    };
}

/// Prints a line to standard error. If that is closed, the job still ends with its cleanup.
macro_rules! note {
    ($($text:tt)*) => {
        crate::cli::print_note(format_args!($($text)*))
    };
}

mod children;
mod finished;
mod job;
mod progress;
mod run;
mod scratch;
mod serve;
mod show;
mod step;
mod submission;

use std::io::Write as _;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use clap::{Args, Parser, Subcommand};
use listen::{Boxed, Demand, Tls};
use mapreduce_data::Registry;

use crate::client::Client;
use crate::error::{Context as _, Error};

/// How this program starts itself again as a coordinator or worker.
#[derive(Clone, Debug)]
pub struct Program {
    /// Arguments before the subcommand: `mr` for `kontiki`.
    pub prefix: Vec<String>,
    /// The log level, as given.
    pub log_level: String,
    /// The native jobs of this binary.
    pub registry: Registry,
}

/// Run MapReduce jobs, on this machine or on a cluster of workers
///
///   kontiki mr run wordcount --input /usr/share/common-licenses --output counts
///   kontiki mr run --map 'python3 m.py' --reduce 'python3 r.py' --input logs --output out
///
/// On several machines: `run --on slurm`, `run --on kubernetes`, or one `coordinator`, a `worker`
/// on each machine, and `submit`.
#[derive(Args, Clone, Debug)]
#[command(verbatim_doc_comment)]
pub struct MrArgs {
    #[command(subcommand)]
    command: Command,
}

impl MrArgs {
    /// Checks the settings of a coordinator or a worker, without starting it.
    ///
    /// # Errors
    ///
    /// When a certificate cannot be used, or an address may not be listened on.
    pub fn check(&self) -> Result<(), Error> {
        match &self.command {
            Command::Coordinator(args) => args.check(),
            Command::Worker(args) => args.check(),
            _ => Ok(()),
        }
    }
}

#[derive(Clone, Debug, Subcommand)]
enum Command {
    /// Run a job: starts a coordinator and workers, here or on a scheduler, and stops them at the
    /// end.
    Run(Box<run::RunArgs>),
    /// Submit a job to a running coordinator.
    Submit(Box<run::SubmitArgs>),
    /// Run a coordinator. Its clients can run arbitrary commands on its workers.
    Coordinator(serve::CoordinatorArgs),
    /// Run a worker. On SIGTERM it drains: it serves its map output until that is no longer needed.
    Worker(serve::WorkerArgs),
    /// Show a job's status.
    Status(show::StatusArgs),
    /// List jobs.
    List(show::ListArgs),
    /// Stop a job.
    Kill(show::KillArgs),
    /// Print a job's event log.
    Logs(show::LogsArgs),
    /// Verify a job's output offline: receipt, manifest, output files and inputs.
    ///
    /// Exit code 0: nothing has changed. 1: the output is intact, but inputs have changed, are
    /// missing or are unreadable. 2: the output was altered or cannot be checked.
    Verify(show::VerifyArgs),
}

/// Which coordinator, and how it is called.
#[derive(Args, Clone, Debug)]
struct To {
    #[command(flatten)]
    at: At,
    /// Use TLS with the trusted CA (ca.crt) and client certificate (tls.crt, tls.key) in this
    /// directory
    #[arg(long, env = "KONTIKI_TLS_DIR", value_name = "DIR")]
    tls_dir: Option<PathBuf>,
}

/// Which coordinator.
#[derive(Args, Clone, Debug)]
struct At {
    /// Coordinator address; list standbys too, separated by commas
    #[arg(
        long = "endpoint",
        visible_alias = "coordinator",
        env = "KONTIKI_MR_COORDINATOR",
        default_value = "127.0.0.1:7480",
        value_name = "ADDR",
        value_delimiter = ','
    )]
    coordinator: Vec<String>,
}

impl To {
    fn client(&self) -> Result<Client, Error> {
        let tls = self.tls_dir.as_deref();
        let tls = tls.map(|dir| Tls::open(dir, Demand::Always)).transpose()?;
        let client = Client::new(self.at.coordinator.clone(), Duration::from_secs(5));
        Ok(client.with_tls(tls))
    }
}

/// Runs a subcommand.
///
/// # Errors
///
/// The failure, with a hint if one is known.
#[must_use]
pub fn run(args: MrArgs, program: Program) -> Boxed<'static, Result<ExitCode, Error>> {
    Box::pin(async move {
        match args.command {
            Command::Run(args) => run::run(*args, program).await,
            Command::Submit(args) => run::submit(*args, &program).await,
            Command::Coordinator(args) => serve::coordinator(args, program).await,
            Command::Worker(args) => serve::worker(args, program).await,
            Command::Status(args) => show::status(args).await,
            Command::List(args) => show::list(args).await,
            Command::Kill(args) => show::kill(args).await,
            Command::Logs(args) => show::logs(args).await,
            Command::Verify(args) => show::verify(&args),
        }
    })
}

/// A binary with jobs in Rust: coordinator, worker and client at once.
#[derive(Debug, Parser)]
struct Binary {
    #[command(flatten)]
    mr: MrArgs,
    /// What to log to stderr: error, warn, info, debug, trace, or filters
    #[arg(long, global = true, default_value = "warn", env = "KONTIKI_LOG_LEVEL")]
    log_level: String,
}

/// The entry point that [`crate::main!`] calls.
#[must_use]
pub fn main(registry: Registry) -> ExitCode {
    let binary = Binary::parse();
    let program = Program { prefix: Vec::new(), log_level: binary.log_level, registry };
    match start(binary.mr, program) {
        Ok(code) => code,
        Err(error) => {
            note!("error: {}", error.line());
            if let Some(hint) = advice(&error) {
                note!("hint: {hint}");
            }
            ExitCode::from(2)
        }
    }
}

/// The first hint in a chain.
fn advice(error: &Error) -> Option<String> {
    let hint = stdx::error::chain(error).find_map(|cause| cause.downcast_ref::<Error>()?.advice());
    hint.map(str::to_owned)
}

fn start(args: MrArgs, program: Program) -> Result<ExitCode, Error> {
    let filter = tracing_subscriber::EnvFilter::try_new(&program.log_level)
        .context("invalid --log-level")?;
    tracing_subscriber::fmt()
        .compact()
        .with_env_filter(filter)
        .with_writer(std::io::stderr)
        .log_internal_errors(false)
        .try_init()
        .context("cannot start logging")?;
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .enable_all()
        .build()
        .context("cannot start threads")?;
    let code = runtime.block_on(run(args, program));
    // A thread blocked in user code must not keep the process alive.
    runtime.shutdown_timeout(Duration::from_millis(200));
    code
}

fn print(line: core::fmt::Arguments<'_>) {
    if let Err(error) = writeln!(std::io::stdout(), "{line}")
        && error.kind() != std::io::ErrorKind::BrokenPipe
    {
        note!("error: cannot print: {error}");
    }
}

fn print_note(line: core::fmt::Arguments<'_>) {
    // There is nowhere to report a failure.
    let _unseen = writeln!(std::io::stderr(), "{line}");
}

/// Makes a path absolute, so that every process resolves it alike.
fn absolute(path: &std::path::Path) -> Result<PathBuf, Error> {
    std::path::absolute(path).context(format!("{} is not a path", path.display()))
}
