//! Measures ten thousand connections that are idle after a burst of traffic.
//!
//! An idle connection costs one timer and one heartbeat per epoch, and releases its buffers. Peak
//! memory divided by ten thousand is the cost of one connection. The run time divided by the 320 s
//! of virtual time is the CPU usage, as a fraction of a core:
//!
//! ```text
//! cargo build --release -p lsp-core --example idle && command time -v target/release/examples/idle
//! ```

use core::time::Duration;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use bytes::Bytes;
use lsp_core::{Config, ConnId, Endpoint, Message, SeqNum, wire};
use stdx::Instant;

const CONNECTIONS: u16 = 10_000;
/// The number of groups of connections. One group is busy at a time.
const GROUPS: u16 = 50;
/// Two minutes of idling after the last burst.
const EPOCHS: u32 = 60;

fn main() -> Result<(), Box<dyn core::error::Error>> {
    let config = Config {
        connections_per_address_max: usize::from(CONNECTIONS),
        unproven_connections_max: usize::from(CONNECTIONS),
        ..Config::adaptive()
    };
    let epoch = config.epoch;
    let mut server = Endpoint::server(config.validate()?);
    let mut now = Instant::EPOCH;
    let mut heartbeats = 0;
    let group = CONNECTIONS / GROUPS;
    for first in (0..CONNECTIONS).step_by(usize::from(group)) {
        for client in first..first + group {
            server.on_datagram(now, address(client), &connect());
            let id = ConnId::new(u64::from(client) + 1);
            burst(&mut server, now, client, id);
        }
        for _ in 0..2 {
            heartbeats += pass_epoch(&mut server, &mut now, epoch, first + group);
        }
    }
    for _ in 0..EPOCHS {
        heartbeats += pass_epoch(&mut server, &mut now, epoch, CONNECTIONS);
    }
    assert_eq!(server.handles().count(), usize::from(CONNECTIONS));
    let expected = u64::from(CONNECTIONS) * u64::from(EPOCHS);
    assert!(heartbeats >= expected, "{heartbeats} heartbeats");
    Ok(())
}

/// Runs one epoch, in which every client sends a heartbeat.
fn pass_epoch(server: &mut Endpoint, now: &mut Instant, epoch: Duration, clients: u16) -> u64 {
    let mut datagrams = 0;
    for client in 0..clients {
        *now = now.after(epoch / u32::from(clients));
        let id = ConnId::new(u64::from(client) + 1);
        server.on_datagram(*now, address(client), &encoded(&Message::heartbeat(id)));
        server.on_timeout(*now);
        datagrams += sent(server, *now);
    }
    datagrams
}

/// The server sends a hundred messages, which are acknowledged, and reads one from the client.
fn burst(server: &mut Endpoint, now: Instant, client: u16, id: ConnId) {
    while let Some((handle, _)) = server.poll_event() {
        for _ in 0..100 {
            server.write(handle, Bytes::from_static(b"hello")).expect("the queue is empty");
        }
    }
    let payload = Bytes::from_static(b"hello");
    let (hello, seq) = (SeqNum::new(8), SeqNum::new(107));
    let data = Message::Data { id, seq: hello, payload };
    server.on_datagram(now, address(client), &encoded(&data));
    let mut later = now;
    for _ in 0..100 {
        later = later.after(Duration::from_millis(1));
        sent(server, later);
        server.on_datagram(later, address(client), &encoded(&Message::CAck { id, seq }));
    }
    while let Some((handle, _)) = server.poll_event() {
        while let Ok(Some(_)) = server.read(handle) {}
    }
    sent(server, later);
}

/// Drains the server's pending datagrams, and returns their number.
fn sent(server: &mut Endpoint, now: Instant) -> u64 {
    let mut datagrams = 0;
    let mut buffer = Vec::new();
    while server.poll_transmit(now, &mut buffer).is_some() {
        datagrams += 1;
        buffer.clear();
    }
    datagrams
}

fn connect() -> Vec<u8> {
    encoded(&Message::Connect { isn: SeqNum::new(7), offer: Bytes::new() })
}

fn encoded(message: &Message) -> Vec<u8> {
    let mut datagram = Vec::new();
    wire::encode(message, &mut datagram);
    datagram
}

fn address(client: u16) -> SocketAddr {
    SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 10_000 + client)
}
