//! The version 1 wire format: one JSON object per datagram, byte for byte as Go encodes it.
//!
//! ```text
//! {"Type":1,"ConnID":1,"SeqNum":1,"Size":5,"Checksum":11701,"Payload":"aGVsbG8="}
//! ```
//!
//! Six fields in this order, no spaces, and the payload in base64 (standard alphabet, padded) or
//! `null`. Encoding is one pass over a buffer, since the layout is fixed. Decoding uses
//! `serde_json`, because a peer may be any program that writes JSON: any field order, whitespace
//! and unknown fields are accepted, and missing fields are zero, as in Go. Implementations from the
//! course's earlier years have no `Checksum`, or neither that nor `Size`; the missing fields are
//! not verified.
//!
//! Nothing here panics on untrusted input: [`decode`] returns an error, and the caller counts and
//! drops the datagram.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use serde::Deserialize;
use serde::de::{Deserializer, Visitor};
use thiserror::Error;

use crate::checksum::{Variant, checksum};
use crate::limits::{DATAGRAM_BYTES_MAX, WIRE_NUMBER_MAX};
use crate::message::{ConnId, Message, SeqNum};

/// The `Type` of each kind of message. The original uses zero as a valid type.
const CONNECT: u8 = 0;
const DATA: u8 = 1;
const ACK: u8 = 2;
const CACK: u8 = 3;

/// Why a datagram cannot be decoded. It is counted and silently dropped.
#[derive(Clone, Copy, Debug, Eq, Error, PartialEq)]
pub enum DecodeError {
    /// Longer than any message.
    #[error("datagram of {bytes} bytes exceeds {DATAGRAM_BYTES_MAX}")]
    TooLong {
        /// The datagram's length.
        bytes: usize,
    },
    /// Not a JSON object with the six fields, or a field has the wrong type.
    #[error("not a JSON message")]
    NotJson,
    /// A kind that version 1 doesn't have.
    #[error("unknown message type {kind}")]
    UnknownType {
        /// The number in the `Type` field.
        kind: i64,
    },
    /// An unsigned field is negative.
    #[error("negative connection id, sequence number or size")]
    Negative,
    /// The payload is shorter than its declared size.
    #[error("payload of {bytes} bytes is shorter than its size {size}")]
    ShortPayload {
        /// The payload's length.
        bytes: usize,
        /// The declared size.
        size: u64,
    },
    /// The checksum does not match.
    #[error("checksum {found} should be {expected}")]
    Checksum {
        /// The one in the message.
        found: u16,
        /// The computed checksum.
        expected: u16,
    },
}

/// Appends a message's datagram to a buffer.
// spec: LSP-2.1
pub fn encode(message: &Message, buffer: &mut Vec<u8>) {
    encode_as(message, Variant::Standard, buffer);
}

/// The same with a given checksum variant.
pub(crate) fn encode_as(message: &Message, variant: Variant, buffer: &mut Vec<u8>) {
    let (kind, seq, payload, sum) = match message {
        Message::Connect { isn, offer } => {
            let payload = (!offer.is_empty()).then_some(offer);
            (CONNECT, *isn, payload, 0)
        }
        Message::Data { id, seq, payload } => {
            (DATA, *seq, Some(payload), variant.checksum(*id, *seq, payload))
        }
        Message::Ack { seq, .. } => (ACK, *seq, None, 0),
        Message::CAck { seq, .. } => (CACK, *seq, None, 0),
    };
    buffer.extend_from_slice(b"{\"Type\":");
    number(buffer, u64::from(kind));
    buffer.extend_from_slice(b",\"ConnID\":");
    number(buffer, message.id().get());
    buffer.extend_from_slice(b",\"SeqNum\":");
    number(buffer, seq.get());
    buffer.extend_from_slice(b",\"Size\":");
    number(buffer, payload.map_or(0, |payload| payload.len() as u64));
    buffer.extend_from_slice(b",\"Checksum\":");
    number(buffer, u64::from(sum));
    match payload {
        None => buffer.extend_from_slice(b",\"Payload\":null}"),
        Some(payload) => {
            buffer.extend_from_slice(b",\"Payload\":\"");
            base64(buffer, payload);
            buffer.extend_from_slice(b"\"}");
        }
    }
}

/// How many bytes [`encode`] appends for a message.
#[must_use]
pub fn encoded_len(message: &Message) -> usize {
    const FIXED: usize = br#"{"Type":0,"ConnID":,"SeqNum":,"Size":,"Checksum":,"Payload":}"#.len();
    let (seq, payload, sum) = match message {
        Message::Connect { isn, offer } => (*isn, (!offer.is_empty()).then_some(offer), 0),
        Message::Data { id, seq, payload } => (*seq, Some(payload), checksum(*id, *seq, payload)),
        Message::Ack { seq, .. } | Message::CAck { seq, .. } => (*seq, None, 0),
    };
    let (size, text) = match payload {
        None => (0, "null".len()),
        Some(payload) => (payload.len(), payload.len().div_ceil(3) * 4 + 2),
    };
    let numbers = digits(message.id().get())
        + digits(seq.get())
        + digits(size as u64)
        + digits(u64::from(sum));
    FIXED + numbers + text
}

/// Reads a datagram.
///
/// A payload longer than its size is cut to it before its checksum is computed; a
/// shorter one, or a wrong checksum, is an error. Neither applies to anything but Data.
///
/// # Errors
///
/// [`DecodeError`] for everything that isn't a well-formed message.
// spec: LSP-2.2 LSP-2.3 LSP-2.5
pub fn decode(datagram: &[u8]) -> Result<Message, DecodeError> {
    // Implementations from before 2021 may lack the last step, the complement.
    decode_if(datagram, |found, expected| found == expected || found == !expected)
}

/// The same with the standard checksum only. A second valid checksum would let some corruptions of
/// a single byte pass.
pub(crate) fn decode_standard(datagram: &[u8]) -> Result<Message, DecodeError> {
    decode_if(datagram, |found, expected| found == expected)
}

fn decode_if(datagram: &[u8], fits: fn(u16, u16) -> bool) -> Result<Message, DecodeError> {
    let (message, found) = decode_unchecked(datagram)?;
    if let (Message::Data { id, seq, payload }, Some(found)) = (&message, found) {
        let expected = checksum(*id, *seq, payload);
        if !fits(found, expected) {
            return Err(DecodeError::Checksum { found, expected });
        }
    }
    Ok(message)
}

/// The same, but returns the `Checksum` field instead of verifying it.
pub(crate) fn decode_unchecked(datagram: &[u8]) -> Result<(Message, Option<u16>), DecodeError> {
    if datagram.len() > DATAGRAM_BYTES_MAX {
        return Err(DecodeError::TooLong { bytes: datagram.len() });
    }
    // Serde would also accept an array of field values; Go doesn't.
    if datagram.trim_ascii_start().first() != Some(&b'{') {
        return Err(DecodeError::NotJson);
    }
    let raw: Raw = serde_json::from_slice(datagram).map_err(|_| DecodeError::NotJson)?;
    let id = ConnId::new(natural(raw.conn_id)?);
    let seq = SeqNum::new(natural(raw.seq_num)?);
    let found = raw.checksum;
    let message = match u8::try_from(raw.kind) {
        Ok(CONNECT) => Ok(Message::Connect { isn: seq, offer: raw.payload }),
        Ok(DATA) => decode_data(id, seq, raw),
        Ok(ACK) => Ok(Message::Ack { id, seq }),
        Ok(CACK) => Ok(Message::CAck { id, seq }),
        _ => Err(DecodeError::UnknownType { kind: raw.kind }),
    };
    Ok((message?, found))
}

/// Applies the size rules, if the message has a size or a checksum.
// spec: LSP-2.6
fn decode_data(id: ConnId, seq: SeqNum, raw: Raw) -> Result<Message, DecodeError> {
    let mut payload = raw.payload;
    if raw.size.is_none() && raw.checksum.is_none() {
        return Ok(Message::Data { id, seq, payload });
    }
    let size = natural(raw.size.unwrap_or(0))?;
    let bytes = payload.len();
    match usize::try_from(size) {
        Ok(size) if size <= bytes => payload.truncate(size),
        _ => return Err(DecodeError::ShortPayload { bytes, size }),
    }
    Ok(Message::Data { id, seq, payload })
}

/// The six JSON fields, before validation.
#[derive(Deserialize)]
struct Raw {
    #[serde(rename = "Type", default)]
    kind: i64,
    #[serde(rename = "ConnID", default)]
    conn_id: i64,
    #[serde(rename = "SeqNum", default)]
    seq_num: i64,
    #[serde(rename = "Size", default)]
    size: Option<i64>,
    #[serde(rename = "Checksum", default)]
    checksum: Option<u16>,
    #[serde(rename = "Payload", default, deserialize_with = "payload")]
    payload: Bytes,
}

/// Decodes base64 without an intermediate string; `null` is an empty payload.
fn payload<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Bytes, D::Error> {
    struct Base64;

    impl Visitor<'_> for Base64 {
        type Value = Bytes;

        fn expecting(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
            f.write_str("base64 or null")
        }

        fn visit_unit<E: serde::de::Error>(self) -> Result<Bytes, E> {
            Ok(Bytes::new())
        }

        fn visit_str<E: serde::de::Error>(self, text: &str) -> Result<Bytes, E> {
            let bytes = STANDARD.decode(text).map_err(E::custom)?;
            Ok(Bytes::from(bytes))
        }
    }

    deserializer.deserialize_any(Base64)
}

fn natural(value: i64) -> Result<u64, DecodeError> {
    u64::try_from(value).map_err(|_| DecodeError::Negative)
}

/// Appends a number in decimal.
fn number(buffer: &mut Vec<u8>, value: u64) {
    debug_assert!(value <= WIRE_NUMBER_MAX, "a number that no peer can read");
    let mut text = [0; 20];
    let mut start = text.len();
    let mut rest = value;
    loop {
        start -= 1;
        let digit = u8::try_from(rest % 10).expect("a decimal digit fits a byte");
        text[start] = b'0' + digit;
        rest /= 10;
        if rest == 0 {
            break;
        }
    }
    buffer.extend_from_slice(&text[start..]);
}

/// Appends bytes in base64.
fn base64(buffer: &mut Vec<u8>, bytes: &[u8]) {
    let start = buffer.len();
    buffer.resize(start + bytes.len().div_ceil(3) * 4, 0);
    let written = STANDARD
        .encode_slice(bytes, &mut buffer[start..])
        .expect("the space is four bytes for every three, rounded up");
    assert_eq!(start + written, buffer.len(), "base64 fills its space");
}

fn digits(value: u64) -> usize {
    value.checked_ilog10().map_or(1, |log| log as usize + 1)
}
