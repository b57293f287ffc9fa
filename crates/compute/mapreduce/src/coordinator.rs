//! The coordinator: an event loop around the job state machine, with its journal and gRPC services.
//!
//! Jobs start in submission order, and those that run share every worker's slots equally. All
//! persistent state is in the store, so a restarted coordinator resumes from the journals. Of
//! several coordinators that share a database, one leads and the others, including deposed leaders,
//! stand by.

mod driver;
mod finalize;
pub(crate) mod history;
mod http;
mod leader;
mod peer;
mod plan;
pub(crate) mod publish;
mod rerun;
mod row_ranges;
mod running;
mod service;
mod state;

use std::future::Future;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use kv::service::ServiceListener;
use kv::store::{Location, Service, Store, StoreError};
use launch::RequireCertificate;
use mapreduce_data::Registry;
use monitor::Port;
use tokio::sync::{mpsc, watch};
use tonic::service::Routes;
use tonic::service::interceptor::InterceptedService;
use tonic::transport::Server;

use crate::error::{Context as _, Error};
use crate::limits;
use crate::wire::v1::coordinator_server::CoordinatorServer;
use driver::{Driver, End, Input};
use leader::Leader;

/// Coordinator configuration.
#[derive(Clone, Debug)]
pub(crate) struct CoordinatorConfig {
    /// The listen address for workers and clients.
    pub(crate) listen: SocketAddr,
    /// Access control and TLS.
    pub(crate) listener: ServiceListener,
    /// The location of the store.
    pub(crate) store: Location,
    /// The native jobs of this binary.
    pub(crate) registry: Registry,
}

/// What a coordinator does when its own directory refuses writes.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum OnFullDisk {
    /// Returns the error: a command that runs one job is waiting.
    Fail,
    /// Stands by until there is space, and then resumes its jobs from their journals.
    Wait,
}

/// Runs a coordinator until `stop` is done, with metrics, health checks and the console on `port`.
/// `ready` is called with its address as soon as it listens; it accepts work when the store is open.
pub(crate) async fn run(
    config: CoordinatorConfig,
    console: Option<(Port, listen::Secret)>,
    on_full_disk: OnFullDisk,
    ready: impl FnOnce(SocketAddr),
    stop: impl Future<Output = ()>,
) -> Result<(), Error> {
    let arrivals = config.listener.open(&config.listen.to_string())?;
    let local = arrivals.local_addr();
    ready(local);
    let (leading, leading_changes) = watch::channel(None);
    let standby = match config.store {
        Location::Directory(_) => {
            (limits::STORE_OPENS, "this coordinator's disk is full, or its store is still opening")
        }
        Location::Cluster(_) => {
            (limits::LEADER_RENEW * 2, "this coordinator is on standby: another one is the leader")
        }
    };
    let scratch = scratch(&config.store);
    let pages = |secret| http::Pages {
        secret,
        leading: leading_changes.clone(),
        access: config.listener.clone(),
        scratch: scratch.clone(),
    };
    let _serving = console.map(|(port, secret)| port.spawn(Arc::new(pages(secret))));
    let service = service::Service::new(leading_changes, standby, scratch.clone());
    let server = CoordinatorServer::new(service)
        .max_decoding_message_size(limits::MESSAGE_BYTES_MAX)
        .max_encoding_message_size(limits::MESSAGE_BYTES_MAX);
    let server = InterceptedService::new(server, RequireCertificate::new(&config.listener));
    let settings =
        Server::builder().http2_keepalive_interval(Some(std::time::Duration::from_secs(5)));
    let (routes, never) = (Routes::new(server), core::future::pending());
    let server = listen::grpc::serve(settings, &config.listener, routes, arrivals, never);
    let server = tokio::spawn(server);
    let result = tokio::select! {
        result = serve(config, on_full_disk, local, &scratch, &leading) => result,
        () = stop => Ok(()),
    };
    server.abort();
    result
}

/// The local directory for the histories of jobs whose output is in an object store. With an
/// embedded store it survives restarts; with a cluster it is per process.
fn scratch(store: &Location) -> PathBuf {
    match store {
        Location::Directory(dir) => dir.join("histories"),
        Location::Cluster(_) => {
            std::env::temp_dir().join(format!("kontiki-mr-histories-{}", std::process::id()))
        }
    }
}

/// Publishes the leader's event loop to the services; `None` while this coordinator stands by.
type Leading = watch::Sender<Option<mpsc::Sender<Input>>>;

/// Opens the store, and runs the event loop whenever this coordinator is the leader.
async fn serve(
    config: CoordinatorConfig,
    on_full_disk: OnFullDisk,
    local: SocketAddr,
    scratch: &Path,
    leading: &Leading,
) -> Result<(), Error> {
    let store = Store::open_for(&Service::COORDINATOR, &config.store)
        .await
        .context("cannot open the coordinator's store")?;
    let result = match config.store {
        // A directory is exclusive to one process, so no leader election is needed.
        Location::Directory(_) => {
            lead_alone(&store, &config.registry, on_full_disk, scratch, leading).await
        }
        Location::Cluster(_) => share(&store, &config.registry, local, scratch, leading).await,
    };
    if let Err(error) = store.close().await {
        tracing::warn!(%error, "the store did not shut down cleanly");
    }
    result
}

/// Leads on an embedded store, until it fails.
async fn lead_alone(
    store: &Store,
    registry: &Registry,
    on_full_disk: OnFullDisk,
    scratch: &Path,
    leading: &Leading,
) -> Result<(), Error> {
    loop {
        let End::Failed(error) = lead(store, registry, scratch, stdx::random_id(), leading).await
        else {
            return Err(Error::new("another coordinator took over its job")
                .hint("is this directory a copy of one that is in use? stop one of the two"));
        };
        let is_temporary = stdx::error::chain(&error)
            .any(|cause| matches!(cause.downcast_ref(), Some(StoreError::Unavailable { .. })));
        if !is_temporary || on_full_disk == OnFullDisk::Fail {
            return Err(error);
        }
        leading.send_replace(None);
        tracing::error!("jobs are paused until the store accepts writes: {}", error.line());
        state::State::new(store.clone()).wait_until_writable().await?;
        tracing::info!("the store accepts writes again");
    }
}

/// Takes part in the leader election of a cluster's coordinators, until the store fails.
async fn share(
    store: &Store,
    registry: &Registry,
    local: SocketAddr,
    scratch: &Path,
    leading: &Leading,
) -> Result<(), Error> {
    loop {
        // A new owner ID for each term, so that an earlier term's writes count as another owner's.
        let owner = stdx::random_id();
        let mut leader = Leader::new(store.clone(), owner, local);
        leader.acquire().await?;
        tracing::info!("this coordinator is now the leader");
        let end = tokio::select! {
            end = lead(store, registry, scratch, owner, leading) => end,
            why = leader.keep() => {
                tracing::warn!("{}", why.line());
                End::Replaced
            }
        };
        leading.send_replace(None);
        match end {
            End::Replaced => tracing::warn!("this coordinator was replaced: standing by"),
            End::Failed(error) => return Err(error),
        }
    }
}

/// Leads with a fresh event loop, so that no input from an earlier epoch can reach it.
async fn lead(
    store: &Store,
    registry: &Registry,
    scratch: &Path,
    owner: u64,
    leading: &Leading,
) -> End {
    let (inputs, receiver) = mpsc::channel(limits::INPUTS_MAX);
    let (store, registry) = (store.clone(), registry.clone());
    let scratch = scratch.to_path_buf();
    let driver = match Driver::open(store, registry, scratch, owner, inputs.clone()).await {
        Ok(driver) => driver,
        Err(error) => return End::Failed(error),
    };
    // Notifies waiting connections, if there are any.
    leading.send_replace(Some(inputs));
    driver.run(receiver).await
}
