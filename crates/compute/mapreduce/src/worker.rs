//! A worker: runs attempts on threads, and stores and serves map output.
//!
//! It has one connection to the coordinator at a time. After reconnecting, it lists the attempts
//! and outputs that it holds. Reports are retransmitted until acknowledged, so none is lost with a
//! connection or a coordinator.

mod address;
mod attempt;
mod checkpoint;
mod fetch;
mod file_list;
mod http;
mod outputs;
mod result_files;
mod session;
mod shuffle;
mod threads;

use std::future::Future;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use kv::client::Signed;
use kv::service::ServiceListener;
use launch::RequireCertificate;
use mapreduce_core::WorkerId;
use mapreduce_data::Registry;
use monitor::Port;
use stdx::Backoff;
use tokio::time::{Instant, sleep, timeout};
use tonic::service::Routes;
use tonic::service::interceptor::InterceptedService;
use tonic::transport::Server;

use crate::dial::{Dialer, Unreachable};
use crate::error::{Context as _, Error};
use crate::limits;
use crate::wire::v1::coordinator_client::CoordinatorClient;
use crate::wire::v1::shuffle_server::ShuffleServer;
use address::ShuffleAddress;
use session::{End, Worker};

/// Worker configuration.
#[derive(Clone, Debug)]
pub(crate) struct WorkerConfig {
    /// The coordinators' addresses; the first that accepts is used.
    pub(crate) coordinators: Vec<String>,
    /// The number of concurrent attempts.
    pub(crate) slots: u32,
    /// The listen address of the shuffle service.
    pub(crate) listen: SocketAddr,
    /// Access control, and TLS for this and all other connections.
    pub(crate) listener: ServiceListener,
    /// The address advertised to other workers; by default the listen address.
    pub(crate) advertise: Option<String>,
    /// The directory for map output and spills. The worker removes its files at the end.
    pub(crate) dir: PathBuf,
    /// A display name.
    pub(crate) name: String,
    /// The worker exits after this long without a coordinator.
    pub(crate) patience: Duration,
    /// The native jobs of this binary.
    pub(crate) registry: Registry,
}

/// Runs a worker until `leave` is done and none of its output is needed any more, with metrics and
/// health checks on `port`. On `abort` it stops without draining, and leaves its files to its parent.
pub(crate) async fn run(
    config: WorkerConfig,
    port: Option<Port>,
    is_scheduled: bool,
    leave: impl Future<Output = ()>,
    abort: impl Future<Output = ()>,
) -> Result<(), Error> {
    let arrivals = config.listener.open(&config.listen.to_string())?;
    let address = ShuffleAddress::find(&config, arrivals.local_addr()).await;
    let id = WorkerId(stdx::random_id());
    let dir = outputs::worker_dir(&config.dir, id);
    files::make_private_dir(&dir).context(format!("cannot create {}", dir.display()))?;
    let access = config.listener.clone();
    let mut worker = Worker::new(id, address, dir.clone(), config);
    worker.is_scheduled = is_scheduled;
    let pages = http::Pages {
        load: worker.load.subscribe(),
        slots: worker.config.slots,
        access: access.clone(),
    };
    let _serving = port.map(|port| port.spawn(Arc::new(pages)));
    let service = ShuffleServer::new(shuffle::Service::new(Arc::clone(&worker.outputs)));
    let service = InterceptedService::new(service, RequireCertificate::new(&access));
    let (routes, never) = (Routes::new(service), core::future::pending());
    let server = listen::grpc::serve(Server::builder(), &access, routes, arrivals, never);
    let server = tokio::spawn(server);
    let result = tokio::select! {
        result = attend(&mut worker, leave) => Some(result),
        () = abort => None,
    };
    server.abort();
    worker.stop_all().await;
    let Some(result) = result else { return Ok(()) };
    if let Err(error) = std::fs::remove_dir_all(&dir) {
        tracing::warn!(%error, dir = %dir.display(), "cannot remove the worker's files");
    }
    result
}

/// Runs sessions with a coordinator, reconnecting after each.
async fn attend(worker: &mut Worker, leave: impl Future<Output = ()>) -> Result<(), Error> {
    let mut leave = pin!(leave);
    let mut search =
        Search { first: 0, since: Instant::now(), trouble: None, first_timeout: Duration::MAX };
    loop {
        let connected = tokio::select! {
            connected = connect(&worker.config, &mut search) => connected?,
            // There is no coordinator to notify.
            () = &mut leave, if !worker.draining => return Ok(()),
        };
        let (mut client, accept_timeout) = connected;
        match worker.session(&mut client, accept_timeout, leave.as_mut()).await {
            Ok(End::Left) => return Ok(()),
            Ok(End::Rejected(reason)) => {
                return Err(Error::new(format!("the coordinator rejected this worker: {reason}")).hint(
                    "start every worker with --listen ADDR, an address that the other hosts can \
                     reach, and with --tls-dir or --insecure-listen",
                ));
            }
            Ok(End::Disconnected) => tracing::info!("the connection to the coordinator ended"),
            Err(error) => {
                tracing::info!("the connection to the coordinator: {}", error.line());
                search.trouble = Some(error);
            }
        }
        worker.publish_load(false);
        if core::mem::take(&mut worker.was_accepted) {
            search.since = Instant::now();
            if worker.config.coordinators.len() > 1 {
                search.first_timeout = limits::LAST_LEADER_TIMEOUT;
            }
        } else {
            // This coordinator may be a standby: try the next one.
            search.first += 1;
        }
        sleep(limits::CONNECT_BACKOFF.0).await;
    }
}

/// The search for a coordinator that accepts this worker.
struct Search {
    /// The address to try first, in round-robin order.
    first: usize,
    /// The limit on each step of the next attempt.
    first_timeout: Duration,
    since: Instant,
    /// The last reachable coordinator's reason for refusing.
    trouble: Option<Error>,
}

/// Connects to the next reachable coordinator, which may not be the leader. Also returns how long
/// it may take to accept the session.
async fn connect(
    config: &WorkerConfig,
    search: &mut Search,
) -> Result<(CoordinatorClient<Signed>, Duration), Error> {
    let mut backoff = Backoff::new(limits::CONNECT_BACKOFF.0, limits::CONNECT_BACKOFF.1);
    let count = config.coordinators.len();
    let dialer = Dialer(config.listener.tls.clone());
    let mut last_warning = String::new();
    loop {
        let mut last = None;
        let late = search.since.elapsed() >= config.patience;
        for at in search.first..search.first + count {
            let address = &config.coordinators[at % count];
            let limit = core::mem::replace(&mut search.first_timeout, Duration::MAX);
            let Ok(dialed) = timeout(limit, dialer.to_coordinator(address)).await else {
                continue;
            };
            match dialed {
                // The retry period has expired.
                Ok(_) if late => {}
                Ok(channel) => {
                    let client = CoordinatorClient::new(channel)
                        .max_decoding_message_size(limits::MESSAGE_BYTES_MAX)
                        .max_encoding_message_size(limits::MESSAGE_BYTES_MAX);
                    search.first = at % count;
                    return Ok((client, limit));
                }
                Err(unreachable) => {
                    let may_change = matches!(unreachable, Unreachable::Now(_));
                    let error = unreachable.into_error();
                    if !may_change && last_warning != error.line() {
                        last_warning = error.line();
                        tracing::warn!("{last_warning}");
                    }
                    last = Some(error);
                }
            }
        }
        if late {
            let error = Error::new(format!(
                "no coordinator at {} accepted this worker for {} s",
                config.coordinators.join(", "),
                config.patience.as_secs()
            ))
            .hint("start one with `kontiki mr coordinator`, or check --endpoint");
            return Err(match last.or_else(|| search.trouble.take()) {
                Some(last) => error.because(last),
                None => error,
            });
        }
        sleep(backoff.advance()).await;
    }
}
