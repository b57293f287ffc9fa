//! Encodes replies into one output buffer.

use bytes::BytesMut;

use crate::number::{U64_DIGITS_MAX, as_natural, format_f64, format_u64};
use crate::value::Value;

/// The buffer in which [`Encoder::bulks`] collects strings.
const STAGED_BYTES: usize = 1_024;

/// The maximum framing overhead of a string shorter than 100 bytes.
const SHORT_FRAMING_BYTES: usize = 7;

/// The version of the protocol that a client asked for with `HELLO`.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub enum Protocol {
    /// RESP2, which every client supports.
    #[default]
    Resp2,
    /// RESP3, which adds maps, sets, doubles, booleans, nulls and pushes.
    Resp3,
}

/// Appends replies to a buffer.
///
/// In RESP2, RESP3 types are downgraded as Redis does: a map to an array of twice the length, a
/// boolean to 0 or 1, and so on.
#[derive(Debug)]
pub struct Encoder<'a> {
    out: &'a mut BytesMut,
    protocol: Protocol,
}

impl<'a> Encoder<'a> {
    /// An encoder for a client that speaks `protocol`.
    #[must_use]
    #[inline]
    pub const fn new(out: &'a mut BytesMut, protocol: Protocol) -> Self {
        Self { out, protocol }
    }

    /// The protocol version in use.
    #[must_use]
    pub const fn protocol(&self) -> Protocol {
        self.protocol
    }

    /// Switches the protocol version.
    pub const fn switch(&mut self, protocol: Protocol) {
        self.protocol = protocol;
    }

    /// The number of bytes in the buffer.
    #[must_use]
    pub fn len(&self) -> usize {
        self.out.len()
    }

    /// Whether nothing was written yet.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.out.is_empty()
    }

    /// Everything written after `len`.
    #[must_use]
    #[inline]
    pub fn since(&self, len: usize) -> &[u8] {
        &self.out[len..]
    }

    /// Discards everything written after `len`.
    pub fn truncate(&mut self, len: usize) {
        self.out.truncate(len);
    }

    /// Pre-encoded bytes.
    #[inline]
    pub fn raw(&mut self, encoded: &[u8]) {
        self.out.extend_from_slice(encoded);
    }

    /// `OK`.
    #[inline]
    pub fn ok(&mut self) {
        self.raw(b"+OK\r\n");
    }

    /// A simple string. Line breaks in it become spaces.
    pub fn simple(&mut self, text: &str) {
        self.line(b'+', text.as_bytes());
    }

    /// An error; its first word is the code that clients act on.
    pub fn error(&mut self, text: &str) {
        self.line(b'-', text.as_bytes());
    }

    /// An integer.
    #[inline]
    pub fn integer(&mut self, number: i64) {
        if number < 0 {
            self.header(b":-", number.unsigned_abs());
        } else {
            self.header(b":", number.unsigned_abs());
        }
    }

    /// A count, which must fit a RESP integer.
    #[inline]
    pub fn count(&mut self, count: usize) {
        self.header(b":", count as u64);
    }

    /// A bulk string.
    #[inline]
    pub fn bulk(&mut self, bytes: &[u8]) {
        self.out.reserve(bytes.len() + U64_DIGITS_MAX + 5);
        match u8::try_from(bytes.len()) {
            Ok(len @ ..10) => self.raw(&[b'$', b'0' + len, b'\r', b'\n']),
            Ok(len @ ..100) => self.raw(&[b'$', b'0' + len / 10, b'0' + len % 10, b'\r', b'\n']),
            _ => self.header(b"$", bytes.len() as u64),
        }
        self.out.extend_from_slice(bytes);
        self.out.extend_from_slice(b"\r\n");
    }

    /// Many strings, faster than with [`Self::bulk`] if they are short.
    #[inline]
    pub fn bulks<'b>(&mut self, mut strings: impl Iterator<Item = &'b [u8]>) {
        // The first one alone does not pay for a staging buffer.
        let Some(first) = strings.next() else { return };
        self.bulk(first);
        let Some(second) = strings.next() else { return };
        let (mut staged, mut end) = ([0; STAGED_BYTES], 0);
        let mut next = Some(second);
        while let Some(bytes) = next {
            if end + bytes.len() + SHORT_FRAMING_BYTES > STAGED_BYTES || bytes.len() >= 100 {
                self.raw(&staged[..core::mem::take(&mut end)]);
            }
            match u8::try_from(bytes.len()) {
                Ok(len @ ..100) => end += put_short_bulk(&mut staged[end..], len, bytes),
                _ => self.bulk(bytes),
            }
            next = strings.next();
        }
        self.raw(&staged[..end]);
    }

    /// A bulk string, or a null.
    #[inline]
    pub fn optional_bulk(&mut self, bytes: Option<&[u8]>) {
        match bytes {
            Some(bytes) => self.bulk(bytes),
            None => self.null(),
        }
    }

    /// A null in place of a bulk string.
    #[inline]
    pub fn null(&mut self) {
        match self.protocol {
            Protocol::Resp2 => self.raw(b"$-1\r\n"),
            Protocol::Resp3 => self.raw(b"_\r\n"),
        }
    }

    /// A null in place of an array.
    pub fn null_array(&mut self) {
        match self.protocol {
            Protocol::Resp2 => self.raw(b"*-1\r\n"),
            Protocol::Resp3 => self.raw(b"_\r\n"),
        }
    }

    /// An array's header; `len` values must follow.
    #[inline]
    pub fn array(&mut self, len: usize) {
        self.header(b"*", len as u64);
    }

    /// A map's header; `pairs` pairs of values must follow.
    pub fn map(&mut self, pairs: usize) {
        match self.protocol {
            Protocol::Resp2 => self.array(pairs * 2),
            Protocol::Resp3 => self.header(b"%", pairs as u64),
        }
    }

    /// A set's header; `len` values must follow.
    pub fn set(&mut self, len: usize) {
        match self.protocol {
            Protocol::Resp2 => self.array(len),
            Protocol::Resp3 => self.header(b"~", len as u64),
        }
    }

    /// A push message's header; `len` values must follow.
    pub fn push(&mut self, len: usize) {
        match self.protocol {
            Protocol::Resp2 => self.array(len),
            Protocol::Resp3 => self.header(b">", len as u64),
        }
    }

    /// A boolean.
    pub fn boolean(&mut self, value: bool) {
        match (self.protocol, value) {
            (Protocol::Resp2, _) => self.integer(i64::from(value)),
            (Protocol::Resp3, true) => self.raw(b"#t\r\n"),
            (Protocol::Resp3, false) => self.raw(b"#f\r\n"),
        }
    }

    /// A floating-point number.
    pub fn double(&mut self, number: f64) {
        let (mut digits, formatted);
        let text = if let Some(whole) = as_natural(number) {
            digits = [0; U64_DIGITS_MAX];
            format_u64(whole, &mut digits)
        } else {
            formatted = format_f64(number);
            formatted.as_bytes()
        };
        match self.protocol {
            Protocol::Resp2 => self.bulk(text),
            Protocol::Resp3 => self.line(b',', text),
        }
    }

    /// An arbitrary-precision integer, in decimal.
    pub fn big_number(&mut self, digits: &str) {
        match self.protocol {
            Protocol::Resp2 => self.bulk(digits.as_bytes()),
            Protocol::Resp3 => self.line(b'(', digits.as_bytes()),
        }
    }

    /// A verbatim string; `format` is `txt` or `mkd`.
    pub fn verbatim(&mut self, format: [u8; 3], text: &[u8]) {
        match self.protocol {
            Protocol::Resp2 => self.bulk(text),
            Protocol::Resp3 => {
                self.header(b"=", (text.len() + 4) as u64);
                self.raw(&format);
                self.raw(b":");
                self.raw(text);
                self.raw(b"\r\n");
            }
        }
    }

    /// A complete value. It does not recurse, because tests pass in untrusted values.
    pub fn value(&mut self, value: &Value) {
        let mut rest = vec![value];
        while let Some(value) = rest.pop() {
            match value {
                Value::Array(values) => {
                    self.array(values.len());
                    rest.extend(values.iter().rev());
                }
                Value::Set(values) => {
                    self.set(values.len());
                    rest.extend(values.iter().rev());
                }
                Value::Push(values) => {
                    self.push(values.len());
                    rest.extend(values.iter().rev());
                }
                Value::Map(pairs) => {
                    self.map(pairs.len());
                    rest.extend(pairs.iter().rev().flat_map(|(key, value)| [value, key]));
                }
                leaf => self.leaf(leaf),
            }
        }
    }

    fn leaf(&mut self, value: &Value) {
        match value {
            Value::Null => self.null(),
            Value::Simple(text) => self.line(b'+', text),
            Value::Error(text) => self.line(b'-', text),
            Value::Integer(number) => self.integer(*number),
            Value::Bulk(bytes) => self.bulk(bytes),
            Value::Double(number) => self.double(*number),
            Value::Boolean(value) => self.boolean(*value),
            Value::BigNumber(digits) => self.big_number(&String::from_utf8_lossy(digits)),
            Value::Verbatim { format, text } => self.verbatim(*format, text),
            Value::Array(_) | Value::Set(_) | Value::Push(_) | Value::Map(_) => {}
        }
    }

    /// Writes a type byte, a line of text and CRLF.
    fn line(&mut self, kind: u8, text: &[u8]) {
        self.out.reserve(text.len() + 3);
        self.raw(&[kind]);
        let start = self.out.len();
        self.raw(text);
        for byte in &mut self.out[start..] {
            if matches!(byte, b'\r' | b'\n') {
                *byte = b' ';
            }
        }
        self.raw(b"\r\n");
    }

    /// Writes a type, a number and CRLF.
    #[inline]
    fn header(&mut self, kind: &[u8], number: u64) {
        if let ([kind], Ok(digit @ ..10)) = (kind, u8::try_from(number)) {
            return self.raw(&[*kind, b'0' + digit, b'\r', b'\n']);
        }
        let mut digits = [0; U64_DIGITS_MAX];
        let digits = format_u64(number, &mut digits);
        self.out.reserve(kind.len() + digits.len() + 2);
        self.out.extend_from_slice(kind);
        self.out.extend_from_slice(digits);
        self.out.extend_from_slice(b"\r\n");
    }
}

/// Writes a bulk string of `len` bytes, which is less than 100, and returns its framed length.
#[inline]
fn put_short_bulk(target: &mut [u8], len: u8, bytes: &[u8]) -> usize {
    let start = if len < 10 {
        target[..4].copy_from_slice(&[b'$', b'0' + len, b'\r', b'\n']);
        4
    } else {
        target[..5].copy_from_slice(&[b'$', b'0' + len / 10, b'0' + len % 10, b'\r', b'\n']);
        5
    };
    let (text, end) = target[start..].split_at_mut(bytes.len());
    text.copy_from_slice(bytes);
    end[..2].copy_from_slice(b"\r\n");
    start + bytes.len() + 2
}
