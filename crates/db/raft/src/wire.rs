//! Wire encoding of messages and memberships.
//!
//! A message is a version byte, a kind byte, and fixed-width little-endian fields in struct order.
//! Byte strings have a 32-bit length. Input is untrusted, so the format is deliberately simple:
//! every length is checked against the remaining input before allocating, and payloads are slices
//! of the input.
//!
//! ```text
//! message     version u8 | kind u8 | term u64 | [version 2: lease u64 | u64] | fields
//! entries     prev_index u64 | prev_term u64 | .. | count u32 | count x entry
//! entry       term u64 | kind u8 (1 no-op, 2 membership, 3 data) | len u32 | payload
//! membership  version u8 | 3 x (count u32 | count x id u64): voters, outgoing, learners
//!             [version 2: policy u8 (1 off, 2 wait out, 3 log) | nanos u64 | ppm u32 | clock u8]
//!             [version 3: policy, or 0 u8 and as many zeros | count u32 | count x (id u64 | zone) |
//!             count u32 | count x zone: preferred | zones of a commit u8]
//! zone        len u8 | name
//! base        index u64 | term u64 | len u32 | membership
//! optional    0 u8, or 1 u8 and the value; a ticket that voids a lease has a 2 there
//! ```
//!
//! Version 2 adds lease fields to version 1. It is written only when they are used.
//! Likewise, membership version 3 is written
//! only when zones are used.
//!
//! Entry indexes are not sent: entries follow `prev_index` without gaps.

mod input;
mod membership;
mod nearest;
mod read_lease;
mod zones;

use core::time::Duration;
use std::sync::Arc;

use bytes::{BufMut, Bytes, BytesMut};
use stdx::{LogIndex, Term};

use crate::entry::{Entries, Entry, LogBase, Payload};
use crate::message::{
    AppendEntries, AppendEntriesReply, AppendOutcome, InstallSnapshot, InstallSnapshotReply,
    LeaseClaim, LeaseGrant, Message, ReadIndex, ReadIndexReply, RequestPreVote,
    RequestPreVoteReply, RequestVote, RequestVoteReply, Round, Session, SnapshotId,
    SnapshotOutcome, TimeoutNow,
};
use input::{Input, as_index};
pub(crate) use membership::membership_len;
pub use membership::{decode_membership, encode_membership};
pub use read_lease::{decode_read_lease, encode_read_lease};

/// The version of the format.
pub const VERSION: u8 = 1;

/// The version with leases.
const VERSION_LEASES: u8 = 2;

/// Bytes before an entry's payload: term, kind, length.
pub const ENTRY_HEADER_BYTES: usize = 8 + 1 + 4;

/// Kinds of payloads, in messages and in the log on disk alike; zero is reserved.
pub mod payload_kind {
    /// [`crate::Payload::Noop`].
    pub const NOOP: u8 = 1;
    /// [`crate::Payload::Membership`].
    pub const MEMBERSHIP: u8 = 2;
    /// [`crate::Payload::Data`].
    pub const DATA: u8 = 3;
}

/// Why a message cannot be decoded. The driver should count and drop it.
#[derive(Clone, Copy, Debug, Eq, PartialEq, thiserror::Error)]
pub enum DecodeError {
    /// The input is truncated.
    #[error("the message ends too early")]
    Truncated,
    /// An unsupported format version.
    #[error("unsupported format version {found}")]
    Version {
        /// The version found.
        found: u8,
    },
    /// An unknown tag.
    #[error("{found} is not a known {what}")]
    Unknown {
        /// The name of the field.
        what: &'static str,
        /// The number found.
        found: u8,
    },
    /// A length or number above its limit.
    #[error("{found} exceeds the limit of a {what}")]
    TooLarge {
        /// The name of the field.
        what: &'static str,
        /// The number found.
        found: u64,
    },
    /// Bytes are left over.
    #[error("{count} bytes follow the message")]
    Trailing {
        /// The number of trailing bytes.
        count: usize,
    },
}

/// Appends a message's bytes.
///
/// # Panics
///
/// When a payload is larger than [`crate::limits::ENTRY_BYTES_LIMIT`], which no valid
/// configuration allows.
pub fn encode(message: &Message, buffer: &mut BytesMut) {
    let lease = lease_words(message);
    let without = lease == [0, 0];
    buffer.put_u8(if without { VERSION } else { VERSION_LEASES });
    buffer.put_u8(kind_of(message));
    buffer.put_u64_le(message.term().get());
    if !without {
        lease.iter().for_each(|&word| buffer.put_u64_le(word));
    }
    match message {
        Message::RequestPreVote(request) => {
            put_position(buffer, request.last_index, request.last_term);
        }
        Message::RequestPreVoteReply(reply) => buffer.put_u8(reply.granted.into()),
        Message::RequestVote(request) => {
            put_position(buffer, request.last_index, request.last_term);
            let ticket = request.transfer;
            buffer.put_u8(ticket.map_or(0, |ticket| if ticket.void { 2 } else { 1 }));
            if let Some(ticket) = request.transfer {
                buffer.put_u64_le(ticket.term.get());
                buffer.put_u32_le(ticket.number);
            }
        }
        Message::RequestVoteReply(reply) => buffer.put_u8(reply.granted.into()),
        Message::AppendEntries(append) => encode_append(append, buffer),
        Message::AppendEntriesReply(reply) => encode_append_reply(reply, buffer),
        Message::InstallSnapshot(chunk) => encode_chunk(chunk, buffer),
        Message::InstallSnapshotReply(reply) => encode_chunk_reply(reply, buffer),
        Message::TimeoutNow(request) => buffer.put_u32_le(request.number),
        Message::ReadIndex(request) => buffer.put_u64_le(request.batch),
        Message::ReadIndexReply(reply) => {
            buffer.put_u64_le(reply.batch);
            buffer.put_u8(reply.index.is_some().into());
            if let Some(index) = reply.index {
                buffer.put_u64_le(index.get());
            }
        }
        Message::SnapshotOffer(offer) => nearest::encode_offer(offer, buffer),
        Message::PullSnapshot(question) => nearest::encode_pull(question, buffer),
        Message::SnapshotPiece(chunk) => nearest::encode_chunk(chunk, buffer),
    }
}

/// Reads one message, which must fill `bytes`; payloads are slices of it.
///
/// # Errors
///
/// When the bytes aren't a message.
pub fn decode(bytes: &mut Bytes) -> Result<Message, DecodeError> {
    let input = &mut Input(bytes);
    let with_lease = input.version()? == VERSION_LEASES;
    let kind = input.u8()?;
    let term = input.term()?;
    let words = if with_lease { [input.u64()?, input.u64()?] } else { [0, 0] };
    let message = decode_fields(kind, term, words, input)?;
    input.finish()?;
    // Each message has one canonical encoding.
    if lease_words(&message) != words || with_lease == (words == [0, 0]) {
        return Err(DecodeError::Unknown { what: "message with a lease", found: kind });
    }
    Ok(message)
}

fn decode_fields(
    kind: u8,
    term: Term,
    words: [u64; 2],
    input: &mut Input<'_>,
) -> Result<Message, DecodeError> {
    let lease = LeaseGrant { duration: Duration::from_nanos(words[0]), appended_by: words[1] };
    Ok(match kind {
        1 => {
            let (last_index, last_term) = input.position()?;
            RequestPreVote { term, last_index, last_term }.into()
        }
        2 => RequestPreVoteReply { term, granted: input.flag()? }.into(),
        3 => decode_vote(term, words, input)?.into(),
        4 => RequestVoteReply { term, granted: input.flag()?, old_lease: lease.duration }.into(),
        5 => decode_append(term, lease, input)?.into(),
        6 => decode_append_reply(term, input)?.into(),
        7 => decode_chunk(term, lease, input)?.into(),
        8 => decode_chunk_reply(term, input)?.into(),
        9 => TimeoutNow { term, number: input.u32()?, void_at: as_index(words[0])? }.into(),
        10 => ReadIndex { term, batch: input.u64()? }.into(),
        11 => {
            let batch = input.u64()?;
            let index = if input.flag()? { Some(input.index()?) } else { None };
            ReadIndexReply { term, batch, index }.into()
        }
        12 => nearest::decode_offer(term, input)?.into(),
        13 => nearest::decode_pull(term, input)?.into(),
        14 => nearest::decode_chunk(term, input)?.into(),
        found => {
            return Err(DecodeError::Unknown { what: "message", found });
        }
    })
}

fn decode_vote(
    term: Term,
    words: [u64; 2],
    input: &mut Input<'_>,
) -> Result<RequestVote, DecodeError> {
    let (last_index, last_term) = input.position()?;
    let transfer = input.ticket()?;
    Ok(RequestVote {
        term,
        last_index,
        last_term,
        transfer,
        lease: LeaseClaim {
            longest: Duration::from_nanos(words[0]),
            inherit: Duration::from_nanos(words[1]),
        },
    })
}

/// A message's lease fields; two zeros if it has none.
fn lease_words(message: &Message) -> [u64; 2] {
    let grant = |lease: &LeaseGrant| [nanos(lease.duration), lease.appended_by];
    match message {
        Message::RequestVote(request) => {
            let lease = request.lease;
            [nanos(lease.longest), nanos(lease.inherit)]
        }
        Message::RequestVoteReply(reply) => [nanos(reply.old_lease), 0],
        Message::AppendEntries(append) => grant(&append.lease),
        Message::InstallSnapshot(chunk) => grant(&chunk.lease),
        Message::TimeoutNow(request) => [request.void_at.get(), 0],
        _ => [0, 0],
    }
}

const fn kind_of(message: &Message) -> u8 {
    match message {
        Message::RequestPreVote(_) => 1,
        Message::RequestPreVoteReply(_) => 2,
        Message::RequestVote(_) => 3,
        Message::RequestVoteReply(_) => 4,
        Message::AppendEntries(_) => 5,
        Message::AppendEntriesReply(_) => 6,
        Message::InstallSnapshot(_) => 7,
        Message::InstallSnapshotReply(_) => 8,
        Message::TimeoutNow(_) => 9,
        Message::ReadIndex(_) => 10,
        Message::ReadIndexReply(_) => 11,
        Message::SnapshotOffer(_) => 12,
        Message::PullSnapshot(_) => 13,
        Message::SnapshotPiece(_) => 14,
    }
}

fn encode_append(append: &AppendEntries, buffer: &mut BytesMut) {
    buffer.reserve(64 + append.entries.encoded_len());
    buffer.put_u64_le(append.session.0);
    put_position(buffer, append.prev_index, append.prev_term);
    buffer.put_u64_le(append.commit.get());
    buffer.put_u64_le(append.round.0);
    buffer.put_u32_le(append.revoked);
    buffer.put_u32_le(length(append.entries.len()));
    for entry in append.entries.iter() {
        buffer.put_u64_le(entry.term.get());
        buffer.put_u8(payload_kind(&entry.payload));
        buffer.put_u32_le(length(entry.payload.encoded_len()));
        encode_payload(&entry.payload, buffer);
    }
}

fn decode_append(
    term: Term,
    lease: LeaseGrant,
    input: &mut Input<'_>,
) -> Result<AppendEntries, DecodeError> {
    let session = Session(input.u64()?);
    let (prev_index, prev_term) = input.position()?;
    let commit = input.index()?;
    let round = Round(input.u64()?);
    let revoked = input.u32()?;
    let count = input.count("batch", ENTRY_HEADER_BYTES, usize::MAX)?;
    let mut entries = Vec::with_capacity(count);
    let mut index = prev_index;
    for _ in 0..count {
        index = index.next();
        let term = input.term()?;
        let kind = input.u8()?;
        let payload = decode_payload(kind, &mut input.byte_string()?)?;
        entries.push(Entry { index, term, payload });
    }
    let entries = Entries::from(entries);
    Ok(AppendEntries {
        term,
        session,
        prev_index,
        prev_term,
        commit,
        round,
        revoked,
        lease,
        entries,
    })
}

fn encode_append_reply(reply: &AppendEntriesReply, buffer: &mut BytesMut) {
    buffer.put_u64_le(reply.session.0);
    buffer.put_u64_le(reply.round.0);
    put_duration(buffer, reply.promise);
    let unfit = if reply.unfit { UNFIT } else { 0 };
    match reply.outcome {
        AppendOutcome::Accepted { matched, received } => {
            buffer.put_u8(1 | unfit);
            buffer.put_u64_le(matched.get());
            buffer.put_u64_le(received.get());
        }
        AppendOutcome::Rejected { prev_index, hint_index, hint_term } => {
            buffer.put_u8(2 | unfit);
            buffer.put_u64_le(prev_index.get());
            put_position(buffer, hint_index, hint_term);
        }
    }
}

/// A flag in the tag of an append's outcome: the sender's disk is unfit for a leader.
const UNFIT: u8 = 0x80;

fn decode_append_reply(
    term: Term,
    input: &mut Input<'_>,
) -> Result<AppendEntriesReply, DecodeError> {
    let session = Session(input.u64()?);
    let round = Round(input.u64()?);
    let promise = Duration::from_nanos(input.u64()?);
    let kind = input.u8()?;
    let unfit = kind & UNFIT != 0;
    let outcome = match kind & !UNFIT {
        1 => AppendOutcome::Accepted { matched: input.index()?, received: input.index()? },
        2 => {
            let prev_index = input.index()?;
            let (hint_index, hint_term) = input.position()?;
            AppendOutcome::Rejected { prev_index, hint_index, hint_term }
        }
        found => {
            return Err(DecodeError::Unknown { what: "append outcome", found });
        }
    };
    Ok(AppendEntriesReply { term, session, round, promise, unfit, outcome })
}

fn encode_chunk(chunk: &InstallSnapshot, buffer: &mut BytesMut) {
    buffer.reserve(128 + chunk.data.len());
    buffer.put_u64_le(chunk.session.0);
    buffer.put_u64_le(chunk.round.0);
    buffer.put_u32_le(chunk.revoked);
    encode_base(&chunk.base, buffer);
    buffer.put_u64_le(chunk.snapshot.0);
    buffer.put_u64_le(chunk.offset);
    buffer.put_u32_le(chunk.crc);
    buffer.put_u8(chunk.done.into());
    buffer.put_u32_le(length(chunk.data.len()));
    buffer.put_slice(&chunk.data);
}

fn decode_chunk(
    term: Term,
    lease: LeaseGrant,
    input: &mut Input<'_>,
) -> Result<InstallSnapshot, DecodeError> {
    let session = Session(input.u64()?);
    let round = Round(input.u64()?);
    let revoked = input.u32()?;
    let base = decode_base(input)?;
    let snapshot = SnapshotId(input.u64()?);
    let offset = input.u64()?;
    let crc = input.u32()?;
    let done = input.flag()?;
    let data = input.byte_string()?;
    Ok(InstallSnapshot {
        term,
        session,
        round,
        revoked,
        lease,
        base,
        snapshot,
        offset,
        crc,
        done,
        data,
    })
}

fn encode_base(base: &LogBase, buffer: &mut BytesMut) {
    put_position(buffer, base.index, base.term);
    buffer.put_u32_le(length(membership_len(&base.membership)));
    encode_membership(&base.membership, buffer);
}

fn decode_base(input: &mut Input<'_>) -> Result<LogBase, DecodeError> {
    let (index, term) = input.position()?;
    let membership = Arc::new(decode_membership(&mut input.byte_string()?)?);
    Ok(LogBase { index, term, membership })
}

fn encode_chunk_reply(reply: &InstallSnapshotReply, buffer: &mut BytesMut) {
    buffer.put_u64_le(reply.session.0);
    buffer.put_u64_le(reply.round.0);
    put_duration(buffer, reply.promise);
    buffer.put_u64_le(reply.snapshot.0);
    match reply.outcome {
        SnapshotOutcome::Received { offset } => {
            buffer.put_u8(1);
            buffer.put_u64_le(offset);
        }
        SnapshotOutcome::Installed { index } => {
            buffer.put_u8(2);
            buffer.put_u64_le(index.get());
        }
    }
}

fn decode_chunk_reply(
    term: Term,
    input: &mut Input<'_>,
) -> Result<InstallSnapshotReply, DecodeError> {
    let session = Session(input.u64()?);
    let round = Round(input.u64()?);
    let promise = Duration::from_nanos(input.u64()?);
    let snapshot = SnapshotId(input.u64()?);
    let outcome = match input.u8()? {
        1 => SnapshotOutcome::Received { offset: input.u64()? },
        2 => SnapshotOutcome::Installed { index: input.index()? },
        found => {
            return Err(DecodeError::Unknown { what: "snapshot outcome", found });
        }
    };
    Ok(InstallSnapshotReply { term, session, round, promise, snapshot, outcome })
}

/// The tag of a payload's kind.
#[must_use]
pub const fn payload_kind(payload: &Payload) -> u8 {
    match payload {
        Payload::Noop => payload_kind::NOOP,
        Payload::Membership(_) => payload_kind::MEMBERSHIP,
        Payload::Data(_) => payload_kind::DATA,
    }
}

/// A payload's encoding, without copying if it is already bytes.
#[must_use]
pub fn payload_bytes(payload: &Payload) -> Bytes {
    match payload {
        Payload::Noop => Bytes::new(),
        Payload::Data(data) => data.clone(),
        Payload::Membership(membership) => {
            let mut buffer = BytesMut::with_capacity(membership_len(membership));
            encode_membership(membership, &mut buffer);
            buffer.freeze()
        }
    }
}

fn encode_payload(payload: &Payload, buffer: &mut BytesMut) {
    match payload {
        Payload::Noop => {}
        Payload::Data(data) => buffer.put_slice(data),
        Payload::Membership(membership) => encode_membership(membership, buffer),
    }
}

/// Reads a payload of a known kind, which must fill `bytes`.
///
/// # Errors
///
/// When the bytes aren't such a payload.
pub fn decode_payload(kind: u8, bytes: &mut Bytes) -> Result<Payload, DecodeError> {
    match kind {
        payload_kind::NOOP if bytes.is_empty() => Ok(Payload::Noop),
        payload_kind::NOOP => Err(DecodeError::Trailing { count: bytes.len() }),
        payload_kind::MEMBERSHIP => Ok(Payload::Membership(Arc::new(decode_membership(bytes)?))),
        payload_kind::DATA => Ok(Payload::Data(bytes.split_to(bytes.len()))),
        found => Err(DecodeError::Unknown { what: "payload", found }),
    }
}

fn put_position(buffer: &mut BytesMut, index: LogIndex, term: Term) {
    buffer.put_u64_le(index.get());
    buffer.put_u64_le(term.get());
}

fn put_duration(buffer: &mut BytesMut, span: Duration) {
    buffer.put_u64_le(nanos(span));
}

fn nanos(span: Duration) -> u64 {
    u64::try_from(span.as_nanos()).unwrap_or(u64::MAX)
}

fn length(len: usize) -> u32 {
    u32::try_from(len).expect("limits.rs keeps lengths far below 32 bits")
}
