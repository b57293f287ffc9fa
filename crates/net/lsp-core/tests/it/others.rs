//! Third-party implementations, as published for CMU 15-440: a slow, single-threaded one, and those
//! from before 2021, whose Connect has no sequence number and whose Data has no checksum.
//!
//! They are written from what they do on the wire and share no code with ours.

use core::time::Duration;
use std::collections::BTreeMap;
use std::net::SocketAddr;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use lsp_core::{Config, EndReason, Endpoint, Event, Handle, SeqNum};
use serde_json::{Value, json};
use stdx::Instant;

use crate::net::ms;

const LATENCY: Duration = Duration::from_micros(50);

/// A third-party endpoint.
struct Other {
    /// The processing time per datagram; datagrams are handled serially.
    takes: Duration,
    busy_until: Instant,
    dialect: Dialect,
    /// The messages it received, in order.
    received: Vec<Value>,
    /// The data it accepted, without duplicates.
    taken: Vec<Vec<u8>>,
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Dialect {
    /// 2021 and later.
    Today,
    /// Before 2021: no initial sequence number.
    Unnumbered,
    /// 2014: rejects Data that lacks its own kind of hash.
    Hashed,
}

impl Other {
    const fn new(takes: Duration, dialect: Dialect) -> Self {
        Self { takes, busy_until: Instant::EPOCH, dialect, received: Vec::new(), taken: Vec::new() }
    }

    /// Its reply to a datagram, and when the reply is sent.
    fn hear(&mut self, now: Instant, datagram: &[u8]) -> (Instant, Option<Value>) {
        let value: Value = serde_json::from_slice(datagram).unwrap();
        self.busy_until = self.busy_until.max(now).after(self.takes);
        let seq = value["SeqNum"].as_u64().unwrap();
        let answer = match value["Type"].as_u64().unwrap() {
            0 if self.dialect == Dialect::Today => Some(ack(seq)),
            0 => Some(ack(0)),
            1 if self.dialect == Dialect::Hashed => None,
            1 => {
                let first = if self.dialect == Dialect::Today { 8 } else { 1 };
                if seq == first + self.taken.len() as u64 {
                    let payload = value["Payload"].as_str().unwrap();
                    self.taken.push(STANDARD.decode(payload).unwrap());
                }
                Some(ack(seq))
            }
            _ => None,
        };
        self.received.push(value);
        (self.busy_until, answer)
    }

    fn count(&self, kind: u64) -> usize {
        let of_kind = |value: &&Value| value["Type"] == kind;
        self.received.iter().filter(of_kind).count()
    }
}

fn ack(seq: u64) -> Value {
    json!({"Type": 2, "ConnID": 1, "SeqNum": seq, "Payload": null})
}

/// One of our endpoints and a third-party one.
struct Pair {
    now: Instant,
    ours: Endpoint,
    other: Other,
    /// Ordered by arrival time, then by send order.
    wire: BTreeMap<(Instant, u64), Carried>,
    sent: u64,
    seen: Vec<Event>,
}

enum Carried {
    ToUs(Vec<u8>),
    ToOther(Vec<u8>),
    /// Only advances time.
    Tick,
}

impl Pair {
    fn new(ours: Endpoint, other: Other) -> Self {
        Self { now: Instant::EPOCH, ours, other, wire: BTreeMap::new(), sent: 0, seen: Vec::new() }
    }

    fn client(config: Config, other: Other) -> (Self, Handle) {
        let mut pair = Self::new(Endpoint::client(config.validate().unwrap()), other);
        let isn = SeqNum::new(7);
        let handle = pair.ours.connect(pair.now, address(2), isn).unwrap();
        (pair, handle)
    }

    fn carry(&mut self, at: Instant, what: Carried) {
        self.sent += 1;
        self.wire.insert((at, self.sent), what);
    }

    fn send(&mut self, datagram: &Value) {
        let bytes = datagram.to_string().into_bytes();
        self.carry(self.now.after(LATENCY), Carried::ToUs(bytes));
    }

    fn flush(&mut self) {
        let mut buffer = Vec::new();
        while self.ours.poll_transmit(self.now, &mut buffer).is_some() {
            let bytes = core::mem::take(&mut buffer);
            self.carry(self.now.after(LATENCY), Carried::ToOther(bytes));
        }
        while let Some((_, event)) = self.ours.poll_event() {
            self.seen.push(event);
        }
    }

    /// Advances time until a condition holds; returns whether it did within the duration.
    fn run(&mut self, duration: Duration, mut holds: impl FnMut(&mut Self) -> bool) -> bool {
        let deadline = self.now.after(duration);
        self.carry(deadline, Carried::Tick);
        loop {
            self.flush();
            if holds(self) {
                return true;
            }
            let timer = self.ours.poll_timeout().map(|at| at.max(self.now));
            let (&(next, _), _) = self.wire.first_key_value().expect("the deadline is there");
            if let Some(timer) = timer.filter(|timer| *timer < next) {
                self.now = timer;
                self.ours.on_timeout(timer);
                continue;
            }
            let ((at, _), carried) = self.wire.pop_first().expect("the deadline is there");
            self.now = at;
            match carried {
                Carried::ToUs(bytes) => self.ours.on_datagram(at, address(2), &bytes),
                Carried::ToOther(bytes) => {
                    let (leaves, answer) = self.other.hear(at, &bytes);
                    if let Some(answer) = answer {
                        let bytes = answer.to_string().into_bytes();
                        self.carry(leaves.after(LATENCY), Carried::ToUs(bytes));
                    }
                }
                Carried::Tick if at >= deadline => return false,
                Carried::Tick => {}
            }
        }
    }

    fn is_connected(&self) -> bool {
        self.seen.contains(&Event::Connected)
    }
}

fn address(host: u8) -> SocketAddr {
    SocketAddr::from(([10, 0, 0, host], 4_000))
}

fn text(number: usize) -> Bytes {
    Bytes::from(format!("message {number}"))
}

/// The Connect is answered at once, but Data after 10 ms: each retransmission in between would cost
/// the peer another 10 ms.
// spec: LSP-9.3
#[test]
fn an_end_that_takes_its_time_is_not_kept_busy_with_repetitions() {
    let other = Other::new(Duration::ZERO, Dialect::Today);
    let (mut pair, handle) = Pair::client(Config::adaptive(), other);
    assert!(pair.run(ms(10), |pair| pair.is_connected()));
    pair.other.takes = ms(10);
    for number in 0..100 {
        pair.ours.write(handle, text(number)).unwrap();
        // Sometimes two at once, like a miner's ranges.
        if number % 3 == 0 {
            let acked = |pair: &mut Pair| pair.ours.pending(handle) == Some(0);
            assert!(pair.run(ms(60), acked), "message {number}");
        }
    }
    assert_eq!(pair.other.count(1), 100, "nothing is sent twice");
}

// spec: LSP-9.1
#[test]
fn an_end_that_grows_slow_is_repeated_to_a_few_times_only() {
    let other = Other::new(ms(1), Dialect::Today);
    let (mut pair, handle) = Pair::client(Config::adaptive(), other);
    let write = |pair: &mut Pair, numbers: core::ops::Range<usize>| {
        for number in numbers {
            pair.ours.write(handle, text(number)).unwrap();
            let done = pair.run(ms(2_000), |pair| pair.ours.pending(handle) == Some(0));
            assert!(done, "message {number}");
        }
        pair.run(ms(1_000), |_| false);
        pair.other.count(1)
    };
    assert!(pair.run(ms(10), |pair| pair.is_connected()));
    assert_eq!(write(&mut pair, 0..50), 50);
    pair.other.takes = ms(40);
    let learning = write(&mut pair, 50..70);
    assert!(learning <= 70 + 15, "{learning} of 70");
    assert_eq!(write(&mut pair, 70..90) - learning, 20, "it is known by now");
}

// spec: LSP-5.3
#[test]
fn an_end_that_sends_one_message_at_a_time_hears_plain_acks_only() {
    let other = Other::new(Duration::ZERO, Dialect::Today);
    let (mut pair, handle) = Pair::client(Config::adaptive(), other);
    assert!(pair.run(ms(10), |pair| pair.is_connected()));
    for seq in 8..108_u64 {
        pair.send(&json!({"Type": 1, "ConnID": 1, "SeqNum": seq, "Payload": "aGVsbG8="}));
        let read = |pair: &mut Pair| pair.ours.read(handle).unwrap().is_some();
        assert!(pair.run(ms(10), read), "{seq}");
    }
    pair.run(ms(1), |_| false);
    let last = pair.other.received.last().unwrap();
    assert_eq!((&last["Type"], &last["SeqNum"]), (&json!(2), &json!(107)));
    assert_eq!(pair.other.count(3), 0);
}

// spec: LSP-2.6 LSP-3.6
#[test]
fn a_server_of_the_years_before_2021_is_recognised_and_spoken_to() {
    let other = Other::new(Duration::ZERO, Dialect::Unnumbered);
    let (mut pair, handle) = Pair::client(Config::adaptive(), other);
    let recognised = |pair: &mut Pair| pair.seen.contains(&Event::Unnumbered);
    assert!(pair.run(ms(1), recognised));
    pair.ours.close(pair.now, handle).unwrap();
    let handle = pair.ours.connect_unnumbered(pair.now, address(2)).unwrap();
    assert!(pair.run(ms(1), |pair| pair.is_connected()));
    for number in 0..5 {
        pair.ours.write(handle, text(number)).unwrap();
    }
    assert!(pair.run(ms(10), |pair| pair.other.taken.len() == 5));
    // Two at once, without size and checksum.
    for seq in [1, 2] {
        pair.send(&json!({"Type": 1, "ConnID": 1, "SeqNum": seq, "Payload": "aGVsbG8="}));
    }
    for _ in 0..2 {
        let hello = |pair: &mut Pair| pair.ours.read(handle).unwrap().as_deref() == Some(b"hello");
        assert!(pair.run(ms(10), hello));
    }
    pair.run(ms(1), |_| false);
    assert_eq!(pair.other.count(3), 0, "it knows no cumulative Ack");
}

// spec: LSP-2.6
#[test]
fn a_client_of_the_years_before_2021_is_served() {
    let config = Config::adaptive().validate().unwrap();
    let other = Other::new(Duration::ZERO, Dialect::Unnumbered);
    let mut pair = Pair::new(Endpoint::server(config), other);
    pair.send(&json!({"Type": 0, "ConnID": 0, "SeqNum": 0, "Payload": null}));
    assert!(pair.run(ms(1), |pair| pair.is_connected()));
    let handle = pair.ours.handles().next().unwrap();
    // With the size, as in 2016, and without.
    pair.send(&json!({"Type": 1, "ConnID": 1, "SeqNum": 1, "Size": 4, "Payload": "aGVsbG8="}));
    pair.send(&json!({"Type": 1, "ConnID": 1, "SeqNum": 2, "Payload": "aGVsbG8="}));
    for expected in ["hell", "hello"] {
        let read = |pair: &mut Pair| {
            let read = pair.ours.read(handle).unwrap();
            read.is_some_and(|payload| payload == expected)
        };
        assert!(pair.run(ms(10), read), "{expected}");
    }
    pair.ours.write(handle, text(0)).unwrap();
    assert!(pair.run(ms(10), |pair| pair.other.taken.len() == 1));
}

// spec: LSP-3.6
#[test]
fn an_end_that_understands_nothing_is_given_up_within_the_epoch_limit() {
    let other = Other::new(Duration::ZERO, Dialect::Hashed);
    let config = Config::adaptive();
    let limit = config.epoch * (config.epoch_limit + 2);
    let mut pair = Pair::new(Endpoint::client(config.validate().unwrap()), other);
    let handle = pair.ours.connect_unnumbered(pair.now, address(2)).unwrap();
    assert!(pair.run(ms(1), |pair| pair.is_connected()));
    pair.ours.write(handle, text(0)).unwrap();
    let mut beats = 0;
    let lost = pair.run(limit, |pair| {
        // The peer keeps sending heartbeats.
        if pair.now >= Instant::EPOCH.after(ms(beats * 1_000)) {
            beats += 1;
            pair.send(&ack(0));
        }
        pair.seen.contains(&Event::Lost)
    });
    assert!(lost);
    let reason = pair.ours.end_reason(handle);
    assert_eq!(reason, Some(EndReason::Misunderstood));
}
