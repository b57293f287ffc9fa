//! Batches of commands, and their encoding.
//!
//! A frontend encodes a client's pipelined commands into one [`Batch`]. A follower forwards it to
//! the leader, whose driver combines all pending batches into one timestamped log entry:
//!
//! ```text
//! entry payload     rules u8 | count in ms u64 LE | commands ..
//!   with calendar   128 + rules u8 | count in ms u64 LE | calendar ahead of it in ms i64 LE | commands ..
//!   with a sweep    64 + the first byte | the rest of the header | number of keys | keys | commands ..
//!   without moves   32 + the first byte | the rest of the header
//! forwarded batch   version u8 | count u32 LE | commands ..
//! forwarded replies version u8 | count u32 LE | replies ..
//! ```
//!
//! The *count* is monotonic cluster time, and the *calendar* its offset to wall-clock time. Only an
//! entry that changes that offset carries it; see [`crate::time`].
//!
//! A malformed command in a *committed* entry is fatal for a replica: it cannot be skipped, because
//! other replicas may understand it. Batches are therefore validated on receipt
//! ([`Batch::decode`]), not when they are applied.

use core::ops::Range;

use bytes::{Buf, BufMut, Bytes, BytesMut};

use crate::codec::fence::put_fence;
use crate::codec::once::put_name;
use crate::codec::transaction::put_compares;
use crate::collections::{Call, Op};
use crate::command::{Command, Put};
use crate::limits::{BATCH_BYTES_MAX, BATCH_COMMANDS_MAX, STAGED_COMMANDS_MAX, SWEPT_KEYS_MAX};
use crate::lock::Fence;
use crate::once::RequestName;
use crate::opcode::{CALL, TRANSACTION};
use crate::reply::Reply;
pub use crate::rules::Rules;
use crate::time::Stamp;
use crate::transaction::Compare;
use crate::types::strings::{StringCommand, encode_put};
use crate::wire::{DecodeError, put_number, put_string, take_count_up_to, take_key};

/// The version of the format of batches and replies between nodes.
pub const FORMAT_VERSION: u8 = 1;

/// Added to the rules of an entry that carries a wall-clock offset.
pub const WITH_CALENDAR: u8 = 128;

/// Added to the rules of an entry that names the records which its sweep removes.
const WITH_SWEPT_KEYS: u8 = 64;

/// Added to the rules of a tick that leaves the records of a flush or a swap where they are.
const WITHOUT_MOVES: u8 = 32;

/// The bytes before the commands of a log entry's payload.
pub const PAYLOAD_HEADER_BYTES: usize = 9;

/// Encoded commands and their count.
#[derive(Clone, Debug, Default, Eq)]
pub struct Batch {
    // Invariant: exactly `count` well-formed commands.
    bytes: BytesMut,
    count: usize,
    /// The first this many bytes are commands that a replica can decode, and that list no keys.
    checked_bytes: usize,
}

impl Batch {
    /// An empty batch.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// An empty batch with capacity for this many bytes.
    #[must_use]
    pub fn with_capacity(bytes: usize) -> Self {
        let bytes = BytesMut::with_capacity(bytes);
        Self { bytes, ..Self::default() }
    }

    /// Decodes and checks a batch from another node.
    ///
    /// # Errors
    ///
    /// When it is not exactly a batch within the limits.
    pub fn decode(mut input: Bytes) -> Result<Self, DecodeError> {
        let count = take_header(&mut input, BATCH_COMMANDS_MAX)?;
        if input.len() > BATCH_BYTES_MAX {
            return Err(DecodeError::TooLong {
                what: "a batch",
                length: input.len() as u64,
                length_max: BATCH_BYTES_MAX,
            });
        }
        let mut rest: &[u8] = &input;
        for _ in 0..count {
            Command::decode(&mut rest)?;
        }
        if !rest.is_empty() {
            return Err(DecodeError::Trailing { count: rest.len() });
        }
        Ok(Self { bytes: BytesMut::from(input), count, checked_bytes: 0 })
    }

    /// Appends the form that [`Self::decode`] reads.
    pub fn encode(&self, buf: &mut BytesMut) {
        put_header(buf, self.count);
        buf.put_slice(&self.bytes);
    }

    /// Adds a command.
    pub fn push(&mut self, command: &Command<'_>) {
        command.encode(&mut self.bytes);
        self.count += 1;
    }

    /// Adds an unconditional put without expiry.
    #[inline]
    pub fn put(&mut self, key: &[u8], value: &[u8]) {
        encode_put(&mut self.bytes, key, value);
        self.count += 1;
    }

    /// Adds the command that [`Call::new`] would make, without building it.
    #[inline]
    pub fn push_call<'a>(
        &mut self,
        op: &'static Op,
        arguments: impl ExactSizeIterator<Item = &'a [u8]>,
        seed: u64,
    ) {
        if op.has_level_13_options() {
            // Its number depends on its arguments.
            Call::new(op, arguments, seed).encode(&mut self.bytes);
        } else {
            Call::encode_parts(&mut self.bytes, op, arguments, seed);
        }
        self.count += 1;
    }

    /// Adds a transaction whose two branches are already encoded. It counts as one command.
    pub fn push_transaction(&mut self, compares: &[Compare<'_>], then: &Self, otherwise: &Self) {
        self.bytes.put_u8(TRANSACTION);
        put_compares(&mut self.bytes, compares);
        for commands in [then, otherwise] {
            put_number(&mut self.bytes, commands.count as u64);
            self.bytes.put_slice(&commands.bytes);
        }
        self.count += 1;
    }

    /// The commands, each with its encoded form. A transaction may exceed a log entry.
    pub fn each(&self) -> impl Iterator<Item = (Command<'_>, &[u8])> {
        let mut rest = &self.bytes[..];
        core::iter::from_fn(move || {
            let before = rest;
            let command = Command::decode_up_to(&mut rest, STAGED_COMMANDS_MAX).ok()?;
            Some((command, &before[..before.len() - rest.len()]))
        })
    }

    /// The commands that are not a [`Call`]. Decoding one takes an allocation.
    pub fn each_except_calls(&self) -> impl Iterator<Item = Command<'_>> {
        let mut rest = &self.bytes[..];
        core::iter::from_fn(move || {
            while let [CALL, tail @ ..] = rest {
                rest = tail;
                Call::skip(&mut rest).ok()?;
            }
            Command::decode_up_to(&mut rest, STAGED_COMMANDS_MAX).ok()
        })
    }

    /// Checks that a replica can decode the commands.
    ///
    /// # Errors
    ///
    /// When a key, value, name or list exceeds its limit.
    pub fn validate(&self) -> Result<(), DecodeError> {
        let mut rest = &self.bytes[self.checked_bytes..];
        loop {
            match rest {
                [] => return Ok(()),
                [CALL, tail @ ..] => {
                    rest = tail;
                    Call::skip(&mut rest)?;
                }
                _ => drop(Command::decode(&mut rest)?),
            }
        }
    }

    /// Adds an encoded command, as returned by [`Self::each`].
    pub fn push_encoded(&mut self, command: &[u8]) {
        self.bytes.put_slice(command);
        self.count += 1;
    }

    /// Adds the one command that `encode` writes.
    pub(crate) fn push_with(&mut self, encode: impl FnOnce(&mut BytesMut)) {
        encode(&mut self.bytes);
        self.count += 1;
    }

    /// As [`Self::push_encoded`], for a command that lists no keys and whose encoder has checked
    /// every limit, so that [`Self::validate`] need not decode it.
    pub(crate) fn push_checked(&mut self, command: &[u8]) {
        debug_assert!(Command::decode(&mut &*command).is_ok(), "it would stop every replica");
        if self.is_checked() {
            self.checked_bytes += command.len();
        }
        self.push_encoded(command);
    }

    /// Whether it is known, without decoding, that all commands are valid and list no keys.
    #[must_use]
    pub fn is_checked(&self) -> bool {
        self.checked_bytes == self.bytes.len()
    }

    /// Whether all commands are reads.
    #[must_use]
    pub fn is_read(&self) -> bool {
        self.each().all(|(command, _)| command.is_read())
    }

    /// Whether a view can answer all commands. See [`Command::is_read_only`].
    #[must_use]
    pub fn is_read_only(&self) -> bool {
        self.each().all(|(command, _)| command.is_read_only())
    }

    /// Adds all commands of another batch.
    pub fn append(&mut self, other: &Self) {
        self.bytes.put_slice(&other.bytes);
        self.count += other.count;
    }

    /// Adds the only command of another batch under an idempotency key, so that it may be retried.
    ///
    /// # Panics
    ///
    /// When `request` is not one command.
    pub fn push_once(&mut self, name: RequestName<'_>, request: &Self) {
        assert_eq!(request.count, 1, "a name belongs to one command");
        // 16 bytes usually cover the integers around the idempotency key.
        self.bytes.reserve(name.bytes.len() + request.bytes.len() + 16);
        put_name(&mut self.bytes, name);
        self.bytes.put_slice(&request.bytes);
        self.count += 1;
    }

    /// Adds the only command of another batch, guarded by a fencing token. To add an idempotency
    /// key too, apply [`Self::push_once`] to the result.
    ///
    /// # Panics
    ///
    /// When `request` is not one command.
    pub fn push_fenced(&mut self, fence: Fence<'_>, request: &Self) {
        assert_eq!(request.count, 1, "a fence belongs to one command");
        put_fence(&mut self.bytes, fence);
        self.bytes.put_slice(&request.bytes);
        self.count += 1;
    }

    /// Removes all commands and keeps the memory.
    pub fn clear(&mut self) {
        self.bytes.clear();
        (self.count, self.checked_bytes) = (0, 0);
    }

    /// Whether none of the commands needs disk space for data. See [`Command::adds_nothing`].
    #[must_use]
    pub fn adds_nothing(&self) -> bool {
        self.each().all(|(command, _)| command.adds_nothing())
    }

    /// The encoded commands.
    #[must_use]
    pub fn bytes(&self) -> &[u8] {
        &self.bytes
    }

    /// The number of commands, and so of replies.
    #[must_use]
    pub const fn len(&self) -> usize {
        self.count
    }

    /// Whether there are no commands.
    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.count == 0
    }
}

impl PartialEq for Batch {
    fn eq(&self, other: &Self) -> bool {
        self.count == other.count && self.bytes == other.bytes
    }
}

/// Begins a log entry's payload; append the bytes of batches to it. `now_ms` is the monotonic time
/// of [`crate::ClusterTime`].
pub fn begin_payload(buf: &mut BytesMut, now_ms: u64) {
    let stamp = Stamp { now_ms, calendar_ahead_ms: None };
    PayloadHeader { rules: Rules::NEWEST, stamp }.encode(buf);
}

/// Begins the payload of an entry that also sets the cluster's wall-clock offset.
pub fn begin_payload_with_calendar(buf: &mut BytesMut, now_ms: u64, calendar_ahead_ms: i64) {
    let stamp = Stamp { now_ms, calendar_ahead_ms: Some(calendar_ahead_ms) };
    PayloadHeader { rules: Rules::NEWEST, stamp }.encode(buf);
}

/// The header of a log entry's payload.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct PayloadHeader {
    /// The version of the rules that its commands follow.
    pub rules: Rules,
    /// The entry's timestamp.
    pub stamp: Stamp,
}

impl PayloadHeader {
    /// Begins a payload.
    pub fn encode(self, buf: &mut BytesMut) {
        let calendar = self.stamp.calendar_ahead_ms;
        let flag = if calendar.is_some() { WITH_CALENDAR } else { 0 };
        buf.put_u8(flag | self.rules as u8);
        buf.put_u64_le(self.stamp.now_ms);
        if let Some(ahead_ms) = calendar {
            buf.put_i64_le(ahead_ms);
        }
    }
}

/// The keys that an entry names for its sweep.
#[derive(Clone, Copy, Debug)]
pub struct SweptKeys<'a>(&'a [u8]);

impl<'a> SweptKeys<'a> {
    /// Ends a payload's header with the only records that its sweep may remove.
    ///
    /// # Panics
    ///
    /// When there are more than [`SWEPT_KEYS_MAX`].
    pub fn append(header: &mut BytesMut, keys: &[Box<[u8]>]) {
        assert!(keys.len() <= SWEPT_KEYS_MAX, "no replica could decode the entry");
        header[0] |= WITH_SWEPT_KEYS;
        put_number(header, keys.len() as u64);
        keys.iter().for_each(|key| put_string(header, key));
    }

    /// `None` if the state machine chooses the records itself.
    #[inline]
    #[must_use]
    pub fn of(mut payload: &'a [u8]) -> Option<Self> {
        if payload.first()? & WITH_SWEPT_KEYS == 0 {
            return None;
        }
        take_header_and_keys(&mut payload).ok()?.1
    }

    /// The keys.
    pub fn keys(mut self) -> impl Iterator<Item = &'a [u8]> {
        core::iter::from_fn(move || take_key(&mut self.0).ok())
    }

    fn take(input: &mut &'a [u8]) -> Result<Self, DecodeError> {
        let count = take_count_up_to(input, "swept keys", SWEPT_KEYS_MAX)?;
        let keys = *input;
        (0..count).try_for_each(|_| take_key(input).map(drop))?;
        Ok(Self(&keys[..keys.len() - input.len()]))
    }
}

/// Makes the sweep of a tick take no step of a [remap](crate::remap).
pub const fn pause_moves(header: &mut [u8]) {
    header[0] |= WITHOUT_MOVES;
}

pub(crate) fn pauses_moves(payload: &[u8]) -> bool {
    payload.first().is_some_and(|first| first & WITHOUT_MOVES != 0)
}

/// Takes the header off a payload.
///
/// # Errors
///
/// When it is shorter than a header or of an unknown version.
pub fn take_payload_header(input: &mut &[u8]) -> Result<PayloadHeader, DecodeError> {
    take_header_and_keys(input).map(|(header, _)| header)
}

fn take_header_and_keys<'a>(
    input: &mut &'a [u8],
) -> Result<(PayloadHeader, Option<SweptKeys<'a>>), DecodeError> {
    let truncated = DecodeError::Truncated { what: "a payload header" };
    let Some((header, mut rest)) = input.split_first_chunk::<PAYLOAD_HEADER_BYTES>() else {
        return Err(truncated);
    };
    let [first, count @ ..] = header;
    let number = *first & !WITH_CALENDAR;
    let flags = number & (WITH_SWEPT_KEYS | WITHOUT_MOVES);
    let rules = Rules::from_u8(number & !flags);
    let Some(rules) = rules.filter(|it| flags == 0 || it.has_guided_sweeps()) else {
        return Err(DecodeError::Unknown {
            what: "rules of an entry, perhaps of a newer release: number",
            value: u64::from(number),
        });
    };
    let mut calendar_ahead_ms = None;
    if *first & WITH_CALENDAR != 0 {
        let (ahead, after) = rest.split_first_chunk::<8>().ok_or(truncated)?;
        calendar_ahead_ms = Some(i64::from_le_bytes(*ahead));
        rest = after;
    }
    let swept = (flags & WITH_SWEPT_KEYS != 0).then(|| SweptKeys::take(&mut rest)).transpose()?;
    *input = rest;
    let stamp = Stamp { now_ms: u64::from_le_bytes(*count), calendar_ahead_ms };
    Ok((PayloadHeader { rules, stamp }, swept))
}

/// Appends replies in the form that [`decode_replies`] reads.
pub fn encode_replies(replies: &[Reply], buf: &mut BytesMut) {
    put_header(buf, replies.len());
    for reply in replies {
        reply.encode(buf);
    }
}

/// A batch of one large put, whose value is a range of `buffer` instead of `put.value`.
///
/// It takes over the buffer, unless there is no room for the key before the value.
#[must_use]
pub fn large_put_in(mut buffer: BytesMut, value: Range<usize>, put: Put<'_>) -> Batch {
    let (mut head, mut key) = (BytesMut::new(), BytesMut::new());
    Command::String(StringCommand::PutLarge(Put { value: &[], ..put })).encode(&mut head);
    put_string(&mut key, put.key);
    // The opcode and the key precede the one byte of the empty value.
    let options = head.split_off(1 + key.len()).split_off(1);
    put_number(&mut head, value.len() as u64);
    if let Some(start) = value.start.checked_sub(head.len()) {
        buffer[start..value.start].copy_from_slice(&head);
        buffer.truncate(value.end);
        buffer.advance(start);
    } else {
        head.put_slice(&buffer[value]);
        buffer = head;
    }
    buffer.put_slice(&options);
    Batch { bytes: buffer, count: 1, checked_bytes: 0 }
}

/// `prefix` and then the bytes of [`encode_replies`], as segments that share the values.
#[must_use]
pub fn encode_replies_shared(mut prefix: BytesMut, replies: &[Reply]) -> Vec<Bytes> {
    let mut segments = Vec::new();
    put_header(&mut prefix, replies.len());
    replies.iter().for_each(|reply| reply.encode_shared(&mut prefix, &mut segments));
    segments.push(prefix.freeze());
    segments
}

/// Decodes the replies to a forwarded batch; values are slices of `input`.
///
/// # Errors
///
/// When the bytes are not exactly that.
pub fn decode_replies(mut input: Bytes) -> Result<Vec<Reply>, DecodeError> {
    let count = take_header(&mut input, BATCH_COMMANDS_MAX)?;
    let mut replies = Vec::with_capacity(count.min(input.len()));
    for _ in 0..count {
        replies.push(Reply::decode(&mut input)?);
    }
    if !input.is_empty() {
        return Err(DecodeError::Trailing { count: input.len() });
    }
    Ok(replies)
}

fn put_header(buf: &mut BytesMut, count: usize) {
    buf.put_u8(FORMAT_VERSION);
    buf.put_u32_le(
        u32::try_from(count).expect("a batch holds at most BATCH_COMMANDS_MAX commands"),
    );
}

fn take_header(input: &mut Bytes, count_max: usize) -> Result<usize, DecodeError> {
    if input.len() < 5 {
        return Err(DecodeError::Truncated { what: "a header" });
    }
    check_version(input.get_u8())?;
    let length = input.get_u32_le();
    match usize::try_from(length) {
        Ok(count) if count <= count_max => Ok(count),
        _ => Err(DecodeError::TooLong {
            what: "a batch",
            length: u64::from(length),
            length_max: count_max,
        }),
    }
}

const fn check_version(version: u8) -> Result<(), DecodeError> {
    if version == FORMAT_VERSION {
        Ok(())
    } else {
        Err(DecodeError::Unknown { what: "format version", value: version as u64 })
    }
}
