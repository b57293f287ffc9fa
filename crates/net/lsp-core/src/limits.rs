//! The protocol's fixed limits.
//!
//! The memory that a peer can make us hold is bounded by a product of these and of the fields of
//! [`Config`](crate::Config): datagrams by [`DATAGRAM_BYTES_MAX`], a connection's messages by its
//! queues, and connections by the endpoint's limits.

/// The longest datagram that is read or written: the read size of the original's test harness.
///
/// A datagram of this length is fragmented on Ethernet. The original's 1,000-byte payload makes a
/// datagram of 1,410 bytes, which is not.
pub const DATAGRAM_BYTES_MAX: usize = 2_000;

/// The longest payload of one message.
pub const PAYLOAD_BYTES_MAX: usize = 1_400;

/// The longest datagram without its payload: six field names and five numbers.
pub const ENVELOPE_BYTES_MAX: usize = 112;

/// The largest window: how many messages one connection may have in flight.
pub const WINDOW_MESSAGES_MAX: usize = 65_536;

/// The limit on a connection's pending acknowledgements.
///
/// Further ones are dropped: the peer retransmits, and the retransmission is acknowledged.
pub const ACKS_PENDING_MAX: usize = 4_096;

/// The largest number that fits every peer's sequence number (Go's `int`).
pub(crate) const WIRE_NUMBER_MAX: u64 = i64::MAX.unsigned_abs();

/// The datagram size that every version 2 path must support.
pub const DATAGRAM_BYTES_BASE: usize = 1_200;

/// The longest datagram that UDP carries over IPv4.
pub const UDP_BYTES_MAX: usize = 65_507;

/// The maximum size of a message's length prefix in version 2.
pub const LENGTH_BYTES_MAX: usize = 8;

const _: () = assert!(
    PAYLOAD_BYTES_MAX.div_ceil(3) * 4 + ENVELOPE_BYTES_MAX <= DATAGRAM_BYTES_MAX,
    "the longest payload fits the longest datagram in base64"
);
