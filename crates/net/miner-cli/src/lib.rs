//! Internal: `kontiki miner`: the proof-of-work pool, and a search for Bitcoin headers.

mod block;
mod monitoring;
mod progress;
mod stratum;

use std::net::SocketAddr;
use std::num::NonZeroUsize;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result};
use clap::{Args, Subcommand};
use cli_base::address;
use cli_base::error::{self, Hint};
use cli_base::http::HttpArgs;
use cli_base::log::announce;
use cli_base::process::{Signals, runtime};
use cli_base::secret::random;
use cli_base::{note, say};
use kv::store::{Location, Service, Store};
use listen::Reach;
use lsp::{KEY_BYTES, SecretKey};
use miner::client::{AskError, Job, Outcome};
use miner::worker::{News, WorkerError};
use miner_kernels::{Kernel, Problem};
use tracing::Level;

use self::monitoring::WorkerPages;

const UNREACHABLE_HINT: &str =
    "is `kontiki miner server` running there, and does the firewall allow UDP?";

/// The reconnect timeout of `miner block` if its job has a key.
const RECONNECT: Duration = Duration::from_mins(1);

/// The store key of the server's private key.
const IDENTITY: &[u8] = b"miner/identity";

/// Arguments of `kontiki miner`.
#[derive(Args, Debug)]
pub struct MinerArgs {
    #[command(subcommand)]
    command: MinerCommand,
}

impl MinerArgs {
    /// Runs the start-up checks of `server` or `worker`, without starting.
    ///
    /// # Errors
    ///
    /// If the server would not start.
    pub fn check(self) -> Result<()> {
        let (http, reach, lsp) = match self.command {
            MinerCommand::Server(args) => {
                let reach = Reach::of_flag(args.insecure_listen);
                listen::allowed(&resolve(&args.listen)?[0].to_string(), reach)?;
                args.pool().validate()?;
                args.stratum.check(reach)?;
                (args.http, reach, args.lsp)
            }
            MinerCommand::Worker(args) => {
                resolve(&args.server)?;
                reconnect_for(args.reconnect)?;
                (args.http, Reach::of_flag(args.insecure_listen), args.lsp)
            }
            _ => return Ok(()),
        };
        lsp.config().core.validate()?;
        http.check(reach)
    }
}

#[derive(Debug, Subcommand)]
enum MinerCommand {
    /// Run a pool's server.
    Server(Box<ServerArgs>),
    /// Run a pool's worker.
    Worker(WorkerArgs),
    /// Find the nonce that gives the smallest hash; prints `Result HASH NONCE`, or
    /// `Disconnected`.
    Client(ClientArgs),
    Block(block::BlockArgs),
    /// Measure this machine's hash rate.
    Speed(SpeedArgs),
}

/// Heartbeats and failure detection.
#[derive(Args, Clone, Debug)]
struct LspArgs {
    /// Heartbeat interval
    #[arg(long, visible_alias = "epoch", default_value = "2s", value_name = "DURATION", value_parser = stdx::duration::millis)]
    epoch_ms: u64,
    /// Missed heartbeats after which a peer is considered lost
    #[arg(long, default_value_t = 5, value_name = "COUNT")]
    epoch_limit: u32,
}

impl LspArgs {
    fn config(&self) -> lsp::Config {
        let mut config = lsp::Config::default();
        // Version 1, which the original programs speak, has no close message: a departed peer is
        // detected only by timeout.
        config.core.protocol = lsp::Protocol::Auto;
        config.core.epoch = Duration::from_millis(self.epoch_ms);
        config.core.epoch_limit = self.epoch_limit;
        config
    }
}

#[derive(Args, Debug)]
struct ServerArgs {
    /// UDP address to listen on: host:port, or a port on loopback
    #[arg(default_value = "127.0.0.1:6060", value_name = "ADDR")]
    listen: String,
    /// Keep jobs that have a key in a database in this directory, or in a cluster
    /// (host:port[,host:port..] of gRPC listeners); without it they are lost when the server exits
    #[arg(long, env = "KONTIKI_MINER_DATA_DIR", value_name = "DIR|ADDR,..")]
    data_dir: Option<Location>,
    /// Spot-check one in this many results on the server
    #[arg(long, default_value_t = 16, value_name = "COUNT")]
    check_one_in: u32,
    /// Allow a non-loopback address; there is no authentication
    #[arg(long)]
    insecure_listen: bool,
    #[command(flatten)]
    http: HttpArgs,
    #[command(flatten)]
    lsp: LspArgs,
    #[command(flatten)]
    stratum: stratum::StratumArgs,
}

impl ServerArgs {
    fn pool(&self) -> miner_core::Config {
        miner_core::Config { check_one_in: self.check_one_in, ..miner_core::Config::default() }
    }
}

#[derive(Args, Debug)]
struct WorkerArgs {
    /// The server's host:port; also as --endpoint
    #[arg(value_name = "ADDR")]
    server: String,
    /// Keep trying for this long when the server is lost or not yet running
    #[arg(long, default_value = "10m", value_name = "DURATION", value_parser = stdx::duration::seconds)]
    reconnect: f64,
    /// Hashing threads [default: one per CPU]
    #[arg(long)]
    threads: Option<NonZeroUsize>,
    /// portable, avx2, avx512 or sha-ni; by default the fastest, by measurement
    #[arg(long)]
    kernel: Option<Kernel>,
    #[command(flatten)]
    http: HttpArgs,
    /// Allow a non-loopback address for --http-listen; there is no authentication
    #[arg(long)]
    insecure_listen: bool,
    #[command(flatten)]
    lsp: LspArgs,
}

#[derive(Args, Debug)]
struct ClientArgs {
    /// The server's host:port; also as --endpoint
    #[arg(value_name = "ADDR")]
    server: String,
    /// The message to hash with each nonce
    message: String,
    /// The last nonce to try; the first is 0
    max_nonce: u64,
    /// Show progress, hash rate and time left on stderr
    #[arg(long)]
    progress: bool,
    /// A name under which the job survives a lost connection and a restart of the server
    #[arg(long, value_name = "NAME", value_parser = job_key)]
    job_key: Option<String>,
    /// With --job-key: keep reconnecting for this long
    #[arg(long, default_value = "60s", value_name = "DURATION", value_parser = stdx::duration::seconds)]
    reconnect: f64,
    #[command(flatten)]
    lsp: LspArgs,
}

#[derive(Args, Debug)]
struct SpeedArgs {
    /// How long to measure each kernel
    #[arg(long, default_value = "500ms", value_name = "DURATION", value_parser = stdx::duration::millis)]
    span_ms: u64,
}

/// Runs `kontiki miner` on a runtime of its own.
///
/// # Errors
///
/// If the command fails. The error is meant for [`cli_base::error::print`].
pub fn run(args: MinerArgs) -> Result<ExitCode> {
    runtime()?.block_on(dispatch(args))
}

async fn dispatch(args: MinerArgs) -> Result<ExitCode> {
    match args.command {
        MinerCommand::Server(args) => server(*args).await,
        MinerCommand::Worker(args) => worker(args).await,
        MinerCommand::Client(args) => client(args).await,
        MinerCommand::Block(args) => block::run(args).await,
        MinerCommand::Speed(args) => speed(&args),
    }
}

/// Resolves an address argument. A bare port refers to this machine.
fn resolve(text: &str) -> Result<Vec<SocketAddr>> {
    if text.parse::<u16>().is_ok() {
        address::resolve(&format!("127.0.0.1:{text}"))
    } else {
        address::resolve(text)
    }
}

/// A server's address and the transport configuration for it.
fn target(server: &str, lsp: &LspArgs) -> Result<(SocketAddr, lsp::Config)> {
    let mut addresses = resolve(server)?;
    let mut config = lsp.config();
    let first = addresses.remove(0);
    config.alternatives = addresses;
    Ok((first, config))
}

fn job_key(text: &str) -> Result<String, String> {
    let (bytes, bytes_max) = (text.len(), miner_core::limits::KEY_BYTES_MAX);
    if !(1..=bytes_max).contains(&bytes) {
        return Err(format!("a job key must have 1 to {bytes_max} bytes, not {bytes}"));
    }
    Ok(text.to_owned())
}

fn reconnect_for(seconds: f64) -> Result<Duration> {
    Duration::try_from_secs_f64(seconds).with_context(|| {
        Hint::new(format!("--reconnect {seconds}"), "pass a duration, such as 60s")
    })
}

fn threads() -> NonZeroUsize {
    std::thread::available_parallelism().unwrap_or(NonZeroUsize::MIN)
}

async fn server(args: ServerArgs) -> Result<ExitCode> {
    cli_base::process::allow_many_files();
    let listen = resolve(&args.listen)?[0];
    let (reach, pool) = (Reach::of_flag(args.insecure_listen), args.pool());
    listen::allowed(&listen.to_string(), reach)?;
    let http = args.http.bind(reach, None)?;
    let mut signals = Signals::new()?;
    // Dropping it ends a --template-command, which a terminal's signal does not reach.
    let stratum = tokio::select! {
        stratum = stratum::Pool::open(args.stratum, reach) => stratum?,
        () = signals.asked() => return Ok(ExitCode::SUCCESS),
    };
    let store = match &args.data_dir {
        None => None,
        Some(location) => {
            Some(Store::open_for(&Service::POOL, location).await.context("cannot open the store")?)
        }
    };
    let mut lsp = args.lsp.config();
    if let Some(store) = &store {
        lsp.core.keys.secret = Some(identity(store).await.context("cannot use the store")?);
    }
    let config = miner::ServerConfig {
        listen,
        lsp,
        pool,
        store,
        kernel: None,
        seed: u64::from_ne_bytes(random()?),
    };
    let server = miner::Server::bind(config).await.context("cannot start")?;
    say!("Server listening on {}", server.local_addr());
    let _serving = http.serve(server.monitor());
    let stop = async {
        match stratum {
            None => signals.asked().await,
            Some(stratum) => stratum.run_until(signals.asked()).await,
        }
    };
    server.run(stop).await?;
    Ok(ExitCode::SUCCESS)
}

/// The server's persistent private key. With it, a restarted server can send valid stateless
/// resets, so workers and clients need not wait for a timeout.
async fn identity(store: &Store) -> Result<SecretKey> {
    if let Some(found) = store.get(IDENTITY).await? {
        let bytes = <[u8; KEY_BYTES]>::try_from(&found.value[..]);
        return Ok(SecretKey::new(bytes.context("the server's identity is damaged")?));
    }
    let secret = SecretKey::new(random()?);
    store.put(IDENTITY, secret.as_bytes()).await?;
    Ok(secret)
}

async fn worker(args: WorkerArgs) -> Result<ExitCode> {
    let (server, lsp) = target(&args.server, &args.lsp)?;
    let config = miner::worker::WorkerConfig {
        server,
        lsp,
        threads: args.threads.unwrap_or_else(threads),
        kernel: args.kernel,
    };
    let (name, seconds) = (&args.server, args.reconnect);
    let mut state = "does not answer";
    let pages = Arc::new(WorkerPages::new(config.threads));
    let on_news = |news| {
        pages.on_news(news);
        match news {
            News::Joined(kernel) => {
                state = "is unreachable";
                let threads = config.threads;
                announce(Level::INFO, format!("working for {name} ({kernel}, threads: {threads})"));
            }
            News::Retrying => {
                announce(Level::WARN, format!("{name} {state}: trying again for {seconds} s"));
            }
            News::Over => announce(Level::WARN, format!("{name} is unreachable")),
        }
    };
    let mut signals = Signals::new()?;
    let http = args.http.bind(Reach::of_flag(args.insecure_listen), None)?;
    let _serving = http.serve(Arc::<WorkerPages>::clone(&pages));
    let reconnect = reconnect_for(seconds)?;
    let worked = miner::worker::stay_until(&config, reconnect, on_news, signals.asked()).await;
    worked.map_err(|error| {
        let message = format!("no work from {name}");
        match error {
            WorkerError::Lost | WorkerError::Connect(lsp::ConnectError::NoAnswer { .. }) => {
                anyhow::Error::from(error).context(Hint::new(message, UNREACHABLE_HINT))
            }
            _ => anyhow::Error::from(error).context(message),
        }
    })?;
    Ok(ExitCode::SUCCESS)
}

async fn client(args: ClientArgs) -> Result<ExitCode> {
    let (server, lsp) = target(&args.server, &args.lsp)?;
    let job = Job {
        server,
        lsp,
        problem: Problem::Cmu,
        message: args.message,
        lower: 0,
        upper: args.max_nonce,
        key: args.job_key,
        progress: if args.progress {
            miner_core::Progress::Wanted
        } else {
            miner_core::Progress::Unwanted
        },
        reconnect_for: reconnect_for(args.reconnect)?,
    };
    Ok(match ask(&job, &args.server).await? {
        JobEnd::Outcome(Outcome::Result(best)) => {
            say!("Result {} {}", best.hash, best.nonce);
            ExitCode::SUCCESS
        }
        JobEnd::Outcome(Outcome::Disconnected) => {
            say!("Disconnected");
            ExitCode::from(1)
        }
        JobEnd::Unreachable => ExitCode::from(1),
        JobEnd::Interrupted => interrupted(),
    })
}

/// The outcome of a job submitted to a pool.
enum JobEnd {
    Outcome(Outcome),
    /// The server was never reached. The error has been printed.
    Unreachable,
    Interrupted,
}

/// Runs a job on a pool, and shows its progress.
async fn ask(job: &Job, server: &str) -> Result<JobEnd> {
    let mut watch = progress::Watch::new(job, server);
    let mut signals = Signals::new()?;
    let on_news = |news| watch.on_news(news);
    let outcome = miner::client::ask_telling(job, on_news, signals.asked()).await;
    watch.end();
    match outcome {
        Ok(Some(outcome)) => Ok(JobEnd::Outcome(outcome)),
        Ok(None) => Ok(JobEnd::Interrupted),
        Err(error @ AskError::Connect(lsp::ConnectError::NoAnswer { .. })) => {
            let hint = Hint::new(format!("cannot reach a server at {server}"), UNREACHABLE_HINT);
            error::print(&anyhow::Error::from(error).context(hint));
            Ok(JobEnd::Unreachable)
        }
        Err(error) => Err(error.into()),
    }
}

/// Reports that the client was interrupted.
fn interrupted() -> ExitCode {
    note!("interrupted: no result");
    ExitCode::from(1)
}

fn speed(args: &SpeedArgs) -> Result<ExitCode> {
    let span = Duration::from_millis(args.span_ms.max(1));
    say!("{:<10} {:<10} {:>12}", "problem", "kernel", "million/s");
    for (problem, name) in [(Problem::Cmu, "cmu"), (Problem::Bitcoin, "bitcoin")] {
        for speed in Kernel::measure(problem, span) {
            say!("{name:<10} {:<10} {:>12.1}", speed.kernel, speed.per_second / 1e6);
        }
    }
    Ok(ExitCode::SUCCESS)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_job_key_has_1_to_64_bytes() {
        let accepted = [0, 1, 64, 65].map(|bytes| job_key(&"k".repeat(bytes)).is_ok());
        assert_eq!(accepted, [false, true, true, false]);
    }
}
