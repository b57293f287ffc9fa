//! Binding a port and accepting connections.

use core::convert::Infallible;
use core::future::{Future as _, poll_fn};
use core::pin::Pin;
use core::task::{Context, Poll, ready};
use core::time::Duration;
use std::io;
use std::net::SocketAddr;
use std::os::fd::AsRawFd as _;

use futures_core::Stream;
use rustix::io::Errno;
use rustix::process::{Resource, getrlimit};
use socket2::{Domain, SockRef, TcpKeepalive, Type};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::{Instant, Sleep, sleep};

use crate::{Error, Reach, allowed};

/// The length of the kernel's accept queue. Many clients may reconnect at once.
const BACKLOG: i32 = 1_024;

/// A pause after a failure to accept: usually the process has no file descriptor left.
const PAUSE: Duration = Duration::from_millis(100);

/// An eighth of a process's file descriptors, up to this many, are kept free of accepted connections.
/// Otherwise idle clients could leave none for the next file of its log.
const RESERVED_MAX: u64 = 512;

/// The idle time after which the kernel sends TCP keepalive probes.
pub const KEEPALIVE: Duration = Duration::from_secs(30);

/// The interval of the probes, and the number without an answer that ends the connection. Until
/// then, a client whose host has vanished keeps its place in the queues of lists and locks.
const PROBES: (Duration, u32) = (Duration::from_secs(10), 3);

/// A bound port. Clients can connect, and wait until they are accepted.
#[derive(Debug)]
pub struct Socket {
    address: Box<str>,
    socket: std::net::TcpListener,
    local: SocketAddr,
}

/// Binds `host:port`; port 0 picks a free one. For a host with several addresses, the first that
/// can be bound is used.
///
/// # Errors
///
/// If it is more exposed than `reach` allows, or cannot be bound.
pub fn bind(address: &str, reach: Reach) -> Result<Socket, Error> {
    let mut failure = None;
    for candidate in allowed(address, reach)? {
        match bind_to(candidate) {
            Ok((socket, local)) => {
                let address = address.into();
                return Ok(Socket { address, socket, local });
            }
            // Report the error of the first address, which is the one that users expect.
            Err(error) => failure = failure.or(Some(error)),
        }
    }
    let failure = failure.unwrap_or_else(|| io::ErrorKind::AddrNotAvailable.into());
    Err(Error::of_bind(address, failure))
}

fn bind_to(address: SocketAddr) -> io::Result<(std::net::TcpListener, SocketAddr)> {
    let socket = socket2::Socket::new(Domain::for_address(address), Type::STREAM, None)?;
    // Allow rebinding while a stopped server's connections are in `TIME_WAIT`.
    socket.set_reuse_address(true)?;
    socket.bind(&address.into())?;
    socket.listen(BACKLOG)?;
    socket.set_nonblocking(true)?;
    let socket = std::net::TcpListener::from(socket);
    let local = socket.local_addr()?;
    Ok((socket, local))
}

impl Socket {
    /// The listener's address, with the port that the system chose.
    #[must_use]
    pub const fn local_addr(&self) -> SocketAddr {
        self.local
    }

    /// Starts accepting connections on the current runtime.
    ///
    /// # Errors
    ///
    /// If the socket cannot be registered with the runtime.
    pub fn listener(self) -> Result<Listener, Error> {
        let inner = TcpListener::from_std(self.socket)
            .map_err(|source| Error::System { address: self.address, source })?;
        Ok(Listener { inner, local: self.local, is_for_peers: false, trouble: None })
    }
}

/// An accepted connection, with `TCP_NODELAY` set.
#[derive(Debug)]
#[non_exhaustive]
pub struct Connection {
    /// The socket.
    pub stream: TcpStream,
    /// The client's address.
    pub peer: SocketAddr,
}

/// Accepts connections until it is dropped. It is also a stream of them, for gRPC servers.
#[derive(Debug)]
pub struct Listener {
    inner: TcpListener,
    local: SocketAddr,
    is_for_peers: bool,
    trouble: Option<AcceptFailures>,
}

/// A period in which `accept` keeps failing.
#[derive(Debug)]
struct AcceptFailures {
    since: Instant,
    pause: Pin<Box<Sleep>>,
}

impl Listener {
    /// Lets it use half of the reserved file descriptors, so that the clients of other listeners
    /// cannot lock out peers and operators.
    #[must_use]
    pub const fn for_peers(mut self) -> Self {
        self.is_for_peers = true;
        self
    }

    /// The listener's address.
    #[must_use]
    pub const fn local_addr(&self) -> SocketAddr {
        self.local
    }

    /// The next connection. Cancel-safe.
    pub async fn accept(&mut self) -> Connection {
        poll_fn(|context| self.poll_accept(context)).await
    }

    /// The polling form of [`accept`](Self::accept).
    pub(crate) fn poll_accept(&mut self, context: &mut Context<'_>) -> Poll<Connection> {
        loop {
            if let Some(trouble) = &mut self.trouble
                && !trouble.pause.is_elapsed()
            {
                ready!(trouble.pause.as_mut().poll(context));
            }
            match ready!(self.inner.poll_accept(context)) {
                Ok((stream, _)) if is_reserved(&stream, self.is_for_peers) => {
                    self.hold_on(&Errno::MFILE.into());
                }
                Ok((stream, peer)) => {
                    if let Some(AcceptFailures { since, .. }) = self.trouble.take() {
                        let lasted = since.elapsed();
                        tracing::info!(
                            "{} accepts connections again, after {lasted:?}",
                            self.local
                        );
                    }
                    if let Err(error) = prepare(&stream) {
                        // The client has already disconnected, which the first read detects.
                        tracing::debug!("{peer} disconnected immediately: {error}");
                    }
                    return Poll::Ready(Connection { stream, peer });
                }
                // The error concerns only that client; accept the next one.
                Err(error) if is_of_a_client(&error) => {}
                Err(error) => self.hold_on(&error),
            }
        }
    }

    /// Backs off before the next attempt. Logs only once, since the failure may persist.
    fn hold_on(&mut self, error: &io::Error) {
        let since = self.trouble.take().map(|trouble| trouble.since);
        if since.is_none() {
            tracing::warn!("{} can't accept connections: {error}; trying again", self.local);
        }
        self.trouble = Some(AcceptFailures {
            since: since.unwrap_or_else(Instant::now),
            pause: Box::pin(sleep(PAUSE)),
        });
    }
}

impl Stream for Listener {
    type Item = Result<TcpStream, Infallible>;

    fn poll_next(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let connection = ready!(self.get_mut().poll_accept(context));
        Poll::Ready(Some(Ok(connection.stream)))
    }
}

/// Whether a socket has one of the reserved descriptors. The kernel assigns the lowest free one
/// (see open(2)), so all others are then in use.
fn is_reserved(stream: &TcpStream, is_for_peers: bool) -> bool {
    let number = u64::from(stream.as_raw_fd().unsigned_abs());
    let limit = getrlimit(Resource::Nofile).current;
    let reserved = |limit: u64| RESERVED_MAX.min(limit / 8) / if is_for_peers { 2 } else { 1 };
    limit.is_some_and(|limit| number >= limit - reserved(limit))
}

/// Enables `TCP_NODELAY`, and keepalive to detect dead peers.
fn prepare(stream: &TcpStream) -> io::Result<()> {
    stream.set_nodelay(true)?;
    let keepalive = TcpKeepalive::new().with_time(KEEPALIVE);
    SockRef::from(stream)
        .set_tcp_keepalive(&keepalive.with_interval(PROBES.0).with_retries(PROBES.1))
}

/// Whether the error concerns a single pending connection, as Linux reports them: see accept(2).
fn is_of_a_client(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        io::ErrorKind::ConnectionAborted
            | io::ErrorKind::ConnectionReset
            | io::ErrorKind::HostUnreachable
            | io::ErrorKind::Interrupted
            | io::ErrorKind::NetworkDown
            | io::ErrorKind::NetworkUnreachable
            | io::ErrorKind::TimedOut
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_port_is_not_taken_twice() {
        let first = bind("127.0.0.1:0", Reach::ThisMachine).unwrap();
        let address = first.local_addr().to_string();
        let error = bind(&address, Reach::ThisMachine).unwrap_err();
        assert!(matches!(error, Error::InUse { .. }), "{error}");
        drop(first);
        bind(&address, Reach::ThisMachine).unwrap();
    }

    #[test]
    fn an_address_of_another_machine_is_named_as_such() {
        // TEST-NET-1 of RFC 5737, which no host has.
        let error = bind("192.0.2.1:0", Reach::Anybody).unwrap_err();
        assert!(matches!(error, Error::NotHere { .. }), "{error}");
    }

    #[test]
    fn a_port_that_others_can_reach_is_not_even_bound() {
        let error = bind("0.0.0.0:0", Reach::ThisMachine).unwrap_err();
        assert!(matches!(error, Error::Open { .. }), "{error}");
        assert!(error.hint().unwrap().contains("--insecure-listen"));
    }

    #[tokio::test]
    async fn connections_arrive_ready_for_small_messages() {
        let socket = bind("localhost:0", Reach::ThisMachine).unwrap();
        let client = TcpStream::connect(socket.local_addr()).await.unwrap();
        let connection = socket.listener().unwrap().accept().await;
        assert_eq!(connection.peer, client.local_addr().unwrap());
        assert!(connection.stream.nodelay().unwrap());
        assert!(SockRef::from(&connection.stream).keepalive().unwrap());
    }
}
