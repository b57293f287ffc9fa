//! The server side: many connections on one socket.

use std::net::SocketAddr;
use std::sync::Arc;

use bytes::Bytes;
use lsp_core::{ConnId, Endpoint, EndpointStats, PublicKey};

use crate::config::Config;
use crate::driver::Driver;
use crate::error::{BindError, CloseError, ConnError, ServerClosed, WriteError};
use crate::shared::{Found, Shared, Stats, random_seed};
use crate::socket::Socket;

/// A connection's id, with its next message or the reason that it ended.
pub type Incoming = (ConnId, Result<Bytes, ConnError>);

/// A server, to which clients connect.
///
/// All methods take `&self`: share it in an `Arc`. Several tasks may read; each message goes
/// to one of them. Dropping it closes it in the background; see the
/// [crate's documentation](crate).
#[derive(Debug)]
pub struct Server {
    shared: Arc<Shared>,
}

impl Server {
    /// Binds a socket and starts accepting connections.
    ///
    /// A server on `0.0.0.0` or `::` replies to each client from the address that the client sent
    /// to.
    ///
    /// # Errors
    ///
    /// [`BindError`] if the configuration is invalid or the address cannot be bound.
    #[expect(clippy::unused_async, reason = "it starts a task, and so must run within a runtime")]
    pub async fn bind(local: SocketAddr, config: Config) -> Result<Self, BindError> {
        Self::bind_filtered(local, &config, None)
    }

    /// As [`Self::bind`], but a client whose first message fails the filter gets no acknowledgement
    /// and loses its connection. A read reports that connection as closed. The filter runs under
    /// the endpoint's lock.
    ///
    /// Internal: it may change in any release.
    #[doc(hidden)]
    pub fn bind_filtered(
        local: SocketAddr,
        config: &Config,
        filter: Option<fn(&[u8]) -> bool>,
    ) -> Result<Self, BindError> {
        let core = config.validate()?;
        let socket = Socket::bind(local, config.socket())
            .map_err(|source| BindError::Socket { local, source })?;
        let shared = Shared::new(Endpoint::server_seeded(core, &random_seed()?), socket.local());
        shared.lock().filter = filter;
        Driver::spawn(Arc::clone(&shared), socket.for_server());
        Ok(Self { shared })
    }

    /// The address that it listens on.
    #[must_use]
    pub fn local_addr(&self) -> SocketAddr {
        self.shared.lock().local
    }

    /// The server's version 2 public key, which clients pin.
    #[must_use]
    pub fn public_key(&self) -> PublicKey {
        self.shared.lock().endpoint.public_key()
    }

    /// Waits for the next message of any connection, or for the end of one.
    ///
    /// Connections are served round-robin, one message each. A connection that was lost, or that
    /// [`close_conn`](Self::close_conn) closed, is reported once, after its last message.
    ///
    /// # Errors
    ///
    /// [`ServerClosed`] if no more can arrive.
    pub async fn read(&self) -> Result<Incoming, ServerClosed> {
        loop {
            let news = self.shared.news.notified();
            if let Some(found) = self.try_read()? {
                return Ok(found);
            }
            news.await;
        }
    }

    /// As [`read`](Self::read), without waiting.
    ///
    /// # Errors
    ///
    /// [`ServerClosed`] if no more can arrive.
    pub fn try_read(&self) -> Result<Option<Incoming>, ServerClosed> {
        let mut state = self.shared.lock();
        if state.closing {
            return Err(ServerClosed::Closed);
        }
        let found = state.read_next();
        let failure = state.failure.clone();
        if state.take_owes() {
            self.shared.ask_driver(state);
        }
        match (found, failure) {
            (Found::Message(id, payload), _) => Ok(Some((id, Ok(payload)))),
            (Found::End(id, end), _) => Ok(Some((id, Err(end)))),
            (Found::Nothing, Some(error)) => Err(ServerClosed::Socket(error)),
            (Found::Nothing, None) => Ok(None),
        }
    }

    /// Queues a message for a client; waits only while that connection's queue is full.
    ///
    /// # Errors
    ///
    /// [`WriteError`], and the message isn't queued.
    pub async fn write(&self, id: ConnId, payload: Bytes) -> Result<(), WriteError> {
        let handle = self.shared.lock().ids.get(&id).copied();
        let handle = handle.ok_or(WriteError::Unknown { id })?;
        self.shared.write(handle, id, payload).await
    }

    /// Closes one connection for reads and writes. Messages already written are still delivered, in
    /// the background.
    ///
    /// # Errors
    ///
    /// [`CloseError::Unknown`] when there is no such connection.
    pub fn close_conn(&self, id: ConnId) -> Result<(), CloseError> {
        let mut state = self.shared.lock();
        if !state.close_conn(self.shared.clock.now(), id) {
            return Err(CloseError::Unknown { id });
        }
        self.shared.ask_driver(state);
        self.shared.news.notify_waiters();
        Ok(())
    }

    /// Acknowledges no further messages. Those that have arrived can still be read: call this before
    /// the last reads, so that no client counts a message as delivered that was never read.
    pub fn refuse_messages(&self) {
        self.shared.lock().endpoint.refuse_data();
    }

    /// Closes all connections and the socket. Returns when everything that was written is
    /// acknowledged.
    ///
    /// # Errors
    ///
    /// [`CloseError::Lost`] when clients were lost meanwhile.
    pub async fn close(&self) -> Result<(), CloseError> {
        self.shared.shut_down();
        match self.shared.end().await {
            Ok(0) => Ok(()),
            Ok(connections) => Err(CloseError::Lost { connections }),
            Err(error) => Err(CloseError::Socket(error)),
        }
    }

    /// The socket's counts of received and dropped datagrams.
    #[must_use]
    pub fn endpoint_stats(&self) -> EndpointStats {
        self.shared.lock().endpoint.stats()
    }

    /// A connection's statistics; `None` if it does not exist.
    #[must_use]
    pub fn stats(&self, id: ConnId) -> Option<Stats> {
        let state = self.shared.lock();
        let handle = *state.ids.get(&id)?;
        state.stats(handle)
    }

    /// A client's address; `None` if the connection does not exist.
    #[must_use]
    pub fn remote_addr(&self, id: ConnId) -> Option<SocketAddr> {
        let state = self.shared.lock();
        let handle = *state.ids.get(&id)?;
        state.endpoint.remote(handle)
    }

    /// The number of connections.
    #[must_use]
    pub fn connections(&self) -> usize {
        self.shared.lock().ids.len()
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        self.shared.shut_down();
    }
}
