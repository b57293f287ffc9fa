//! Accessors for the state of connections.

use std::net::SocketAddr;

use crate::connection::{Connection, Stats};
use crate::endpoint::link::Link;
use crate::endpoint::{EndReason, Endpoint, EndpointStats, Handle, Version};
use crate::keys::PublicKey;
use crate::message::ConnId;
use crate::recovery::Path;
use crate::state::Phase;
use crate::v2::state::State;

impl Endpoint {
    fn link(&self, handle: Handle) -> Option<&Link> {
        self.connections.get(&handle).map(|entry| &entry.link)
    }

    /// A connection's id: the same on both sides. Zero before a client knows it.
    #[must_use]
    pub fn id(&self, handle: Handle) -> Option<ConnId> {
        Some(match self.link(handle)? {
            Link::V1(connection) => connection.id(),
            Link::V2(connection) => connection.id(),
        })
    }

    /// A connection's lifecycle phase.
    #[must_use]
    pub fn phase(&self, handle: Handle) -> Option<Phase> {
        self.link(handle).map(Link::phase)
    }

    /// A connection's protocol version; `None` until it is negotiated.
    #[must_use]
    pub fn version(&self, handle: Handle) -> Option<Version> {
        match self.link(handle)? {
            Link::V1(_) => Some(Version::V1),
            Link::V2(connection) if connection.state() == State::Connecting => None,
            Link::V2(_) => Some(Version::V2),
        }
    }

    /// A connection's counters. In version 2 they count datagrams with data, not messages.
    #[must_use]
    pub fn connection_stats(&self, handle: Handle) -> Option<Stats> {
        Some(match self.link(handle)? {
            Link::V1(connection) => connection.stats(),
            Link::V2(connection) => connection.stats(),
        })
    }

    /// A connection's round-trip and bandwidth estimates; `None` if it does not measure them.
    #[must_use]
    pub fn path(&self, handle: Handle) -> Option<Path> {
        match self.link(handle)? {
            Link::V1(connection) => connection.path(),
            Link::V2(connection) => Some(connection.path()),
        }
    }

    /// The largest datagram confirmed by path MTU discovery; `None` in version 1, which does not
    /// probe.
    #[must_use]
    pub fn datagram_bytes(&self, handle: Handle) -> Option<usize> {
        match self.link(handle)? {
            Link::V1(_) => None,
            Link::V2(connection) => Some(connection.datagram_bytes()),
        }
    }

    /// The number of updates of a connection's sending key.
    #[must_use]
    pub fn key_generation(&self, handle: Handle) -> Option<u64> {
        match self.link(handle)? {
            Link::V1(_) => None,
            Link::V2(connection) => Some(connection.key_generation()),
        }
    }

    /// How many messages were written to a connection from the first unacknowledged one on. The peer
    /// cannot read past that one, even if it has acknowledged later ones.
    #[must_use]
    pub fn pending(&self, handle: Handle) -> Option<usize> {
        Some(match self.link(handle)? {
            Link::V1(connection) => connection.pending(),
            Link::V2(connection) => connection.pending(),
        })
    }

    /// Why a connection ended; `None` while it is open.
    #[must_use]
    pub fn end_reason(&self, handle: Handle) -> Option<EndReason> {
        match self.link(handle)? {
            Link::V1(connection) if connection.phase() != Phase::Lost => None,
            Link::V1(connection) if connection.is_misunderstood() => Some(EndReason::Misunderstood),
            Link::V1(_) => Some(EndReason::Silent),
            Link::V2(connection) => connection.reason(),
        }
    }

    /// This endpoint's version 2 public key, which clients pin.
    #[must_use]
    pub fn public_key(&self) -> PublicKey {
        self.binary.public_key()
    }

    /// Borrows a version 1 connection for inspection.
    #[must_use]
    pub fn connection(&self, handle: Handle) -> Option<&Connection> {
        match self.link(handle)? {
            Link::V1(connection) => Some(connection),
            Link::V2(_) => None,
        }
    }

    /// A connection's peer.
    #[must_use]
    pub fn remote(&self, handle: Handle) -> Option<SocketAddr> {
        self.connections.get(&handle).map(|entry| entry.remote)
    }

    /// All connections reported to the application, including lost ones with unread messages.
    pub fn handles(&self) -> impl Iterator<Item = Handle> + '_ {
        let announced = |entry: &(_, &crate::endpoint::Entry)| entry.1.link.is_announced();
        let entries = self.connections.iter();
        entries.filter(announced).map(|(&handle, _)| handle)
    }

    /// Whether there are no connections.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.connections.is_empty()
    }

    /// The received, unread bytes of all connections.
    #[must_use]
    pub const fn held_bytes(&self) -> usize {
        self.held_bytes
    }

    /// The counts of received and dropped datagrams.
    #[must_use]
    pub const fn stats(&self) -> EndpointStats {
        self.stats
    }
}
