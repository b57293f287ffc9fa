//! Peers from before 2021 that compute the checksum differently, and verify it in the same way.

use std::net::SocketAddr;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use lsp_core::{Config, Endpoint, Handle};
use serde_json::{Value, json};
use stdx::Instant;

use crate::net::ms;

/// Long enough for the sum to carry.
const LONG: &[u8] = br#"{"Type":0,"Data":"","Lower":0,"Upper":0,"Hash":0,"Nonce":0}"#;

/// The last step of each peer's checksum: standard, uncomplemented, and without carries.
const FINISHES: [fn(u64) -> u64; 3] =
    [|sum| 0xffff - ((sum - 1) % 0xffff + 1), |sum| (sum - 1) % 0xffff + 1, |sum| sum % 0x1_0000];

struct Peer {
    ours: Endpoint,
    now: Instant,
    finish: fn(u64) -> u64,
}

fn address() -> SocketAddr {
    SocketAddr::from(([10, 0, 0, 2], 4_000))
}

impl Peer {
    fn client(finish: fn(u64) -> u64, isn: u64) -> (Self, Handle) {
        let ours = Endpoint::server(Config::default().validate().unwrap());
        let now = Instant::EPOCH;
        let mut peer = Self { ours, now, finish };
        peer.send(&json!({"Type": 0, "SeqNum": isn}));
        let handle = peer.ours.handles().next().unwrap();
        (peer, handle)
    }

    fn checksum(&self, seq: u64, payload: &[u8]) -> u64 {
        let bytes = payload.iter().enumerate();
        let words: u64 = bytes.map(|(at, &byte)| u64::from(byte) << (at % 2 * 8)).sum();
        (self.finish)(1 + seq + payload.len() as u64 + words)
    }

    fn send(&mut self, message: &Value) {
        self.ours.on_datagram(self.now, address(), message.to_string().as_bytes());
    }

    fn send_data(&mut self, seq: u64, payload: &[u8], checksum: u64) {
        self.send(&json!({
            "Type": 1, "ConnID": 1, "SeqNum": seq, "Size": payload.len(),
            "Checksum": checksum, "Payload": STANDARD.encode(payload),
        }));
    }

    /// Writes a message from our endpoint; returns how many transmissions the peer dropped.
    fn receive(&mut self, handle: Handle) -> usize {
        self.ours.write(handle, Bytes::from_static(LONG)).unwrap();
        let mut dropped = 0;
        for _ in 0..1_000 {
            let mut buffer = Vec::new();
            while self.ours.poll_transmit(self.now, &mut buffer).is_some() {
                let message: Value = serde_json::from_slice(&buffer).unwrap();
                buffer.clear();
                let seq = message["SeqNum"].as_u64().unwrap();
                if message["Type"] == 1 && message["Checksum"] == self.checksum(seq, LONG) {
                    self.send(&json!({"Type": 2, "ConnID": 1, "SeqNum": seq}));
                    return dropped;
                }
                dropped += usize::from(message["Type"] == 1);
            }
            self.send(&json!({"Type": 2, "ConnID": 1, "SeqNum": 0}));
            self.now = self.now.after(ms(100));
            self.ours.on_timeout(self.now);
        }
        panic!("the peer dropped {dropped} transmissions and took none");
    }
}

// spec: LSP-2.6
#[test]
fn an_old_client_is_answered_with_its_own_checksum() {
    for finish in FINISHES {
        for (payload, dropped_max) in [(LONG, 0), (b"hi", 1)] {
            let (mut peer, handle) = Peer::client(finish, 0);
            peer.send_data(1, payload, peer.checksum(1, payload));
            assert_eq!(peer.ours.read(handle).unwrap().unwrap(), payload);
            assert!(peer.receive(handle) <= dropped_max);
            assert_eq!(peer.receive(handle), 0);
        }
    }
}

// spec: LSP-2.6
#[test]
fn the_checksum_of_an_old_server_is_found_by_retransmitting() {
    for (tries, finish) in FINISHES.into_iter().enumerate() {
        let mut ours = Endpoint::client(Config::default().validate().unwrap());
        let now = Instant::EPOCH;
        let handle = ours.connect_unnumbered(now, address()).unwrap();
        let mut peer = Peer { ours, now, finish };
        peer.send(&json!({"Type": 2, "ConnID": 1, "SeqNum": 0}));
        assert_eq!(peer.receive(handle), tries);
        assert_eq!(peer.receive(handle), 0);
    }
}

// spec: LSP-2.5 LSP-2.6
#[test]
fn corrupt_data_and_old_checksums_on_a_numbered_connection_are_dropped() {
    for (variant, isn, error) in [(2, 0, 1), (2, 7, 0), (1, 7, 0)] {
        let (mut peer, handle) = Peer::client(FINISHES[variant], isn);
        peer.send_data(isn + 1, LONG, peer.checksum(isn + 1, LONG) ^ (error << 12));
        assert_eq!(peer.ours.read(handle), Ok(None));
        assert_eq!(peer.ours.stats().corrupt, 1);
    }
}
