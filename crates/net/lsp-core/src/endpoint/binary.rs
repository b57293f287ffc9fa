//! Version 2 at the endpoint: routing by connection id, and stateless replies.

use std::collections::{BTreeMap, VecDeque};
use std::net::SocketAddr;

use core::time::Duration;
use stdx::Instant;

use crate::config::{Protocol, ValidConfig, Validation};
use crate::connection::Connection;
use crate::endpoint::link::Link;
use crate::endpoint::{Endpoint, Handle};
use crate::keys::{KEY_BYTES, PublicKey, Random, SecretKey, Seed};
use crate::message::{ConnId, Message, SeqNum};
use crate::v2::connection::{self, Arrived};
use crate::v2::cookie::CookieIssuer;
use crate::v2::crypto;
use crate::v2::packet::{self, Offer, Packet, PathId};
use crate::v2::state::State;

/// The limit on queued stateless replies. Further ones are dropped.
const STATELESS_MAX: usize = 64;
/// The limit on stateless resets per second.
const RESETS_MAX: u32 = 200;

/// An endpoint's version 2 state, apart from its connections.
#[derive(Debug)]
pub(super) struct Binary {
    /// Whether this is a server. Only its path ids have reset tokens, so only it sends resets.
    serves: bool,
    secret: SecretKey,
    reset_key: [u8; KEY_BYTES],
    cookies: CookieIssuer,
    random: Random,
    /// Connections by local path id.
    paths: BTreeMap<PathId, Handle>,
    /// Server connections by the address and path id of their Connect.
    offers: BTreeMap<(SocketAddr, PathId), Handle>,
    /// Each server connection's key in `offers`.
    origins: BTreeMap<Handle, (SocketAddr, PathId)>,
    stateless: VecDeque<(SocketAddr, Vec<u8>)>,
    /// The start of the current rate-limit second, and the resets sent in it.
    resets: (Instant, u32),
    /// The decryption buffer.
    plain: Vec<u8>,
}

impl Binary {
    pub(super) fn new(config: &ValidConfig, serves: bool, seed: &Seed) -> Self {
        let mut random = Random::new(seed);
        let drawn = SecretKey::new(random.key());
        let secret = config.keys.secret.clone().unwrap_or(drawn);
        Self {
            serves,
            reset_key: crypto::derive(secret.as_bytes(), b"LSP2 reset"),
            secret,
            cookies: CookieIssuer::new(random.key()),
            random,
            paths: BTreeMap::new(),
            offers: BTreeMap::new(),
            origins: BTreeMap::new(),
            stateless: VecDeque::new(),
            resets: (Instant::EPOCH, 0),
            plain: Vec::new(),
        }
    }

    pub(super) fn public_key(&self) -> PublicKey {
        self.secret.public()
    }

    /// Appends the next stateless reply.
    pub(super) fn poll_stateless(&mut self, buffer: &mut Vec<u8>) -> Option<SocketAddr> {
        let (to, bytes) = self.stateless.pop_front()?;
        buffer.extend_from_slice(&bytes);
        Some(to)
    }

    fn answer(&mut self, to: SocketAddr, bytes: Vec<u8>) {
        if self.stateless.len() < STATELESS_MAX {
            self.stateless.push_back((to, bytes));
        }
    }

    /// Removes a connection's routes.
    pub(super) fn forget(&mut self, link: &Link) {
        let Link::V2(connection) = link else {
            return;
        };
        let Some(handle) = self.paths.remove(&connection.local()) else {
            return;
        };
        if let Some(origin) = self.origins.remove(&handle) {
            self.offers.remove(&origin);
        }
    }

    pub(super) fn check_invariants(&self, connections: usize) {
        assert!(self.paths.len() <= connections, "one path each");
        assert_eq!(self.offers.len(), self.origins.len(), "there and back");
        assert!(self.offers.len() <= self.paths.len(), "one offer each");
        assert!(self.stateless.len() <= STATELESS_MAX, "answers are bounded");
    }

    fn retry(&mut self, now: Instant, to: SocketAddr, client: PathId) {
        let mut nonce = [0; 12];
        self.random.fill(&mut nonce);
        let cookie = self.cookies.issue(now, nonce, to, client);
        let mut bytes = Vec::with_capacity(64);
        packet::put_retry(&mut bytes, client, &cookie);
        self.answer(to, bytes);
    }

    /// Sends a stateless reset for an unknown connection. It is shorter than the packet that
    /// triggered it, which prevents reset loops.
    // spec: LSP2-7.4
    fn reset(&mut self, now: Instant, to: SocketAddr, about: PathId) {
        if !self.serves {
            return;
        }
        let (since, count) = &mut self.resets;
        if now.since(*since) >= Duration::from_secs(1) {
            *since = now;
            *count = 0;
        }
        if *count >= RESETS_MAX {
            return;
        }
        *count += 1;
        let proof = crypto::reset_proof(&self.reset_key, about);
        let mut bytes = Vec::with_capacity(25);
        packet::put_reset(&mut bytes, about, &proof);
        self.answer(to, bytes);
    }
}

impl Endpoint {
    /// Begins a connection with an offer of version 2.
    pub(super) fn offer(&mut self, now: Instant, remote: SocketAddr, isn: SeqNum) -> Link {
        let config = self.config.clone();
        let random = &mut self.binary.random;
        let connection = connection::Connection::connect(config, random, isn, remote, now);
        // The handle that `insert` will assign next.
        let handle = Handle::new(self.last_handle + 1);
        self.binary.paths.insert(connection.local(), handle);
        Link::V2(Box::new(connection))
    }

    /// Notifies each connection's server that the local address may have changed, so that it
    /// migrates immediately instead of on the next message or heartbeat.
    // spec: LSP2-7.3
    pub fn on_rebound(&mut self, now: Instant) {
        let handles: Vec<Handle> = self.connections.keys().copied().collect();
        for handle in handles {
            if let Some(entry) = self.connections.get_mut(&handle)
                && let Link::V2(connection) = &mut entry.link
            {
                connection.on_rebound();
                self.enqueue(handle);
                self.settle(now, handle);
            }
        }
    }

    /// Updates the recorded peer address after a migration.
    pub(super) fn follow(&mut self, handle: Handle) {
        let Some(entry) = self.connections.get_mut(&handle) else {
            return;
        };
        let Link::V2(connection) = &entry.link else {
            return;
        };
        let (before, after) = (entry.remote, connection.remote());
        if before != after {
            entry.remote = after;
            *self.addresses.entry(after.ip()).or_insert(0) += 1;
            self.discount(before.ip());
        }
    }
}

/// Whether a Connect's payload is an acceptable version 2 offer.
// spec: LSP2-1.2 LSP2-1.3
pub(super) fn takes(endpoint: &Endpoint, offer: &[u8]) -> bool {
    endpoint.binary.serves
        && endpoint.config.protocol != Protocol::V1
        && Offer::decode(offer).is_some()
}

/// Handles a Connect with an offer: accepts it, repeats the Accept, or sends a Retry. An offer
/// has at least 68 bytes and a reply at most 170, so amplification stays below three.
// spec: LSP2-3.3 LSP2-3.7 LSP2-8.3
pub(super) fn on_offer(
    endpoint: &mut Endpoint,
    now: Instant,
    from: SocketAddr,
    isn: SeqNum,
    offer: &[u8],
) {
    let Some(offer) = Offer::decode(offer) else {
        return;
    };
    if let Some(&handle) = endpoint.binary.offers.get(&(from, offer.client)) {
        on_offer_again(endpoint, now, handle, isn, offer.client);
        return;
    }
    if !endpoint.accepts {
        endpoint.stats.unrouted += 1;
        return;
    }
    let cookies = &endpoint.binary.cookies;
    if demands_proof(endpoint) && !cookies.accepts(now, offer.cookie, from, offer.client) {
        endpoint.binary.retry(now, from, offer.client);
        return;
    }
    if !endpoint.has_room(from) {
        endpoint.stats.refused += 1;
        return;
    }
    let id = ConnId::new(endpoint.last_id + 1);
    let binary = &mut endpoint.binary;
    let accepted = connection::accept(
        &endpoint.config,
        binary.secret.as_bytes(),
        &binary.reset_key,
        &mut binary.random,
        id,
        isn,
        from,
        &offer,
        now,
    );
    let Ok(connection) = accepted else {
        endpoint.stats.malformed += 1;
        return;
    };
    endpoint.last_id += 1;
    let handle = Handle::new(endpoint.last_handle + 1);
    endpoint.binary.paths.insert(connection.local(), handle);
    endpoint.binary.offers.insert((from, offer.client), handle);
    endpoint.binary.origins.insert(handle, (from, offer.client));
    let inserted = endpoint.insert(now, from, Link::V2(Box::new(connection)));
    assert_eq!(inserted, handle, "handles are counted");
}

fn on_offer_again(
    endpoint: &mut Endpoint,
    now: Instant,
    handle: Handle,
    isn: SeqNum,
    client: PathId,
) {
    if let Some(entry) = endpoint.connections.get_mut(&handle)
        && let Link::V2(connection) = &mut entry.link
        && connection.is_of(isn, client)
    {
        connection.on_connect_again();
        endpoint.enqueue(handle);
        endpoint.settle(now, handle);
    }
}

/// Whether a client's address must be validated before any state is allocated for it.
fn demands_proof(endpoint: &Endpoint) -> bool {
    match endpoint.config.validation {
        Validation::Always => true,
        Validation::UnderLoad => endpoint.unproven >= endpoint.config.unproven_connections_max / 4,
    }
}

/// Handles a version 2 datagram.
// spec: LSP2-2.2
pub(super) fn on_datagram(
    endpoint: &mut Endpoint,
    now: Instant,
    from: SocketAddr,
    datagram: &[u8],
) {
    let Some(packet) = packet::decode(datagram) else {
        endpoint.stats.malformed += 1;
        return;
    };
    let handle = match packet {
        Packet::Data { to, .. } | Packet::Accept { to, .. } | Packet::Retry { to, .. } => {
            endpoint.binary.paths.get(&to).copied()
        }
        // A reset carries the server's path ID, so a client looks it up by the server's
        // address.
        Packet::Reset { .. } => endpoint.routes.get(&from).copied(),
    };
    let room = endpoint.takes_data();
    let Some((handle, connection)) =
        handle.and_then(|handle| match &mut endpoint.connections.get_mut(&handle)?.link {
            Link::V2(connection) if !connection.state().is_over() => Some((handle, connection)),
            Link::V1(_) | Link::V2(_) => None,
        })
    else {
        endpoint.stats.unrouted += 1;
        if let Packet::Data { to, .. } = packet {
            endpoint.binary.reset(now, from, to);
        }
        return;
    };
    match packet {
        Packet::Data { number, odd, header, sealed, .. } => {
            let arrived = Arrived { from, number, odd, header, sealed, room };
            let Binary { random, plain, .. } = &mut endpoint.binary;
            connection.on_data(now, &arrived, random, plain);
            endpoint.stats.overloaded += u64::from(!room);
        }
        Packet::Accept { message, .. } => connection.on_accept(now, from, message),
        Packet::Retry { cookie, .. } => connection.on_retry(now, from, cookie),
        // The proof is specific to a connection, and server-side connections hold none.
        Packet::Reset { proof, .. } => connection.on_reset(&proof),
    }
    endpoint.enqueue(handle);
    endpoint.settle(now, handle);
}

/// Handles a version 1 message from a server that was offered version 2.
// spec: LSP2-1.4
pub(super) fn on_answer_of_v1(
    endpoint: &mut Endpoint,
    now: Instant,
    handle: Handle,
    message: Message,
) {
    let config = endpoint.config.clone();
    let Some(entry) = endpoint.connections.get_mut(&handle) else {
        return;
    };
    let Link::V2(connection) = &mut entry.link else {
        return;
    };
    if connection.state() != State::Connecting || config.protocol != Protocol::Auto {
        endpoint.stats.unrouted += 1;
        return;
    }
    let isn = connection.isn();
    match message {
        Message::Ack { id, seq } if id != ConnId::ZERO && seq == isn => {
            endpoint.binary.paths.remove(&connection.local());
            let mut downgraded = Connection::connect(config, isn, now);
            downgraded.on_message(now, message);
            entry.link = Link::V1(Box::new(downgraded));
        }
        Message::Ack { id, seq } if id != ConnId::ZERO && seq == SeqNum::ZERO => {
            connection.hear_unnumbered();
        }
        _ => connection.hear(),
    }
}
