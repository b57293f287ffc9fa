//! A simulated network in virtual time: one server, any number of clients, and all the faults of
//! the original CMU 15-440 test harness.
//!
//! Time jumps to the next arrival, timer or scheduled wake-up. As in the original, faults apply per
//! side when a datagram is *written*: drops, delays of 500 ms, truncated, extended or corrupted
//! payloads, and a middlebox that inspects messages. The soak test adds reordering latencies,
//! duplication and outages.

use core::time::Duration;
use std::collections::{BTreeMap, VecDeque};
use std::net::SocketAddr;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use lsp_core::{Config, ConnId, Endpoint, Event, Handle, Message, ReadError, SeqNum, wire};
use stdx::{Fingerprint, Instant, Prng};

use crate::narration::Narrator;
use crate::wires::{self, Direction, Link, Wires, World};

/// The server's index among the nodes.
pub const SERVER: usize = 0;

/// The faults injected into datagrams.
#[derive(Clone, Debug)]
pub struct Faults {
    /// The percentage of the server's datagrams that is dropped.
    pub server_drop: u64,
    /// The same for the clients.
    pub client_drop: u64,
    /// The percentage that is delayed by 500 ms.
    pub delay: u64,
    /// The percentage that is duplicated.
    pub duplicate: u64,
    /// The percentage of Data messages whose payload is corrupted.
    pub corrupt: u64,
    /// Payloads are truncated.
    pub shorten: bool,
    /// Payloads get extra bytes.
    pub lengthen: bool,
    /// The minimum and maximum one-way latency.
    pub latency: (Duration, Duration),
    /// The bottleneck link, if any.
    pub link: Option<Link>,
}

impl Faults {
    /// No faults, as on a loopback interface.
    #[must_use]
    pub fn none() -> Self {
        Self {
            server_drop: 0,
            client_drop: 0,
            delay: 0,
            duplicate: 0,
            corrupt: 0,
            shorten: false,
            lengthen: false,
            latency: (Duration::from_micros(50), Duration::from_micros(51)),
            link: None,
        }
    }
}

/// Captured traffic, as the course's sniffer counts it.
#[derive(Clone, Debug, Default)]
pub struct Sniffed {
    /// Data messages that were sent and not dropped.
    pub data: usize,
    /// All messages that were sent and not dropped, with their sender.
    pub sent: Vec<(usize, Message)>,
}

/// One program with one socket.
#[derive(Debug)]
pub struct Node {
    /// Its endpoint.
    pub endpoint: Endpoint,
    /// Its socket's address.
    pub address: SocketAddr,
    /// Whether it is running. A stopped node neither sends nor receives.
    pub up: bool,
    /// Connections with a message or an error to read.
    reader: VecDeque<Handle>,
    ids: BTreeMap<Handle, ConnId>,
    /// Its events so far.
    pub events: Vec<(Instant, Handle, Event)>,
    /// When the last decodable datagram arrived.
    pub heard_at: Instant,
}

/// The result of a blocking read.
pub type Read = (ConnId, Result<Bytes, ReadError>);

struct Packet {
    from: usize,
    to: usize,
    bytes: Vec<u8>,
}

type Middlebox = Box<dyn FnMut(&mut Message) -> bool>;
type Observer = Box<dyn FnMut(Instant, Observed<'_>)>;

/// An event reported to an observer.
#[derive(Debug)]
pub enum Observed<'a> {
    /// A node sends a message, which may still be dropped.
    Written(usize, &'a Message),
    /// A node receives a message from another.
    Arrived(usize, usize, &'a Message),
}

/// A server, its clients and the network between them.
#[expect(missing_debug_implementations, reason = "it holds closures")]
pub struct Net {
    /// The virtual time.
    pub now: Instant,
    /// The server, then the clients.
    pub nodes: Vec<Node>,
    /// The current faults.
    pub faults: Faults,
    /// Sees each message, and may change or drop it.
    pub middlebox: Option<Middlebox>,
    /// Sees each message without changing it.
    pub observer: Option<Observer>,
    /// The captured messages, while capturing is on.
    pub sniffed: Option<Sniffed>,
    /// The source of all randomness.
    pub prng: Prng,
    /// A fingerprint of all sent datagrams and their times.
    pub print: Fingerprint,
    /// Records nothing unless it is switched on.
    pub(crate) narrator: Narrator,
    config: Config,
    wires: Wires<Packet>,
    steps: u64,
}

impl Net {
    /// A client's only connection.
    pub const HANDLE: Handle = Handle::new(1);

    /// A running server without clients.
    #[must_use]
    pub fn new(config: Config, seed: u64) -> Self {
        let mut net = Self {
            now: Instant::EPOCH,
            nodes: Vec::new(),
            faults: Faults::none(),
            middlebox: None,
            observer: None,
            sniffed: None,
            prng: Prng::from_seed(seed),
            print: Fingerprint::default(),
            narrator: Narrator::default(),
            config: config.clone(),
            wires: Wires::new(),
            steps: 0,
        };
        let server = Endpoint::server(config.validate().unwrap());
        net.add(server);
        net
    }

    fn add(&mut self, endpoint: Endpoint) -> usize {
        let node = self.nodes.len();
        let host = u8::try_from(node / 200).unwrap();
        let port = 4_000 + u16::try_from(node).unwrap();
        self.nodes.push(Node {
            endpoint,
            address: SocketAddr::from(([10, 0, host, 1], port)),
            up: true,
            reader: VecDeque::new(),
            ids: BTreeMap::new(),
            events: Vec::new(),
            heard_at: self.now,
        });
        node
    }

    /// Adds a client and starts connecting it.
    pub fn dial(&mut self, isn: u64) -> (usize, Handle) {
        let config = self.config.clone();
        self.dial_with(config, isn)
    }

    /// Adds a client with its own configuration.
    pub fn dial_with(&mut self, config: Config, isn: u64) -> (usize, Handle) {
        let node = self.add(Endpoint::client(config.validate().unwrap()));
        let server = self.nodes[SERVER].address;
        let handle = self.nodes[node].endpoint.connect(self.now, server, SeqNum::new(isn)).unwrap();
        self.flush(node);
        (node, handle)
    }

    /// Adds clients and waits until all are connected.
    pub fn dial_all(&mut self, clients: usize, mut isn: impl FnMut(&mut Prng) -> u64) {
        let mut dialled = Vec::new();
        for _ in 0..clients {
            let isn = isn(&mut self.prng);
            dialled.push(self.dial(isn));
            let last = *dialled.last().unwrap();
            let deadline = self.now.after(Duration::from_secs(60));
            let connected = self.run(deadline, |net| net.is_connected(last.0));
            assert!(connected, "client {} didn't connect", last.0);
        }
    }

    /// The clients' nodes.
    #[must_use]
    pub fn clients(&self) -> core::ops::Range<usize> {
        1..self.nodes.len()
    }

    /// Returns true once the node has connected.
    #[must_use]
    pub fn is_connected(&self, node: usize) -> bool {
        self.has_event(node, Event::Connected)
    }

    /// Returns true if the node has had this event.
    #[must_use]
    pub fn has_event(&self, node: usize, event: Event) -> bool {
        self.nodes[node].events.iter().any(|&(_, _, seen)| seen == event)
    }

    /// A client's connection id.
    #[must_use]
    pub fn id(&self, client: usize) -> ConnId {
        self.nodes[client].ids[&Self::HANDLE]
    }

    /// The server's handle of a connection.
    #[must_use]
    pub fn server_handle(&self, id: ConnId) -> Option<Handle> {
        let ids = &self.nodes[SERVER].ids;
        ids.iter().find(|&(_, &other)| other == id).map(|(&handle, _)| handle)
    }

    /// Writes a message at a client.
    pub fn client_write(&mut self, client: usize, text: impl Into<Bytes>) {
        let handle = Self::HANDLE;
        self.nodes[client].endpoint.write(handle, text.into()).unwrap();
        self.flush(client);
    }

    /// Writes a message at the server.
    pub fn server_write(&mut self, id: ConnId, text: impl Into<Bytes>) {
        let handle = self.server_handle(id).expect("a known connection");
        self.nodes[SERVER].endpoint.write(handle, text.into()).unwrap();
        self.flush(SERVER);
    }

    /// Closes a connection.
    pub fn close(&mut self, node: usize, handle: Handle) {
        self.nodes[node].endpoint.close(self.now, handle).unwrap();
        self.flush(node);
    }

    /// The result of a blocking read, or `None` if it would block.
    pub fn read(&mut self, node: usize) -> Option<Read> {
        loop {
            let here = &mut self.nodes[node];
            let &handle = here.reader.front()?;
            let id = here.ids.get(&handle).copied().unwrap_or_default();
            match here.endpoint.read(handle) {
                Ok(Some(payload)) => {
                    self.flush(node);
                    return Some((id, Ok(payload)));
                }
                Ok(None) => {
                    here.reader.pop_front();
                }
                Err(error) => {
                    here.reader.pop_front();
                    let error = if error == ReadError::Unknown { ReadError::Closed } else { error };
                    return Some((id, Err(error)));
                }
            }
        }
    }

    /// Schedules a wake-up.
    pub fn wish(&mut self, at: Instant) {
        self.wires.wish(at);
    }

    /// Advances time until the condition holds or the deadline is reached; returns whether it held.
    /// The condition is checked after every event.
    pub fn run(&mut self, deadline: Instant, satisfied: impl FnMut(&mut Self) -> bool) -> bool {
        wires::run(self, deadline, satisfied)
    }

    /// Advances time.
    pub fn pass(&mut self, duration: Duration) {
        let deadline = self.now.after(duration);
        self.run(deadline, |_| false);
    }

    /// Whether no datagram is in flight.
    #[must_use]
    pub fn is_quiet(&self) -> bool {
        self.wires.is_quiet()
    }

    fn arrive(&mut self, packet: &Packet) {
        let now = self.now;
        let from = self.nodes[packet.from].address;
        let here = &mut self.nodes[packet.to];
        if !here.up {
            return;
        }
        if let Ok(message) = wire::decode(&packet.bytes) {
            here.heard_at = now;
            self.narrator.received(packet.to, &message);
            if let Some(observer) = &mut self.observer {
                observer(now, Observed::Arrived(packet.to, packet.from, &message));
            }
        }
        here.endpoint.on_datagram(now, from, &packet.bytes);
        self.flush(packet.to);
    }

    /// Transmits a node's pending datagrams, and records its events.
    pub fn flush(&mut self, node: usize) {
        let mut buffer = Vec::new();
        loop {
            buffer.clear();
            let now = self.now;
            let Some(transmit) = self.nodes[node].endpoint.poll_transmit(now, &mut buffer) else {
                break;
            };
            assert_eq!(transmit.bytes, buffer.len());
            self.write(node, transmit.to, &buffer);
        }
        let now = self.now;
        let here = &mut self.nodes[node];
        while let Some((handle, event)) = here.endpoint.poll_event() {
            here.events.push((now, handle, event));
            self.narrator.event(now, node, event);
            if let Some(connection) = here.endpoint.connection(handle) {
                here.ids.insert(handle, connection.id());
            }
            if event != Event::Connected && event != Event::Writable {
                here.reader.push_back(handle);
            }
        }
        self.narrator.view(now, node, &here.endpoint);
        self.steps += 1;
        if self.steps.is_multiple_of(8) {
            here.endpoint.check_invariants();
        }
    }

    fn write(&mut self, node: usize, to: SocketAddr, bytes: &[u8]) {
        let mut message = wire::decode(bytes).expect("a node writes well-formed messages");
        self.print.add(&self.now.as_nanos().to_le_bytes());
        self.print.add(bytes);
        self.narrator.written(self.now, node, &message);
        if let Some(observer) = &mut self.observer {
            observer(self.now, Observed::Written(node, &message));
        }
        let late = self.chance(self.faults.delay);
        let drop = if node == SERVER { self.faults.server_drop } else { self.faults.client_drop };
        let receiver = self.nodes.iter().position(|other| other.address == to);
        if self.chance(drop) {
            self.narrator.datagram(self.now, (node, receiver), bytes, None);
            return;
        }
        if let Some(sniffed) = &mut self.sniffed {
            sniffed.data += usize::from(matches!(message, Message::Data { .. }));
            sniffed.sent.push((node, message.clone()));
        }
        let mut datagram = bytes.to_vec();
        if let Some(middlebox) = &mut self.middlebox {
            if !middlebox(&mut message) {
                return;
            }
            datagram.clear();
            wire::encode(&message, &mut datagram);
        }
        if let Message::Data { payload, .. } = &message {
            self.damage(&mut datagram, payload);
        }
        let copies = 1 + usize::from(self.chance(self.faults.duplicate));
        let Some(to) = receiver else {
            return;
        };
        for _ in 0..copies {
            let (min, max) = self.faults.latency;
            let direction =
                if node == SERVER { Direction::FromServer } else { Direction::ToServer };
            let (link, bytes) = (self.faults.link, datagram.len() as u64);
            let Some(queueing) = self.wires.queue(self.now, link, direction, bytes) else {
                return;
            };
            let mut latency = queueing + self.prng.duration(min..max);
            if late {
                latency += Duration::from_millis(500);
            }
            let packet = Packet { from: node, to, bytes: datagram.clone() };
            let (now, arrives) = (self.now, self.now.after(latency));
            self.narrator.datagram(now, (node, receiver), &datagram, Some(arrives));
            self.wires.send(arrives, packet);
        }
    }

    fn damage(&mut self, datagram: &mut Vec<u8>, payload: &Bytes) {
        let mut payload = payload.to_vec();
        if self.faults.shorten {
            payload.truncate(payload.len() / 2);
        } else if self.faults.lengthen {
            payload.extend([2, 3, 4]);
        } else if self.chance(self.faults.corrupt) {
            match payload.first_mut() {
                Some(first) => *first = !*first,
                None => return,
            }
        } else {
            return;
        }
        let mut value: serde_json::Value = serde_json::from_slice(datagram).unwrap();
        value["Payload"] = STANDARD.encode(payload).into();
        *datagram = serde_json::to_vec(&value).unwrap();
    }

    fn chance(&mut self, percent: u64) -> bool {
        percent > 0 && self.prng.chance(percent, 100)
    }

    /// Sets whether all of the server's datagrams are dropped.
    pub fn mute_server(&mut self, muted: bool) {
        self.faults.server_drop = if muted { 100 } else { 0 };
    }

    /// Sets whether all of the clients' datagrams are dropped.
    pub fn mute_clients(&mut self, muted: bool) {
        self.faults.client_drop = if muted { 100 } else { 0 };
    }

    /// Partitions or heals the network.
    pub fn cut(&mut self, cut: bool) {
        self.mute_server(cut);
        self.mute_clients(cut);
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

/// The original's five parameters: epoch limit, epoch in milliseconds, window size, maximum backoff
/// and maximum unacknowledged messages.
#[must_use]
pub fn params(
    epoch_limit: u32,
    epoch_millis: u64,
    window_size: usize,
    max_backoff_interval: u32,
    max_unacked_messages: usize,
) -> Config {
    Config {
        epoch_limit,
        epoch: Duration::from_millis(epoch_millis),
        window_size,
        max_backoff_interval,
        max_unacked_messages,
        ..Config::default()
    }
}

/// A duration in milliseconds.
#[must_use]
pub const fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}
