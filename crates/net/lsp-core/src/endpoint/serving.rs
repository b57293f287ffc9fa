//! The application's calls: connect, write, read, close and shut down.

use std::net::SocketAddr;

use bytes::Bytes;
use stdx::Instant;

use crate::config::Protocol;
use crate::connection::{CloseError, Connection, ReadError, WriteError};
use crate::endpoint::dialect::Dialect;
use crate::endpoint::link::Link;
use crate::endpoint::{ConnectError, Endpoint, Handle};
use crate::message::SeqNum;
use crate::state::Phase;

impl Endpoint {
    /// Opens a connection to a server.
    ///
    /// # Errors
    ///
    /// [`ConnectError`] if one to that address exists, or the connection limit is reached.
    pub fn connect(
        &mut self,
        now: Instant,
        remote: SocketAddr,
        isn: SeqNum,
    ) -> Result<Handle, ConnectError> {
        self.may_connect(remote)?;
        let link = match self.config.protocol {
            Protocol::V1 => {
                let connection = Connection::connect(self.config.clone(), isn, now);
                Link::V1(Box::new(connection))
            }
            Protocol::V2 | Protocol::Auto => self.offer(now, remote, isn),
        };
        let handle = self.insert(now, remote, link);
        self.routes.insert(remote, handle);
        Ok(handle)
    }

    /// Connects in version 1, without a sequence number, to a server that caused
    /// [`Event::Unnumbered`](crate::Event::Unnumbered): see [`Connection::connect_unnumbered`]. Use
    /// a new local address: otherwise a heartbeat of an older connection, which has the number
    /// zero, would be mistaken for the reply.
    ///
    /// # Errors
    ///
    /// As [`connect`](Self::connect).
    pub fn connect_unnumbered(
        &mut self,
        now: Instant,
        remote: SocketAddr,
    ) -> Result<Handle, ConnectError> {
        self.may_connect(remote)?;
        let connection = Connection::connect_unnumbered(self.config.clone(), now);
        let handle = self.insert(now, remote, Link::V1(Box::new(connection)));
        if let Some(entry) = self.connections.get_mut(&handle) {
            entry.dialect = Dialect::UNKNOWN;
        }
        self.routes.insert(remote, handle);
        Ok(handle)
    }

    fn may_connect(&self, remote: SocketAddr) -> Result<(), ConnectError> {
        if self.routes.contains_key(&remote) {
            return Err(ConnectError::Exists { remote });
        }
        let connections = self.connections.len();
        if connections >= self.config.connections_max {
            return Err(ConnectError::TooMany { connections });
        }
        Ok(())
    }

    /// Queues a message for a connection's peer.
    ///
    /// # Errors
    ///
    /// [`WriteError`], and nothing is queued.
    pub fn write(&mut self, handle: Handle, payload: Bytes) -> Result<(), WriteError> {
        let entry = self.connections.get_mut(&handle).ok_or(WriteError::Unknown)?;
        entry.link.write(payload)?;
        self.enqueue(handle);
        Ok(())
    }

    /// The next message of a connection; `None` if there is none yet.
    ///
    /// # Errors
    ///
    /// [`ReadError`] if no more can arrive. With [`ReadError::Lost`] the connection is gone.
    pub fn read(&mut self, handle: Handle) -> Result<Option<Bytes>, ReadError> {
        let entry = self.connections.get_mut(&handle).ok_or(ReadError::Unknown)?;
        let outcome = entry.link.read();
        self.recount(handle);
        if outcome == Err(ReadError::Lost) {
            self.remove(handle);
        } else {
            self.enqueue(handle);
        }
        outcome
    }

    /// Closes a connection: see [`Connection::close`]. A lost connection's unread messages are
    /// discarded.
    ///
    /// # Errors
    ///
    /// [`CloseError`] when there is nothing to close.
    pub fn close(&mut self, now: Instant, handle: Handle) -> Result<(), CloseError> {
        let entry = self.connections.get_mut(&handle).ok_or(CloseError::Unknown)?;
        if entry.link.phase() == Phase::Lost {
            self.remove(handle);
            return Ok(());
        }
        entry.link.close()?;
        self.enqueue(handle);
        self.settle(now, handle);
        Ok(())
    }

    /// Forgets a connection at once, and acknowledges nothing more. Its peer finds it lost.
    ///
    /// Internal: it may change in any release.
    pub fn abort(&mut self, handle: Handle) {
        if let Some(entry) = self.connections.get_mut(&handle) {
            self.unproven -= usize::from(core::mem::take(&mut entry.unproven));
        }
        self.remove(handle);
    }

    /// Drops all further data without an acknowledgement, also while its connection closes. What has
    /// arrived can still be read, so a reader that goes on until nothing is left has every message
    /// that a peer counts as delivered.
    pub const fn refuse_data(&mut self) {
        self.refuses_data = true;
    }

    /// Stops accepting connections and closes all existing ones. The endpoint is done when
    /// [`is_empty`](Self::is_empty).
    pub fn shut_down(&mut self, now: Instant) {
        self.accepts = false;
        let handles: Vec<Handle> = self.connections.keys().copied().collect();
        for handle in handles {
            // This fails harmlessly if the connection is already closing.
            let _already_closing = self.close(now, handle);
        }
    }
}
