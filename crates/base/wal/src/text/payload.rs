//! Rendering and parsing of payloads in the text format.

use std::fmt;

use bytes::Bytes;

/// An entry's human-readable text, and the extra data needed to parse it back.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct EntryText {
    /// One line that begins with a word: an ASCII letter, then letters, digits, `-` and `_`.
    pub text: String,
    /// Extra data needed to read the entry back, if any: ASCII letters and digits, placed at the
    /// end of the line.
    pub note: String,
}

/// Renders entries as human-readable text, and parses them back.
///
/// An implementation may decline any entry. The writer checks that the text round-trips, and
/// otherwise writes the kind's number and the escaped payload, so nothing is lost.
pub trait PayloadText: Send + Sync + fmt::Debug {
    /// Renders an entry; `None` if it has no custom rendering.
    fn render(&self, kind: u8, payload: &[u8]) -> Option<EntryText>;

    /// The inverse of `render`: returns the kind and the payload.
    fn parse(&self, text: &str, note: &str) -> Option<(u8, Bytes)>;
}

/// Shows every entry as the number of its kind and the payload, in which everything but printable
/// ASCII is escaped as in Rust strings.
#[derive(Clone, Copy, Debug, Default)]
pub struct EscapedText;

impl PayloadText for EscapedText {
    fn render(&self, _kind: u8, _payload: &[u8]) -> Option<EntryText> {
        None
    }

    fn parse(&self, _text: &str, _note: &str) -> Option<(u8, Bytes)> {
        None
    }
}

/// The fallback rendering of an entry: the number of its kind, and the payload.
pub(crate) fn plain(kind: u8, payload: &[u8]) -> String {
    if payload.is_empty() { kind.to_string() } else { format!("{kind} {}", escape(payload)) }
}

/// Printable ASCII as it is, everything else as `\n`, `\r`, `\t`, `\\` or `\x1f`.
#[must_use]
pub fn escape(payload: &[u8]) -> String {
    let mut text = String::with_capacity(payload.len());
    for &byte in payload {
        match byte {
            b'\n' => text.push_str("\\n"),
            b'\r' => text.push_str("\\r"),
            b'\t' => text.push_str("\\t"),
            b'\\' => text.push_str("\\\\"),
            b' '..=b'~' => text.push(char::from(byte)),
            _ => {
                const HEX: &[u8; 16] = b"0123456789abcdef";
                text.push_str("\\x");
                text.push(char::from(HEX[usize::from(byte >> 4)]));
                text.push(char::from(HEX[usize::from(byte & 15)]));
            }
        }
    }
    text
}

/// The inverse of [`escape`]; `None` for what it never produces.
#[must_use]
pub fn unescape(text: &str) -> Option<Bytes> {
    let mut payload = Vec::with_capacity(text.len());
    let mut rest = text.bytes();
    while let Some(byte) = rest.next() {
        payload.push(match byte {
            b'\\' => match rest.next()? {
                b'n' => b'\n',
                b'r' => b'\r',
                b't' => b'\t',
                b'\\' => b'\\',
                b'x' => hex_digit(rest.next()?)? << 4 | hex_digit(rest.next()?)?,
                _ => return None,
            },
            b' '..=b'~' => byte,
            _ => return None,
        });
    }
    Some(payload.into())
}

fn hex_digit(byte: u8) -> Option<u8> {
    match byte {
        b'0'..=b'9' => Some(byte - b'0'),
        b'a'..=b'f' => Some(byte - b'a' + 10),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_byte_comes_back() {
        let all: Vec<u8> = (0..=255).chain(*b"\\x41 tail ").collect();
        let text = escape(&all);
        assert!(text.bytes().all(|byte| (b' '..=b'~').contains(&byte)));
        assert_eq!(unescape(&text).unwrap(), all);
    }

    #[test]
    fn broken_escapes_are_refused() {
        for text in ["\\", "\\q", "\\x1", "\\xzz", "\n", "\u{e4}"] {
            assert_eq!(unescape(text), None, "{text:?}");
        }
    }
}
