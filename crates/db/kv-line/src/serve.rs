//! Starts and stops the line frontend, and accepts its connections.

use std::io;
use std::net::SocketAddr;

use kv_node::api::Handle;
use kv_node::api::visitors::{self, CLIENTS_MAX, Registration};
use listen::{Alpn, Connection as Arrival, Listener, ListenerPolicy, Reach};
use socket2::SockRef;
use thiserror::Error;
use tokio::io::AsyncWriteExt as _;
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio::task::{JoinError, JoinHandle, JoinSet};

use super::connection::Connection;
use super::limits;
use super::outlet::stopped;

/// The options of the line frontend.
#[derive(Clone, Debug)]
pub struct Options {
    /// The address to listen on, `host:port`; port 0 picks a free one. Default `127.0.0.1:5555`.
    pub listen: String,
    /// The clients that may reach `listen`; a more exposed address is refused. Default: loopback
    /// only.
    pub reach: Reach,
    /// The limit on concurrent clients. Default 10,000.
    pub clients_max: usize,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            listen: "127.0.0.1:5555".to_owned(),
            reach: Reach::ThisMachine,
            clients_max: CLIENTS_MAX,
        }
    }
}

/// Why the line frontend could not start.
#[derive(Debug, Error)]
pub enum LineError {
    /// The address cannot be bound.
    #[error("cannot bind the line protocol listener")]
    Listen(#[source] listen::Error),
}

/// The running frontend. Dropping it closes all connections at once.
#[derive(Debug)]
pub struct LineServer {
    local: SocketAddr,
    stop: watch::Sender<bool>,
    serving: JoinHandle<()>,
}

impl LineServer {
    /// Starts the frontend of a node, on the current runtime.
    ///
    /// # Errors
    ///
    /// When the address cannot be bound.
    pub fn start(handle: Handle, options: &Options) -> Result<Self, LineError> {
        let listener = listen::bind(&options.listen, options.reach)
            .and_then(listen::Socket::listener)
            .map_err(LineError::Listen)?;
        let local = listener.local_addr();
        handle.admission().line_counters().address = Some(local);
        let (stop, stopping) = watch::channel(false);
        let entrance = ListenerPolicy {
            reach: options.reach,
            ..handle.admission().entrance(Alpn::Other, "ERR this port speaks TLS only\n")
        };
        let acceptor = Acceptor {
            handle,
            entrance,
            clients_max: options.clients_max,
            stopping,
            clients: JoinSet::new(),
        };
        let serving = tokio::spawn(acceptor.run(listener));
        Ok(Self { local, stop, serving })
    }

    /// The listener's address, with the port that the system chose.
    #[must_use]
    pub const fn local_addr(&self) -> SocketAddr {
        self.local
    }

    /// Stops accepting, answers the requests in flight, and then closes every connection.
    pub async fn shutdown(self) {
        self.stop.send_replace(true);
        if let Err(error) = self.serving.await {
            tracing::error!("the line frontend panicked: {error}");
        }
    }
}

/// Accepts connections.
struct Acceptor {
    handle: Handle,
    entrance: ListenerPolicy,
    clients_max: usize,
    stopping: watch::Receiver<bool>,
    clients: JoinSet<()>,
}

impl Acceptor {
    async fn run(mut self, mut listener: Listener) {
        loop {
            tokio::select! {
                () = stopped(&mut self.stopping) => break,
                arrival = listener.accept() => self.take(arrival).await,
                Some(ended) = self.clients.join_next() => check(ended),
            }
        }
        drop(listener);
        while let Some(ended) = self.clients.join_next().await {
            check(ended);
        }
    }

    async fn take(&mut self, arrival: Arrival) {
        let Arrival { stream, peer, .. } = arrival;
        let Some(presence) = Presence::new(&self.handle, self.clients_max, peer) else {
            tracing::warn!(
                "line client {peer} was refused: the limit of {} connections is reached",
                self.clients_max
            );
            // If this fails, the client is gone.
            drop(refuse(stream).await);
            return;
        };
        if let Err(error) = SockRef::from(&stream).set_tcp_notsent_lowat(limits::UNSENT_BYTES_MAX) {
            // The client has already disconnected, which the first read detects.
            tracing::debug!("cannot limit the send buffer of line client {peer}: {error}");
        }
        let (handle, entrance) = (self.handle.clone(), self.entrance.clone());
        let mut stopping = self.stopping.clone();
        self.clients.spawn(async move {
            let greeted = tokio::select! {
                greeted = entrance.greet(stream, peer) => greeted,
                () = stopped(&mut stopping) => return,
            };
            let stream = match greeted {
                Ok(stream) => stream,
                Err(error) => {
                    tracing::info!("rejected the connection from line client {peer}: {error}");
                    return;
                }
            };
            let end = Connection::new(handle, stream, peer, stopping).run().await;
            drop(presence);
            tracing::info!("line client {peer} disconnected: {end}");
        });
    }
}

/// Refuses a client because the connection limit is reached.
async fn refuse(mut stream: TcpStream) -> io::Result<()> {
    // The socket's buffer is empty, so this doesn't wait.
    stream.write_all(b"ERR max number of clients reached\n").await
}

fn check(ended: Result<(), JoinError>) {
    if let Err(error) = ended {
        tracing::error!("a line protocol connection panicked: {error}");
    }
}

/// Counts a client as connected until it is dropped.
struct Presence {
    handle: Handle,
    _visit: Registration,
}

impl Presence {
    /// `None` if the connection limit is reached.
    fn new(handle: &Handle, clients_max: usize, peer: SocketAddr) -> Option<Self> {
        let mut line = handle.admission().line_counters();
        if line.active >= clients_max as u64 {
            line.refused += 1;
            return None;
        }
        line.active += 1;
        let visitors = handle.admission().connections();
        let visit = visitors.enter(visitors::Frontend::Line, Some(peer), line.address);
        Some(Self { handle: handle.clone(), _visit: visit })
    }
}

impl Drop for Presence {
    fn drop(&mut self) {
        let mut line = self.handle.admission().line_counters();
        line.active -= 1;
        line.dropped += 1;
    }
}
