//! The wire format of the peer protocol.
//!
//! ```text
//! connection   preface "KONTIKI" version u8 | item ..
//! item         length u32 | crc32c u32 | kind u8 | body          length and checksum: kind and body
//! hello        cluster u64 | from u64 | to u64 | store u64 | book | clocks | levels | proofs
//!                                                                the first item, both ways
//! refusal      text                                              instead of a hello; then the end
//! raft         group u64 | length u32 | message ..               as many as there were
//! heartbeat    see raft::NodeHeartbeat                           replaces those of quiesced groups
//! read leases  group u64 | length u32 | message ..               see raft::ReadLeaseMessage
//! forward      id u64 | group u64 | batch                        see kv_core::Batch
//! outcome      id u64 | code u8 | a u64 | b u64 | replies        see kv_core::encode_replies
//! fragment     a part of a long outcome                          see fragments.rs
//! book         book | clocks | levels | proofs or report         whenever addresses change, and every second
//! ask          cluster u64 | what u8 | node u64 | text | levels  instead of a hello; see join.rs
//! answer       cluster u64 | code u8 | text length u32 | text | book | levels
//! fetch        group u64 | length u32 | barrier id | hello       instead of a hello;
//!                                                                see shards/supply/remote.rs
//! piece        bytes                                             fetch reply; empty the other way
//! follow       watch request | hello                             instead of a hello;
//!                                                                see shards/follow/remote.rs
//! push         hello, then requests                              instead of a hello; see push/bus.rs
//! control      hello, then requests                              as push
//! probe        hello                                             instead of a hello; see probe.rs
//! relay        target u64 | hello                                instead of a hello; see relay.rs
//! verify       group u64 | id u64 | hello                        instead of a hello; see verify/remote.rs
//! claim        hello                                             instead of a hello; see streamed.rs
//! archive      hello                                             instead of a hello; see archive/session.rs
//! clocks       nothing, or 1 u8 | wall clock in ms u64 | cluster time known u8
//!              | cluster time in ms u64 | is leader u8
//! levels       nothing, or 3 u8 | length u32 | supported u32 | enabled u32 | pledged u32 | founding u8
//! proofs       nothing, or 2 u8 | cache of verified passwords, see passwords::Proofs
//! report       nothing, or 4 u8 | length u32 | see reports.rs
//! ```
//!
//! A node with data sends its cluster's unique id after its levels: see standing.rs.
//!
//! A node ignores the rest of an item from the first section that it does not know.
//!
//! Integers are little-endian. The version in the preface no longer changes: a new kind of item or
//! field belongs to a [`Feature`](crate::levels::Feature), and is sent only once that is
//! enabled.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use group_core::Outcome;
use kv_core::ClockReport;
use listen::{ReadHalf, Stream, WriteHalf};
use raft::{Message, NodeHeartbeat};
use stdx::{GroupId, NodeId};
use thiserror::Error;
use tokio::io::{AsyncRead, AsyncReadExt};

use crate::error::ExecuteError;
use crate::levels::negotiation::{Advertisement, Levels};
use crate::transport::routes::Route;
use crate::transport::stores::Replacement;

/// The preface of a connection. The last byte is the protocol version.
pub(crate) const PREFACE: [u8; 8] = *b"KONTIKI\x05";

/// The maximum item size: the largest entry plus its framing.
pub(crate) const ITEM_BYTES_MAX: usize = 64 << 20;

/// An item of Raft messages is closed when it has grown to this.
pub(crate) const RAFT_ITEM_BYTES_TARGET: usize = 1 << 20;

/// The size of an item's header.
pub(crate) const HEADER_BYTES: usize = 9;

/// The capacity reserved before a read.
const READ_BYTES: usize = 64 << 10;

/// The least spare capacity with which a read proceeds.
const READ_BYTES_MIN: usize = 4 << 10;

/// A smaller Raft message is copied out of the read buffer. The log cache counts only an entry's
/// own bytes, so as a slice it would keep the messages of other groups alive unaccounted.
const SHARED_MESSAGE_BYTES_MIN: usize = RAFT_ITEM_BYTES_TARGET / 2;

/// The type of an item.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
#[repr(u8)]
pub(crate) enum Kind {
    Hello = 1,
    Refusal = 2,
    Raft = 3,
    Forward = 4,
    Outcome = 5,
    Book = 6,
    Ask = 7,
    Answer = 8,
    Fetch = 9,
    Chunk = 10,
    Follow = 11,
    NodeHeartbeat = 12,
    Push = 13,
    ReadLeases = 14,
    Probe = 20,
    Relay = 21,
    Missed = 22,
    Verify = 23,
    Survey = 24,
    Archive = 30,
    Read = 31,
    Fragment = 32,
    Claim = 33,
    Control = 40,
}

impl Kind {
    const fn from_u8(value: u8) -> Option<Self> {
        Some(match value {
            1 => Self::Hello,
            2 => Self::Refusal,
            3 => Self::Raft,
            4 => Self::Forward,
            5 => Self::Outcome,
            6 => Self::Book,
            7 => Self::Ask,
            8 => Self::Answer,
            9 => Self::Fetch,
            10 => Self::Chunk,
            11 => Self::Follow,
            12 => Self::NodeHeartbeat,
            13 => Self::Push,
            14 => Self::ReadLeases,
            20 => Self::Probe,
            21 => Self::Relay,
            22 => Self::Missed,
            23 => Self::Verify,
            24 => Self::Survey,
            30 => Self::Archive,
            31 => Self::Read,
            32 => Self::Fragment,
            33 => Self::Claim,
            40 => Self::Control,
            _ => return None,
        })
    }
}

/// Why a connection failed.
#[derive(Debug, Error)]
pub(crate) enum FrameError {
    #[error("the connection was closed")]
    Closed,
    #[error("{0}")]
    Io(#[from] std::io::Error),
    #[error("an item of {length} bytes exceeds the limit")]
    TooLong { length: usize },
    #[error("an item's checksum is wrong")]
    Checksum,
    #[error("{what} is not understood")]
    Malformed { what: &'static str },
    /// One of the two nodes refused the other.
    #[error("{0}")]
    Refused(Box<str>),
}

const fn malformed(what: &'static str) -> FrameError {
    FrameError::Malformed { what }
}

/// One item under construction.
#[derive(Debug)]
pub(crate) struct ItemBuilder {
    buffer: BytesMut,
}

impl ItemBuilder {
    pub(crate) fn new(kind: Kind) -> Self {
        let mut buffer = BytesMut::with_capacity(256);
        begin(&mut buffer, kind);
        Self { buffer }
    }

    pub(crate) const fn body(&mut self) -> &mut BytesMut {
        &mut self.buffer
    }

    pub(crate) fn finish(mut self) -> Bytes {
        seal(&mut self.buffer);
        self.buffer.freeze()
    }
}

fn begin(buffer: &mut BytesMut, kind: Kind) {
    buffer.put_bytes(0, HEADER_BYTES - 1);
    buffer.put_u8(kind as u8);
}

pub(crate) fn seal(buffer: &mut BytesMut) {
    let length = u32::try_from(buffer.len() - 8).expect("an item stays below ITEM_BYTES_MAX");
    let checksum = crc32c::crc32c(&buffer[8..]);
    buffer[..4].copy_from_slice(&length.to_le_bytes());
    buffer[4..8].copy_from_slice(&checksum.to_le_bytes());
}

/// Collects the Raft messages for one node into as few items as possible.
#[derive(Debug, Default)]
pub(crate) struct FrameBuilder {
    buffer: BytesMut,
}

impl FrameBuilder {
    /// Adds a message. Returns the item once it is large enough to send.
    pub(crate) fn push(&mut self, group: GroupId, message: &Message) -> Option<Bytes> {
        if self.buffer.is_empty() {
            begin(&mut self.buffer, Kind::Raft);
        }
        self.buffer.put_u64_le(group.get());
        let length_at = self.buffer.len();
        self.buffer.put_u32_le(0);
        raft::wire::encode(message, &mut self.buffer);
        let length = u32::try_from(self.buffer.len() - length_at - 4)
            .expect("the largest message stays below ITEM_BYTES_MAX");
        self.buffer[length_at..length_at + 4].copy_from_slice(&length.to_le_bytes());
        (self.buffer.len() >= RAFT_ITEM_BYTES_TARGET).then(|| self.finish()).flatten()
    }

    /// The item, if anything was added since the last one.
    pub(crate) fn finish(&mut self) -> Option<Bytes> {
        if self.buffer.is_empty() {
            return None;
        }
        seal(&mut self.buffer);
        Some(self.buffer.split().freeze())
    }
}

/// Takes the messages out of an item's body. Only the payloads of large ones stay slices of it.
pub(crate) fn decode_raft(mut body: Bytes) -> Result<Vec<(GroupId, Message)>, FrameError> {
    let mut messages = Vec::new();
    while body.has_remaining() {
        let group = take_u64(&mut body)?;
        let mut message = take_chunk(&mut body)?;
        if message.len() < SHARED_MESSAGE_BYTES_MIN {
            message = Bytes::copy_from_slice(&message);
        }
        let message = raft::wire::decode(&mut message).map_err(|_| malformed("a Raft message"))?;
        messages.push((GroupId::new(group), message));
    }
    Ok(messages)
}

pub(crate) fn decode_heartbeat(body: Bytes) -> Result<NodeHeartbeat, FrameError> {
    NodeHeartbeat::decode(body).map_err(|_| malformed("a node heartbeat"))
}

/// Reads items from a connection.
#[derive(Debug)]
pub(crate) struct ItemReader<R> {
    stream: R,
    buffer: BytesMut,
    /// Reads fail once this route gets another relay: the connection has gone silent.
    pub(super) route: Option<Route>,
    /// Keeps the peer's link, whose probes find that route.
    pub(super) link: Option<std::sync::Arc<()>>,
}

impl ItemReader<Stream> {
    pub(crate) const fn stream(&mut self) -> &mut Stream {
        &mut self.stream
    }

    /// Splits the connection, and keeps what was read ahead.
    pub(crate) fn into_split(self) -> (ItemReader<ReadHalf>, WriteHalf) {
        let (stream, writer) = self.stream.into_split();
        (ItemReader { stream, buffer: self.buffer, route: self.route, link: self.link }, writer)
    }
}

impl<R: AsyncRead + Unpin> ItemReader<R> {
    pub(crate) fn new(stream: R) -> Self {
        Self { stream, buffer: BytesMut::with_capacity(READ_BYTES), route: None, link: None }
    }

    /// The next item; payloads share the read buffer. Cancel-safe.
    pub(crate) async fn next(&mut self) -> Result<(Kind, Bytes), FrameError> {
        loop {
            if let Some(item) = self.take()? {
                return Ok(item);
            }
            let read = self.stream.read_buf(&mut self.buffer);
            let count = match &mut self.route {
                None => read.await?,
                Some(route) => tokio::select! {
                    biased;
                    count = read => count?,
                    () = until_relayed(route) => 0,
                },
            };
            if count == 0 {
                return Err(FrameError::Closed);
            }
        }
    }

    /// The next item, if it has been read already.
    pub(crate) fn take(&mut self) -> Result<Option<(Kind, Bytes)>, FrameError> {
        let Some((header, _)) = self.buffer.split_first_chunk::<HEADER_BYTES>() else {
            self.make_room(0);
            return Ok(None);
        };
        let [l0, l1, l2, l3, c0, c1, c2, c3, kind] = *header;
        let length = u32::from_le_bytes([l0, l1, l2, l3]) as usize;
        if length > ITEM_BYTES_MAX || length == 0 {
            return Err(FrameError::TooLong { length });
        }
        if self.buffer.len() < 8 + length {
            self.make_room(8 + length - self.buffer.len());
            return Ok(None);
        }
        let item = self.buffer.split_to(8 + length).freeze();
        if crc32c::crc32c(&item[8..]) != u32::from_le_bytes([c0, c1, c2, c3]) {
            return Err(FrameError::Checksum);
        }
        let kind = Kind::from_u8(kind).ok_or(malformed("an item's kind"))?;
        Ok(Some((kind, item.slice(HEADER_BYTES..))))
    }

    /// Reserves capacity for a read and for all `missing` bytes, so that a large item is
    /// contiguous.
    ///
    /// Remaining capacity is used first, because an item keeps its whole buffer alive.
    fn make_room(&mut self, missing: usize) {
        if self.buffer.capacity() - self.buffer.len() < missing.max(READ_BYTES_MIN) {
            self.buffer.reserve(missing.max(READ_BYTES));
        }
    }
}

/// A tunnel keeps working when the direct link returns, so that change does not count.
async fn until_relayed(route: &mut Route) {
    while route.changed().await.is_ok() && route.borrow_and_update().is_none() {}
}

pub(crate) fn take_u64(body: &mut Bytes) -> Result<u64, FrameError> {
    body.try_get_u64_le().map_err(|_| malformed("a number"))
}

pub(crate) fn take_u8(body: &mut Bytes) -> Result<u8, FrameError> {
    body.try_get_u8().map_err(|_| malformed("a byte"))
}

/// Takes a byte string with a 32-bit length prefix.
pub(crate) fn take_chunk(body: &mut Bytes) -> Result<Bytes, FrameError> {
    let length = body.try_get_u32_le().map_err(|_| malformed("a length"))? as usize;
    if length > body.len() {
        return Err(malformed("a length"));
    }
    Ok(body.split_to(length))
}

pub(crate) fn take_text(body: &mut Bytes) -> Result<String, FrameError> {
    let bytes = take_chunk(body)?;
    String::from_utf8(bytes.into()).map_err(|_| malformed("a text"))
}

pub(crate) fn put_chunk(body: &mut BytesMut, bytes: &[u8]) {
    let length = u32::try_from(bytes.len()).expect("texts between nodes are short");
    body.put_u32_le(length);
    body.put_slice(bytes);
}

pub(crate) fn put_text(body: &mut BytesMut, text: &str) {
    put_chunk(body, text.as_bytes());
}

/// Tags of the optional sections.
const CLOCKS: u8 = 1;
const PROOFS: u8 = 2;
const LEVELS: u8 = 3;
const REPORT: u8 = 4;
const REPLACEMENTS: u8 = 5;

pub(crate) fn put_clocks(body: &mut BytesMut, report: Option<ClockReport>) {
    let Some(report) = report else { return };
    body.put_u8(CLOCKS);
    body.put_u64_le(report.date_ms);
    body.put_u8(report.count_ms.is_some().into());
    body.put_u64_le(report.count_ms.unwrap_or(0));
    body.put_u8(report.leads.into());
}

/// `None` if the section is absent, or in a format of a later version.
pub(crate) fn take_clocks(body: &mut Bytes) -> Result<Option<ClockReport>, FrameError> {
    if body.first() != Some(&CLOCKS) {
        return Ok(None);
    }
    body.advance(1);
    let date_ms = take_u64(body)?;
    let is_known = take_u8(body)? != 0;
    let count_ms = take_u64(body)?;
    Ok(Some(ClockReport {
        date_ms,
        count_ms: is_known.then_some(count_ms),
        leads: take_u8(body)? != 0,
    }))
}

pub(crate) fn put_levels(body: &mut BytesMut, advertised: Advertisement) {
    let Advertisement { supported, levels } = advertised;
    let numbers = [supported, levels.enabled, levels.pledged];
    let mut section = numbers.map(u32::to_le_bytes).concat();
    section.push(levels.is_founding.into());
    body.put_u8(LEVELS);
    put_chunk(body, &section);
}

/// A missing section means level 1, which is refused wherever the level matters.
pub(crate) fn take_levels(body: &mut Bytes) -> Result<Advertisement, FrameError> {
    if body.first() != Some(&LEVELS) {
        return Ok(Advertisement { supported: 1, levels: Levels::at(1) });
    }
    body.advance(1);
    let mut section = take_chunk(body)?;
    let mut level = || section.try_get_u32_le().map_err(|_| malformed("a level"));
    let (supported, enabled, pledged) = (level()?, level()?, level()?);
    if ![1, enabled, pledged, supported].is_sorted() {
        return Err(malformed("a level"));
    }
    let levels = Levels { enabled, pledged, is_founding: take_u8(&mut section)? != 0 };
    Ok(Advertisement { supported, levels })
}

/// An item has either a report or proofs.
pub(crate) fn put_report(body: &mut BytesMut, section: &[u8]) {
    if !section.is_empty() {
        body.put_u8(REPORT);
        put_chunk(body, section);
    }
}

pub(crate) fn take_report(body: &mut Bytes) -> Result<Option<Bytes>, FrameError> {
    if body.first() != Some(&REPORT) {
        return Ok(None);
    }
    body.advance(1);
    take_chunk(body).map(Some)
}

/// Follows the report, and likewise takes the place of proofs.
pub(crate) fn put_replacements(body: &mut BytesMut, replacements: &[Replacement]) {
    for it in replacements {
        body.put_u8(REPLACEMENTS);
        for number in [it.node.get(), it.old, it.new] {
            body.put_u64_le(number);
        }
    }
}

pub(crate) fn take_replacement(body: &mut Bytes) -> Result<Option<Replacement>, FrameError> {
    if body.first() != Some(&REPLACEMENTS) {
        return Ok(None);
    }
    body.advance(1);
    let node = NodeId::new(take_u64(body)?);
    let (old, new) = (take_u64(body)?, take_u64(body)?);
    Ok(Some(Replacement { node, old, new }))
}

pub(crate) fn put_proofs(body: &mut BytesMut, proofs: &[u8]) {
    if !proofs.is_empty() {
        body.put_u8(PROOFS);
        body.put_slice(proofs);
    }
}

/// Takes the rest of the body, and returns its proofs section, if any.
pub(crate) fn take_proofs(body: &mut Bytes) -> Bytes {
    let section = core::mem::take(body);
    if section.first() == Some(&PROOFS) { section.slice(1..) } else { Bytes::new() }
}

/// Codes of outcomes on the wire. Zero is success; retired numbers are never used again.
const OUTCOMES: [(u8, ExecuteError); 6] = [
    (1, ExecuteError::NoLeader { leader: None }),
    (2, ExecuteError::Overloaded),
    (3, ExecuteError::TooLarge { bytes: 0, bytes_max: 0 }),
    (4, ExecuteError::ShuttingDown),
    (5, ExecuteError::DiskFull),
    (6, ExecuteError::Unknown),
];

pub(crate) fn encode_outcome(id: u64, outcome: &Outcome) -> Bytes {
    let mut item = ItemBuilder::new(Kind::Outcome);
    let body = item.body();
    match outcome {
        Ok(replies) => {
            begin_success(body, id);
            kv_core::encode_replies(replies, body);
        }
        Err(error) => {
            let code = OUTCOMES
                .iter()
                .find(|(_, known)| core::mem::discriminant(known) == core::mem::discriminant(error))
                .map_or(6, |(code, _)| *code);
            let (a, b) = match *error {
                ExecuteError::NoLeader { leader } => (leader.map_or(0, NodeId::get), 0),
                ExecuteError::TooLarge { bytes, bytes_max } => (bytes as u64, bytes_max as u64),
                _ => (0, 0),
            };
            body.put_u64_le(id);
            body.put_u8(code);
            body.put_u64_le(a);
            body.put_u64_le(b);
        }
    }
    item.finish()
}

/// Appends what precedes the replies of an outcome.
pub(super) fn begin_success(body: &mut BytesMut, id: u64) {
    body.put_u64_le(id);
    body.put_u8(0);
    body.put_u64_le(0);
    body.put_u64_le(0);
}

pub(crate) fn decode_outcome(mut body: Bytes) -> Result<(u64, Outcome), FrameError> {
    let id = take_u64(&mut body)?;
    let code = take_u8(&mut body)?;
    let a = take_u64(&mut body)?;
    let b = take_u64(&mut body)?;
    if code == 0 {
        let replies = kv_core::decode_replies(body).map_err(|_| malformed("a reply"))?;
        return Ok((id, Ok(replies)));
    }
    let (_, error) = OUTCOMES
        .iter()
        .find(|(known, _)| *known == code)
        .ok_or(malformed("the code of an outcome"))?;
    let size = |value: u64| usize::try_from(value).unwrap_or(usize::MAX);
    let error = match error {
        ExecuteError::NoLeader { .. } => {
            ExecuteError::NoLeader { leader: (a != 0).then(|| NodeId::new(a)) }
        }
        ExecuteError::TooLarge { .. } => {
            ExecuteError::TooLarge { bytes: size(a), bytes_max: size(b) }
        }
        other => *other,
    };
    Ok((id, Err(error)))
}

#[cfg(test)]
mod tests {
    use kv_core::Reply;
    use raft::{AppendEntries, Entry, Payload, Round, Session};
    use stdx::{LogIndex, Term};
    use tokio::io::AsyncWriteExt as _;

    use super::*;

    async fn read_all(bytes: &[u8]) -> Result<Vec<(Kind, Bytes)>, FrameError> {
        let mut reader = ItemReader::new(bytes);
        let mut items = Vec::new();
        loop {
            match reader.next().await {
                Ok(item) => items.push(item),
                Err(FrameError::Closed) => return Ok(items),
                Err(error) => return Err(error),
            }
        }
    }

    fn sample() -> Vec<u8> {
        let mut bytes = Vec::new();
        for text in ["one", "", "a longer one"] {
            let mut item = ItemBuilder::new(Kind::Book);
            item.body().put_slice(text.as_bytes());
            bytes.extend_from_slice(&item.finish());
        }
        bytes
    }

    #[tokio::test]
    async fn items_arrive_as_they_were_sent() {
        let items = read_all(&sample()).await.unwrap();
        let bodies: Vec<&[u8]> = items.iter().map(|(_, body)| body.as_ref()).collect();
        assert_eq!(bodies, [b"one".as_slice(), b"", b"a longer one"]);
    }

    #[tokio::test]
    async fn small_items_share_the_memory_that_they_were_read_into() {
        let (mut sender, receiver) = tokio::io::duplex(1 << 10);
        let mut reader = ItemReader::new(receiver);
        let mut kept = Vec::new();
        for _ in 0..2_000 {
            let mut item = ItemBuilder::new(Kind::Book);
            item.body().put_slice(&[1; 100]);
            sender.write_all(&item.finish()).await.unwrap();
            kept.push(reader.next().await.unwrap().1);
        }
        let follow = |pair: &&[Bytes]| {
            pair[0].as_ptr_range().end.addr() + HEADER_BYTES == pair[1].as_ptr().addr()
        };
        let pieces = kept.len() - kept.windows(2).filter(follow).count();
        let bytes = kept.len() * (HEADER_BYTES + 100);
        assert!(pieces <= 2 * bytes.div_ceil(READ_BYTES), "{pieces} pieces");
    }

    #[test]
    fn only_a_large_message_keeps_the_read_buffer_alive() {
        for (len, is_shared) in [(1, false), (200_000, false), (SHARED_MESSAGE_BYTES_MIN, true)] {
            let (group, term) = (GroupId::new(1), Term::new(1));
            let entry = Entry {
                index: LogIndex::new(1),
                term,
                payload: Payload::Data(vec![7; len].into()),
            };
            let message = Message::AppendEntries(AppendEntries {
                term,
                session: Session(1),
                prev_index: LogIndex::ZERO,
                prev_term: Term::new(0),
                commit: LogIndex::ZERO,
                round: Round(1),
                revoked: 0,
                lease: raft::LeaseGrant::default(),
                entries: vec![entry].into(),
            });
            let mut builder = FrameBuilder::default();
            assert_eq!(builder.push(group, &message), None);
            let buffer = Bytes::copy_from_slice(&builder.finish().unwrap());
            let decoded = decode_raft(buffer.slice(HEADER_BYTES..)).unwrap();
            assert_eq!(decoded, [(group, message)]);
            assert_eq!(!buffer.is_unique(), is_shared, "{len} bytes");
        }
    }

    #[tokio::test]
    async fn every_flipped_bit_is_noticed() {
        let bytes = sample();
        for bit in 0..bytes.len() * 8 {
            let mut flipped = bytes.clone();
            flipped[bit / 8] ^= 1 << (bit % 8);
            // A length that has grown leaves the item incomplete; everything else is an error.
            let intact = read_all(&flipped).await.map_or(0, |items| items.len());
            assert!(intact < 3, "bit {bit} went unnoticed");
        }
    }

    #[test]
    fn clocks_survive_the_wire_and_may_be_missing() {
        let report = ClockReport { date_ms: 7, count_ms: None, leads: false };
        let leader = ClockReport { count_ms: Some(9), leads: true, ..report };
        for report in [None, Some(report), Some(leader)] {
            let mut body = BytesMut::new();
            put_clocks(&mut body, report);
            assert_eq!(take_clocks(&mut body.freeze()).unwrap(), report);
        }
        let mut later = Bytes::from_static(b"\x02what comes later");
        assert_eq!(take_clocks(&mut later).unwrap(), None);
        assert!(take_clocks(&mut Bytes::from_static(b"\x01\x01")).is_err());
    }

    #[test]
    fn levels_survive_the_wire() {
        let newer = |levels| Advertisement { supported: 13, levels };
        for advertised in [newer(Levels::founding(13)), newer(Levels::at(12))] {
            let mut body = BytesMut::new();
            put_levels(&mut body, advertised);
            put_proofs(&mut body, b"proofs");
            let mut body = body.freeze();
            assert_eq!(take_levels(&mut body).unwrap(), advertised);
            assert_eq!(take_proofs(&mut body), "proofs");
        }
        let mut body = BytesMut::new();
        put_levels(&mut body, newer(Levels::at(14)));
        assert!(take_levels(&mut body.freeze()).is_err());
    }

    #[test]
    fn outcomes_survive_the_wire() {
        let outcomes = [
            Ok(vec![Reply::Ok, Reply::Integer(-7)]),
            Err(ExecuteError::NoLeader { leader: Some(NodeId::new(3)) }),
            Err(ExecuteError::NoLeader { leader: None }),
            Err(ExecuteError::TooLarge { bytes: 9, bytes_max: 8 }),
            Err(ExecuteError::DiskFull),
            Err(ExecuteError::Unknown),
        ];
        for outcome in outcomes {
            let item = encode_outcome(5, &outcome);
            let (id, decoded) = decode_outcome(item.slice(HEADER_BYTES..)).unwrap();
            assert_eq!((id, decoded), (5, outcome));
        }
    }
}
