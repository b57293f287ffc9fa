//! Many connections behind one socket.
//!
//! An endpoint routes each datagram to its connection, accepts Connects, keeps all timers in one
//! queue, and serves the connections that have something to send round-robin. It also enforces the
//! limits that span connections: their number in total, per address and unvalidated, and their
//! combined memory.
//!
//! Version 1 identifies a connection by the peer's address and port, and the id in the message must
//! match too. Version 2 uses a random id in each packet, which allows connection migration. Its
//! routing is in [`binary`], and the code common to both versions in [`link`].

mod binary;
mod bookkeeping;
mod dialect;
mod link;
mod serving;
mod views;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::{IpAddr, SocketAddr};

use stdx::Instant;
use thiserror::Error;

use crate::config::{Protocol, ValidConfig};
use crate::connection::{Connection, Event};
use crate::endpoint::binary::Binary;
use crate::endpoint::dialect::Dialect;
use crate::endpoint::link::Link;
use crate::keys::{KEY_BYTES, Seed};
use crate::message::{ConnId, Message, SeqNum};
use crate::v2;
use crate::wire::{self, DecodeError};

stdx::id! {
    /// Identifies a connection of an [`Endpoint`]. Never reused.
    pub struct Handle("h");
}

/// An outgoing datagram's destination and length.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Transmit {
    /// The peer's address.
    pub to: SocketAddr,
    /// How many bytes were appended to the buffer.
    pub bytes: usize,
}

/// An error from opening a connection.
#[derive(Clone, Copy, Debug, Eq, Error, PartialEq)]
pub enum ConnectError {
    /// This endpoint already has a connection to that address.
    #[error("a connection to {remote} exists")]
    Exists {
        /// The address.
        remote: SocketAddr,
    },
    /// The connection limit is reached.
    #[error("{connections} connections are open, the configured maximum")]
    TooMany {
        /// The number of connections.
        connections: usize,
    },
}

/// An endpoint's counts of received and dropped datagrams.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct EndpointStats {
    /// Datagrams received.
    pub datagrams: u64,
    /// Datagrams that could not be decoded.
    pub malformed: u64,
    /// Data messages with a truncated payload.
    pub short: u64,
    /// Data messages with a wrong checksum.
    pub corrupt: u64,
    /// Messages that belong to no connection.
    pub unrouted: u64,
    /// Connects refused for one of the limits.
    pub refused: u64,
    /// Data messages dropped at the endpoint's memory limit, or after [`Endpoint::refuse_data`].
    pub overloaded: u64,
}

/// A version of the protocol.
#[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub enum Version {
    /// `docs/spec/lsp.md`: JSON, as the original.
    V1,
    /// `docs/spec/lsp2.md`: binary, encrypted.
    V2,
}

/// Why a connection ended without a local close.
#[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub enum EndReason {
    /// The peer timed out: it was silent for `epoch_limit` epochs.
    Silent,
    /// The peer closed the connection. Version 2 only: in version 1 a close appears as a timeout.
    PeerClosed,
    /// The peer no longer knows the connection: it has restarted.
    Reset,
    /// The authenticated peer violated the protocol: a bug on one of the sides.
    Violation,
    /// The peer is alive but never acknowledged anything: it speaks an unsupported dialect. Only
    /// after [`Endpoint::connect_unnumbered`].
    Misunderstood,
}

#[derive(Debug)]
struct Entry {
    link: Link,
    dialect: Dialect,
    /// The peer's address, whose per-address limit the connection counts against.
    remote: SocketAddr,
    /// The connection's key in the timer queue.
    timer: Option<Instant>,
    /// Whether it is in the round-robin send queue.
    queued: bool,
    /// Datagrams that it sent in this turn.
    turn: u32,
    waiting: Waiting,
    /// Its current contribution to the endpoint's totals.
    held_bytes: usize,
    unproven: bool,
}

/// The kinds of a connection's events that are queued. Further ones of the same kind are coalesced.
#[derive(Clone, Copy, Debug, Default)]
struct Waiting {
    readable: bool,
    writable: bool,
    unnumbered: bool,
}

/// All connections of one socket.
///
/// The same four kinds of methods as [`Connection`], for all of them at once:
/// [`on_datagram`](Self::on_datagram) and [`on_timeout`](Self::on_timeout) are inputs;
/// [`connect`](Self::connect), [`write`](Self::write), [`read`](Self::read), [`close`](Self::close)
/// and [`shut_down`](Self::shut_down) are commands; [`poll_transmit`](Self::poll_transmit),
/// [`poll_event`](Self::poll_event) and [`poll_timeout`](Self::poll_timeout) are outputs. The
/// shell's loop: wait for a datagram, a command or the timeout; pass it in; poll transmissions
/// until `None`, then events until `None`; ask for the timeout.
///
/// A connection that was closed is gone with [`Event::Closed`]. One that was lost stays until
/// `read` has returned its remaining messages and then [`ReadError::Lost`](crate::ReadError::Lost),
/// or `close` is called on it.
#[derive(Debug)]
pub struct Endpoint {
    config: ValidConfig,
    /// Whether it accepts incoming connections.
    accepts: bool,
    /// See [`Self::refuse_data`].
    refuses_data: bool,
    /// The state specific to version 2.
    binary: Binary,
    connections: BTreeMap<Handle, Entry>,
    routes: BTreeMap<SocketAddr, Handle>,
    addresses: BTreeMap<IpAddr, usize>,
    timers: BTreeSet<(Instant, Handle)>,
    /// The round-robin queue of connections that may have something to send.
    senders: VecDeque<Handle>,
    events: VecDeque<(Handle, Event)>,
    last_handle: u64,
    last_id: u64,
    held_bytes: usize,
    unproven: usize,
    stats: EndpointStats,
}

impl Endpoint {
    /// An endpoint that accepts connections from clients, version 1 only.
    ///
    /// # Panics
    ///
    /// When the configuration asks for version 2, which needs a seed: see
    /// [`server_seeded`](Self::server_seeded).
    #[must_use]
    pub fn server(config: ValidConfig) -> Self {
        assert_eq!(config.protocol, Protocol::V1, "version 2 needs a seed");
        Self::new(config, true, &Seed::new([0; KEY_BYTES]))
    }

    /// An endpoint that only makes connections, version 1 only.
    ///
    /// # Panics
    ///
    /// When the configuration asks for version 2, which needs a seed: see
    /// [`client_seeded`](Self::client_seeded).
    #[must_use]
    pub fn client(config: ValidConfig) -> Self {
        assert_eq!(config.protocol, Protocol::V1, "version 2 needs a seed");
        Self::new(config, false, &Seed::new([0; KEY_BYTES]))
    }

    /// An endpoint that accepts connections from clients, of any version.
    #[must_use]
    pub fn server_seeded(config: ValidConfig, seed: &Seed) -> Self {
        Self::new(config, true, seed)
    }

    /// An endpoint that only makes connections, of any version.
    #[must_use]
    pub fn client_seeded(config: ValidConfig, seed: &Seed) -> Self {
        Self::new(config, false, seed)
    }

    fn new(config: ValidConfig, accepts: bool, seed: &Seed) -> Self {
        Self {
            binary: Binary::new(&config, accepts, seed),
            config,
            accepts,
            refuses_data: false,
            connections: BTreeMap::new(),
            routes: BTreeMap::new(),
            addresses: BTreeMap::new(),
            timers: BTreeSet::new(),
            senders: VecDeque::new(),
            events: VecDeque::new(),
            last_handle: 0,
            last_id: 0,
            held_bytes: 0,
            unproven: 0,
            stats: EndpointStats {
                datagrams: 0,
                malformed: 0,
                short: 0,
                corrupt: 0,
                unrouted: 0,
                refused: 0,
                overloaded: 0,
            },
        }
    }

    /// Handles a datagram. It never fails: invalid datagrams are counted and dropped.
    pub fn on_datagram(&mut self, now: Instant, from: SocketAddr, datagram: &[u8]) {
        self.stats.datagrams += 1;
        if self.config.protocol != Protocol::V1 && v2::packet::is_binary(datagram) {
            binary::on_datagram(self, now, from, datagram);
            return;
        }
        let handle = self.routes.get(&from).copied();
        let decoded = match handle.and_then(|handle| self.connections.get_mut(&handle)) {
            Some(entry) => entry.link.decode(datagram, &mut entry.dialect),
            None => wire::decode(datagram),
        };
        match (handle, decoded) {
            (_, Err(error)) => self.count(error),
            (_, Ok(Message::Connect { isn, offer })) if binary::takes(self, &offer) => {
                binary::on_offer(self, now, from, isn, &offer);
                return;
            }
            (Some(handle), Ok(message)) => self.deliver(now, handle, message),
            (None, Ok(Message::Connect { isn, .. })) if self.accepts => {
                self.accept(now, from, isn, datagram.len());
            }
            (None, Ok(_)) => self.stats.unrouted += 1,
        }
        if let Some(handle) = handle {
            self.enqueue(handle);
            self.settle(now, handle);
        }
    }

    /// Whether arriving data is kept. Otherwise it is dropped without an acknowledgement.
    fn takes_data(&self) -> bool {
        !self.refuses_data && self.held_bytes < self.config.endpoint_bytes_max
    }

    // spec: LSP-8.1
    fn deliver(&mut self, now: Instant, handle: Handle, message: Message) {
        if !self.takes_data() && matches!(message, Message::Data { .. }) {
            self.stats.overloaded += 1;
            return;
        }
        let Some(entry) = self.connections.get_mut(&handle) else {
            return;
        };
        match &mut entry.link {
            Link::V1(connection) => connection.on_message(now, message),
            Link::V2(_) => binary::on_answer_of_v1(self, now, handle, message),
        }
    }

    // spec: LSP-3.4 LSP-8.4
    fn accept(&mut self, now: Instant, from: SocketAddr, isn: SeqNum, bytes: usize) {
        if self.config.protocol == Protocol::V2 || !self.has_room(from) {
            self.stats.refused += 1;
            return;
        }
        self.last_id += 1;
        let id = ConnId::new(self.last_id);
        let mut connection = Connection::accept(self.config.clone(), id, isn, now);
        connection.on_received_bytes(bytes);
        let handle = self.insert(now, from, Link::V1(Box::new(connection)));
        self.routes.insert(from, handle);
    }

    /// Whether the connection limits admit another client from an address.
    // spec: LSP-8.4
    fn has_room(&self, from: SocketAddr) -> bool {
        let same = self.addresses.get(&from.ip()).copied().unwrap_or(0);
        self.connections.len() < self.config.connections_max
            && same < self.config.connections_per_address_max
            && self.unproven < self.config.unproven_connections_max
    }

    fn insert(&mut self, now: Instant, remote: SocketAddr, link: Link) -> Handle {
        self.last_handle += 1;
        let handle = Handle::new(self.last_handle);
        let entry = Entry {
            link,
            dialect: Dialect::STANDARD,
            remote,
            timer: None,
            queued: false,
            turn: 0,
            waiting: Waiting::default(),
            held_bytes: 0,
            unproven: false,
        };
        self.connections.insert(handle, entry);
        *self.addresses.entry(remote.ip()).or_insert(0) += 1;
        self.enqueue(handle);
        self.settle(now, handle);
        handle
    }

    fn count(&mut self, error: DecodeError) {
        match error {
            DecodeError::ShortPayload { .. } => self.stats.short += 1,
            DecodeError::Checksum { .. } => self.stats.corrupt += 1,
            DecodeError::TooLong { .. }
            | DecodeError::NotJson
            | DecodeError::UnknownType { .. }
            | DecodeError::Negative => self.stats.malformed += 1,
        }
    }

    /// Fires the timers that are due. Calling it early, or twice, does nothing.
    pub fn on_timeout(&mut self, now: Instant) {
        // A timer may stay due until its connection gets to send, so handle each one only once.
        let mut due = Vec::new();
        while let Some(&(at, handle)) = self.timers.first() {
            if at > now {
                break;
            }
            self.timers.pop_first();
            due.push(handle);
        }
        for handle in due {
            if let Some(entry) = self.connections.get_mut(&handle) {
                entry.timer = None;
                entry.link.on_timeout(now);
            }
            self.enqueue(handle);
            self.settle(now, handle);
        }
    }

    /// Appends the next datagram to a buffer, and returns its destination. Connections are served
    /// round-robin: one datagram each in version 1, and up to 16 in version 2, which a shell can
    /// pass to the kernel together if their lengths are equal.
    pub fn poll_transmit(&mut self, now: Instant, buffer: &mut Vec<u8>) -> Option<Transmit> {
        let start = buffer.len();
        if let Some(to) = self.binary.poll_stateless(buffer) {
            let bytes = buffer.len() - start;
            return Some(Transmit { to, bytes });
        }
        while let Some(handle) = self.senders.pop_front() {
            let Some(entry) = self.connections.get_mut(&handle) else {
                continue;
            };
            let Some(to) = entry.link.poll_transmit(now, entry.remote, &mut entry.dialect, buffer)
            else {
                entry.queued = false;
                entry.turn = 0;
                self.settle(now, handle);
                continue;
            };
            entry.turn += 1;
            if entry.turn < entry.link.turn() {
                self.senders.push_front(handle);
            } else {
                entry.turn = 0;
                self.senders.push_back(handle);
            }
            let bytes = buffer.len() - start;
            return Some(Transmit { to, bytes });
        }
        None
    }

    /// The next event for the application, and its connection.
    pub fn poll_event(&mut self) -> Option<(Handle, Event)> {
        let (handle, event) = self.events.pop_front()?;
        if let Some(entry) = self.connections.get_mut(&handle) {
            match event {
                Event::Readable => entry.waiting.readable = false,
                Event::Writable => entry.waiting.writable = false,
                Event::Unnumbered => entry.waiting.unnumbered = false,
                Event::Connected | Event::Closed | Event::Lost => {}
            }
        }
        Some((handle, event))
    }

    /// When to call [`on_timeout`](Self::on_timeout) and then
    /// [`poll_transmit`](Self::poll_transmit). May have changed after any call.
    #[must_use]
    pub fn poll_timeout(&self) -> Option<Instant> {
        self.timers.first().map(|&(at, _)| at)
    }
}
