//! A seeded soak test that combines loss, reordering, duplication, corruption, clients
//! that change their address, slow readers, silences, closes. The checkers:
//!
//! * **in order, exactly once**: each side reads what the other wrote, from the first on,
//!   and all of it unless the connection was lost;
//! * **window bound**: no side holds more than its window;
//! * **timely failure detection**: never sooner than the limit of epochs after the last datagram,
//!   and at most an epoch later;
//! * **no leaks**: after all endpoints closed, no connection and no timer.
//!
//! A failure prints its seed; `LSP_SOAK_SEED` runs that one alone, and `LSP_SOAK_SEEDS`
//! sets how many run besides those that failed once.

use core::fmt::Write as _;
use core::time::Duration;
use std::net::SocketAddr;

use bytes::Bytes;
use expect_test::expect_file;
use lsp_core::{Config, EndReason, Handle, Protocol, ReadError, Validation};
use stdx::Prng;

use crate::v2::net::{Faults, Net, SERVER, ms};
use crate::wires::Link;

/// Seeds that failed in the past. 1710: a packet sent long after a probe timed out immediately.
const REGRESSIONS: [u64; 1] = [1_710];

fn config(prng: &mut Prng) -> Config {
    let window = *prng.choose(&[3_000, 20_000, 4 << 20]).expect("not empty");
    Config {
        protocol: *prng.choose(&[Protocol::V2, Protocol::Auto]).expect("not empty"),
        validation: *prng.choose(&[Validation::Always, Validation::UnderLoad]).expect("not empty"),
        epoch_limit: u32::try_from(prng.range(8..13)).expect("small"),
        // Both peers must use the same epoch, or one times out on the other.
        epoch: ms(1_000),
        receive_bytes_max: window,
        message_bytes_max: 2_500,
        send_messages_max: *prng.choose(&[5, 16_384]).expect("not empty"),
        datagram_bytes_max: *prng.choose(&[1_200, 1_472, 9_000]).expect("not empty"),
        ack_delay_max: prng.duration(ms(1)..ms(30)),
        key_update_packets: *prng.choose(&[16, 100, 1 << 24]).expect("not empty"),
        repeat_bytes_max: *prng.choose(&[0, 1_024]).expect("not empty"),
        initial_rtt: prng.duration(ms(20)..ms(400)),
        ..Config::default()
    }
}

fn faults(prng: &mut Prng) -> Faults {
    let mut percent = |most: u64| {
        if prng.chance(1, 2) { prng.below(most) } else { 0 }
    };
    let loss = [percent(30), percent(30)];
    let (duplicate, corrupt) = (percent(20), percent(10));
    let least = prng.duration(ms(0)..ms(60));
    let link = prng.chance(1, 3).then(|| Link {
        bytes_per_second: prng.range(50_000..2_000_000),
        queue_bytes: prng.range(10_000..100_000),
    });
    Faults {
        loss,
        loss_before_queue: prng.chance(1, 2),
        duplicate,
        corrupt,
        latency: (least, least + prng.duration(ms(1)..ms(80))),
        link,
        mtu: *prng.choose(&[1_200, 1_400, 9_000]).expect("not empty"),
    }
}

/// One direction of one connection.
#[derive(Clone, Copy, Debug, Default)]
struct Flow {
    written: u64,
    read: u64,
}

struct Client {
    node: usize,
    /// The server's handle.
    there: Handle,
    /// From the client, and to it.
    up: Flow,
    down: Flow,
    lost: bool,
}

struct Soak {
    net: Net,
    prng: Prng,
    configs: Vec<Config>,
    clients: Vec<Client>,
}

fn payload(number: u64, prng: &mut Prng) -> Bytes {
    let mut text = format!("{number}:").into_bytes();
    let padding = if prng.chance(1, 8) { prng.index(2_400) } else { prng.index(40) };
    text.resize(text.len() + padding, b'.');
    text.into()
}

fn number(payload: &Bytes) -> u64 {
    let text = core::str::from_utf8(payload).unwrap();
    text.split_once(':').unwrap().0.parse().unwrap()
}

impl Soak {
    fn new(seed: u64) -> Self {
        let mut prng = Prng::from_seed(seed);
        let server = config(&mut prng);
        let mut net = Net::new(server.clone(), seed);
        net.faults.latency = (ms(5), ms(10));
        let mut configs = vec![server];
        let mut clients = Vec::new();
        for _ in 0..prng.range(1..4) {
            let ours = config(&mut prng);
            let (node, there) = net.join(ours.clone());
            configs.push(ours);
            clients.push(Client {
                node,
                there,
                up: Flow::default(),
                down: Flow::default(),
                lost: false,
            });
        }
        Self { net, prng, configs, clients }
    }

    /// Writes a few messages on some connections, in either direction.
    fn write(&mut self) {
        for client in &mut self.clients {
            if !self.prng.chance(1, 2) {
                continue;
            }
            for _ in 0..self.prng.below(20) {
                let (node, handle, flow) = if self.prng.chance(1, 2) {
                    (client.node, Net::HANDLE, &mut client.up)
                } else {
                    (SERVER, client.there, &mut client.down)
                };
                let payload = payload(flow.written, &mut self.prng);
                let endpoint = &mut self.net.nodes[node].endpoint;
                if endpoint.write(handle, payload).is_ok() {
                    flow.written += 1;
                }
                self.net.flush(node);
            }
        }
    }

    /// Reads and checks all available messages.
    fn read(&mut self) {
        for client in &mut self.clients {
            for (node, handle, flow) in [
                (SERVER, client.there, &mut client.up),
                (client.node, Net::HANDLE, &mut client.down),
            ] {
                while let Ok(Some(payload)) = self.net.read(node, handle) {
                    assert_eq!(number(&payload), flow.read, "in order, exactly once");
                    flow.read += 1;
                }
                assert!(flow.read <= flow.written);
            }
        }
    }

    fn check_bounds(&self) {
        for (node, config) in self.net.nodes.iter().zip(&self.configs) {
            let connections = node.endpoint.handles().count();
            assert!(node.endpoint.held_bytes() <= connections * config.receive_bytes_max);
        }
    }

    /// Checks that every timeout followed the full idle period. With duplication or corruption, not
    /// every arrival counts as activity, so only the upper bound is checked.
    fn check_losses(&mut self) {
        let exact = self.net.faults.corrupt == 0 && self.net.faults.duplicate == 0;
        for client in &mut self.clients {
            let here = &self.net.nodes[client.node];
            let config = &self.configs[client.node];
            let there = self.net.nodes[SERVER].ends.iter();
            client.lost |= !here.ends.is_empty();
            client.lost |= there.clone().any(|end| end.1 == client.there);
            for &(at, _, reason) in &here.ends {
                if reason != Some(EndReason::Silent) || at < here.received_at {
                    continue;
                }
                let silence = at.since(here.received_at);
                let limit = config.epoch * config.epoch_limit;
                assert!(silence <= limit + config.epoch, "lost after {silence:?}");
                assert!(!exact || silence >= limit, "lost after {silence:?}");
            }
        }
    }

    fn rebind(&mut self) {
        let client = self.prng.index(self.clients.len());
        let node = self.clients[client].node;
        let host = u8::try_from(self.prng.below(250)).expect("a byte");
        let port = u16::try_from(self.prng.range(10_000..60_000)).expect("a port");
        self.net.rebind(node, SocketAddr::from(([10, 9, host, 1], port)));
        if self.prng.chance(1, 2) {
            let now = self.net.now;
            self.net.nodes[node].endpoint.on_rebound(now);
            self.net.flush(node);
        }
    }

    fn run(&mut self) -> (usize, u64) {
        let faults = faults(&mut self.prng);
        self.net.faults = faults;
        let moves = self.prng.chance(1, 2);
        for _ in 0..self.prng.range(5..40) {
            self.write();
            if moves && self.prng.chance(1, 5) {
                self.rebind();
            }
            let nap = self.prng.duration(ms(1)..ms(300));
            self.net.pass(nap);
            if self.prng.chance(3, 4) {
                self.read();
            }
            self.check_bounds();
        }
        let silent = self.prng.chance(1, 3);
        if silent {
            self.net.faults.loss = [100, 100];
            self.net.pass(Duration::from_secs(30));
            self.read();
        }
        self.check_losses();
        self.net.faults = Faults::none();
        self.net.faults.latency = (ms(5), ms(20));
        if silent {
            let ended = self.net.nodes.iter().all(|node| {
                let mut handles = node.endpoint.handles();
                handles.all(|handle| node.endpoint.end_reason(handle).is_some())
            });
            assert!(ended, "after thirty seconds of silence");
        } else {
            let deadline = self.net.now.after(Duration::from_secs(60));
            while self.net.now < deadline && !self.is_complete() {
                self.net.pass(ms(20));
                self.read();
                self.check_losses();
            }
            assert!(self.is_complete(), "all of it arrives");
        }
        let flows = self.clients.iter().map(|client| client.up.read + client.down.read);
        let carried = flows.sum();
        let lost = self.clients.iter().filter(|client| client.lost).count();
        self.finish();
        (lost, carried)
    }

    fn is_complete(&self) -> bool {
        let done = |flow: &Flow| flow.read == flow.written;
        self.clients.iter().all(|client| client.lost || done(&client.up) && done(&client.down))
    }

    /// All endpoints close; nothing may be left.
    fn finish(&mut self) {
        for node in 0..self.net.nodes.len() {
            let now = self.net.now;
            self.net.nodes[node].endpoint.shut_down(now);
            self.net.flush(node);
        }
        self.net.pass(Duration::from_secs(40));
        for node in 0..self.net.nodes.len() {
            let handles: Vec<Handle> = self.net.nodes[node].endpoint.handles().collect();
            for handle in handles {
                // Lost while draining: reading it to the end removes it.
                while let Ok(Some(_)) = self.net.read(node, handle) {}
                assert_eq!(self.net.read(node, handle), Err(ReadError::Unknown));
            }
            let endpoint = &self.net.nodes[node].endpoint;
            assert!(endpoint.is_empty(), "node {node} keeps a connection");
            assert_eq!(endpoint.poll_timeout(), None, "node {node} keeps a timer");
            assert_eq!(endpoint.held_bytes(), 0);
        }
        self.net.pass(ms(1_000));
        assert!(self.net.is_quiet());
    }
}

#[expect(clippy::disallowed_methods, reason = "how long to soak is the caller's choice")]
fn variable(name: &str) -> Option<u64> {
    std::env::var(name).ok()?.parse().ok()
}

// spec: LSP2-4.2 LSP2-5.1 LSP2-7.1 LSP2-7.3 LSP2-7.6 LSP2-8.2 LSP2-8.4
#[test]
fn soak() {
    if let Some(seed) = variable("LSP_SOAK_SEED") {
        Soak::new(seed).run();
        return;
    }
    let seeds = variable("LSP_SOAK_SEEDS").unwrap_or(150);
    let (mut lost, mut carried) = (0, 0);
    for seed in REGRESSIONS.into_iter().chain(0..seeds) {
        let outcome = std::panic::catch_unwind(|| Soak::new(seed).run());
        let Ok((losses, messages)) = outcome else {
            panic!("LSP_SOAK_SEED={seed} fails");
        };
        lost += losses;
        carried += messages;
    }
    println!("{seeds} seeds: {carried} messages, {lost} connections lost");
    assert!(lost > 0 && carried > 0);
}

/// After an intended change, run `cargo xtask bless -p lsp-core`.
#[test]
fn drawn_runs_do_what_they_did() {
    let mut page = String::new();
    for seed in 0..20 {
        let mut soak = Soak::new(seed);
        let outcome = soak.run();
        writeln!(page, "seed {seed}: {}, {outcome:?}", soak.net.print).unwrap();
    }
    expect_file!["../../testdata/soak_v2.txt"].assert_eq(&page);
}
