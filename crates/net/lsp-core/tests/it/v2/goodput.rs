//! Goodput and latency under loss on the reference link.
//!
//! The link has 20 Mbit/s, a 50 ms RTT, a queue of one bandwidth-delay product, and random loss in
//! each direction. Time is virtual, so that the figures are the same on every machine.

use core::time::Duration;

use bytes::Bytes;
use stdx::Instant;

use crate::v2::net::{Faults, Net, SERVER, ms, v2};

/// Goodput in Mbit/s, sending messages of `message` bytes for ten seconds.
fn goodput(loss: u64, before_queue: bool, message: usize, seed: u64) -> f64 {
    let mut net = Net::new(v2(), seed);
    net.faults = Faults::reference();
    net.faults.loss_before_queue = before_queue;
    let (client, server) = net.join(v2());
    net.faults.loss = [loss, loss];
    let start = net.now;
    let mut received = 0;
    let payload = Bytes::from(vec![b'x'; message]);
    net.run(start.after(ms(10_000)), |net| {
        let pending = net.nodes[client].endpoint.pending(Net::HANDLE).unwrap();
        for _ in pending..2_000_000 / message {
            net.nodes[client].endpoint.write(Net::HANDLE, payload.clone()).unwrap();
        }
        net.flush(client);
        while let Some(payload) = net.read(SERVER, server).unwrap() {
            received += payload.len();
        }
        false
    });
    let stats = net.nodes[client].endpoint.connection_stats(Net::HANDLE);
    let path = net.nodes[client].endpoint.path(Net::HANDLE);
    println!("   {stats:?} {path:?}");
    #[expect(clippy::cast_precision_loss, reason = "a rate to two digits")]
    let bits = (received * 8) as f64;
    bits / 10.0 / 1e6
}

/// At least 90 % of what QUIC with BBR reaches on this link: 18.1, 17.1, 16, 14.8 and 13.7 Mbit/s.
// spec: LSP2-10.3
#[test]
fn goodput_under_loss_is_near_the_links() {
    for (loss, least) in [(0, 16.3), (1, 15.4), (5, 14.4), (10, 13.3), (20, 12.3)] {
        for before_queue in [true, false] {
            for message in [500, 20_000] {
                let ours = goodput(loss, before_queue, message, 20 + loss);
                println!(
                    "{loss:2} % loss, {message} B, before the queue {before_queue}: {ours:5.2} Mbit/s"
                );
                assert!(ours >= least, "{ours} Mbit/s at {loss} %");
            }
        }
    }
}

/// Sorted one-way delays at a fixed message rate.
fn delays(loss: u64, bytes: usize, seed: u64) -> Vec<Duration> {
    let mut net = Net::new(v2(), seed);
    net.faults = Faults::reference();
    let (client, server) = net.join(v2());
    net.faults.loss = [loss, loss];
    let start = net.now;
    let mut written: Vec<Instant> = Vec::new();
    let mut delays: Vec<Duration> = Vec::new();
    while delays.len() < 3_000 {
        let next = start.after(ms(20 * written.len() as u64));
        net.run(next, |net| {
            while net.read(SERVER, server).unwrap().is_some() {
                delays.push(net.now.since(written[delays.len()]));
            }
            false
        });
        written.push(net.now);
        net.write(client, Net::HANDLE, vec![b'x'; bytes]);
    }
    delays.sort_unstable();
    delays
}

/// At 50 messages a second and 10 % loss, p99 write-to-read latency is at most three RTTs. It is
/// much lower for short messages, which are resent with the next one.
// spec: LSP2-10.2
#[test]
fn a_message_in_a_hundred_takes_more_than_three_round_trips_at_ten_percent_loss() {
    for (bytes, seed, most) in [(60, 31, 75), (200, 32, 75), (1_000, 33, 150)] {
        let delays = delays(10, bytes, seed);
        let at = |permille: usize| delays[delays.len() * permille / 1_000];
        println!(
            "one way at 10 % loss, {bytes} B: median {:?}, p90 {:?}, p99 {:?}, p99.9 {:?}",
            at(500),
            at(900),
            at(990),
            at(999)
        );
        assert!(at(990) <= ms(most), "{:?}", at(990));
    }
}
