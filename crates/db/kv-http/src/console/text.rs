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

/// The longest beginning with at most `bytes_max` bytes that splits no UTF-8 character.
pub(super) fn front(bytes: &[u8], bytes_max: usize) -> &[u8] {
    let is_boundary = |at: &usize| bytes.get(*at).is_none_or(|byte| byte & 0xc0 != 0x80);
    let end = bytes_max.min(bytes.len());
    let boundary = (end.saturating_sub(3)..=end).rev().find(is_boundary);
    &bytes[..boundary.unwrap_or(end)]
}

/// The bytes as text, with `\xNN` for those that are not printable UTF-8.
pub(super) fn shown(bytes: &[u8]) -> String {
    let mut text = String::new();
    for chunk in bytes.utf8_chunks() {
        for character in chunk.valid().chars() {
            if character.is_ascii_control() && !"\n\t".contains(character) {
                escape(u32::from(character), &mut text);
            } else {
                text.push(character);
            }
        }
        for byte in chunk.invalid() {
            escape(u32::from(*byte), &mut text);
        }
    }
    text
}

fn escape(byte: u32, text: &mut String) {
    let written = write!(text, "\\x{byte:02x}");
    debug_assert!(written.is_ok(), "writing to a string cannot fail");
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
    fn a_page_of_text_ends_between_characters() {
        let text = "a\u{20ac}b".as_bytes();
        let lengths = [1, 2, 3, 4, 9].map(|bytes_max| front(text, bytes_max).len());
        assert_eq!(lengths, [1, 1, 1, 4, 5]);
        assert_eq!(front(&[0x80; 9], 6).len(), 6);
    }
}
