//! Starts and stops the frontend, and accepts connections.

use core::future::poll_fn;
use core::num::NonZeroUsize;
use core::pin::pin;
use core::sync::atomic::{AtomicUsize, Ordering};
use core::task::Poll;
use core::time::Duration;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::thread::{self, JoinHandle};
use std::time::Instant;

use bytes::BytesMut;
use kv_commands::CommandTable;
use kv_node::api::Handle;
use kv_node::api::accounts::Place;
use kv_node::api::exposition::Collector;
use kv_node::api::shards::Order;
use kv_node::api::visitors::CLIENTS_MAX;
use listen::{Alpn, ListenerPolicy, Reach, Stream};
use parking_lot::Mutex;
use resp::{Encoder, Protocol};
use thiserror::Error;
use tokio::io::AsyncWriteExt as _;
use tokio::net::TcpStream;
use tokio::runtime;
use tokio::sync::{Semaphore, mpsc, watch};

use super::clients::{Client, Clients};
use super::commands::local_handlers;
use super::commands::sentinel::announce_masters;
use super::connection::Connection;
use super::denials::Denials;
use super::diagnostics::{Monitors, Timings};
use super::executor::Executor;
use super::idle::close_idle_clients;
use super::scans::Scans;
use super::sentinel::Sentinel;
use super::session::Frontend;
use super::stats::{Stats, Totals};
use super::{limits, random};

/// The reply to a plaintext client on a TLS port.
const NOT_ENCRYPTED: &str = "-ERR this port speaks TLS only: pass --tls to redis-cli\r\n";

/// The CPU time that a script may use during a shutdown.
const SCRIPT_GRACE: Duration = Duration::from_secs(5);

/// The frontend's settings.
#[derive(Clone, Debug)]
pub struct Options {
    /// Where to listen, `host:port`; port 0 takes a free one. Default `127.0.0.1:6379`.
    pub listen: String,
    /// The clients that may reach `listen`; a more exposed address is refused. Default: loopback
    /// only.
    pub reach: Reach,
    /// The limit on concurrent clients. `CONFIG SET maxclients` changes it. Default 10,000.
    pub clients_max: usize,
    /// Closes a connection that sends no request for this long, rounded up to seconds.
    /// `CONFIG SET timeout` changes it. Default zero, which closes none.
    pub idle_timeout: Duration,
    /// Threads that serve clients. Default: half of the CPUs, at least 1.
    pub threads: NonZeroUsize,
    /// Gives a connection bounded-staleness reads, unless it sends `READWRITE`. Default false.
    pub read_only: bool,
    /// The bound of those reads. Default 1 s.
    pub max_staleness: Duration,
    /// Tells cluster clients which node leads which slots. Listings such as `DBSIZE` then cover
    /// only the groups that this node leads, because such clients ask every node. Default false.
    pub shows_leaders: bool,
    /// Replies `MOVED` if another node leads the slot of a key, instead of forwarding. Default
    /// false.
    pub redirects: bool,
    /// Which pipelined commands keep their order across shards. Default: all.
    pub pipeline_order: Order,
}

impl Default for Options {
    fn default() -> Self {
        let cpus = thread::available_parallelism().map_or(1, NonZeroUsize::get);
        Self {
            listen: "127.0.0.1:6379".to_owned(),
            reach: Reach::ThisMachine,
            clients_max: CLIENTS_MAX,
            idle_timeout: Duration::ZERO,
            threads: NonZeroUsize::new(cpus / 2).unwrap_or(NonZeroUsize::MIN),
            read_only: false,
            max_staleness: Duration::from_secs(1),
            shows_leaders: false,
            redirects: false,
            pipeline_order: Order::Strict,
        }
    }
}

/// The frontend could not start.
#[derive(Debug, Error)]
pub enum RespError {
    /// The address cannot be bound.
    #[error("cannot bind the RESP listener")]
    Listen(#[source] listen::Error),
    /// A thread or its runtime could not be made.
    #[error("could not start a thread for Redis clients")]
    Thread(#[source] io::Error),
}

/// A running frontend. Dropping it stops it without waiting for its clients.
#[derive(Debug)]
pub struct RespServer {
    frontend: Arc<Frontend>,
    local: SocketAddr,
    stop: watch::Sender<bool>,
    threads: Vec<JoinHandle<()>>,
}

impl RespServer {
    /// Starts the frontend of a node.
    ///
    /// # Errors
    ///
    /// When the address cannot be bound or a thread can't be started.
    pub fn start(handle: Handle, options: &Options) -> Result<Self, RespError> {
        Self::start_as(handle, options, false)
    }

    /// Starts a further listener whose `ROLE` is `sentinel`, which some clients check.
    ///
    /// # Errors
    ///
    /// As [`Self::start`].
    pub fn start_sentinel(handle: Handle, options: &Options) -> Result<Self, RespError> {
        Self::start_as(handle, &Options { threads: NonZeroUsize::MIN, ..options.clone() }, true)
    }

    fn start_as(handle: Handle, options: &Options, is_sentinel: bool) -> Result<Self, RespError> {
        let socket = listen::bind(&options.listen, options.reach).map_err(RespError::Listen)?;
        let local = socket.local_addr();
        // If a node has several of these frontends, it advertises the first.
        handle.admission().announce_resp(local);
        if is_sentinel {
            handle.admission().announce_sentinel(local.port());
        }
        let commands = CommandTable::new();
        let stats = Stats::new(options.threads.get(), commands.all().len());
        let entrance = ListenerPolicy {
            reach: options.reach,
            ..handle.admission().entrance(Alpn::Other, NOT_ENCRYPTED)
        };
        let clients = Clients::new(options.clients_max, handle.admission().connections().clone());
        let idle_timeout_seconds =
            options.idle_timeout.as_secs() + u64::from(options.idle_timeout.subsec_nanos() > 0);
        let frontend = Arc::new(Frontend {
            handle,
            local_handlers: local_handlers(&commands),
            commands,
            clients,
            idle_timeout_seconds: idle_timeout_seconds.into(),
            stats,
            denials: Denials::default(),
            lost_pops: 0.into(),
            entrance,
            started: Instant::now(),
            run_id: random::hex(40),
            sampled: Mutex::new((Instant::now(), 0)),
            read_only: options.read_only,
            max_staleness: options.max_staleness,
            shows_leaders: options.shows_leaders,
            redirects: options.redirects,
            order: options.pipeline_order,
            sentinel: Sentinel::new(is_sentinel),
            scans: Scans::default(),
            dumps: Arc::new(Semaphore::new(limits::DUMPS_MAX)),
            timings: Timings::default(),
            monitors: Monitors::default(),
            hints: Mutex::default(),
            executor: Executor::default(),
        });
        if !is_sentinel {
            frontend.handle.admission().activity().register(Arc::<Frontend>::downgrade(&frontend));
        }
        let (stop, stopping) = watch::channel(false);
        let mut server = Self { frontend: Arc::clone(&frontend), local, stop, threads: Vec::new() };
        let load: Arc<[AtomicUsize]> =
            (0..options.threads.get()).map(|_| AtomicUsize::new(0)).collect();
        let mut senders = Vec::new();
        for index in 0..options.threads.get() {
            let (sender, receiver) = mpsc::channel(limits::HANDOFF_MAX);
            senders.push(sender);
            let thread = Thread {
                frontend: Arc::clone(&frontend),
                index,
                load: Arc::clone(&load),
                receiver,
            };
            server.spawn(index, stopping.clone(), thread.run())?;
        }
        let acceptor = Acceptor { frontend, load, senders, reach: options.reach };
        server.spawn(options.threads.get(), stopping, acceptor.run(socket))?;
        Ok(server)
    }

    /// Runs a future on a thread of its own until it ends or the frontend stops.
    fn spawn(
        &mut self,
        index: usize,
        mut stopping: watch::Receiver<bool>,
        body: impl Future<Output = ()> + Send + 'static,
    ) -> Result<(), RespError> {
        let runtime = runtime::Builder::new_current_thread()
            .enable_all()
            .build()
            .map_err(RespError::Thread)?;
        let thread = thread::Builder::new()
            .name(format!("resp-{index}"))
            .spawn(move || {
                runtime.block_on(async {
                    tokio::select! {
                        () = body => {}
                        // An error means that the server was dropped.
                        _ = stopping.wait_for(|stop| *stop) => {}
                    }
                });
                // The remaining connections are dropped with the runtime.
            })
            .map_err(RespError::Thread)?;
        self.threads.push(thread);
        Ok(())
    }

    /// Overrides the number of script threads, or the CPU time that a script may use.
    pub fn configure_scripts(&self, threads: Option<NonZeroUsize>, time_limit: Option<Duration>) {
        if let Some(count) = threads {
            self.frontend.executor.set_threads(count);
        }
        if let Some(limit) = time_limit {
            self.frontend.executor.set_time_limit(limit);
        }
    }

    /// The listening address, with the port that the system chose.
    #[must_use]
    pub const fn local_addr(&self) -> SocketAddr {
        self.local
    }

    /// Gives the master further names in Sentinel's protocol.
    pub fn name_master(&self, names: &[String]) {
        names.iter().for_each(|name| self.frontend.sentinel.add_name(Some(name.as_bytes())));
    }

    /// The first part of [`Self::shutdown`], which returns once all clients are gone. It may be
    /// cancelled.
    pub async fn close_clients(&self) {
        self.frontend.clients.close();
        // A slow script would delay the shutdown by up to its time limit.
        self.frontend
            .executor
            .set_time_limit(self.frontend.executor.time_limit().min(SCRIPT_GRACE));
        self.frontend.clients.stop_all().await;
    }

    /// Stops accepting, answers the pipelines in flight, and then closes every connection.
    pub async fn shutdown(self) {
        self.close_clients().await;
        self.stop.send_replace(true);
        for thread in self.threads {
            // The threads exit promptly now. A thread that panicked has already reported it.
            drop(thread.join());
        }
    }

    /// The frontend's counters, for `/metrics`.
    #[must_use]
    pub fn metrics(&self) -> Arc<dyn Collector> {
        Arc::<Frontend>::clone(&self.frontend)
    }
}

impl Frontend {
    /// The counters, summed over all threads.
    pub(crate) fn totals(&self) -> Totals {
        self.stats.totals()
    }

    /// Clients connected now, and refused since the start.
    pub(crate) fn connections(&self) -> (usize, u64) {
        (self.clients.len(), self.clients.refused())
    }

    /// Calls by class of command: reads, writes, others.
    pub(crate) fn calls_by_class(&self, totals: &Totals) -> [(&'static str, u64); 3] {
        self.commands.calls_by_class(&totals.calls)
    }
}

impl core::fmt::Debug for Frontend {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        f.debug_struct("Frontend").field("clients", &self.clients.len()).finish_non_exhaustive()
    }
}

/// Accepts connections.
struct Acceptor {
    frontend: Arc<Frontend>,
    /// Connections of each thread.
    load: Arc<[AtomicUsize]>,
    senders: Vec<mpsc::Sender<Arrival>>,
    reach: Reach,
}

/// An accepted connection, sent to its thread.
struct Arrival {
    stream: std::net::TcpStream,
    client: Arc<Client>,
}

impl Acceptor {
    async fn run(self, socket: listen::Socket) {
        let mut listener = match socket.listener() {
            Ok(listener) => listener,
            Err(error) => {
                tracing::error!("the listener for Redis clients cannot be polled: {error}");
                return;
            }
        };
        let permissions = self.frontend.handle.admission().permissions();
        let mut users = permissions.watch();
        let frontend = Arc::clone(&self.frontend);
        // It ends with this thread's runtime.
        tokio::spawn(async move {
            tokio::join!(announce_masters(&frontend), close_idle_clients(&frontend))
        });
        // Clients wait in the listener's queue meanwhile.
        self.frontend.handle.monitor().until_peers_are_known().await;
        loop {
            tokio::select! {
                arrived = listener.accept() => self.take(arrived.stream, arrived.peer).await,
                // An error would mean that the node, which owns the permissions, has stopped.
                Ok(()) = users.changed() => self.frontend.clients.expel(permissions),
            }
        }
    }

    async fn take(&self, stream: TcpStream, peer: SocketAddr) {
        // A client that has already disconnected is not worth logging.
        let Ok(local) = stream.local_addr() else {
            return;
        };
        let permissions = self.frontend.handle.admission().permissions();
        let caller = permissions.anonymous(Place::of(peer, Some(local), self.reach));
        let read_only = self.frontend.read_only;
        let Some(client) = self.frontend.clients.enter(peer, local, read_only, caller) else {
            if !self.frontend.clients.is_closed() {
                tracing::info!("Redis client {peer} was refused: too many connections");
                refuse(stream).await;
            }
            return;
        };
        let id = client.id;
        let index = (0..self.load.len())
            .min_by_key(|&index| self.load[index].load(Ordering::Relaxed))
            .unwrap_or(0);
        self.load[index].fetch_add(1, Ordering::Relaxed);
        let arrived = match stream.into_std() {
            Ok(stream) => self.senders[index].send(Arrival { stream, client }).await.is_ok(),
            Err(_) => false,
        };
        if !arrived {
            self.load[index].fetch_sub(1, Ordering::Relaxed);
            self.frontend.clients.leave(id);
        }
    }
}

/// Refuses a client because the connection limit is reached.
async fn refuse(mut stream: TcpStream) {
    let mut line = BytesMut::new();
    Encoder::new(&mut line, Protocol::Resp2).error("ERR max number of clients reached");
    // The socket's buffer is empty, so this doesn't wait; if it fails, the client is gone.
    drop(stream.write_all(&line).await);
}

/// Performs the TLS handshake, if any, unless the connection is closed first.
async fn greet(frontend: &Frontend, client: &Client, stream: TcpStream) -> io::Result<Stream> {
    let mut greeting = pin!(frontend.entrance.greet(stream, client.peer));
    let stream = poll_fn(|context| {
        let greeted = greeting.as_mut().poll(context);
        if greeted.is_pending() && client.poll_stopped(context.waker()).is_ready() {
            return Poll::Ready(Err(io::ErrorKind::ConnectionAborted.into()));
        }
        greeted
    })
    .await?;
    if let Some(name) = stream.server_name() {
        client.server_name.get_or_init(|| name.into());
    } else if stream.is_encrypted() {
        // Node.js clients send no SNI unless told to, but do check the host they are sent to.
        let host = frontend.handle.monitor().client_host(client.local.ip());
        client.server_name.get_or_init(|| host.into());
    }
    if let Some(identity) = stream.identity() {
        let mut caller = client.caller.lock();
        let permissions = frontend.handle.admission().permissions();
        *caller = permissions.newcomer(caller.place(), Some(identity));
    }
    Ok(stream)
}

/// Serves the connections of one thread.
struct Thread {
    frontend: Arc<Frontend>,
    index: usize,
    load: Arc<[AtomicUsize]>,
    receiver: mpsc::Receiver<Arrival>,
}

impl Thread {
    async fn run(mut self) {
        while let Some(Arrival { stream, client }) = self.receiver.recv().await {
            let id = client.id;
            let stream = match TcpStream::from_std(stream) {
                Ok(stream) => stream,
                Err(error) => {
                    tracing::debug!("a Redis client disconnected immediately: {error}");
                    self.load[self.index].fetch_sub(1, Ordering::Relaxed);
                    self.frontend.clients.leave(id);
                    continue;
                }
            };
            self.frontend.stats.thread(self.index).connections.add(1);
            let frontend = Arc::clone(&self.frontend);
            let (load, index) = (Arc::clone(&self.load), self.index);
            tokio::spawn(async move {
                let served = match greet(&frontend, &client, stream).await {
                    Ok(stream) => Connection::new(frontend, client, index, stream).run().await,
                    Err(error) => {
                        frontend.clients.leave(id);
                        Err(error)
                    }
                };
                if let Err(error) = served {
                    // Clients disconnect in many ways, none of which is a fault of this node.
                    tracing::debug!("client {id} left: {error}");
                }
                load[index].fetch_sub(1, Ordering::Relaxed);
            });
        }
    }
}
