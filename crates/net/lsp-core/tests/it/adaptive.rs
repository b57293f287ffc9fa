//! Adaptive recovery on the reference link: 20 Mbit/s, 50 ms RTT, a queue of one bandwidth-delay
//! product, and loss in each direction.
//!
//! In every run the sender's peer behaves like the original: epoch timers only, and an Ack for each
//! message. Time is virtual, so that the figures are the same on every machine.

use core::time::Duration;

use bytes::Bytes;
use lsp_core::{Config, Event, Message, Recovery};
use stdx::Instant;

use crate::net::{Net, SERVER, Sniffed, ms, params};
use crate::wires::Link;

/// An original server with a large window, and our client.
fn reference(loss: u64, client: Config, seed: u64) -> Net {
    let mut net = Net::new(params(5, 2_000, 200, 0, 200), seed);
    net.faults.latency = (ms(25), ms(25) + Duration::from_micros(100));
    net.dial_with(client, 77);
    let connected = net.run(Instant::EPOCH.after(ms(60_000)), |net| net.is_connected(1));
    assert!(connected, "the handshake is before the loss");
    net.faults.server_drop = loss;
    net.faults.client_drop = loss;
    net.faults.link = Some(Link { bytes_per_second: 20_000_000 / 8, queue_bytes: 125_000 });
    net
}

/// Goodput in Mbit/s, sending 500-byte messages for ten seconds.
fn goodput(loss: u64, client: Config, seed: u64) -> f64 {
    let mut net = reference(loss, client, seed);
    let start = net.now;
    let mut received = 0;
    net.run(start.after(ms(10_000)), |net| {
        let connection = net.nodes[1].endpoint.connection(Net::HANDLE).expect("it lives");
        for _ in connection.unsent_or_unacked()..400 {
            net.client_write(1, Bytes::from_static(&[b'x'; 500]));
        }
        while let Some((_, outcome)) = net.read(SERVER) {
            received += outcome.expect("it lives").len();
        }
        false
    });
    #[expect(clippy::cast_precision_loss, reason = "a rate to two digits")]
    let bits = (received * 8) as f64;
    bits / 10.0 / 1e6
}

/// Goodput is twenty times the coursework implementation's with a window of 50 (0.17, 0.09 and 0.06
/// Mbit/s at 1, 5 and 10 % loss). The specification's own timing is shown for comparison.
// spec: LSP-9.2 LSP-9.3 LSP-9.5
#[test]
fn goodput_under_loss_is_twenty_times_the_courseworks() {
    for (loss, least) in [(0, 11.0), (1, 3.4), (5, 1.8), (10, 1.2), (20, 1.0)] {
        let ours = goodput(loss, Config::adaptive(), 20 + loss);
        let epochs = Config { recovery: Recovery::Epochs, ..Config::adaptive() };
        let specification = goodput(loss, epochs, 20 + loss);
        println!("{loss:2} % loss: {ours:5.2} Mbit/s adaptive, {specification:5.2} in epochs");
        assert!(ours >= least, "{ours} Mbit/s at {loss} %");
        if loss > 0 {
            assert!(ours > 5.0 * specification, "{ours} against {specification}");
        }
    }
}

/// At 50 messages a second and 10 % loss, p99 write-to-read latency is at most 3.5 RTTs. Nothing is
/// retransmitted to an original peer within one RTT.
// spec: LSP-9.3
#[test]
fn a_lost_message_of_a_thin_flow_waits_for_a_round_trip_and_little_more() {
    for seed in 31..34 {
        let delays = one_way(Config::adaptive(), seed);
        let at = |percent: usize| delays[delays.len() * percent / 100];
        let (median, p90, p99) = (at(50), at(90), at(99));
        println!("one way at 10 % loss: median {median:?}, p90 {p90:?}, p99 {p99:?}");
        assert!(p99 <= ms(175), "{p99:?}");
    }
}

/// The write-to-read latencies of 3,000 messages, in ascending order.
fn one_way(config: Config, seed: u64) -> Vec<Duration> {
    let mut net = reference(10, config, seed);
    let start = net.now;
    let mut written: Vec<Instant> = Vec::new();
    let mut delays: Vec<Duration> = Vec::new();
    while delays.len() < 3_000 {
        let next = start.after(ms(20 * written.len() as u64));
        net.run(next, |net| {
            while let Some((_, outcome)) = net.read(SERVER) {
                outcome.expect("it lives");
                delays.push(net.now.since(written[delays.len()]));
            }
            false
        });
        written.push(net.now);
        net.client_write(1, Bytes::from_static(&[b'x'; 60]));
    }
    delays.sort_unstable();
    delays
}

/// A thin flow adapts to a longer RTT, and then makes no spurious retransmissions.
// spec: LSP-9.1
#[test]
fn a_path_that_grows_longer_is_noticed() {
    let mut net = reference(0, Config::adaptive(), 36);
    let write_for = |net: &mut Net, messages: u64| {
        let start = net.now;
        for number in 0..messages {
            net.run(start.after(ms(20 * number)), |net| {
                while let Some((_, outcome)) = net.read(SERVER) {
                    outcome.expect("it lives");
                }
                false
            });
            net.client_write(1, Bytes::from_static(&[b'x'; 60]));
        }
        let client = &net.nodes[1].endpoint;
        let stats = client.connection_stats(Net::HANDLE).expect("it lives");
        let path = client.path(Net::HANDLE).expect("it is adaptive");
        (stats, path.rtt)
    };
    let (near, rtt) = write_for(&mut net, 500);
    assert!(rtt < ms(55), "{rtt:?}");
    assert_eq!(near.data_resent, 0, "{near:?}");
    net.faults.latency = (ms(60), ms(60) + Duration::from_micros(100));
    write_for(&mut net, 500);
    let (before, rtt) = write_for(&mut net, 1);
    assert!(rtt > ms(110), "{rtt:?}");
    let (after, _) = write_for(&mut net, 500);
    assert_eq!(after.data_resent, before.data_resent, "nothing is sent twice");
    assert_eq!(after.losses, before.losses, "nothing was lost");
}

/// Drops the first transmission of one message.
fn lose(net: &mut Net, lost: u64) {
    let mut once = false;
    net.middlebox = Some(Box::new(move |message| {
        let hit = matches!(message, Message::Data { seq, .. } if seq.get() == lost);
        let drop = hit && !once;
        once |= hit;
        !drop
    }));
}

/// How long ten messages take when one of them is lost.
fn ten_messages(lost: u64) -> Duration {
    let mut net = reference(0, Config::adaptive(), 32);
    let isn = 77;
    // One round trip, to measure the RTT.
    net.client_write(1, "first");
    net.pass(ms(200));
    assert_eq!(net.read(SERVER).unwrap().1.unwrap(), "first");
    lose(&mut net, isn + 1 + lost);
    let start = net.now;
    for number in 1..=10 {
        net.client_write(1, number.to_string());
    }
    let mut read = 0;
    let done = net.run(start.after(ms(10_000)), |net| {
        while let Some((_, outcome)) = net.read(SERVER) {
            outcome.unwrap();
            read += 1;
        }
        read == 10
    });
    assert!(done);
    net.now.since(start)
}

// spec: LSP-9.2
#[test]
fn a_loss_in_the_middle_is_repaired_by_the_acks_after_it() {
    let took = ten_messages(4);
    assert!(took >= ms(75), "a loss costs a round trip: {took:?}");
    assert!(took <= ms(85), "and no more: {took:?}");
}

// spec: LSP-9.3
#[test]
fn a_loss_at_the_end_is_repaired_by_a_probe() {
    let took = ten_messages(10);
    assert!(took >= ms(75), "{took:?}");
    assert!(took <= ms(200), "a probe timeout, not an epoch of 2 s: {took:?}");
}

/// Reordering by half an RTT is mistaken for loss only at first.
// spec: LSP-9.2
#[test]
fn needless_retransmissions_teach_the_packet_threshold() {
    let mut net = reference(0, Config::adaptive(), 33);
    net.faults.link = None;
    net.faults.latency = (ms(25), ms(45));
    let mut resent = Vec::new();
    for _ in 0..6 {
        for number in 0..500 {
            net.client_write(1, Bytes::from(format!("{number}")));
        }
        net.run(net.now.after(ms(5_000)), |net| {
            while let Some((_, outcome)) = net.read(SERVER) {
                outcome.unwrap();
            }
            false
        });
        let connection = net.nodes[1].endpoint.connection(Net::HANDLE).unwrap();
        assert_eq!(connection.unsent_or_unacked(), 0);
        resent.push(connection.stats().data_resent);
    }
    let (first, last) = (resent[0], resent[5] - resent[4]);
    println!("sent again of 500 in each round, summed: {resent:?}");
    assert!(last * 5 < first.max(1) * 4, "{first} needless at first, {last} at last");
}

// spec: LSP-9.4
#[test]
fn epochs_repeat_no_data_but_keep_heartbeats_and_loss() {
    let mut net = reference(0, Config::adaptive(), 34);
    net.faults.link = None;
    net.sniffed = Some(Sniffed::default());
    net.pass(ms(10_000));
    let sent = net.sniffed.take().unwrap().sent;
    let from_client = sent.iter().filter(|&&(node, _)| node == 1).count();
    assert_eq!(from_client, 5, "a heartbeat an epoch");
    net.cut(true);
    let cut_at = net.now;
    net.client_write(1, "into the void");
    net.run(net.now.after(ms(60_000)), |net| net.has_event(1, Event::Lost));
    let silence = net.now.since(cut_at);
    assert!(silence >= ms(5 * 2_000) - ms(2_000) && silence < ms(6 * 2_000), "{silence:?}");
}

/// Pacing and the window keep the link full without overflowing the bottleneck queue.
///
/// The soak test's observer checks that the peer sees only legal traffic: sequence numbers within
/// the window, and the four message types.
// spec: LSP-9.5
#[test]
fn the_bottlenecks_queue_stays_short_once_the_path_is_known() {
    let client = Config { window_size: 2_000, max_unacked_messages: 2_000, ..Config::adaptive() };
    let mut net = reference(0, client, 35);
    let fill = |net: &mut Net| {
        let connection = net.nodes[1].endpoint.connection(Net::HANDLE).expect("it lives");
        for _ in connection.unsent_or_unacked()..3_000 {
            net.client_write(1, Bytes::from_static(&[b'x'; 500]));
        }
        while let Some((_, outcome)) = net.read(SERVER) {
            outcome.expect("it lives");
        }
        false
    };
    net.run(net.now.after(ms(3_000)), fill);
    let stats = |net: &Net| net.nodes[1].endpoint.connection(Net::HANDLE).unwrap().stats();
    let before = stats(&net);
    net.run(net.now.after(ms(5_000)), fill);
    let after = stats(&net);
    let sent = after.data_sent - before.data_sent;
    let lost = after.losses - before.losses;
    let path = net.nodes[1].endpoint.connection(Net::HANDLE).unwrap().path().unwrap();
    println!("{sent} sent, {lost} lost in the queue, {path:?}");
    // 20 Mbit/s of 768-byte datagrams are 3,255 a second.
    assert!(sent > 5 * 2_900, "the link is full: {sent}");
    assert!(lost * 100 < sent, "{lost} of {sent} overflowed");
    assert!(path.rtt < ms(110), "the queue isn't always full: {:?}", path.rtt);
}
