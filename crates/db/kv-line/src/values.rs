//! A key's values as the store holds them: one string, in which a newline follows each value.
//!
//! So other frontends show one value per line, and a value is added by appending to the string. The
//! last newline may be missing if another frontend wrote the string.

use core::iter;

use memchr::memchr;

/// The values in a string, the oldest first.
pub(super) fn of(stored: &[u8]) -> impl Iterator<Item = &[u8]> {
    let mut rest = stored;
    iter::from_fn(move || {
        if rest.is_empty() {
            return None;
        }
        let end = memchr(b'\n', rest).unwrap_or(rest.len());
        let value = &rest[..end];
        rest = rest.get(end + 1..).unwrap_or_default();
        Some(value)
    })
}

/// The string without the first value that is `old`, if there is one, and with `new` at its end.
pub(super) fn updated(stored: &[u8], old: &[u8], new: &[u8]) -> Vec<u8> {
    let mut text = Vec::with_capacity(stored.len() + new.len() + 2);
    let mut is_there = true;
    let kept = of(stored).filter(|value| {
        let goes = is_there && *value == old;
        is_there &= !goes;
        !goes
    });
    for value in kept.chain([new]) {
        text.extend_from_slice(value);
        text.push(b'\n');
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    fn list(stored: &str) -> Vec<&str> {
        let values = of(stored.as_bytes());
        values.map(|value| str::from_utf8(value).unwrap()).collect()
    }

    #[test]
    fn a_newline_follows_each_value() {
        assert_eq!(list(""), [""; 0]);
        assert_eq!(list("\n"), [""]);
        assert_eq!(list("a\n\nb\n"), ["a", "", "b"]);
        assert_eq!(list("written elsewhere"), ["written elsewhere"]);
    }

    #[test]
    fn an_update_removes_the_first_and_adds_at_the_end() {
        for (stored, old, new, expected) in [
            ("a\nb\na\n", "a", "c", "b\na\nc\n"),
            ("a\nb\n", "b", "b", "a\nb\n"),
            ("a\nb\n", "x", "c", "a\nb\nc\n"),
            ("", "x", "c", "c\n"),
            ("a\n\n", "", "", "a\n\n"),
            ("a", "x", "c", "a\nc\n"),
            ("abc\n", "a", "x", "abc\nx\n"),
        ] {
            let text = updated(stored.as_bytes(), old.as_bytes(), new.as_bytes());
            assert_eq!(text, expected.as_bytes(), "{stored:?} {old} {new}");
        }
    }
}
