//! The client side of one connection.

use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use lsp_core::{ConnId, EndReason, Endpoint, Handle, Phase, Version};
use tokio::task::JoinSet;
use tracing::debug;

use crate::config::{Config, SocketOptions};
use crate::driver::Driver;
use crate::error::{BindError, CloseError, ConnectError, ReadError, RebindError, WriteError};
use crate::shared::{Shared, Stats, random_isn, random_seed};
use crate::socket::Socket;

/// The Happy Eyeballs delay before the server's next address is tried as well (RFC 8305, section
/// 5).
const HEAD_START: Duration = Duration::from_millis(250);

/// Whether a Connect carries an initial sequence number.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Connect {
    Numbered,
    /// For course servers from before 2021.
    Unnumbered,
}

/// A connection to a server.
///
/// All methods take `&self`: share it in an `Arc` to read in one task and write in another.
/// Dropping it closes it in the background; see the [crate's documentation](crate).
#[derive(Debug)]
pub struct Client {
    shared: Arc<Shared>,
    handle: Handle,
    id: ConnId,
    remote: SocketAddr,
    options: SocketOptions,
}

impl Client {
    /// Connects, waiting at most about `epoch_limit` epochs for the server. With
    /// [`Config::alternatives`], the first address that answers is used.
    ///
    /// # Errors
    ///
    /// [`ConnectError::NoAnswer`] if no server answered; other variants if no socket could be
    /// created.
    pub async fn connect(remote: SocketAddr, config: Config) -> Result<Self, ConnectError> {
        if config.alternatives.is_empty() {
            return Self::connect_to(remote, config).await;
        }
        let mut waiting = config.alternatives.clone().into_iter();
        // Dropping the set on return cancels the attempts still in flight.
        let mut asked = JoinSet::new();
        asked.spawn(Self::connect_to(remote, config.clone()));
        let mut first_error = None;
        loop {
            let ended = tokio::select! {
                ended = asked.join_next() => ended,
                () = tokio::time::sleep(HEAD_START), if waiting.len() > 0 => None,
            };
            match ended {
                Some(Ok(Ok(client))) => return Ok(client),
                Some(Ok(Err(error))) => drop(first_error.get_or_insert(error)),
                Some(Err(stopped)) if stopped.is_panic() => {
                    std::panic::resume_unwind(stopped.into_panic())
                }
                // Only a runtime shutdown cancels the attempts.
                Some(Err(_)) | None => {}
            }
            if let Some(next) = waiting.next() {
                asked.spawn(Self::connect_to(next, config.clone()));
            } else if asked.is_empty() {
                return Err(first_error.unwrap_or(ConnectError::NoAnswer { remote }));
            }
        }
    }

    async fn connect_to(remote: SocketAddr, config: Config) -> Result<Self, ConnectError> {
        if let Some(client) = Self::dial(remote, &config, Connect::Numbered).await? {
            return Ok(client);
        }
        // From another port: see `Endpoint::connect_unnumbered`.
        debug!(%remote, "the server's reply has no sequence number; reconnecting without one");
        let client = Self::dial(remote, &config, Connect::Unnumbered).await?;
        client.ok_or(ConnectError::NoAnswer { remote })
    }

    /// Connects from a new socket; `None` if the server's reply does not echo our sequence number.
    async fn dial(
        remote: SocketAddr,
        config: &Config,
        connect: Connect,
    ) -> Result<Option<Self>, ConnectError> {
        let core = config.validate().map_err(BindError::from)?;
        let local = unspecified(remote);
        let options = config.socket();
        let socket =
            Socket::bind(local, options).map_err(|source| BindError::Socket { local, source })?;
        let shared = Shared::new(Endpoint::client_seeded(core, &random_seed()?), socket.local());
        let now = shared.clock.now();
        let handle = match connect {
            Connect::Numbered => {
                let isn = random_isn()?;
                shared.lock().endpoint.connect(now, remote, isn)?
            }
            Connect::Unnumbered => shared.lock().endpoint.connect_unnumbered(now, remote)?,
        };
        Driver::spawn(Arc::clone(&shared), socket);
        // From here on the guard closes the connection, even if this future is dropped.
        let mut client = Self { shared, handle, id: ConnId::ZERO, remote, options };
        let id = client.connected().await?;
        Ok(id.map(|id| {
            client.id = id;
            client
        }))
    }

    /// Waits for the connection id; `None` if the server's reply does not echo our sequence number.
    async fn connected(&self) -> Result<Option<ConnId>, ConnectError> {
        loop {
            let news = self.shared.news.notified();
            {
                let state = self.shared.lock();
                if let Some(error) = &state.failure {
                    return Err(ConnectError::Socket(Arc::clone(error)));
                }
                if let Some(peer) = state.peers.get(&self.handle) {
                    return Ok(Some(peer.id));
                }
                if state.unnumbered {
                    return Ok(None);
                }
                let phase = state.endpoint.phase(self.handle);
                if phase.is_none_or(Phase::is_over) {
                    let remote = self.remote;
                    return Err(ConnectError::NoAnswer { remote });
                }
            }
            news.await;
        }
    }

    /// The connection id, which the server assigned.
    #[must_use]
    pub const fn conn_id(&self) -> ConnId {
        self.id
    }

    /// The server's address.
    #[must_use]
    pub const fn remote_addr(&self) -> SocketAddr {
        self.remote
    }

    /// The local address.
    #[must_use]
    pub fn local_addr(&self) -> SocketAddr {
        self.shared.lock().local
    }

    /// Migrates the connection to a new socket, for a program that learns of a network change
    /// before its packets fail. No message is lost or duplicated. Returns once the new socket is
    /// bound; the server switches within about a round trip.
    ///
    /// A server also follows a version 2 client without this call, after a change of source address
    /// or a NAT rebinding.
    ///
    /// # Errors
    ///
    /// [`RebindError`]; the connection keeps its old socket.
    pub async fn rebind(&self) -> Result<(), RebindError> {
        let local = unspecified(self.remote);
        let socket = Socket::bind(local, self.options)
            .map_err(|source| RebindError::Socket { local, source })?;
        let address = socket.local();
        {
            let mut state = self.shared.lock();
            let phase = state.endpoint.phase(self.handle);
            if state.closing || phase.is_none_or(Phase::is_over) {
                return Err(RebindError::Over);
            }
            if state.endpoint.version(self.handle) != Some(Version::V2) {
                return Err(RebindError::Unable);
            }
            state.rebound = Some(Box::new(socket));
            self.shared.ask_driver(state);
        }
        loop {
            let news = self.shared.news.notified();
            {
                let state = self.shared.lock();
                if state.local == address {
                    return Ok(());
                }
                if state.over {
                    return Err(RebindError::Over);
                }
                let waiting = state.rebound.as_ref().map(|socket| socket.local());
                if waiting != Some(address) {
                    return Err(RebindError::Overtaken);
                }
            }
            news.await;
        }
    }

    /// Waits for the next message.
    ///
    /// # Errors
    ///
    /// [`ReadError`] if no more can arrive: immediately after `close`, and after a lost connection
    /// once all received messages are read.
    pub async fn read(&self) -> Result<Bytes, ReadError> {
        loop {
            let news = self.shared.news.notified();
            if let Some(outcome) = self.read_now() {
                return outcome;
            }
            news.await;
        }
    }

    /// The next message, if one has arrived.
    ///
    /// # Errors
    ///
    /// As [`read`](Self::read).
    pub fn try_read(&self) -> Result<Option<Bytes>, ReadError> {
        self.read_now().transpose()
    }

    fn read_now(&self) -> Option<Result<Bytes, ReadError>> {
        let mut state = self.shared.lock();
        if state.closing {
            return Some(Err(ReadError::Closed));
        }
        let outcome = match state.read(self.handle) {
            Ok(Some(payload)) => Some(Ok(payload)),
            Ok(None) => {
                let failure = state.failure.as_ref();
                failure.map(|error| Err(ReadError::Socket(Arc::clone(error))))
            }
            Err(_over) => Some(Err(match state.reason(self.handle) {
                Some(EndReason::PeerClosed) => ReadError::ClosedByPeer,
                Some(EndReason::Misunderstood) => ReadError::Misunderstood,
                _ => ReadError::Lost,
            })),
        };
        if state.take_owes() {
            self.shared.ask_driver(state);
        }
        outcome
    }

    /// Queues a message; waits only while the queue is full.
    ///
    /// # Errors
    ///
    /// [`WriteError`], and the message isn't queued.
    pub async fn write(&self, payload: Bytes) -> Result<(), WriteError> {
        self.shared.write(self.handle, self.id, payload).await
    }

    /// Closes the connection for reads and writes, and waits until all written messages are
    /// acknowledged.
    ///
    /// # Errors
    ///
    /// [`CloseError::Lost`] if the server was lost first.
    pub async fn close(&self) -> Result<(), CloseError> {
        {
            let mut state = self.shared.lock();
            let phase = state.endpoint.phase(self.handle);
            if phase.is_none_or(Phase::is_over) && !state.closing {
                state.undelivered = 1;
            }
        }
        self.shared.shut_down();
        match self.shared.end().await {
            Ok(0) => Ok(()),
            Ok(connections) => Err(CloseError::Lost { connections }),
            Err(error) => Err(CloseError::Socket(error)),
        }
    }

    /// The connection's statistics; `None` once it has ended.
    #[must_use]
    pub fn stats(&self) -> Option<Stats> {
        self.shared.lock().stats(self.handle)
    }
}

impl Drop for Client {
    fn drop(&mut self) {
        self.shared.shut_down();
    }
}

/// The wildcard address of `remote`'s family, with an ephemeral port.
const fn unspecified(remote: SocketAddr) -> SocketAddr {
    match remote {
        SocketAddr::V4(_) => SocketAddr::new(std::net::IpAddr::V4(Ipv4Addr::UNSPECIFIED), 0),
        SocketAddr::V6(_) => SocketAddr::new(std::net::IpAddr::V6(Ipv6Addr::UNSPECIFIED), 0),
    }
}
