//! The reply of a collection command, independent of the protocol version.
//!
//! It is a flat sequence of [`Token`]s, so a reply of any size takes one allocation, and travels
//! between nodes as it is.

use bytes::Bytes;
use smallvec::SmallVec;

use super::failure::{Done, Failure};
use super::spill::{PIECE_BYTES, Spill};
use crate::layout::put_varint;
use crate::limits::OUTPUT_BYTES_MAX;
use crate::reply::{Reply, ReplyError};
use crate::wire::{take_i64, take_string, take_u8};

/// A reply that contains others.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Group {
    /// An array.
    Array = 16,
    /// A set; in RESP2 an array.
    Set = 17,
    /// Keys and values in turn: a map; in RESP2 a flat array.
    Map = 18,
    /// Members and scores in turn: an array of two-element arrays; in RESP2 a flat array.
    Pairs = 19,
    /// Keys and values in turn: a map; in RESP2 an array of two-element arrays, as `XREAD` has.
    Entries = 20,
}

/// One element of a reply.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Token<'a> {
    /// An integer.
    Integer(i64),
    /// A bulk string.
    Bulk(&'a [u8]),
    /// A double; in RESP2 a bulk string.
    Double(f64),
    /// A double that is already formatted.
    Decimal(&'a str),
    /// Null; in RESP2 the null bulk string.
    Nil,
    /// Null; in RESP2 the null array.
    NilArray,
    /// A simple string.
    Simple(&'a str),
    /// An error.
    Error(&'a str),
    /// A group, followed by this many replies. Keys and values count separately.
    Group(Group, usize),
}

const INTEGER: u8 = 1;
const BULK: u8 = 2;
const DOUBLE: u8 = 3;
const DECIMAL: u8 = 4;
const NIL: u8 = 5;
const NIL_ARRAY: u8 = 6;
const SIMPLE: u8 = 7;
const ERROR: u8 = 8;

/// The most bytes that a token takes besides its text.
const TOKEN_BYTES: usize = 9;

/// The room around a large string, in which a frontend can put its own framing.
const REFRAMING_BYTES: usize = 32;

/// A reply of up to this size is copied out of the buffer, which a run then reuses. A longer one
/// is likely to grow further, and gets [`LONG_BYTES`] at once.
const SHORT_BYTES_MAX: usize = 128;
const LONG_BYTES: usize = 2 << 10;

/// The writer of exactly one reply. Groups count their own elements: open one, write the
/// elements, and call [`Self::end`].
#[derive(Debug)]
pub struct Output {
    buf: Vec<u8>,
    /// Of each open group: the offset of its count, and the count of the group around it.
    open: SmallVec<[(usize, u32); 4]>,
    /// The tokens of the innermost open group so far.
    count: u32,
    /// An upper bound of the size. It is the same on a replica that discards the reply.
    bytes: usize,
    bytes_max: usize,
    is_wanted: bool,
    /// The reply, if it needs no buffer.
    scalar: Option<Reply>,
    pub(super) spill: Option<Box<Spill>>,
}

impl Output {
    pub(super) fn new(is_wanted: bool) -> Self {
        Self {
            buf: Vec::new(),
            open: SmallVec::new(),
            count: 0,
            bytes: 0,
            bytes_max: OUTPUT_BYTES_MAX,
            is_wanted,
            scalar: None,
            spill: None,
        }
    }

    pub(super) const fn limited(mut self, bytes_max: usize) -> Self {
        self.bytes_max = bytes_max;
        self
    }

    /// An upper bound on the size of the reply so far.
    pub(super) const fn bytes(&self) -> usize {
        self.bytes
    }

    /// The bytes by which the reply may still grow.
    pub(super) const fn room(&self) -> usize {
        self.bytes_max.saturating_sub(self.bytes)
    }

    /// Writes `OK`.
    pub fn ok(&mut self) {
        if self.bytes == 0 {
            self.scalar = Some(Reply::Ok);
        } else {
            self.simple("OK");
        }
    }

    /// Writes an integer.
    pub fn integer(&mut self, number: i64) {
        if self.bytes == 0 {
            self.scalar = Some(Reply::Integer(number));
        } else if self.begin_token(INTEGER, 0) {
            self.buf.extend_from_slice(&number.to_le_bytes());
        }
    }

    /// Writes a length or a count.
    pub fn count(&mut self, count: u64) {
        self.integer(i64::try_from(count).unwrap_or(i64::MAX));
    }

    /// Writes a bulk string.
    #[inline]
    pub fn bulk(&mut self, bytes: &[u8]) {
        self.text(BULK, bytes);
    }

    /// Writes a bulk string, or null.
    pub fn optional_bulk(&mut self, bytes: Option<&[u8]>) {
        match bytes {
            Some(bytes) => self.bulk(bytes),
            None => self.nil(),
        }
    }

    /// Writes a double.
    pub fn double(&mut self, number: f64) {
        if self.begin_token(DOUBLE, 0) {
            self.buf.extend_from_slice(&number.to_le_bytes());
        }
    }

    /// Writes a double that is already formatted.
    pub fn decimal(&mut self, text: &str) {
        self.text(DECIMAL, text.as_bytes());
    }

    /// Writes null.
    pub fn nil(&mut self) {
        self.begin_token(NIL, 0);
    }

    /// Writes null where RESP2 has the null array.
    pub(crate) fn nil_array(&mut self) {
        self.begin_token(NIL_ARRAY, 0);
    }

    /// Writes a simple string.
    pub fn simple(&mut self, text: &str) {
        self.text(SIMPLE, text.as_bytes());
    }

    /// Writes an error. Unlike a [`Failure`], it keeps the command's writes.
    pub fn error(&mut self, text: &str) {
        self.text(ERROR, text.as_bytes());
    }

    /// Opens an array.
    pub fn array(&mut self) {
        self.begin(Group::Array);
    }

    /// Opens a group.
    pub fn begin(&mut self, group: Group) {
        if self.begin_token(group as u8, 0) {
            let outer = core::mem::take(&mut self.count);
            self.open.push((self.buf.len(), outer));
            self.buf.extend_from_slice(&[0; 4]);
        }
    }

    /// Closes the innermost open group.
    pub fn end(&mut self) {
        if let Some((at, outer)) = self.open.pop() {
            let count = core::mem::replace(&mut self.count, outer);
            if !self.spill.as_mut().is_some_and(|it| it.note(at, count)) {
                self.buf[at..at + 4].copy_from_slice(&count.to_le_bytes());
            }
        }
    }

    /// Returns false once the reply is too large. The command then fails, so a scan can stop.
    #[must_use]
    pub const fn has_room(&self) -> bool {
        self.bytes <= self.bytes_max
    }

    /// Ends a loop whose length the client chooses.
    ///
    /// # Errors
    ///
    /// When the reply exceeds [`OUTPUT_BYTES_MAX`].
    pub fn check(&self) -> Done {
        let too_large = Failure::Reply(ReplyError::AnswerTooLarge);
        self.has_room().then_some(()).ok_or(too_large)
    }

    /// Returns the reply, and begins the next.
    pub(super) fn finish(&mut self) -> Reply {
        while !self.open.is_empty() {
            self.end();
        }
        let reply = match (self.scalar.take(), self.buf.len()) {
            (Some(reply), _) => reply,
            (None, 0) => Reply::Ok,
            (None, ..=SHORT_BYTES_MAX) => Reply::Output(Bytes::copy_from_slice(&self.buf)),
            (None, _) => Reply::Output(core::mem::take(&mut self.buf).into()),
        };
        self.buf.clear();
        (self.count, self.bytes) = (0, 0);
        reply
    }

    #[expect(clippy::inline_always, reason = "the body of every scan's loop")]
    #[inline(always)]
    fn text(&mut self, tag: u8, bytes: &[u8]) {
        if self.begin_token(tag, bytes.len()) {
            match u8::try_from(bytes.len()) {
                Ok(len @ ..0x80) => self.buf.push(len),
                _ => put_varint(&mut self.buf, bytes.len() as u64),
            }
            self.buf.extend_from_slice(bytes);
        }
    }

    /// Counts a token and writes its tag. Returns false if the token is discarded.
    #[inline]
    fn begin_token(&mut self, tag: u8, text_bytes: usize) -> bool {
        self.bytes = self.bytes.saturating_add(TOKEN_BYTES + text_bytes);
        if !self.is_wanted || !self.has_room() {
            return false;
        }
        self.count += 1;
        if self.buf.capacity() - self.buf.len() < TOKEN_BYTES + text_bytes {
            self.grow(TOKEN_BYTES + text_bytes);
        }
        self.buf.push(tag);
        true
    }

    fn grow(&mut self, bytes: usize) {
        if let Some(spill) = &mut self.spill
            && self.buf.len() >= PIECE_BYTES
            && !spill.drain(&mut self.buf, &mut self.open)
        {
            self.bytes_max = 0;
        }
        self.buf.reserve(bytes.max(match self.buf.is_empty() {
            true => SHORT_BYTES_MAX,
            false => LONG_BYTES,
        }));
    }
}

/// The tokens of a [`Reply::Output`]. They end early if the bytes are malformed.
#[inline]
pub fn tokens(mut bytes: &[u8]) -> impl Iterator<Item = Token<'_>> {
    core::iter::from_fn(move || match take_short_bulk(&mut bytes) {
        Some(text) => Some(Token::Bulk(text)),
        None => take_token(&mut bytes),
    })
}

/// Takes the next token of a [`Reply::Output`] if it is a bulk string of less than 128 bytes.
#[inline]
pub fn take_short_bulk<'a>(input: &mut &'a [u8]) -> Option<&'a [u8]> {
    let [BULK, len @ ..0x80, rest @ ..] = *input else {
        return None;
    };
    let text;
    (text, *input) = rest.split_at_checked(usize::from(*len))?;
    Some(text)
}

/// Takes the next token of a [`Reply::Output`]; `None` at the end, or if the bytes are malformed.
pub fn take_token<'a>(input: &mut &'a [u8]) -> Option<Token<'a>> {
    let bytes = |input: &mut &'a [u8]| take_string(input, "a reply", usize::MAX).ok();
    let text = |input: &mut &'a [u8]| str::from_utf8(bytes(input)?).ok();
    let number = |input: &mut &'a [u8]| take_i64(input, "a reply").ok();
    Some(match take_u8(input, "a reply").ok()? {
        INTEGER => Token::Integer(number(input)?),
        BULK => Token::Bulk(bytes(input)?),
        DOUBLE => Token::Double(f64::from_bits(number(input)?.cast_unsigned())),
        DECIMAL => Token::Decimal(text(input)?),
        NIL => Token::Nil,
        NIL_ARRAY => Token::NilArray,
        SIMPLE => Token::Simple(text(input)?),
        ERROR => Token::Error(text(input)?),
        tag => {
            use Group::{Array, Entries, Map, Pairs, Set};
            let mut groups = [Array, Set, Map, Pairs, Entries].into_iter();
            let group = groups.find(|group| *group as u8 == tag)?;
            let (count, rest) = input.split_first_chunk()?;
            *input = rest;
            Token::Group(group, u32::from_le_bytes(*count) as usize)
        }
    })
}

/// A reply of one bulk string, which `fill` appends if it is wanted and within the limit.
pub(crate) fn bulk_reply(
    length: usize,
    (bytes_max, is_wanted): (usize, bool),
    fill: impl FnOnce(&mut Vec<u8>) -> Done,
) -> Result<Reply, Failure> {
    let mut out = Output::new(is_wanted).limited(bytes_max);
    if is_wanted && length <= bytes_max {
        out.buf.reserve_exact(length + REFRAMING_BYTES);
    }
    if out.begin_token(BULK, length) {
        put_varint(&mut out.buf, length as u64);
        fill(&mut out.buf)?;
    }
    out.check().map(|()| out.finish())
}

/// Appends what precedes the text of a bulk string.
pub(crate) fn begin_bulk(tokens: &mut Vec<u8>, length: u64) {
    tokens.push(BULK);
    put_varint(tokens, length);
}

/// The reply of a command that has failed.
pub(crate) fn refusal(failure: Failure) -> Reply {
    let mut out = Output::new(true);
    match failure {
        Failure::Reply(error) => return Reply::Error(error),
        Failure::Text(text) => out.error(&text),
        Failure::Storage => out.error("ERR storage failed"),
    }
    // An error can quote a long argument.
    match out.has_room() {
        true => out.finish(),
        false => Reply::Error(ReplyError::AnswerTooLarge),
    }
}
