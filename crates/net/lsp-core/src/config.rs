//! Protocol configuration: the five parameters of CMU 15-440, and Kontiki's additions.
//!
//! The default follows the specification exactly: its timing, one Ack per message, and
//! retransmissions only at epochs. [`Config::adaptive`] enables optimizations that a peer sees only
//! as speed. The limits apply to both.

use core::time::Duration;
use std::sync::Arc;

use stdx::Prng;
use thiserror::Error;

use crate::keys::{PublicKey, SecretKey, SharedKey};
use crate::limits::{
    DATAGRAM_BYTES_BASE, LENGTH_BYTES_MAX, PAYLOAD_BYTES_MAX, UDP_BYTES_MAX, WINDOW_MESSAGES_MAX,
};

/// The strategy for loss detection and retransmission.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub enum Recovery {
    /// Retransmits on epochs only, with per-message backoff, as in the specification.
    #[default]
    Epochs,
    /// Based on measured round trips: fast retransmission by packet and time threshold, probe
    /// timeouts, pacing under a bandwidth model. Epochs still drive heartbeats and failure
    /// detection.
    Adaptive,
}

/// How received messages are acknowledged.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub enum Acks {
    /// One Ack for each Data message, duplicates included, as in the specification.
    #[default]
    Each,
    /// One `CAck` for all messages that arrived in order between two calls of `poll_transmit`, and
    /// an Ack for each out-of-order one. Never delayed: batches form only under load.
    Coalesced,
}

/// Which version of the protocol an endpoint speaks.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub enum Protocol {
    /// Version 1 only: on the wire, indistinguishable from the course's implementation.
    #[default]
    V1,
    /// Version 2 only. A client accepts no version 1 reply, and a server answers no version 1
    /// Connect, so a man in the middle cannot force a downgrade to plaintext.
    V2,
    /// Version 2 with peers that support it, version 1 with the others. An attacker who can forge
    /// the server's reply can force version 1.
    Auto,
}

/// When a server validates a client's address before it allocates state for it.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub enum Validation {
    /// While more than a quarter of `unproven_connections_max` are unvalidated. Below that, a
    /// handshake takes one round trip.
    #[default]
    UnderLoad,
    /// Always: every handshake takes two round trips, a forged address costs no memory.
    Always,
}

/// The secrets of version 2.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Keys {
    /// A server's private key. Without one, each endpoint generates its own, which clients cannot
    /// pin.
    pub secret: Option<SecretKey>,
    /// The pinned public key of the server. Without it, a client trusts any server, which stops
    /// eavesdroppers but not a man in the middle.
    pub server: Option<PublicKey>,
    /// A pre-shared key that both ends must have.
    pub shared: Option<SharedKey>,
}

/// The configuration of an endpoint's connections.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Config {
    /// Epochs without any message after which the peer is lost. Default 5, at least 1.
    pub epoch_limit: u32,
    /// The length of an epoch: retransmissions (in [`Recovery::Epochs`]), heartbeats and failure
    /// detection happen on its ticks. Default 2 s, at least 1 ms.
    pub epoch: Duration,
    /// The sliding window, in messages from the oldest unacknowledged one. Default 1, at most
    /// 65,536.
    pub window_size: usize,
    /// The maximum retransmission backoff, in epochs. Default 0: a message is retransmitted in
    /// every epoch. Has no effect in [`Recovery::Adaptive`].
    pub max_backoff_interval: u32,
    /// The limit on unacknowledged messages. Default 1. A value above `window_size` has no effect.
    pub max_unacked_messages: usize,

    /// The loss recovery strategy. Default [`Recovery::Epochs`].
    pub recovery: Recovery,
    /// How messages are acknowledged. Default [`Acks::Each`].
    pub acks: Acks,
    /// The round-trip time assumed before the first sample, in [`Recovery::Adaptive`]. Default 333
    /// ms (RFC 9002).
    pub initial_rtt: Duration,
    /// The anti-amplification limit: until a client's address is validated, a server sends it at
    /// most this multiple of the bytes received. Default 3 (RFC 9000). Zero is no limit: only for
    /// networks without address spoofing.
    pub amplification_factor: u32,

    /// The longest payload that may be written. Default 1,000: with it, a datagram fits
    /// Ethernet. At most [`PAYLOAD_BYTES_MAX`].
    pub payload_bytes_max: usize,
    /// The limit on a connection's written, unacknowledged messages. Further writes are refused.
    /// Default 16,384.
    pub send_messages_max: usize,
    /// The limit on a connection's written, unacknowledged bytes. Default 16 MiB.
    pub send_bytes_max: usize,
    /// The limit on received, unread messages. At the limit the oldest Ack is withheld, which
    /// closes the peer's window (backpressure). Default 4,096.
    pub receive_messages_max: usize,
    /// The same in bytes, including out-of-order messages. Default 4 MiB.
    pub receive_bytes_max: usize,
    /// The reorder buffer, in messages past the next expected one. Later ones are dropped
    /// unacknowledged. Default 2,048. Should be at least the peer's window.
    pub reorder_messages_max: usize,

    /// The enabled versions. Default [`Protocol::V1`]. The fields below up to `key_update_packets`
    /// apply to version 2, which ignores `window_size`, `max_unacked_messages`,
    /// `max_backoff_interval`, `recovery`, `acks`, `payload_bytes_max`, `receive_messages_max` and
    /// `reorder_messages_max`.
    pub protocol: Protocol,
    /// The secrets of version 2. Default none.
    pub keys: Keys,
    /// When a server validates a client's address first.
    pub validation: Validation,
    /// The longest message that may be written, and that a peer may write, in version 2.
    /// Default 1 MiB; less than `send_bytes_max` and `receive_bytes_max`.
    pub message_bytes_max: usize,
    /// The largest datagram that path MTU discovery tries, without IP and UDP headers. Default
    /// 1,472: Ethernet with IPv4. At least 1,200, at most 65,507.
    pub datagram_bytes_max: usize,
    /// How long an acknowledgement may be delayed for batching. Default 5 ms, at least 1 ms.
    pub ack_delay_max: Duration,
    /// While at most this many bytes are unacknowledged, they are resent with new data, so the next
    /// message repairs a loss before any timer fires. Default 1,024; zero disables this.
    pub repeat_bytes_max: usize,
    /// The number of datagrams between key updates in one direction. Default 2^24; at least 16.
    pub key_update_packets: u64,

    /// Connections of an endpoint, including ended ones with unread messages. Default 16,384. A
    /// Connect beyond it is dropped.
    pub connections_max: usize,
    /// Connections from one IP address. Default 4,096.
    pub connections_per_address_max: usize,
    /// Connections whose client address is not yet validated. Default 1,024.
    pub unproven_connections_max: usize,
    /// The limit on received bytes buffered by all connections of an endpoint. Data beyond it is
    /// dropped unacknowledged. Default 256 MiB.
    pub endpoint_bytes_max: usize,
}

impl Default for Config {
    // spec: LSP-1.2
    fn default() -> Self {
        Self {
            epoch_limit: 5,
            epoch: Duration::from_millis(2_000),
            window_size: 1,
            max_backoff_interval: 0,
            max_unacked_messages: 1,
            recovery: Recovery::Epochs,
            acks: Acks::Each,
            initial_rtt: Duration::from_millis(333),
            amplification_factor: 3,
            payload_bytes_max: 1_000,
            send_messages_max: 16_384,
            send_bytes_max: 16 << 20,
            receive_messages_max: 4_096,
            receive_bytes_max: 4 << 20,
            reorder_messages_max: 2_048,
            protocol: Protocol::V1,
            keys: Keys::default(),
            validation: Validation::UnderLoad,
            message_bytes_max: 1 << 20,
            datagram_bytes_max: 1_472,
            ack_delay_max: Duration::from_millis(5),
            repeat_bytes_max: 1_024,
            key_update_packets: 1 << 24,
            connections_max: 16_384,
            connections_per_address_max: 4_096,
            unproven_connections_max: 1_024,
            endpoint_bytes_max: 256 << 20,
        }
    }
}

impl Config {
    /// The recommended configuration, also with the course's implementation as peer: a window of
    /// 200, adaptive recovery and coalesced acknowledgements.
    #[must_use]
    pub fn adaptive() -> Self {
        Self {
            window_size: 200,
            max_unacked_messages: 200,
            recovery: Recovery::Adaptive,
            acks: Acks::Coalesced,
            ..Self::default()
        }
    }

    /// A random legal configuration, for simulations.
    ///
    /// # Panics
    ///
    /// Never: the lists to draw from aren't empty.
    #[must_use]
    pub fn swarm(prng: &mut Prng) -> Self {
        let window_size = *prng.choose(&[1, 2, 5, 20, 64, 200]).expect("not empty");
        let unacked = *prng.choose(&[1, window_size / 2, window_size]).expect("not empty");
        Self {
            epoch_limit: u32::try_from(prng.range(4..16)).expect("small"),
            epoch: prng.duration(Duration::from_millis(200)..Duration::from_millis(2_000)),
            window_size,
            max_backoff_interval: u32::try_from(prng.below(3)).expect("small"),
            max_unacked_messages: unacked.max(1),
            recovery: *prng.choose(&[Recovery::Epochs, Recovery::Adaptive]).expect("not empty"),
            acks: *prng.choose(&[Acks::Each, Acks::Coalesced]).expect("not empty"),
            receive_messages_max: *prng.choose(&[1, 8, 4_096]).expect("not empty"),
            reorder_messages_max: *prng
                .choose(&[1, 16, 2_048, 2_048, 2_048, 2_048])
                .expect("not empty"),
            ..Self::default()
        }
    }

    /// Checks every field against its bounds.
    ///
    /// # Errors
    ///
    /// [`ConfigError`] names the first field that is out of bounds.
    pub fn validate(self) -> Result<ValidConfig, ConfigError> {
        for (field, value, min, max) in self.numbers() {
            let (value, min, max) = (value as u64, min as u64, max as u64);
            if value < min || value > max {
                return Err(ConfigError::OutOfBounds { field, value, min, max });
            }
        }
        for (field, span) in [
            ("epoch", self.epoch),
            ("initial_rtt", self.initial_rtt),
            ("ack_delay_max", self.ack_delay_max),
        ] {
            if span < Duration::from_millis(1) || span > Duration::from_secs(3_600) {
                return Err(ConfigError::Span { field, span });
            }
        }
        Ok(ValidConfig(Arc::new(self)))
    }

    /// Every numeric field with its bounds.
    fn numbers(&self) -> Vec<(&'static str, usize, usize, usize)> {
        let limit = usize::try_from(self.epoch_limit).unwrap_or(usize::MAX);
        let update = usize::try_from(self.key_update_packets).unwrap_or(usize::MAX);
        let window = WINDOW_MESSAGES_MAX;
        let whole = usize::MAX;
        let mut numbers = vec![
            ("epoch_limit", limit, 1, 1_000_000),
            ("window_size", self.window_size, 1, window),
            ("max_unacked_messages", self.max_unacked_messages, 1, whole),
            ("payload_bytes_max", self.payload_bytes_max, 1, PAYLOAD_BYTES_MAX),
            ("send_messages_max", self.send_messages_max, 1, whole),
            ("send_bytes_max", self.send_bytes_max, 1, whole),
            ("receive_messages_max", self.receive_messages_max, 1, whole),
            ("receive_bytes_max", self.receive_bytes_max, 1, whole),
            ("reorder_messages_max", self.reorder_messages_max, 1, window),
            ("connections_max", self.connections_max, 1, whole),
            ("endpoint_bytes_max", self.endpoint_bytes_max, 1, whole),
        ];
        if self.protocol != Protocol::V1 {
            // Both queues must hold a whole message and its length prefix.
            let room = self.send_bytes_max.min(self.receive_bytes_max);
            let longest = room.saturating_sub(LENGTH_BYTES_MAX);
            let (base, most) = (DATAGRAM_BYTES_BASE, UDP_BYTES_MAX);
            numbers.extend([
                ("message_bytes_max", self.message_bytes_max, 1, longest),
                ("datagram_bytes_max", self.datagram_bytes_max, base, most),
                ("key_update_packets", update, 16, 1 << 48),
            ]);
        }
        numbers
    }
}

/// A validated configuration; cheap to clone.
#[derive(Clone, Debug)]
pub struct ValidConfig(Arc<Config>);

impl core::ops::Deref for ValidConfig {
    type Target = Config;

    fn deref(&self) -> &Config {
        &self.0
    }
}

/// An invalid field of a [`Config`].
#[derive(Clone, Copy, Debug, Eq, Error, PartialEq)]
pub enum ConfigError {
    /// A number is out of range.
    #[error("{field} is {value}, must be between {min} and {max}")]
    OutOfBounds {
        /// The field.
        field: &'static str,
        /// Its value.
        value: u64,
        /// The minimum.
        min: u64,
        /// The maximum.
        max: u64,
    },
    /// A duration is out of range.
    #[error("{field} is {span:?}, must be between 1 ms and 1 h")]
    Span {
        /// The field.
        field: &'static str,
        /// Its value.
        span: Duration,
    },
}
