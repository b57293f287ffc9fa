//! Starting and stopping the door, and taking connections in.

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
use kv_node::accounts::Place;
use kv_node::exposition::Collector;
use kv_node::node::Handle;
use kv_node::shards::Order;
use kv_node::visitors::CLIENTS_MAX;
use listen::{Entrance, Reach, Speech, Stream};
use parking_lot::Mutex;
use resp::{Encoder, Protocol};
use thiserror::Error;
use tokio::io::AsyncWriteExt as _;
use tokio::net::TcpStream;
use tokio::runtime;
use tokio::sync::{mpsc, watch};

use super::clients::{Client, Clients};
use super::connection::Connection;
use super::denials::Denials;
use super::scans::Scans;
use super::session::Door;
use super::stats::{Stats, Totals};
use super::table::CommandTable;
use super::{limits, random};

/// What a client hears that doesn't encrypt and has to.
const NOT_ENCRYPTED: &str = "-ERR this port speaks TLS only: redis-cli wants --tls\r\n";

/// What can be chosen about the door.
#[derive(Clone, Debug)]
pub struct Options {
    /// Where to listen, `host:port`; port 0 takes a free one. Default `127.0.0.1:6379`.
    pub listen: String,
    /// Who may reach `listen`; an address that is too open is refused. Default this machine only.
    pub reach: Reach,
    /// Clients at once; more are refused. `CONFIG SET maxclients` changes it. Default 10,000.
    pub clients_max: usize,
    /// Threads that serve clients. Default: half of the processors, at least 1.
    pub threads: NonZeroUsize,
    /// Whether clients begin as after `READONLY`: with reads that may be a little old. Default no.
    pub read_only: bool,
    /// How old reads may be after `READONLY`. Default 1 s.
    pub max_staleness: Duration,
    /// Whether clients for clusters hear who leads which slots, and `DBSIZE` and its like are of the groups that this
    /// node leads, since such clients ask all. Default no: this node has everything.
    pub shows_leaders: bool,
    /// Whether a client hears `MOVED` when another node leads the slots of its keys. Default no: this node asks the other.
    pub redirects: bool,
    /// Which pipelined commands keep their order across shards. Default: those that share a key.
    pub pipeline_order: Order,
}

impl Default for Options {
    fn default() -> Self {
        let processors = thread::available_parallelism().map_or(1, NonZeroUsize::get);
        Self {
            listen: "127.0.0.1:6379".to_owned(),
            reach: Reach::ThisMachine,
            clients_max: CLIENTS_MAX,
            threads: NonZeroUsize::new(processors / 2).unwrap_or(NonZeroUsize::MIN),
            read_only: false,
            max_staleness: Duration::from_secs(1),
            shows_leaders: false,
            redirects: false,
            pipeline_order: Order::PerKey,
        }
    }
}

/// Why the door could not be opened.
#[derive(Debug, Error)]
pub enum RespError {
    /// The port can't be had.
    #[error("no port for Redis clients")]
    Listen(#[source] listen::Error),
    /// A thread or its runtime could not be made.
    #[error("could not start a thread for Redis clients")]
    Thread(#[source] io::Error),
}

/// The open door. Dropping it closes it without waiting for anybody.
#[derive(Debug)]
pub struct RespServer {
    door: Arc<Door>,
    local: SocketAddr,
    stop: watch::Sender<bool>,
    threads: Vec<JoinHandle<()>>,
}

impl RespServer {
    /// Opens the door of a node.
    ///
    /// # Errors
    ///
    /// When the address can't be listened on or a thread can't be started.
    pub fn start(handle: Handle, options: &Options) -> Result<Self, RespError> {
        let socket = listen::bind(&options.listen, options.reach).map_err(RespError::Listen)?;
        let local = socket.local_addr();
        // A node has one such door; of several the first is told to others.
        handle.admission().announce_resp(local);
        let commands = CommandTable::new();
        let stats = Stats::new(options.threads.get(), commands.all().len());
        let entrance = Entrance {
            reach: options.reach,
            ..handle.admission().entrance(Speech::Other, NOT_ENCRYPTED)
        };
        let clients = Clients::new(
            options.clients_max,
            handle.admission().connections().clone(),
        );
        let door = Arc::new(Door {
            handle,
            commands,
            clients,
            stats,
            denials: Denials::default(),
            entrance,
            started: Instant::now(),
            run_id: random::hex(40),
            sampled: Mutex::new((Instant::now(), 0)),
            read_only: options.read_only,
            max_staleness: options.max_staleness,
            shows_leaders: options.shows_leaders,
            redirects: options.redirects,
            order: options.pipeline_order,
            scans: Scans::default(),
        });
        let (stop, stopping) = watch::channel(false);
        let mut server = Self {
            door: Arc::clone(&door),
            local,
            stop,
            threads: Vec::new(),
        };
        let load: Arc<[AtomicUsize]> = (0..options.threads.get())
            .map(|_| AtomicUsize::new(0))
            .collect();
        let mut senders = Vec::new();
        for index in 0..options.threads.get() {
            let (sender, receiver) = mpsc::channel(limits::HANDOFF_MAX);
            senders.push(sender);
            let thread = Thread {
                door: Arc::clone(&door),
                index,
                load: Arc::clone(&load),
                receiver,
            };
            server.spawn(index, stopping.clone(), thread.run())?;
        }
        let acceptor = Acceptor {
            door,
            load,
            senders,
            reach: options.reach,
        };
        server.spawn(options.threads.get(), stopping, acceptor.run(socket))?;
        Ok(server)
    }

    /// Runs a future on a thread of its own until it ends or the door closes.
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
                // Connections that are left are dropped with the runtime.
            })
            .map_err(RespError::Thread)?;
        self.threads.push(thread);
        Ok(())
    }

    /// Where the door is, with the port that the system chose.
    #[must_use]
    pub const fn local_addr(&self) -> SocketAddr {
        self.local
    }

    /// Closes the door: nobody new comes in, pipelines under way are answered, then every
    /// connection is closed.
    pub async fn shutdown(self) {
        self.door.clients.close();
        self.door.clients.stop_all().await;
        self.stop.send_replace(true);
        for thread in self.threads {
            // They end at once now; a panic was reported by the thread itself.
            drop(thread.join());
        }
    }

    /// The frontend's counters, for `/metrics`.
    #[must_use]
    pub fn metrics(&self) -> Arc<dyn Collector> {
        Arc::<Door>::clone(&self.door)
    }
}

impl Door {
    /// The counters added up.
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

impl core::fmt::Debug for Door {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        f.debug_struct("Door")
            .field("clients", &self.clients.len())
            .finish_non_exhaustive()
    }
}

/// Takes connections in.
struct Acceptor {
    door: Arc<Door>,
    /// Connections of each thread.
    load: Arc<[AtomicUsize]>,
    senders: Vec<mpsc::Sender<Arrival>>,
    reach: Reach,
}

/// A connection on its way to its thread.
struct Arrival {
    stream: std::net::TcpStream,
    client: Arc<Client>,
}

impl Acceptor {
    async fn run(self, socket: listen::Socket) {
        let mut listener = match socket.listener() {
            Ok(listener) => listener,
            Err(error) => {
                tracing::error!("the door for Redis clients can't be watched: {error}");
                return;
            }
        };
        let permissions = self.door.handle.admission().permissions();
        let mut users = permissions.watch();
        loop {
            tokio::select! {
                arrived = listener.accept() => self.take(arrived.stream, arrived.peer).await,
                // An error would mean that the node is gone, which keeps the rights.
                Ok(()) = users.changed() => self.door.clients.expel(permissions),
            }
        }
    }

    async fn take(&self, stream: TcpStream, peer: SocketAddr) {
        // A client that is gone already is no reason for a message.
        let Ok(local) = stream.local_addr() else {
            return;
        };
        let permissions = self.door.handle.admission().permissions();
        let caller = permissions.anonymous(Place::of(peer, Some(local), self.reach));
        let read_only = self.door.read_only;
        let Some(client) = self.door.clients.enter(peer, local, read_only, caller) else {
            if !self.door.clients.is_closed() {
                tracing::info!("Redis client {peer} was refused: there are too many");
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
            Ok(stream) => self.senders[index]
                .send(Arrival { stream, client })
                .await
                .is_ok(),
            Err(_) => false,
        };
        if !arrived {
            self.load[index].fetch_sub(1, Ordering::Relaxed);
            self.door.clients.leave(id);
        }
    }
}

/// Tells a client that there are too many.
async fn refuse(mut stream: TcpStream) {
    let mut line = BytesMut::new();
    Encoder::new(&mut line, Protocol::Resp2).error("ERR max number of clients reached");
    // The socket's buffer is empty, so this doesn't wait; if it fails, the client is gone.
    drop(stream.write_all(&line).await);
}

/// Lets a client in, unless it is told to end before.
async fn greet(door: &Door, client: &Client, stream: TcpStream) -> io::Result<Stream> {
    let mut greeting = pin!(door.entrance.greet(stream, client.peer));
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
        let host = door.handle.monitor().client_host(client.local.ip());
        client.server_name.get_or_init(|| host.into());
    }
    if let Some(identity) = stream.identity() {
        let mut caller = client.caller.lock();
        let permissions = door.handle.admission().permissions();
        *caller = permissions.newcomer(caller.place(), Some(identity));
    }
    Ok(stream)
}

/// Serves the connections of one thread.
struct Thread {
    door: Arc<Door>,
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
                    tracing::debug!("a Redis client left at once: {error}");
                    self.load[self.index].fetch_sub(1, Ordering::Relaxed);
                    self.door.clients.leave(id);
                    continue;
                }
            };
            self.door.stats.thread(self.index).connections.add(1);
            let door = Arc::clone(&self.door);
            let (load, index) = (Arc::clone(&self.load), self.index);
            tokio::spawn(async move {
                let served = match greet(&door, &client, stream).await {
                    Ok(stream) => Connection::new(door, client, index, stream).run().await,
                    Err(error) => {
                        door.clients.leave(id);
                        Err(error)
                    }
                };
                if let Err(error) = served {
                    // Clients leave in many ways; none of them is a fault of this node.
                    tracing::debug!("client {id} left: {error}");
                }
                load[index].fetch_sub(1, Ordering::Relaxed);
            });
        }
    }
}
