//! Bytes as text: readable for display, and in hexadecimal to name a key in later requests.

use core::fmt::Write as _;

use kv_core::limits::KEY_BYTES_MAX;
use monitor::Refusal;

pub(super) fn id_of(key: &[u8]) -> String {
    let digits: Vec<_> = key.iter().map(|byte| format!("{byte:02x}")).collect();
    digits.concat()
}

pub(super) fn key_of(id: &str) -> Result<Vec<u8>, Refusal> {
    let byte = |at| u8::from_str_radix(id.get(at..at + 2)?, 16).ok();
    let key: Option<Vec<_>> = (0..id.len()).step_by(2).map(byte).collect();
    let key = key.filter(|key| key.len() <= KEY_BYTES_MAX);
    key.ok_or_else(|| Refusal::bad_request("a key must be named in hexadecimal"))
}

/// The longest prefix of at most `bytes_max` bytes that splits no UTF-8 character.
pub(super) fn front(bytes: &[u8], bytes_max: usize) -> &[u8] {
    let is_boundary = |at: &usize| bytes.get(*at).is_none_or(|byte| byte & 0xc0 != 0x80);
    let end = bytes_max.min(bytes.len());
    let boundary = (end.saturating_sub(3)..=end).rev().find(is_boundary);
    &bytes[..boundary.unwrap_or(end)]
}

/// The bytes as text, with `\xNN` for those that are not printable UTF-8, that would reorder the
/// text around them, or that would read as such an escape.
pub(super) fn shown(bytes: &[u8]) -> String {
    let mut text = String::new();
    for chunk in bytes.utf8_chunks() {
        for (at, character) in chunk.valid().char_indices() {
            let rest = &chunk.valid().as_bytes()[at..];
            let is_control = character.is_control() && !"\n\t".contains(character);
            let is_bidi = matches!(character, '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}');
            if is_control || is_bidi || escaped_byte(rest).is_some() {
                escape(&rest[..character.len_utf8()], &mut text);
            } else {
                text.push(character);
            }
        }
        escape(chunk.invalid(), &mut text);
    }
    text
}

fn escape(bytes: &[u8], text: &mut String) {
    for byte in bytes {
        let written = write!(text, "\\x{byte:02x}");
        debug_assert!(written.is_ok(), "writing to a string cannot fail");
    }
}

/// The inverse of [`shown`].
pub(super) fn unescape(text: &str) -> Vec<u8> {
    let (mut rest, mut bytes) = (text.as_bytes(), Vec::new());
    while let Some(first) = rest.first() {
        let (byte, length) = escaped_byte(rest).map_or((*first, 1), |byte| (byte, 4));
        bytes.push(byte);
        rest = &rest[length..];
    }
    bytes
}

/// A typed glob pattern, in which `\xNN` is a literal byte, and the prefix that all matches have.
pub(super) fn parse_pattern(text: &str) -> (Vec<u8>, Vec<u8>) {
    let (mut rest, mut pattern, mut prefix) = (text.as_bytes(), Vec::new(), Vec::new());
    let mut is_literal = true;
    while let Some(first) = rest.first() {
        let (byte, length) = match (escaped_byte(rest), rest) {
            (Some(byte), _) => (byte, 4),
            (None, [b'\\', byte, ..]) => (*byte, 2),
            _ => (*first, 1),
        };
        is_literal &= length > 1 || !b"*?[".contains(&byte);
        prefix.extend(is_literal.then_some(byte));
        // An escaped byte could not begin a range.
        pattern.extend((length > 1 && byte.is_ascii_punctuation()).then_some(b'\\'));
        pattern.push(byte);
        rest = &rest[length..];
    }
    (pattern, prefix)
}

/// The byte of a leading `\xNN`.
fn escaped_byte(text: &[u8]) -> Option<u8> {
    let [b'\\', b'x', high, low, ..] = text else {
        return None;
    };
    let digit = |it: &u8| char::from(*it).to_digit(16);
    u8::try_from(digit(high)? * 16 + digit(low)?).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn binary_keys_are_shown_escaped_and_named_exactly() {
        let key = b"caf\xc3\xa9\0\xff";
        assert_eq!(shown(key), "caf\u{e9}\\x00\\xff");
        assert_eq!(key_of(&id_of(key)).unwrap(), key);
        for id in ["f", "zz", "\u{e9}0"] {
            assert!(key_of(id).is_err(), "{id}");
        }
    }

    #[test]
    fn what_is_shown_can_be_typed() {
        assert_eq!(shown("a\u{202e}\\n".as_bytes()), r"a\xe2\x80\xae\n");
        for key in [&b"\\x41"[..], b"\\\0\\x\xff\\x4", "\u{202e}\u{85}\u{e9}".as_bytes()] {
            assert_eq!(unescape(&shown(key)), key);
        }
    }

    #[test]
    fn a_pattern_has_a_literal_prefix() {
        for (text, pattern, prefix) in [
            ("user:*:name", "user:*:name", "user:"),
            (r"\x2a\?\x41?", r"\*\?A?", "*?A"),
            (r"[\x00-\x1f]a", "[\0-\x1f]a", ""),
        ] {
            assert_eq!(parse_pattern(text), (pattern.into(), prefix.into()));
        }
    }

    #[test]
    fn a_page_of_text_ends_between_characters() {
        let text = "a\u{20ac}b".as_bytes();
        let lengths = [1, 2, 3, 4, 9].map(|bytes_max| front(text, bytes_max).len());
        assert_eq!(lengths, [1, 1, 1, 4, 5]);
        assert_eq!(front(&[0x80; 9], 6).len(), 6);
    }
}
