//! Negotiation and the handshake: version selection, and the limits on unauthenticated peers.

use std::cell::RefCell;
use std::net::SocketAddr;
use std::rc::Rc;

use bytes::Bytes;
use lsp_core::{
    Config, ConnId, Event, Keys, Message, Phase, Protocol, PublicKey, SecretKey, SeqNum, SharedKey,
    Validation, Version, WriteError, wire,
};

use crate::v2::net::{Net, Packet, SERVER, ms, v2};

fn auto() -> Config {
    Config { protocol: Protocol::Auto, ..Config::default() }
}

fn with_keys(keys: Keys) -> Config {
    Config { keys, ..v2() }
}

/// Connects and exchanges messages; returns the version that each side sees.
fn talk(server: Config, client: Config) -> [Option<Version>; 2] {
    let mut net = Net::new(server, 1);
    let (node, handle) = net.join(client);
    net.write(node, Net::HANDLE, "there");
    net.write(SERVER, handle, "back");
    let client = |net: &Net| {
        let client = &net.nodes[node].endpoint;
        (client.phase(Net::HANDLE), client.pending(Net::HANDLE))
    };
    assert_eq!(client(&net), (Some(Phase::Open), Some(1)));
    net.pass(ms(10_000));
    assert_eq!(client(&net), (Some(Phase::Open), Some(0)));
    assert_eq!(net.read(SERVER, handle).unwrap().unwrap(), "there");
    assert_eq!(net.read(node, Net::HANDLE).unwrap().unwrap(), "back");
    let (here, there) = (&net.nodes[node].endpoint, &net.nodes[SERVER].endpoint);
    for id in [here.id(Net::HANDLE), there.id(handle)] {
        assert_eq!(id, Some(ConnId::new(1)));
    }
    [here.version(Net::HANDLE), there.version(handle)]
}

/// Asserts that a client has not connected after a minute, and has given up.
fn fails(net: &mut Net, node: usize) {
    net.pass(ms(60_000));
    assert!(!net.has(node, Event::Connected));
    assert!(net.has(node, Event::Lost));
    assert!(net.nodes[SERVER].events.is_empty(), "the server knows nothing");
    assert!(net.nodes[SERVER].endpoint.is_empty(), "and keeps nothing");
}

// spec: LSP2-1.1 LSP2-1.3 LSP2-1.4
#[test]
fn every_pair_of_versions_agrees_on_the_best_it_may() {
    let (one, two) = ([Some(Version::V1); 2], [Some(Version::V2); 2]);
    let v1 = Config::default;
    assert_eq!(talk(v1(), v1()), one);
    assert_eq!(talk(v1(), auto()), one);
    assert_eq!(talk(auto(), v1()), one);
    assert_eq!(talk(auto(), auto()), two);
    assert_eq!(talk(v2(), auto()), two);
    assert_eq!(talk(auto(), v2()), two);
    assert_eq!(talk(v2(), v2()), two);
}

// spec: LSP2-1.3 LSP2-1.4
#[test]
fn who_requires_version_2_gets_no_other() {
    let mut net = Net::new(Config::default(), 2);
    let node = net.dial(v2());
    net.pass(ms(60_000));
    assert!(net.has(node, Event::Lost) && !net.has(node, Event::Connected));
    let answers = net.nodes[node].endpoint.stats().unrouted;
    assert!(answers > 0, "they are counted");
    let mut net = Net::new(v2(), 3);
    let node = net.dial(Config::default());
    fails(&mut net, node);
}

/// An original server sees a Connect that is ordinary except for its payload, and then only version
/// 1.
// spec: LSP2-1.1
#[test]
fn an_old_server_sees_version_1_only() {
    let mut net = Net::new(Config::default(), 4);
    let seen = Rc::new(RefCell::new(Vec::new()));
    let log = Rc::clone(&seen);
    net.tap = Some(Box::new(move |_, packet| {
        log.borrow_mut().push(wire::decode(&packet.bytes).expect("version 1"));
        true
    }));
    let (node, handle) = net.join(auto());
    net.write(node, Net::HANDLE, "hello");
    net.pass(ms(5_000));
    assert_eq!(net.read(SERVER, handle).unwrap().unwrap(), "hello");
    let seen = seen.borrow();
    let Message::Connect { isn, offer } = &seen[0] else {
        panic!("{:?}", seen[0]);
    };
    assert!(offer.starts_with(b"LSP2"));
    let id = ConnId::new(1);
    assert_eq!(seen[1], Message::Ack { id, seq: *isn });
    let payload = Bytes::from_static(b"hello");
    let seq = isn.next();
    assert_eq!(seen[2], Message::Data { id, seq, payload });
}

/// An on-path attacker answers as an old server would.
fn forge_an_ack(client: Config) -> (bool, Option<Version>) {
    let mut net = Net::new(auto(), 5);
    let node = net.dial(client);
    let (from, to) = (net.nodes[SERVER].address, net.nodes[node].address);
    // The ISN, which the net draws after its two seeds, is unknown here: read it off the wire.
    let isn = Rc::new(RefCell::new(None));
    let log = Rc::clone(&isn);
    net.tap = Some(Box::new(move |_, packet| {
        if let Ok(Message::Connect { isn, .. }) = wire::decode(&packet.bytes) {
            *log.borrow_mut() = Some(isn);
        }
        // Drop the server's own replies.
        packet.from != from
    }));
    net.pass(ms(1_500));
    let seq = isn.borrow().expect("the Connect is repeated");
    net.tap = None;
    let mut bytes = Vec::new();
    let id = ConnId::new(9);
    wire::encode(&Message::Ack { id, seq }, &mut bytes);
    net.send(Packet { from, to, bytes });
    net.pass(ms(1));
    let version = net.nodes[node].endpoint.version(Net::HANDLE);
    (net.has(node, Event::Connected), version)
}

// spec: LSP2-1.4
#[test]
fn a_forger_can_force_version_1_under_auto_and_not_otherwise() {
    assert_eq!(forge_an_ack(auto()), (true, Some(Version::V1)));
    assert_eq!(forge_an_ack(v2()), (false, None));
}

// spec: LSP2-3.2
#[test]
fn a_client_talks_only_to_the_server_that_it_pinned() {
    let secret = SecretKey::new([7; 32]);
    let public = secret.public();
    let server = with_keys(Keys { secret: Some(secret), ..Keys::default() });
    let pinning = |key: PublicKey| with_keys(Keys { server: Some(key), ..Keys::default() });
    assert_eq!(talk(server.clone(), pinning(public)), [Some(Version::V2); 2]);
    let mut net = Net::new(server, 6);
    let node = net.dial(pinning(SecretKey::new([8; 32]).public()));
    fails(&mut net, node);
}

// spec: LSP2-3.1
#[test]
fn a_client_without_the_shared_key_is_refused() {
    let sharing =
        |byte| with_keys(Keys { shared: Some(SharedKey::new([byte; 32])), ..Keys::default() });
    assert_eq!(talk(sharing(1), sharing(1)), [Some(Version::V2); 2]);
    for (server, client) in [(sharing(1), sharing(2)), (sharing(1), v2()), (v2(), sharing(1))] {
        let mut net = Net::new(server, 7);
        let node = net.dial(client);
        fails(&mut net, node);
    }
}

// spec: LSP2-3.7
#[test]
fn proof_of_address_costs_one_round_trip() {
    let timed = |validation| {
        let mut net = Net::new(Config { validation, ..v2() }, 8);
        net.faults.latency = (ms(10), ms(10) + ms(1) / 10);
        let start = net.now;
        let node = net.dial(v2());
        assert!(net.run(start.after(ms(1_000)), |net| { net.has(node, Event::Connected) }));
        net.now.since(start)
    };
    assert!(timed(Validation::UnderLoad) < ms(21));
    let proven = timed(Validation::Always);
    assert!(proven > ms(39) && proven < ms(42), "{proven:?}");
}

/// Offers from spoofed addresses: the server keeps state for a quarter of its limit, then none. A
/// real client still connects, and amplification is at most threefold for every address.
// spec: LSP2-3.3 LSP2-3.7 LSP2-8.3
#[test]
fn a_flood_of_offers_is_bounded_and_locks_no_client_out() {
    let mut net = Net::new(Config { unproven_connections_max: 40, ..v2() }, 9);
    let offers = Rc::new(RefCell::new(Vec::new()));
    let log = Rc::clone(&offers);
    net.tap = Some(Box::new(move |_, packet| {
        log.borrow_mut().push(packet.bytes.clone());
        false
    }));
    for _ in 0..500 {
        net.dial(v2());
    }
    net.nodes.truncate(1);
    net.tap = None;
    let server = net.nodes[SERVER].address;
    for (port, bytes) in (10_000..).zip(offers.borrow().iter()) {
        let from = SocketAddr::from(([192, 168, 0, 1], port));
        let before = net.nodes[SERVER].written.1;
        net.send(Packet { from, to: server, bytes: bytes.clone() });
        net.pass(ms(1));
        let answered = net.nodes[SERVER].written.1 - before;
        assert!(answered <= 3 * bytes.len() as u64, "{answered} for {}", bytes.len());
    }
    assert!(net.nodes[SERVER].events.is_empty());
    let refused = net.nodes[SERVER].endpoint.stats().refused;
    assert_eq!(refused, 0, "a half-open connection takes no client's slot");
    let (node, handle) = net.join(v2());
    net.write(node, Net::HANDLE, "through");
    net.pass(ms(100));
    assert_eq!(net.read(SERVER, handle).unwrap().unwrap(), "through");
    net.pass(ms(15_000));
    assert_eq!(net.nodes[SERVER].endpoint.handles().count(), 1);
}

/// A peer answers an offer like an original server without initial sequence numbers.
// spec: LSP2-1.4
#[test]
fn only_an_answer_without_a_number_is_taken_for_an_old_servers() {
    for (id, seq, expected) in [(5, 0, true), (0, 0, false), (5, 1, false)] {
        let mut net = Net::new(auto(), 13);
        net.nodes[SERVER].up = false;
        let node = net.dial(auto());
        let (from, to) = (net.nodes[SERVER].address, net.nodes[node].address);
        let (id, seq) = (ConnId::new(id), SeqNum::new(seq));
        let mut bytes = Vec::new();
        wire::encode(&Message::Ack { id, seq }, &mut bytes);
        net.send(Packet { from, to, bytes });
        net.pass(ms(1));
        assert_eq!(net.has(node, Event::Unnumbered), expected, "{id} {seq}");
        assert!(!net.has(node, Event::Connected));
        let version = net.nodes[node].endpoint.version(Net::HANDLE);
        assert_eq!(version, None, "it may still be version 2");
    }
}

/// A server that holds an older connection from our address sends only heartbeats.
// spec: LSP2-1.4
#[test]
fn signs_of_life_of_an_old_server_keep_an_offer_going() {
    let mut net = Net::new(auto(), 16);
    net.nodes[SERVER].up = false;
    let node = net.dial(auto());
    let (from, to) = (net.nodes[SERVER].address, net.nodes[node].address);
    let mut bytes = Vec::new();
    wire::encode(&Message::heartbeat(ConnId::new(5)), &mut bytes);
    for _ in 0..10 {
        let bytes = bytes.clone();
        net.send(Packet { from, to, bytes });
        net.pass(ms(2_000));
        assert!(!net.has(node, Event::Lost));
    }
    net.pass(ms(12_000));
    assert!(net.has(node, Event::Lost));
}

#[test]
fn offers_that_come_too_late_or_are_too_many_are_counted() {
    let mut net = Net::new(Config { connections_max: 1, ..v2() }, 14);
    net.join(v2());
    assert!(!net.nodes[SERVER].endpoint.is_empty());
    let counts = |net: &Net| {
        let stats = net.nodes[SERVER].endpoint.stats();
        (stats.refused, stats.unrouted)
    };
    let before = counts(&net);
    net.dial(v2());
    net.pass(ms(1));
    assert_eq!(counts(&net), (before.0 + 1, before.1));
    let now = net.now;
    net.nodes[SERVER].endpoint.shut_down(now);
    net.dial(v2());
    net.pass(ms(1));
    assert_eq!(counts(&net), (before.0 + 1, before.1 + 1));
}

// spec: LSP2-3.3
#[test]
fn only_the_same_connect_is_answered_again() {
    let mut net = Net::new(v2(), 15);
    let offers = Rc::new(RefCell::new(Vec::new()));
    let log = Rc::clone(&offers);
    net.tap = Some(Box::new(move |_, packet| {
        log.borrow_mut().extend(wire::decode(&packet.bytes).ok());
        true
    }));
    let node = net.dial(v2());
    let (from, to) = (net.nodes[node].address, net.nodes[SERVER].address);
    // The client is gone before the answer comes.
    net.nodes[node].up = false;
    net.pass(ms(1));
    let server = &net.nodes[SERVER].endpoint;
    assert!(!server.is_empty());
    assert_eq!(server.handles().count(), 0, "the application isn't told yet");
    let Message::Connect { isn, offer } = offers.borrow()[0].clone() else {
        panic!("a client speaks first");
    };
    for (isn, answers) in [(isn.next(), 0), (isn, 1)] {
        let offer = offer.clone();
        let mut bytes = Vec::new();
        wire::encode(&Message::Connect { isn, offer }, &mut bytes);
        let before = net.nodes[SERVER].written.0;
        net.send(Packet { from, to, bytes });
        net.pass(ms(1));
        assert_eq!(net.nodes[SERVER].written.0 - before, answers);
    }
}

#[test]
fn an_offer_without_promises_is_counted_and_not_answered() {
    let mut net = Net::new(v2(), 12);
    net.tap = Some(Box::new(|_, packet| {
        let Ok(Message::Connect { isn, offer }) = wire::decode(&packet.bytes) else {
            return true;
        };
        let offer = offer.slice(..offer.len() - 1);
        packet.bytes.clear();
        wire::encode(&Message::Connect { isn, offer }, &mut packet.bytes);
        true
    }));
    for count in 1..=2 {
        net.dial(v2());
        net.pass(ms(1));
        let stats = net.nodes[SERVER].endpoint.stats();
        assert_eq!((stats.datagrams, stats.malformed), (count, count));
    }
    let server = &net.nodes[SERVER];
    assert!(server.endpoint.is_empty() && server.written.0 == 0);
}

// spec: LSP2-1.5 LSP2-3.3
#[test]
fn a_handshake_survives_a_lossy_path() {
    for seed in 0..40 {
        let long_timeout = Config { epoch_limit: 30, ..auto() };
        let mut net = Net::new(long_timeout.clone(), 100 + seed);
        net.faults.latency = (ms(20), ms(40));
        net.faults.loss = [30, 30];
        net.faults.duplicate = 20;
        let (node, handle) = net.join(long_timeout);
        let server = &net.nodes[SERVER];
        assert_eq!(server.events.len(), 1, "one connection");
        assert_eq!(server.endpoint.version(handle), Some(Version::V2));
        assert_eq!(net.nodes[node].events.len(), 1);
    }
}

// spec: LSP2-3.3
#[test]
fn an_application_cannot_write_before_the_handshake() {
    let mut net = Net::new(v2(), 10);
    let node = net.dial(v2());
    let refused = net.nodes[node].endpoint.write(Net::HANDLE, Bytes::new());
    assert_eq!(refused, Err(WriteError::Connecting));
    assert_eq!(net.nodes[node].endpoint.id(Net::HANDLE), Some(ConnId::ZERO));
    assert_eq!(net.nodes[node].endpoint.version(Net::HANDLE), None);
}

/// Arbitrary bytes at any time have no effect.
// spec: LSP2-2.2
#[test]
fn noise_on_the_wire_changes_nothing() {
    let mut net = Net::new(auto(), 11);
    let (node, handle) = net.join(auto());
    let (client, server) = (net.nodes[node].address, net.nodes[SERVER].address);
    let sample = Rc::new(RefCell::new(Vec::new()));
    let log = Rc::clone(&sample);
    net.tap = Some(Box::new(move |_, packet| {
        log.borrow_mut().push(packet.clone());
        true
    }));
    net.write(node, Net::HANDLE, "one");
    net.pass(ms(100));
    net.tap = None;
    let sample: Vec<Packet> = sample.borrow().clone();
    for round in 0..2_000 {
        let mut packet = sample[round % sample.len()].clone();
        let prng = &mut net.prng;
        match prng.below(4) {
            // A replay.
            0 => {}
            1 => {
                let place = prng.index(packet.bytes.len());
                packet.bytes[place] ^= 1 << prng.below(8);
            }
            2 => packet.bytes.truncate(prng.index(packet.bytes.len())),
            _ => {
                prng.fill(&mut packet.bytes);
                packet.bytes[0] |= 0x80;
            }
        }
        if prng.chance(1, 2) {
            (packet.from, packet.to) = (server, client);
        }
        net.send(packet);
        net.pass(ms(1) / 10);
    }
    net.write(node, Net::HANDLE, "two");
    net.pass(ms(100));
    assert_eq!(net.read(SERVER, handle).unwrap().unwrap(), "one");
    assert_eq!(net.read(SERVER, handle).unwrap().unwrap(), "two");
    assert_eq!(net.read(SERVER, handle), Ok(None));
    assert_eq!(net.nodes[SERVER].events.iter().filter(|event| event.2 == Event::Lost).count(), 0);
    assert_eq!(net.nodes[SERVER].endpoint.remote(handle), Some(client));
}
