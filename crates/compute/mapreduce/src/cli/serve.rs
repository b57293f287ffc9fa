//! The long-running `coordinator` and `worker` commands.

use std::io::Read as _;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use clap::Args;
use kv::service::{ServiceArgs, ServiceListener};
use kv::store::Location;
use listen::{Demand, Reach, Secret, Tls};
use monitor::Port;
use tokio::sync::oneshot;

use crate::cli::{At, Program};
use crate::coordinator::{self, CoordinatorConfig};
use crate::error::{Context as _, Error};
use crate::worker::{self, WorkerConfig};

/// The prefix of the line that a coordinator prints once it listens.
pub(crate) const READY: &str = "ready";
/// The file with the secret of a job's console, beside the job's certificate.
const SECRET_FILE: &str = "console-secret";

/// Arguments of `coordinator`.
#[derive(Args, Clone, Debug)]
pub(crate) struct CoordinatorArgs {
    /// Listen address for workers and clients
    #[arg(long, default_value = "127.0.0.1:7480", value_name = "ADDR")]
    listen: SocketAddr,
    #[command(flatten)]
    listener: ServiceArgs,
    /// Job state: a directory, or the gRPC addresses of a Kontiki cluster, which allows a standby
    /// coordinator
    #[arg(long, default_value = "./kontiki-mr", value_name = "DIR|ADDR,..")]
    store: String,
    /// Listen address for the console, metrics and health checks [default: off]
    #[arg(long, value_name = "ADDR")]
    http_listen: Option<String>,
    /// Run as a child of `run`: use the job's certificate in this directory, and stop when standard
    /// input closes
    #[arg(long, hide = true, value_name = "DIR")]
    as_child: Option<PathBuf>,
}

/// Arguments of `worker`.
#[derive(Args, Clone, Debug)]
pub(crate) struct WorkerArgs {
    #[command(flatten)]
    at: At,
    /// Concurrent tasks [default: the number of CPUs]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    slots: Option<u32>,
    /// Listen address for the shuffle; port 0 picks a free port. Required when workers run on
    /// several machines
    #[arg(long, default_value = "127.0.0.1:0", value_name = "ADDR")]
    listen: SocketAddr,
    #[command(flatten)]
    listener: ServiceArgs,
    /// Address that other workers connect to [default: the listen address]
    #[arg(long, value_name = "HOST:PORT")]
    advertise: Option<String>,
    /// Directory for map output and spills [default: the system's temporary directory]
    #[arg(long, value_name = "DIR")]
    dir: Option<PathBuf>,
    /// Display name [default: `worker` and the process ID]
    #[arg(long)]
    name: Option<String>,
    /// Exit after this long without a coordinator
    #[arg(long = "patience", visible_alias = "reconnect", default_value = "60s", value_name = "DURATION", value_parser = stdx::duration::whole_seconds)]
    reconnect_seconds: u64,
    /// Listen address for metrics and health checks [default: off]
    #[arg(long, value_name = "ADDR")]
    http_listen: Option<String>,
    /// Exit with a code that makes a scheduler start a replacement
    #[arg(long, hide = true)]
    scheduled: bool,
    /// Run as a child of `run`: use the job's certificate in this directory, and stop when standard
    /// input closes
    #[arg(long, hide = true, value_name = "DIR")]
    as_child: Option<PathBuf>,
}

impl CoordinatorArgs {
    pub(crate) fn check(&self) -> Result<(), Error> {
        self.store()?;
        check_listeners(&self.listener, self.listen, self.http_listen.as_deref())
    }

    fn store(&self) -> Result<Location, Error> {
        let store = &self.store;
        let problem = format!("--store {store} is neither a directory nor a list of addresses");
        store.parse().context(problem)
    }
}

impl WorkerArgs {
    pub(crate) fn check(&self) -> Result<(), Error> {
        check_listeners(&self.listener, self.listen, self.http_listen.as_deref())
    }
}

fn check_listeners(args: &ServiceArgs, grpc: SocketAddr, http: Option<&str>) -> Result<(), Error> {
    let tls = args.tls_dir.as_deref();
    let tls = tls.map(|dir| Tls::open_server(dir, Demand::Always));
    let reach = Reach::of_flags(args.insecure_listen, tls.transpose()?.is_some());
    for address in http.into_iter().chain([grpc.to_string().as_str()]) {
        listen::allowed(address, reach)?;
    }
    Ok(())
}

fn bind_http(address: Option<&str>, access: &ServiceListener) -> Result<Option<Port>, Error> {
    let port = address.map(|address| Port::bind(address, access.reach, access.tls.clone()));
    Ok(port.transpose()?)
}

/// Call this after [`bind_http`]: a browser does not have the owner's certificate.
fn restrict_to_owner(access: &mut ServiceListener, job: Option<&Path>) -> Result<(), Error> {
    launch::restrict_to_owner(access, job).context("cannot keep other system users out")
}

pub(crate) async fn coordinator(
    args: CoordinatorArgs,
    program: Program,
) -> Result<ExitCode, Error> {
    let store = args.store()?;
    let mut config = CoordinatorConfig {
        listen: args.listen,
        listener: args.listener.open().await?,
        store,
        registry: program.registry,
    };
    let mut signals = monitor::StopSignals::install().context("cannot watch for signals")?;
    let gone = parent_gone(args.as_child.is_some());
    let stop = async move {
        tokio::select! {
            _ = signals.next() => {}
            () = gone => {}
        }
    };
    let port = bind_http(args.http_listen.as_deref(), &config.listener)?;
    restrict_to_owner(&mut config.listener, args.as_child.as_deref())?;
    // A coordinator that `run` restarts keeps the address that the user has opened.
    let stored = args.as_child.as_ref().map(|private| private.join(SECRET_FILE));
    let secret = || stored.map_or_else(Secret::generate, |file| Secret::read_or_create(&file));
    let console = port.map(|port| secret().map(|secret| (port, secret))).transpose();
    let console = console.context("cannot create the console's secret")?;
    let url = console.as_ref().map(|(port, it)| format!("{}?secret={}", port.url(), it.as_str()));
    let ready = |address| {
        announce(&format!("{READY} {address}"));
        if let Some(url) = url {
            announce(&format!("The console is at {url}"));
        }
    };
    let on_full_disk = match args.as_child.is_some() {
        true => coordinator::OnFullDisk::Fail,
        false => coordinator::OnFullDisk::Wait,
    };
    coordinator::run(config, console, on_full_disk, ready, stop).await?;
    Ok(ExitCode::SUCCESS)
}

pub(crate) async fn worker(args: WorkerArgs, program: Program) -> Result<ExitCode, Error> {
    let slots = args.slots.unwrap_or_else(cpus);
    let mut config = WorkerConfig {
        coordinators: args.at.coordinator,
        slots,
        listen: args.listen,
        listener: args.listener.open().await?,
        advertise: args.advertise,
        dir: args.dir.unwrap_or_else(std::env::temp_dir),
        name: args.name.unwrap_or_else(|| format!("worker {}", std::process::id())),
        patience: Duration::from_secs(args.reconnect_seconds),
        registry: program.registry,
    };
    let mut signals = monitor::StopSignals::install().context("cannot watch for signals")?;
    let leave = async move {
        signals.next().await;
    };
    let port = bind_http(args.http_listen.as_deref(), &config.listener)?;
    restrict_to_owner(&mut config.listener, args.as_child.as_deref())?;
    if let Some(port) = &port {
        announce(&format!("Metrics are at {}metrics", port.url()));
    }
    // Without the parent, no job needs the map outputs.
    worker::run(config, port, args.scheduled, leave, parent_gone(args.as_child.is_some())).await?;
    Ok(ExitCode::from(if args.scheduled { launch::PREEMPTED_EXIT_CODE } else { 0 }))
}

/// Prints a line, unless a stalled reader has left standard output full.
fn announce(line: &str) {
    use rustix::event::{PollFd, PollFlags, Timespec, poll};

    let (stdout, timeout) =
        (std::io::stdout(), Timespec::try_from(Duration::from_millis(200)).ok());
    if poll(&mut [PollFd::new(&stdout, PollFlags::OUT)], timeout.as_ref()) == Ok(0) {
        tracing::warn!("standard output is full, so this was not printed: {line}");
    } else {
        say!("{line}");
    }
}

/// How many CPUs this process may use.
pub(crate) fn cpus() -> u32 {
    std::thread::available_parallelism()
        .ok()
        .and_then(|count| u32::try_from(count.get()).ok())
        .unwrap_or(1)
}

/// Waits until the parent closes our standard input or dies.
async fn parent_gone(as_child: bool) {
    if !as_child {
        return std::future::pending().await;
    }
    let (sender, receiver) = oneshot::channel();
    std::thread::spawn(move || {
        let mut sink = [0; 256];
        let mut input = std::io::stdin().lock();
        while input.read(&mut sink).is_ok_and(|read| read > 0) {}
        // The process is ending if the receiver is gone.
        let _gone = sender.send(());
    });
    if receiver.await.is_err() {
        std::future::pending::<()>().await;
    }
}
