//! A virtual-time network for version 2: datagrams are opaque, links have a rate, a queue, a delay
//! and an MTU, and nodes can change their address.

use core::time::Duration;
use std::net::SocketAddr;

use bytes::Bytes;
use lsp_core::{Config, EndReason, Endpoint, Event, Handle, Protocol, ReadError, Seed, SeqNum};
use stdx::{Fingerprint, Instant, Prng};

pub(crate) use crate::net::ms;
use crate::wires::{self, Direction, Link, Wires, World};

/// The server's node index.
pub(crate) const SERVER: usize = 0;

/// The faults of each direction: towards the server, and from it.
#[derive(Clone, Debug)]
pub(crate) struct Faults {
    /// Loss in percent, towards the server and from it.
    pub(crate) loss: [u64; 2],
    /// Whether packets are lost before they enter the bottleneck queue.
    pub(crate) loss_before_queue: bool,
    pub(crate) duplicate: u64,
    /// The percentage of datagrams with a corrupted byte.
    pub(crate) corrupt: u64,
    pub(crate) latency: (Duration, Duration),
    pub(crate) link: Option<Link>,
    /// Longer datagrams are dropped.
    pub(crate) mtu: usize,
}

impl Faults {
    pub(crate) fn none() -> Self {
        Self {
            loss: [0, 0],
            loss_before_queue: true,
            duplicate: 0,
            corrupt: 0,
            latency: (Duration::from_micros(50), Duration::from_micros(51)),
            link: None,
            mtu: 65_507,
        }
    }

    /// 20 Mbit/s, 50 ms RTT, a queue of one bandwidth-delay product.
    pub(crate) fn reference() -> Self {
        Self {
            latency: (ms(25), ms(25) + Duration::from_micros(100)),
            link: Some(Link { bytes_per_second: 20_000_000 / 8, queue_bytes: 125_000 }),
            mtu: 1_472,
            ..Self::none()
        }
    }
}

pub(crate) struct Node {
    pub(crate) endpoint: Endpoint,
    pub(crate) address: SocketAddr,
    pub(crate) up: bool,
    pub(crate) events: Vec<(Instant, Handle, Event)>,
    /// When and why connections were lost.
    pub(crate) ends: Vec<(Instant, Handle, Option<EndReason>)>,
    /// When a datagram last arrived.
    pub(crate) received_at: Instant,
    /// Datagrams and bytes that it wrote.
    pub(crate) written: (u64, u64),
}

/// A datagram in flight.
#[derive(Clone, Debug)]
pub(crate) struct Packet {
    pub(crate) from: SocketAddr,
    pub(crate) to: SocketAddr,
    pub(crate) bytes: Vec<u8>,
}

/// Inspects every datagram sent; returns whether to forward it.
type Tap = Box<dyn FnMut(Instant, &mut Packet) -> bool>;

pub(crate) struct Net {
    pub(crate) now: Instant,
    pub(crate) nodes: Vec<Node>,
    pub(crate) faults: Faults,
    pub(crate) tap: Option<Tap>,
    pub(crate) prng: Prng,
    /// The fingerprint of all datagrams and their send times.
    pub(crate) print: Fingerprint,
    /// Datagrams that leave together share a buffer.
    pub(crate) packs: bool,
    wires: Wires<Packet>,
    steps: u64,
}

/// A configuration of version 2.
pub(crate) fn v2() -> Config {
    Config { protocol: Protocol::V2, ..Config::default() }
}

impl Net {
    /// A client's only connection.
    pub(crate) const HANDLE: Handle = Handle::new(1);

    pub(crate) fn new(config: Config, seed: u64) -> Self {
        let mut net = Self {
            now: Instant::EPOCH.after(Duration::from_secs(1_000)),
            nodes: Vec::new(),
            faults: Faults::none(),
            tap: None,
            prng: Prng::from_seed(seed),
            print: Fingerprint::default(),
            packs: false,
            wires: Wires::new(),
            steps: 0,
        };
        let seed = Seed::insecure(&mut net.prng);
        net.add(Endpoint::server_seeded(config.validate().unwrap(), &seed));
        net
    }

    pub(crate) fn add(&mut self, endpoint: Endpoint) -> usize {
        let node = self.nodes.len();
        let host = u8::try_from(node / 200).unwrap();
        let port = 4_000 + u16::try_from(node).unwrap();
        self.nodes.push(Node {
            endpoint,
            address: SocketAddr::from(([10, 0, host, 1], port)),
            up: true,
            events: Vec::new(),
            ends: Vec::new(),
            received_at: self.now,
            written: (0, 0),
        });
        node
    }

    /// Adds a client and starts connecting.
    pub(crate) fn dial(&mut self, config: Config) -> usize {
        let seed = Seed::insecure(&mut self.prng);
        let endpoint = Endpoint::client_seeded(config.validate().unwrap(), &seed);
        let node = self.add(endpoint);
        let server = self.nodes[SERVER].address;
        let isn = SeqNum::new(self.prng.below(1 << 32) + 1);
        let connected = self.nodes[node].endpoint.connect(self.now, server, isn);
        assert_eq!(connected, Ok(Self::HANDLE));
        self.flush(node);
        node
    }

    /// Adds a client and waits until both sides are connected. Returns its node and the server's
    /// handle.
    pub(crate) fn join(&mut self, config: Config) -> (usize, Handle) {
        let before = self.nodes[SERVER].events.len();
        let node = self.dial(config);
        let deadline = self.now.after(Duration::from_secs(60));
        let joined = self.run(deadline, |net| {
            net.has(node, Event::Connected) && net.nodes[SERVER].events.len() > before
        });
        assert!(joined, "the client didn't connect");
        let (_, handle, event) = self.nodes[SERVER].events[before];
        assert_eq!(event, Event::Connected);
        (node, handle)
    }

    pub(crate) fn has(&self, node: usize, event: Event) -> bool {
        self.nodes[node].events.iter().any(|&(_, _, seen)| seen == event)
    }

    pub(crate) fn write(&mut self, node: usize, handle: Handle, text: impl Into<Bytes>) {
        let written = self.nodes[node].endpoint.write(handle, text.into());
        assert_eq!(written, Ok(()));
        self.flush(node);
    }

    /// Reads a message, if one is ready.
    pub(crate) fn read(&mut self, node: usize, handle: Handle) -> Result<Option<Bytes>, ReadError> {
        let outcome = self.nodes[node].endpoint.read(handle);
        self.flush(node);
        outcome
    }

    pub(crate) fn close(&mut self, node: usize, handle: Handle) {
        let closed = self.nodes[node].endpoint.close(self.now, handle);
        assert_eq!(closed, Ok(()));
        self.flush(node);
    }

    /// Gives a node another address.
    pub(crate) fn rebind(&mut self, node: usize, address: SocketAddr) {
        self.nodes[node].address = address;
    }

    /// Schedules a wakeup.
    pub(crate) fn wish(&mut self, at: Instant) {
        self.wires.wish(at);
    }

    /// Advances time until the condition holds or the deadline is reached; returns whether it held.
    pub(crate) fn run(
        &mut self,
        deadline: Instant,
        satisfied: impl FnMut(&mut Self) -> bool,
    ) -> bool {
        wires::run(self, deadline, satisfied)
    }

    pub(crate) fn pass(&mut self, duration: Duration) {
        let deadline = self.now.after(duration);
        self.run(deadline, |_| false);
    }

    pub(crate) fn is_quiet(&self) -> bool {
        self.wires.is_quiet()
    }

    fn arrive(&mut self, packet: &Packet) {
        let now = self.now;
        let place = self.nodes.iter().position(|node| node.up && node.address == packet.to);
        let Some(place) = place else {
            return;
        };
        let here = &mut self.nodes[place];
        here.received_at = now;
        here.endpoint.on_datagram(now, packet.from, &packet.bytes);
        self.flush(place);
    }

    /// Sends a node's pending datagrams, and records its events.
    pub(crate) fn flush(&mut self, node: usize) {
        let mut buffer = Vec::new();
        loop {
            if !self.packs {
                buffer.clear();
            }
            let (now, start) = (self.now, buffer.len());
            let Some(transmit) = self.nodes[node].endpoint.poll_transmit(now, &mut buffer) else {
                break;
            };
            assert_eq!(transmit.bytes, buffer.len() - start);
            let from = self.nodes[node].address;
            self.nodes[node].written.0 += 1;
            self.nodes[node].written.1 += transmit.bytes as u64;
            self.send(Packet { from, to: transmit.to, bytes: buffer[start..].to_vec() });
        }
        let now = self.now;
        let here = &mut self.nodes[node];
        while let Some((handle, event)) = here.endpoint.poll_event() {
            here.events.push((now, handle, event));
            if event == Event::Lost {
                let reason = here.endpoint.end_reason(handle);
                here.ends.push((now, handle, reason));
            }
        }
        self.steps += 1;
        if self.steps.is_multiple_of(8) {
            here.endpoint.check_invariants();
        }
    }

    /// Puts a datagram on the wire, as if its sender had written it.
    pub(crate) fn send(&mut self, mut packet: Packet) {
        self.print.add(&self.now.as_nanos().to_le_bytes());
        self.print.add(&packet.bytes);
        if let Some(tap) = &mut self.tap
            && !tap(self.now, &mut packet)
        {
            return;
        }
        let from_server = packet.from == self.nodes[SERVER].address;
        let direction = if from_server { Direction::FromServer } else { Direction::ToServer };
        let lost = self.chance(self.faults.loss[usize::from(from_server)]);
        if packet.bytes.len() > self.faults.mtu || lost && self.faults.loss_before_queue {
            return;
        }
        if self.chance(self.faults.corrupt) {
            let place = self.prng.index(packet.bytes.len());
            packet.bytes[place] ^= 1 << self.prng.below(8);
        }
        let copies = 1 + usize::from(self.chance(self.faults.duplicate));
        for _ in 0..copies {
            let (min, max) = self.faults.latency;
            let (link, bytes) = (self.faults.link, packet.bytes.len() as u64);
            let Some(queueing) = self.wires.queue(self.now, link, direction, bytes) else {
                return;
            };
            if lost {
                return;
            }
            let latency = queueing + self.prng.duration(min..max);
            self.wires.send(self.now.after(latency), packet.clone());
        }
    }

    fn chance(&mut self, percent: u64) -> bool {
        percent > 0 && self.prng.chance(percent, 100)
    }
}

impl World for Net {
    fn now(&mut self) -> &mut Instant {
        &mut self.now
    }

    fn next_at(&self) -> Option<Instant> {
        let up = self.nodes.iter().filter(|node| node.up);
        let timer = up.filter_map(|node| node.endpoint.poll_timeout()).min();
        [self.wires.next_at(), timer].into_iter().flatten().min()
    }

    fn advance(&mut self, at: Instant) {
        assert!(at >= self.now || self.steps < 100_000_000, "time stands still");
        self.now = self.now.max(at);
        let now = self.now;
        self.wires.fulfil(now);
        for node in 0..self.nodes.len() {
            let here = &mut self.nodes[node];
            if here.up && here.endpoint.poll_timeout().is_some_and(|at| at <= now) {
                here.endpoint.on_timeout(now);
                self.flush(node);
                let next = self.nodes[node].endpoint.poll_timeout();
                assert!(
                    next.is_none_or(|at| at > now),
                    "node {node} wants to be called again at once"
                );
            }
        }
        while let Some(packet) = self.wires.arrived(now) {
            self.arrive(&packet);
        }
    }
}
