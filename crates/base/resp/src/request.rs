//! Decodes requests incrementally from a byte stream.

use core::fmt;
use core::ops::Index;

use thiserror::Error;

use crate::inline;
use crate::limits::Limits;
use crate::number::parse_i64;

/// An error after which the connection must be closed. It displays as Redis's error reply.
#[derive(Clone, Copy, Debug, Eq, Error, PartialEq)]
pub enum ProtocolError {
    /// The number after `*` can't be read or is too large.
    #[error("Protocol error: invalid multibulk length")]
    InvalidMultibulkLength,
    /// The line with the number of arguments is too long.
    #[error("Protocol error: too big mbulk count string")]
    MultibulkLineTooLong,
    /// The number after `$` can't be read or is too large.
    #[error("Protocol error: invalid bulk length")]
    InvalidBulkLength,
    /// The line with the length of an argument is too long.
    #[error("Protocol error: too big bulk count string")]
    BulkLineTooLong,
    /// An argument does not begin with `$`.
    #[error("Protocol error: expected '$', got '{}'", Shown(*.0))]
    ExpectedDollar(u8),
    /// An inline request is too long.
    #[error("Protocol error: too big inline request")]
    InlineTooLong,
    /// Quotes of an inline request don't match.
    #[error("Protocol error: unbalanced quotes in request")]
    UnbalancedQuotes,
    /// The request is too large to read to its end. Redis closes the connection without a reply.
    #[error("Protocol error: request larger than the limit")]
    RequestTooLarge,
}

/// Why a request was skipped. Decoding continues with the next one.
#[derive(Clone, Copy, Debug, Eq, Error, PartialEq)]
pub enum Refused {
    /// An argument is too large.
    #[error("an argument of {bytes} bytes exceeds the limit of {bytes_max}")]
    Argument {
        /// Its size.
        bytes: usize,
        /// The limit.
        bytes_max: usize,
    },
    /// The arguments are too large in total.
    #[error("the request exceeds the limit of {bytes_max} bytes; split it")]
    Request {
        /// The limit.
        bytes_max: usize,
    },
}

/// A byte inside an error line, which must stay one line of text.
struct Shown(u8);

impl fmt::Display for Shown {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            b'\r' | b'\n' => f.write_str(" "),
            byte if byte == b' ' || byte.is_ascii_graphic() => write!(f, "{}", char::from(byte)),
            byte => write!(f, "\\x{byte:02x}"),
        }
    }
}

/// The byte range of an argument.
#[derive(Clone, Copy, Debug)]
struct Span {
    start: usize,
    end: usize,
}

/// The capacity for argument ranges that is retained between requests.
const SPANS_KEPT: usize = 1_024;
/// Bytes of resolved inline words that are kept for the next request.
const SCRATCH_BYTES_KEPT: usize = 4_096;

/// An incremental decoder of a client's requests.
///
/// The caller owns the buffer. It passes everything after the last decoded request, and must not
/// change bytes that it passed before: the decoder remembers its position. After an error, the
/// connection must be closed.
///
/// A request over a limit is returned as a series of empty ones, so that it need not be buffered.
/// After the last of them, [`refused`](Self::refused) gives the reason.
#[derive(Debug)]
pub struct Decoder {
    limits: Limits,
    /// The scan position in the current request. Invariant: at most the length of every later
    /// input, until the request is complete.
    position: usize,
    /// Arguments of the current request that are still to come. Zero: between requests.
    missing: usize,
    /// The length of the argument that begins at `position`, once it is known.
    bulk_bytes: Option<usize>,
    /// The arguments found so far.
    spans: Vec<Span>,
    /// Words of an inline request.
    scratch: Vec<u8>,
    /// The current request, if it is over a limit. Invariant: then `missing` is not zero.
    excess: Option<Excess>,
    /// Why the last request was refused, until the caller takes it.
    refused: Option<Refused>,
}

/// An oversized request that is discarded as it arrives.
#[derive(Debug)]
struct Excess {
    why: Refused,
    /// The remaining bytes of the current argument. Zero: the next argument's length line follows.
    rest: usize,
    /// Bytes of the request up to the end of the current argument.
    bytes: usize,
}

impl Excess {
    /// Accounts for the next argument.
    fn expect(&mut self, bytes: usize, limits: &Limits) -> Result<(), ProtocolError> {
        self.rest = bytes + CRLF;
        self.bytes += self.rest;
        if self.bytes > limits.refused_bytes_max {
            return Err(ProtocolError::RequestTooLarge);
        }
        Ok(())
    }
}

/// The result of reading an argument.
enum Taken {
    Whole,
    /// It is incomplete.
    Part,
    /// It makes the request too large.
    TooMuch,
}

impl Decoder {
    /// A decoder at the start of a connection.
    #[must_use]
    pub const fn new(limits: Limits) -> Self {
        Self {
            limits,
            position: 0,
            missing: 0,
            bulk_bytes: None,
            spans: Vec::new(),
            scratch: Vec::new(),
            excess: None,
            refused: None,
        }
    }

    /// Decodes the request at the start of `input`; `None` if it is incomplete.
    ///
    /// A request without arguments is an empty line (or `*0`), which Redis silently skips.
    ///
    /// # Errors
    ///
    /// If the input is malformed or exceeds a limit. Reply with the error, then close.
    #[inline]
    pub fn decode<'a>(&'a mut self, input: &'a [u8]) -> Result<Option<Request<'a>>, ProtocolError> {
        if self.missing == 0 {
            self.spans.clear();
            match input.first() {
                None => return Ok(None),
                Some(b'*') => {
                    if !self.start_multibulk(input)? {
                        return Ok(None);
                    }
                }
                Some(_) => return self.decode_inline(input),
            }
        } else if self.excess.is_some() {
            return self.pass_over(input, 0);
        }
        while self.missing > 0 {
            match self.take_argument(input)? {
                Taken::Whole => {}
                Taken::Part => return Ok(None),
                Taken::TooMuch => return self.refuse(input),
            }
        }
        let consumed = core::mem::take(&mut self.position);
        Ok(Some(Request { spans: &self.spans, source: input, consumed }))
    }

    /// Starts skipping a request that the argument at `position` makes too large.
    #[cold]
    fn refuse<'a>(&'a mut self, input: &'a [u8]) -> Result<Option<Request<'a>>, ProtocolError> {
        let bytes = self.bulk_bytes.take().unwrap_or(0);
        let Limits { bulk_bytes_max, request_bytes_max, .. } = self.limits;
        let why = if bytes > bulk_bytes_max {
            Refused::Argument { bytes, bytes_max: bulk_bytes_max }
        } else {
            Refused::Request { bytes_max: request_bytes_max }
        };
        let at = core::mem::take(&mut self.position);
        self.spans.clear();
        let mut excess = Excess { why, rest: 0, bytes: at };
        excess.expect(bytes, &self.limits)?;
        self.excess = Some(excess);
        self.pass_over(input, at)
    }

    /// Consumes and discards the available bytes of an oversized request, starting at `at`.
    #[cold]
    fn pass_over<'a>(
        &'a mut self,
        input: &'a [u8],
        mut at: usize,
    ) -> Result<Option<Request<'a>>, ProtocolError> {
        while let Some(mut excess) = self.excess.take() {
            if excess.rest == 0 {
                self.position = at;
                let length = self.take_bulk_length(input)?;
                let next = core::mem::take(&mut self.position);
                let Some(bytes) = length else {
                    self.excess = Some(excess);
                    break;
                };
                excess.bytes += next - at;
                excess.expect(bytes, &self.limits)?;
                at = next;
            }
            let step = excess.rest.min(input.len() - at);
            excess.rest -= step;
            at += step;
            if excess.rest > 0 {
                self.excess = Some(excess);
                break;
            }
            self.missing -= 1;
            if self.missing == 0 {
                self.refused = Some(excess.why);
            } else {
                self.excess = Some(excess);
            }
        }
        Ok((at > 0).then_some(Request { spans: &self.spans, source: input, consumed: at }))
    }

    /// Resets the decoder to the start of a request, for a caller that rewinds its input.
    pub fn restart(&mut self) {
        self.position = 0;
        self.missing = 0;
        self.bulk_bytes = None;
        self.excess = None;
        self.refused = None;
    }

    /// Takes the reason why the last request was refused. Call it after each empty request.
    #[inline]
    pub const fn refused(&mut self) -> Option<Refused> {
        self.refused.take()
    }

    /// Whether an oversized request is still being skipped.
    pub(crate) const fn is_passing_over(&self) -> bool {
        self.excess.is_some()
    }

    /// The bytes still missing from the current argument, so that the caller can reserve space.
    #[must_use]
    pub fn bytes_missing(&self, input: &[u8]) -> usize {
        if let Some(excess) = &self.excess {
            return excess.rest;
        }
        self.bulk_bytes
            .map_or(0, |bytes| (self.position + bytes + CRLF).saturating_sub(input.len()))
    }

    /// Releases the memory that a large request needed. Call it when a connection becomes idle.
    pub fn shrink(&mut self) {
        if self.missing == 0 {
            self.spans.clear();
            self.spans.shrink_to(SPANS_KEPT);
            self.scratch.clear();
            self.scratch.shrink_to(SCRATCH_BYTES_KEPT);
        }
    }

    /// Reads `*<count>\r\n`. False: more bytes are needed.
    #[inline]
    fn start_multibulk(&mut self, input: &[u8]) -> Result<bool, ProtocolError> {
        let (count, next) = match short_number(input, 1) {
            Some(found) => found,
            None => match self.long_number(input, 0, ProtocolError::MultibulkLineTooLong)? {
                Line::Incomplete => return Ok(false),
                Line::Number(number, next) => {
                    let number = number.ok_or(ProtocolError::InvalidMultibulkLength)?;
                    // A negative count is an empty request.
                    (usize::try_from(number).unwrap_or(0), next)
                }
            },
        };
        if count > self.limits.arguments_max {
            return Err(ProtocolError::InvalidMultibulkLength);
        }
        self.position = next;
        self.missing = count;
        Ok(true)
    }

    /// Reads `$<length>\r\n<bytes>\r\n`.
    #[inline]
    fn take_argument(&mut self, input: &[u8]) -> Result<Taken, ProtocolError> {
        let bytes = match self.bulk_bytes {
            Some(bytes) => bytes,
            None => match self.take_bulk_length(input)? {
                Some(bytes) => bytes,
                None => return Ok(Taken::Part),
            },
        };
        let start = self.position;
        let end = start + bytes;
        if bytes > self.limits.bulk_bytes_max || end > self.limits.request_bytes_max {
            self.bulk_bytes = Some(bytes);
            return Ok(Taken::TooMuch);
        }
        // As in Redis, the two bytes after an argument are not checked.
        if end + CRLF > input.len() {
            self.bulk_bytes = Some(bytes);
            return Ok(Taken::Part);
        }
        self.bulk_bytes = None;
        self.spans.push(Span { start, end });
        self.position = end + CRLF;
        self.missing -= 1;
        Ok(Taken::Whole)
    }

    #[inline]
    fn take_bulk_length(&mut self, input: &[u8]) -> Result<Option<usize>, ProtocolError> {
        let at = self.position;
        let found = if input.get(at) == Some(&b'$') { short_number(input, at + 1) } else { None };
        let (bytes, next) = match found {
            Some(found) => found,
            None => match self.long_number(input, at, ProtocolError::BulkLineTooLong)? {
                Line::Incomplete => return Ok(None),
                Line::Number(number, next) => {
                    if input[at] != b'$' {
                        return Err(ProtocolError::ExpectedDollar(input[at]));
                    }
                    let bytes = number
                        .and_then(|number| usize::try_from(number).ok())
                        .ok_or(ProtocolError::InvalidBulkLength)?;
                    (bytes, next)
                }
            },
        };
        if bytes > self.limits.refused_bytes_max {
            return Err(ProtocolError::InvalidBulkLength);
        }
        self.position = next;
        Ok(Some(bytes))
    }

    /// The slow path: reads the line at `at`, whose first byte is a type.
    #[cold]
    fn long_number(
        &self,
        input: &[u8],
        at: usize,
        too_long: ProtocolError,
    ) -> Result<Line, ProtocolError> {
        let rest = input.get(at..).unwrap_or_default();
        let window = &rest[..rest.len().min(self.limits.line_bytes_max + 1)];
        match window.iter().position(|&byte| byte == b'\r') {
            None if rest.len() > self.limits.line_bytes_max => Err(too_long),
            None => Ok(Line::Incomplete),
            // The byte after CR must have arrived too, but is not checked.
            Some(end) if end + CRLF > rest.len() => Ok(Line::Incomplete),
            Some(end) => {
                Ok(Line::Number(parse_i64(rest.get(1..end).unwrap_or_default()), at + end + CRLF))
            }
        }
    }

    /// Decodes an inline request.
    #[cold]
    fn decode_inline<'a>(
        &'a mut self,
        input: &'a [u8],
    ) -> Result<Option<Request<'a>>, ProtocolError> {
        let window = &input[..input.len().min(self.limits.line_bytes_max + 1)];
        let looked = self.position.min(window.len());
        let Some(found) = window[looked..].iter().position(|&byte| byte == b'\n') else {
            self.position = window.len();
            return if input.len() > self.limits.line_bytes_max {
                Err(ProtocolError::InlineTooLong)
            } else {
                Ok(None)
            };
        };
        self.position = 0;
        let end = looked + found;
        let line = input[..end].strip_suffix(b"\r").unwrap_or(&input[..end]);
        self.scratch.clear();
        let spans = &mut self.spans;
        inline::split(line, &mut self.scratch, |start, end| {
            spans.push(Span { start, end });
        })
        .map_err(|_| ProtocolError::UnbalancedQuotes)?;
        Ok(Some(Request { spans: &self.spans, source: &self.scratch, consumed: end + 1 }))
    }
}

/// The length of a line terminator.
const CRLF: usize = 2;

/// A line that announces a length.
enum Line {
    Incomplete,
    /// The number, if it is one, and where the next line begins.
    Number(Option<i64>, usize),
}

/// Digits that the fast path reads. Larger numbers, and all errors, take the slow one.
const SHORT_DIGITS_MAX: usize = 7;

/// Reads a plain number of few digits at `at`, and finds where the next line begins.
#[inline]
fn short_number(input: &[u8], at: usize) -> Option<(usize, usize)> {
    let rest = input.get(at..)?;
    let first = *rest.first()?;
    // A leading zero is valid only by itself; `$0` is rare enough for the slow path.
    if !matches!(first, b'1'..=b'9') {
        return None;
    }
    let mut number = usize::from(first - b'0');
    for (index, &byte) in rest.iter().enumerate().skip(1).take(SHORT_DIGITS_MAX) {
        if byte == b'\r' {
            let next = index + CRLF;
            return (next <= rest.len()).then_some((number, at + next));
        }
        if !byte.is_ascii_digit() {
            return None;
        }
        number = number * 10 + usize::from(byte - b'0');
    }
    None
}

/// One request: a command name and its arguments, as slices of the input.
#[derive(Clone, Copy)]
pub struct Request<'a> {
    spans: &'a [Span],
    source: &'a [u8],
    consumed: usize,
}

impl<'a> Request<'a> {
    /// The number of input bytes that the request took.
    #[must_use]
    #[inline]
    pub const fn consumed(&self) -> usize {
        self.consumed
    }

    /// The number of arguments, including the command name.
    #[must_use]
    #[inline]
    pub const fn len(&self) -> usize {
        self.spans.len()
    }

    /// Whether this is an empty line.
    #[must_use]
    #[inline]
    pub const fn is_empty(&self) -> bool {
        self.spans.is_empty()
    }

    /// An argument; the command name is number 0.
    #[must_use]
    #[inline]
    pub fn get(&self, index: usize) -> Option<&'a [u8]> {
        let span = self.spans.get(index)?;
        Some(&self.source[span.start..span.end])
    }

    /// The same request without its first arguments.
    #[must_use]
    pub fn skip(&self, arguments: usize) -> Self {
        Self { spans: self.spans.get(arguments..).unwrap_or_default(), ..*self }
    }

    /// All arguments, the command name first.
    #[must_use]
    #[inline]
    pub fn iter(&self) -> impl DoubleEndedIterator<Item = &'a [u8]> + ExactSizeIterator + use<'a> {
        let source = self.source;
        self.spans.iter().map(move |span| &source[span.start..span.end])
    }
}

impl Index<usize> for Request<'_> {
    type Output = [u8];

    #[inline]
    fn index(&self, index: usize) -> &[u8] {
        let span = self.spans[index];
        &self.source[span.start..span.end]
    }
}

impl fmt::Debug for Request<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list()
            .entries(self.iter().map(|argument| argument.escape_ascii().to_string()))
            .finish()
    }
}

#[cfg(test)]
mod tests;
