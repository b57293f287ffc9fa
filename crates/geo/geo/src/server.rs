//! A region as a process: its actors, listeners and disk.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use actors::remote::Node;
use actors::{ActorRef, Budget, Setup, Spawn as _, System, Traffic};
use geo_core::{Config, GAP, Identity, Incarnation, NAME_BYTES_MAX, Origin, State};
use geo_redis::Settings;
use kv_proto::accounts::v1::accounts_server::AccountsServer;
use listen::{Allowance, Alpn, Arrivals, Boxed, ClientQuotas, Listener, Reach, Socket, Tls};
use stdx::Instant;
use thiserror::Error;
use tokio::sync::{Semaphore, oneshot, watch};
use tokio::task::JoinSet;
use tonic::service::{InterceptorLayer, Routes};
use tonic::transport::Server as Grpc;

use crate::actors::{Gauges, Hub, HubMessage, Journal, Query, QueryMessage, Unsent, Wall};
use crate::data_dir::{DataDir, PlaceError};
use crate::grpc::{Authenticate, QueryService, UserService};
use crate::http::Monitor;
use crate::journal::{self, Disk, JournalError};
use crate::limit;
use crate::local::Local;
use crate::owner::{self, Owner};
use crate::proto::query_server::QueryServer;
use crate::proto::store_time_server::StoreTimeServer;
use crate::redis::{Frontend, REHEARSALS_MAX, scripting};
use crate::security::{self, RegionsOnly, Security};
use crate::users::Authenticator;

mod hub_thread;
mod memory;
mod transport;

use hub_thread::HubThread;
pub use memory::Allocator;
use transport::Transport;

/// The name under which the hub is published to other regions.
const HUB: &str = "region";
/// Its name for the express lane. The previous release drops such packets, which it would misread.
const EXPRESS: &str = "express";

/// The most actors in one region.
pub(crate) const ACTORS_MAX: usize = 256;

/// The HTTP/2 flow control windows.
const STREAM_WINDOW: u32 = 4 << 20;
const CONNECTION_WINDOW: u32 = 16 << 20;

/// A wall clock, in milliseconds since 1970.
pub type Clock = Wall;

/// Adds services to the port of each actor.
pub type Services = Arc<dyn Fn(Local, Routes) -> Routes + Send + Sync>;

/// The configuration of a region.
#[derive(Clone)]
#[non_exhaustive]
pub struct Options {
    /// Its unique name.
    pub region: String,
    /// The address that it listens on.
    pub host: String,
    /// The replication port. The actors listen on the ports after it; 0 selects free ports.
    pub port: u16,
    /// The number of query actors.
    pub actors: usize,
    /// Other regions, as host:port.
    pub joins: Vec<String>,
    /// The data directory. Without one, the region reloads the store from the others at startup.
    pub data_dir: Option<PathBuf>,
    /// The address at which other regions reach it, if that differs from the listen address.
    pub advertise: Option<String>,
    /// The addresses that it may listen on, and whether remote clients count as local.
    pub reach: Reach,
    /// The wall clock.
    pub clock: Clock,
    /// Additional gRPC services for the actors' ports.
    pub services: Option<Services>,
    /// Certificates for TLS on every port, and for mTLS between regions.
    pub tls: Option<Tls>,
    /// The `host:port` that serves `/metrics`, `/healthz` and `/readyz`.
    pub http_listen: Option<String>,
    /// The `host:port` that serves Redis clients.
    pub resp_listen: Option<String>,
    /// Quotas for each client address.
    pub client_allowance: Allowance,
    /// Allows `SET NX` and its relatives. Each region decides them alone, so they make no lock.
    pub resp_local_conditions: bool,
    /// The resident size of the process beyond which clients can only read and delete.
    pub memory_bytes_max: Option<u64>,
    /// The store has no other region, so a copy of the data directory may spend at once.
    pub is_only_region: bool,
    /// The replication port and the actors' ports refuse the machine's other system users.
    pub is_private: bool,
}

impl Options {
    /// A region on loopback, without peers and without a data directory.
    #[must_use]
    pub fn new(region: &str, port: u16, actors: usize) -> Self {
        let clock = || {
            let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
            u64::try_from(since.as_millis()).unwrap_or(u64::MAX)
        };
        Self {
            region: region.to_owned(),
            host: "127.0.0.1".to_owned(),
            port,
            actors,
            joins: Vec::new(),
            data_dir: None,
            advertise: None,
            reach: Reach::ThisMachine,
            clock: Arc::new(clock),
            services: None,
            tls: None,
            http_listen: None,
            resp_listen: None,
            client_allowance: Allowance::default(),
            resp_local_conditions: false,
            memory_bytes_max: None,
            is_only_region: false,
            is_private: false,
        }
    }
}

impl core::fmt::Debug for Options {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        write!(f, "region {} at {}:{}", self.region, self.host, self.port)
    }
}

/// A failure to start a region.
#[derive(Debug, Error)]
pub enum StartError {
    /// A port cannot be bound.
    #[error(transparent)]
    Listen(#[from] listen::Error),
    /// The data directory cannot be opened.
    #[error(transparent)]
    Journal(#[from] JournalError),
    /// The directory belongs to another region, or has an unknown format.
    #[error(transparent)]
    Place(#[from] PlaceError),
    /// The region's name is invalid.
    #[error("a region's name must have 1 to 255 bytes and no control characters, not {0:?}")]
    Name(String),
    /// Too few or too many actors, or no ports for them.
    #[error("a region must have 1 to 256 actors, whose ports must not exceed 65535")]
    Actors,
    /// The system's random number generator failed.
    #[error("cannot get random numbers from the system")]
    Random(#[source] std::io::Error),
    /// The secret of a private region cannot be read or written.
    #[error("cannot store the secret that keeps other system users out: set XDG_STATE_HOME")]
    Secret(#[source] std::io::Error),
    /// An actor ended during startup.
    #[error("an actor ended while the region started")]
    Ended,
}

/// A running region. Dropping it stops it.
#[derive(Debug)]
pub struct Server {
    address: SocketAddr,
    actors: Vec<SocketAddr>,
    resp_address: Option<SocketAddr>,
    http_address: Option<SocketAddr>,
    queries: Vec<ActorRef<QueryMessage>>,
    system: System,
    hub: ActorRef<HubMessage>,
    hub_thread: HubThread,
    failed: oneshot::Receiver<()>,
    disk: Arc<journal::Failures>,
    stop: watch::Sender<bool>,
    tasks: JoinSet<()>,
    node: Node,
    gauges: Gauges,
    started: tokio::time::Instant,
}

impl Server {
    /// Starts a region. When this returns it answers on all its ports.
    ///
    /// # Errors
    ///
    /// If a port cannot be bound, or the data cannot be opened.
    #[must_use]
    pub fn start(options: Options) -> Boxed<'static, Result<Self, StartError>> {
        Box::pin(async move {
            check_name(&options.region)?;
            let sockets = bind(&options)?;
            let address = sockets[0].local_addr();
            let (seed, incarnation, writer) = (random()?, random()?, random()?);
            let http = bind_optional(options.http_listen.as_deref(), options.reach)?;
            let resp = bind_optional(options.resp_listen.as_deref(), options.reach)?;
            let (data_dir, disk, state) = load(&options, writer, seed).await?;
            let failures = disk.as_ref().map(|disk| Arc::clone(&disk.failures));
            let journal = disk.map(|disk| disk as Arc<dyn Journal>);
            let advertise = options.advertise.clone().unwrap_or_else(|| address.to_string());
            let mut config =
                Config::new(&options.region, &advertise, Incarnation::new(incarnation));
            config.joins = options.joins.iter().map(|address| address.as_str().into()).collect();
            config.actors = options.actors;
            config.proven = data_dir.as_ref().is_some_and(|data_dir| data_dir.is_proven);
            config.is_copy =
                !options.is_only_region && data_dir.as_ref().is_some_and(|it| it.is_copy);
            let owner = owner(&options)?;
            let nodes = [incarnation, random()?].map(|id| {
                let node = match options.tls.clone() {
                    Some(tls) => Node::with_connect(id, security::connect(tls)),
                    None => Node::new(id),
                };
                node.with_metadata(security::sign(owner.clone()))
            });
            let node = nodes[0].clone();
            let writer = data_dir.as_ref().map_or(writer, |data_dir| data_dir.writer);
            config.writers = (0..options.actors).map(|at| part_of(writer, at)).collect();
            let gauges = Gauges::default();
            let (system, hub, hub_thread, actors) =
                spawn(&options, config, state, journal, nodes, (writer, seed), &gauges);
            let (fails, failed) = oneshot::channel();
            hub.on_end(move |_| drop(fails));
            let mut server = Self {
                address,
                actors: sockets[1..].iter().map(Socket::local_addr).collect(),
                resp_address: resp.as_ref().map(Listener::local_addr),
                http_address: http.as_ref().map(Listener::local_addr),
                queries: actors.clone(),
                system,
                hub: hub.clone(),
                hub_thread,
                failed,
                disk: failures.unwrap_or_default(),
                stop: watch::Sender::new(false),
                tasks: JoinSet::new(),
                node,
                gauges,
                started: tokio::time::Instant::now(),
            };
            let monitor = server.monitor(&options, owner);
            server.open(sockets, &monitor, options.services.as_ref())?;
            for actor in &actors {
                let ready = actor.ask(QueryMessage::IsReady).await;
                ready.map_err(|_| StartError::Ended)?;
            }
            monitor.authenticator.reload().await;
            server.start_tasks(&options, &monitor, resp);
            if let Some(listener) = http {
                server.tasks.spawn(monitor.serve(listener, server.stopped()));
            }
            if let Some(data_dir) = data_dir.filter(|data_dir| !data_dir.is_proven) {
                server.tasks.spawn(confirm(hub, data_dir));
            }
            Ok(server)
        })
    }

    /// The state that the listeners share with the monitoring port.
    fn monitor(&self, options: &Options, owner: Option<Owner>) -> Monitor {
        let security = Security {
            reach: options.reach,
            tls: options.tls.clone(),
            quotas: ClientQuotas::new(options.client_allowance),
            owner,
        };
        Monitor {
            hub: self.hub.clone(),
            local: self.local(),
            disk: Arc::clone(&self.disk),
            authenticator: Authenticator::new(self.local(), security.clone()),
            security,
            redis: Arc::default(),
            expired: Arc::clone(&self.gauges.expired),
        }
    }

    /// Serves the replication port and the actors' ports.
    fn open(
        &mut self,
        sockets: Vec<Socket>,
        monitor: &Monitor,
        services: Option<&Services>,
    ) -> Result<(), StartError> {
        let (security, backups) = (&monitor.security, Arc::new(Semaphore::new(1)));
        for (at, socket) in sockets.into_iter().enumerate() {
            let grpc = Grpc::builder()
                .initial_stream_window_size(STREAM_WINDOW)
                .initial_connection_window_size(CONNECTION_WINDOW)
                .http2_keepalive_interval(Some(Duration::from_secs(30)));
            let (listener, stopped) = (socket.listener()?, self.stopped());
            let served = if at == 0 {
                let arrivals = Arrivals::new(listener, security.entrance(Alpn::Http2));
                let guard = InterceptorLayer::new(RegionsOnly(security.clone()));
                let routes = Routes::new(self.node.service());
                listen::grpc::serve(grpc, &guard, routes, arrivals, stopped)
            } else {
                let service = QueryService {
                    actor: self.queries[at - 1].clone(),
                    first_actor: self.local(),
                    hub: self.hub.clone(),
                    disk: Arc::clone(&monitor.disk),
                    backups: Arc::clone(&backups),
                };
                let time = StoreTimeServer::new(service.clone());
                let query = QueryServer::new(service).max_decoding_message_size(MESSAGE_BYTES);
                let users = AccountsServer::new(UserService(monitor.authenticator.clone()));
                let routes = Routes::new(query).add_service(users).add_service(time);
                let routes = match services {
                    Some(add) => add(self.local(), routes),
                    None => routes,
                };
                let arrivals = Arrivals::new(listener, security.client_entrance(Alpn::Http2));
                let guard = Authenticate(monitor.authenticator.clone());
                listen::grpc::serve(grpc, &guard, routes, arrivals, stopped)
            };
            self.tasks.spawn(async move {
                if let Err(error) = served.await {
                    tracing::error!("a listener failed: {error}");
                }
            });
        }
        Ok(())
    }

    /// Starts following the users, watching the memory, and serving Redis clients.
    fn start_tasks(&mut self, options: &Options, monitor: &Monitor, resp: Option<Listener>) {
        self.spawn_until_stopped(monitor.authenticator.clone().follow());
        if let Some(bytes_max) = options.memory_bytes_max {
            let is_exceeded = Arc::clone(&self.gauges.is_out_of_memory);
            self.spawn_until_stopped(limit::watch(bytes_max, is_exceeded));
        }
        if let Some(listener) = resp {
            let frontend = Frontend {
                local: self.local(),
                hub: self.hub.clone(),
                authenticator: monitor.authenticator.clone(),
                statistics: Arc::clone(&monitor.redis),
                expired: Arc::clone(&monitor.expired),
                quotas: monitor.security.quotas.clone(),
                settings: Arc::new(Settings {
                    has_local_conditions: options.resp_local_conditions,
                    memory_bytes_max: options.memory_bytes_max.unwrap_or(0),
                    scripting: Some(scripting()),
                }),
                workers: Arc::default(),
                rehearsals: Arc::new(Semaphore::new(REHEARSALS_MAX)),
                is_durable: options.data_dir.is_some(),
                started: self.started,
            };
            self.spawn_until_stopped(frontend.serve(listener, monitor.security.clone()));
        }
    }

    fn spawn_until_stopped(&mut self, task: impl Future<Output = ()> + Send + 'static) {
        let stopped = self.stopped();
        self.tasks.spawn(async move {
            tokio::select! {
                () = task => {}
                () = stopped => {}
            }
        });
    }

    fn stopped(&self) -> Boxed<'static, ()> {
        let mut stop = self.stop.subscribe();
        Box::pin(async move {
            // An error means that the server was dropped.
            let _gone = stop.wait_for(|stop| *stop).await.is_err();
        })
    }

    /// The address of the replication port.
    #[must_use]
    pub const fn address(&self) -> SocketAddr {
        self.address
    }

    /// The addresses of its actors.
    #[must_use]
    pub fn actors(&self) -> &[SocketAddr] {
        &self.actors
    }

    /// The address of the Redis listener, if [`Options::resp_listen`] is set.
    #[must_use]
    pub const fn resp_address(&self) -> Option<SocketAddr> {
        self.resp_address
    }

    /// The address of the console and the metrics, if [`Options::http_listen`] is set.
    #[must_use]
    pub const fn http_address(&self) -> Option<SocketAddr> {
        self.http_address
    }

    /// In-process access to the store.
    #[must_use]
    pub fn local(&self) -> Local {
        Local::new(self.queries[0].clone(), self.started)
    }

    /// A query actor, for a program that embeds the region.
    ///
    /// # Panics
    ///
    /// If the index is out of range.
    #[must_use]
    pub fn actor(&self, at: usize) -> &ActorRef<QueryMessage> {
        &self.queries[at]
    }

    /// Message counts between its actors. The first actor is the hub.
    #[must_use]
    pub fn traffic(&self) -> Vec<Traffic> {
        self.system.traffic()
    }

    /// Bytes sent so far: between its actors, and to other regions.
    pub async fn told_bytes(&self) -> (u64, u64) {
        let status = self.hub.ask(HubMessage::Status).await;
        status.map_or((0, 0), |(status, _)| status.told_bytes)
    }

    /// Packets sent so far to other regions.
    pub async fn packets(&self) -> u64 {
        let status = self.hub.ask(HubMessage::Status).await;
        status.map_or(0, |(status, _)| status.packets)
    }

    /// Returns memory to the system after each burst of writes, for as long as the future is
    /// polled. It affects the whole process, so it is for a program that runs only this region.
    #[must_use]
    pub fn manage_memory(&self, allocator: Allocator) -> Boxed<'static, ()> {
        let (changes, hub) = (&self.hub_thread.changes, &self.hub_thread.runtime);
        let is_out_of_memory = Arc::clone(&self.gauges.is_out_of_memory);
        Box::pin(memory::manage(allocator, Arc::clone(changes), is_out_of_memory, hub.clone()))
    }

    /// Returns when the region has failed, or its log is unusable until a restart.
    pub async fn failed(&mut self) {
        tokio::select! {
            // No message is ever sent: the sender is dropped when the hub ends.
            _ended = &mut self.failed => {}
            () = self.disk.fatal() => {}
        }
    }

    /// Waits up to a second for calls in flight, and stops.
    pub async fn stop(mut self) {
        self.stop.send_replace(true);
        let ends = async { while self.tasks.join_next().await.is_some() {} };
        // Watches last as long as their clients.
        let _late = tokio::time::timeout(Duration::from_secs(1), ends).await.is_err();
    }
}

/// The largest request: a batch of operations.
const MESSAGE_BYTES: usize = 16 << 20;

fn check_name(region: &str) -> Result<(), StartError> {
    if region.is_empty() || region.len() > NAME_BYTES_MAX || region.chars().any(char::is_control) {
        return Err(StartError::Name(region.to_owned()));
    }
    Ok(())
}

/// Opens the data directory, if there is one.
async fn load(
    options: &Options,
    writer: u64,
    seed: u64,
) -> Result<(Option<DataDir>, Option<Arc<Disk>>, State), StartError> {
    let (Some(dir), region) = (options.data_dir.clone(), options.region.clone()) else {
        return Ok((None, None, State::new(seed)));
    };
    let opened = tokio::task::spawn_blocking(move || {
        files::restoring::check(&dir).map_err(JournalError::io("open", &dir))?;
        let mut data_dir = DataDir::open(&dir, &region, writer)??;
        let (disk, state) = journal::open(&dir, seed)?;
        if data_dir.is_proven && disk.position() == 0 {
            tracing::warn!(
                "the log in {} is empty, so the region recovers as if restored from a copy",
                dir.display()
            );
            data_dir.disprove(writer)?;
        }
        Ok((Some(data_dir), Some(disk), state))
    });
    opened.await.map_err(|_| StartError::Ended)?
}

fn owner(options: &Options) -> Result<Option<Owner>, StartError> {
    let secret = options.is_private.then(|| owner::create_secret(options.data_dir.as_deref()));
    let advertised_port = options.advertise.as_deref().and_then(owner::port_of);
    let secret = secret.transpose().map_err(StartError::Secret)?;
    Ok(secret.map(|secret| Owner { secret, advertised_port }))
}

fn bind(options: &Options) -> Result<Vec<Socket>, StartError> {
    let last = usize::from(options.port) + options.actors;
    if options.actors == 0 || options.actors > ACTORS_MAX || last > usize::from(u16::MAX) {
        return Err(StartError::Actors);
    }
    let ports = (0..=options.actors).map(|at| match options.port {
        0 => 0,
        port => usize::from(port) + at,
    });
    let host = &options.host;
    let address = |port| match host.contains(':') && !host.starts_with('[') {
        true => format!("[{host}]:{port}"),
        false => format!("{host}:{port}"),
    };
    let sockets = ports.map(|port| listen::bind(&address(port), options.reach));
    Ok(sockets.collect::<Result<_, _>>()?)
}

fn bind_optional(address: Option<&str>, reach: Reach) -> Result<Option<Listener>, StartError> {
    let listener = address.map(|address| listen::bind(address, reach)?.listener());
    Ok(listener.transpose()?)
}

fn random() -> Result<u64, StartError> {
    let mut bytes = [0; 8];
    let filled = rustix::rand::getrandom(&mut bytes[..], rustix::rand::GetRandomFlags::empty());
    filled.map_err(|error| StartError::Random(error.into()))?;
    Ok(u64::from_ne_bytes(bytes))
}

/// An actor's part of every counter.
const fn part_of(writer: u64, at: usize) -> u64 {
    writer ^ (at as u64) << 48
}

/// Starts the query actors, and then the hub, which needs their addresses.
fn spawn(
    options: &Options,
    config: Config,
    state: State,
    journal: Option<Arc<dyn Journal>>,
    nodes: [Node; 2],
    (writer, seed): (u64, u64),
    gauges: &Gauges,
) -> (System, ActorRef<HubMessage>, HubThread, Vec<ActorRef<QueryMessage>>) {
    let mut system = System::new();
    let hub_cell = Arc::new(OnceLock::new());
    let mut actors = Vec::new();
    for at in 0..options.actors {
        let (hub, journal) = (Arc::clone(&hub_cell), journal.clone());
        let (clock, unsent) = (Arc::clone(&options.clock), Unsent::default());
        let (region, incarnation, count) = (config.region.clone(), config.life, options.actors);
        let (mut starts, gauges) = (0, gauges.clone());
        let make = move || {
            starts += 1;
            let number = 1 + at + (starts - 1) * count;
            // The reclaimer uses the upper half of the writer IDs.
            let origin = Origin::new(incarnation, u16::try_from(number % (1 << 15)).unwrap_or(0));
            let identity = Identity::new(&region, origin, part_of(writer, at), seed);
            let start = starts as u64;
            let (hub, clock) = (Arc::clone(&hub), Arc::clone(&clock));
            let mut query =
                Query::new(at, start, identity, hub, journal.clone(), clock, Arc::clone(&unsent));
            query.gauges = gauges.clone();
            query
        };
        actors.push(system.spawn(Setup::named(&format!("query {}", at + 1)), make));
    }
    let node = nodes[0].clone();
    let net = Transport::new(nodes, options.data_dir.as_deref());
    let (clock, to) = (Arc::clone(&options.clock), actors.clone());
    let thread = HubThread::start();
    let (changes, gauges) = (Arc::clone(&thread.changes), gauges.clone());
    let mut parts = Some((config, state, Arc::new(net)));
    let make = move || {
        let (config, state, net) = parts.take().expect("without a budget it is made once");
        // The actor system's time starts at its creation.
        Hub::new(
            config,
            state,
            to.clone(),
            journal.clone(),
            net,
            Arc::clone(&clock),
            Instant::EPOCH,
        )
        .monitored(Arc::clone(&changes), gauges.clone())
    };
    let setup = Setup::named("region").room(1 << 15).budget(Budget::NONE);
    let hub = thread.enter(|| system.spawn(setup, make));
    node.publish(HUB, &hub);
    node.publish(EXPRESS, &hub);
    hub_cell.get_or_init(|| hub.clone());
    (system, hub, thread, actors)
}

/// Marks the directory as proven once the region's peers have confirmed that it is current.
async fn confirm(hub: ActorRef<HubMessage>, data_dir: DataDir) {
    while let Ok((status, _)) = hub.ask(HubMessage::Status).await {
        if status.is_confirmed {
            let proved = tokio::task::spawn_blocking(move || data_dir.prove()).await;
            if let Ok(Err(error)) = proved {
                tracing::warn!(
                    "cannot mark the directory as current, so the next start must resynchronize: {error}"
                );
            }
            return;
        }
        tokio::time::sleep(GAP * 5).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_directory_without_its_log_counts_as_a_copy() {
        let dir = tempfile::tempdir().unwrap();
        let open = |random| DataDir::open(dir.path(), "eu", random).unwrap().unwrap();
        open(1).prove().unwrap();
        let mut options = Options::new("eu", 0, 1);
        options.data_dir = Some(dir.path().to_owned());
        let data_dir = load(&options, 2, 0).await.unwrap().0.unwrap();
        assert_eq!((data_dir.is_proven, data_dir.writer), (false, 2));
        assert!(!open(3).is_proven);
    }
}
