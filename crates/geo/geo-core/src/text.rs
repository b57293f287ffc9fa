//! The value register of a string: its text and, if it has one, its first deadline.
//!
//! A string without a deadline is its text alone, and any bytes are a valid text. The deadline
//! therefore follows the text together with a random marker. A text that ends with the marker gets
//! a deadline too, which never passes, so that every text comes back as it was written.

use bytes::Bytes;

use crate::family::GENERATION_BYTES;

const MARKER: [u8; 8] = [0xf7, 0x9c, 0x1e, 0xc0, 0x8b, 0xd3, 0x05, 0xfa];

/// The text in a value register, and the deadline that follows it.
#[must_use]
#[inline]
pub fn split_text(value: &[u8]) -> (&[u8], Option<i64>) {
    let marked = value.split_last_chunk().filter(|(_, marker)| **marker == MARKER);
    match marked.and_then(|(rest, _)| rest.split_last_chunk()) {
        Some((text, deadline)) => (text, Some(i64::from_le_bytes(*deadline))),
        None => (value, None),
    }
}

/// The text in a value register.
#[must_use]
pub fn text_of(mut value: Bytes) -> Bytes {
    value.truncate(split_text(&value).0.len());
    value
}

/// The bytes that follow a text in its value register, if any.
#[must_use]
#[inline]
pub fn text_suffix(text: &[u8], deadline_ms: Option<i64>) -> Option<[u8; GENERATION_BYTES]> {
    let deadline_ms = deadline_ms.or_else(|| text.ends_with(&MARKER).then_some(i64::MAX))?;
    let mut suffix = [0; GENERATION_BYTES];
    suffix.copy_from_slice([deadline_ms.to_le_bytes(), MARKER].as_flattened());
    Some(suffix)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_text_comes_back_even_if_it_looks_like_a_register() {
        let register = [&b"v"[..], &text_suffix(b"v", Some(7)).unwrap()].concat();
        for text in [&b""[..], b"text", &MARKER, &register] {
            for deadline_ms in [None, Some(9)] {
                let mut value = text.to_vec();
                value.extend(text_suffix(text, deadline_ms).into_iter().flatten());
                let (found, found_ms) = split_text(&value);
                assert_eq!((found, found_ms.filter(|it| *it != i64::MAX)), (text, deadline_ms));
            }
        }
    }
}
