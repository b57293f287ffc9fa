//! CSV record boundaries: line feeds outside quotes.

use std::io::Read as _;

use memchr::{memchr, memchr2};

use crate::error::InputError;
use crate::input::open_range;

/// Where the first record ends.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum End {
    /// At this line feed.
    At(usize),
    /// Not in these bytes.
    Missing,
    /// Not in these bytes: the quote at this offset is never closed.
    Open(usize),
}

/// Finds the end of the record that starts `bytes`. A quote opens a field only at the field's
/// start; elsewhere it is an ordinary character (`5" pipe`). So is a quote that would take in the
/// next line without closing at the end of a field: it would merge the rows up to an unrelated quote.
pub(super) fn end(bytes: &[u8], delimiter: u8) -> End {
    let mut at = 0;
    loop {
        let Some(found) = memchr2(b'\n', b'"', &bytes[at..]) else {
            return End::Missing;
        };
        at += found;
        if bytes[at] == b'\n' {
            return End::At(at);
        }
        let before = at.checked_sub(1).map(|before| bytes[before]);
        let opens = before.is_none_or(|byte| ends_field(byte, delimiter));
        let opened = at;
        at += 1;
        if !opens {
            continue;
        }
        loop {
            let Some(quote) = memchr(b'"', &bytes[at..]) else {
                return End::Open(opened);
            };
            at += quote + 1;
            if bytes.get(at) != Some(&b'"') {
                break;
            }
            // A doubled quote is an escaped quote.
            at += 1;
        }
        let next = bytes[at..].iter().find(|byte| !b" \r".contains(byte));
        // The delimiter may be a guess, so any common one counts.
        if next.is_some_and(|next| *next != delimiter && !ends_field(*next, b','))
            && bytes[at - 2] != b'\\'
            && memchr(b'\n', &bytes[opened..at]).is_some()
        {
            at = opened + 1;
        }
    }
}

/// A comma may be only the default of a file whose delimiter was not detected.
const fn ends_field(byte: u8, delimiter: u8) -> bool {
    byte == delimiter || byte == b'\n' || delimiter == b',' && matches!(byte, b';' | b'\t' | b'|')
}

/// The offset after the last complete record.
pub(super) fn whole(bytes: &[u8], delimiter: u8) -> Option<usize> {
    if memchr(b'"', bytes).is_none() {
        return memchr::memrchr(b'\n', bytes).map(|at| at + 1);
    }
    let mut after = None;
    while let End::At(len) = end(&bytes[after.unwrap_or(0)..], delimiter) {
        after = Some(after.unwrap_or(0) + len + 1);
    }
    after
}

/// The lookahead for deciding whether an offset is within quotes.
const LOOKED_AT_BYTES: u64 = 256 << 10;

/// Finds record starts near the given offsets of a file, at most one for each.
pub(super) fn starts(
    location: &str,
    len: u64,
    delimiter: u8,
    places: &[u64],
) -> Result<Vec<u64>, InputError> {
    let mut starts = Vec::with_capacity(places.len());
    let mut bytes = Vec::new();
    for place in places {
        // The preceding byte tells whether a record starts here.
        let from = place.saturating_sub(1);
        let to = len.min(place.saturating_add(LOOKED_AT_BYTES));
        bytes.clear();
        open_range(location, from..to)?
            .read_to_end(&mut bytes)
            .map_err(|error| InputError::io(location, error))?;
        starts.extend(start(&bytes, delimiter).map(|start| from + start as u64));
    }
    starts.sort_unstable();
    starts.dedup();
    Ok(starts)
}

/// Finds a record start after the first byte. Returns `None` if that is ambiguous: a file need not
/// be splittable everywhere.
pub(crate) fn start(bytes: &[u8], delimiter: u8) -> Option<usize> {
    // The number of quotes before these is unknown.
    let first = bytes.iter().position(|byte| *byte != b'"')?;
    let outside = if is_within(bytes, first, delimiter)? {
        let (_, after) = quotes(bytes, first).find(|(from, to)| !is_pairs(*from, *to))?;
        after
    } else {
        first
    };
    match end(&bytes[outside..], delimiter) {
        End::At(len) => Some(outside + len + 1),
        End::Missing | End::Open(_) => None,
    }
}

/// Whether `first` is within quotes, judging by the next quote with a field boundary on only one
/// side. A quote that only seems to close a field (`12",`) is harmless: what follows it is unquoted
/// too.
fn is_within(bytes: &[u8], first: usize, delimiter: u8) -> Option<bool> {
    let is_boundary = |byte: u8| ends_field(byte, delimiter) || byte == b'\r';
    let mut open = 0;
    for (from, to) in quotes(bytes, first) {
        let after = *bytes.get(to)?;
        match (is_boundary(bytes[from - 1]), is_boundary(after)) {
            _ if is_pairs(from, to) => {}
            (true, false) => return Some(open % 2 == 1),
            (false, true) => return Some(open % 2 == 0),
            // It opens a field or closes one.
            (true, true) => open += 1,
            // A literal quote, as in `5" pipe`.
            (false, false) => {}
        }
    }
    (open == 0).then_some(false)
}

/// The ranges of consecutive quotes, from `at` on.
fn quotes(bytes: &[u8], mut at: usize) -> impl Iterator<Item = (usize, usize)> {
    core::iter::from_fn(move || {
        let from = at + memchr(b'"', &bytes[at..])?;
        let more = bytes[from..].iter().take_while(|byte| **byte == b'"');
        at = from + more.count();
        Some((from, at))
    })
}

/// Whether a run of quotes has even length: escaped quotes, or an empty field.
fn is_pairs(from: usize, to: usize) -> bool {
    (to - from).is_multiple_of(2)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn records_end_outside_quotes() {
        let check =
            |text: &str, expected| assert_eq!(end(text.as_bytes(), b','), expected, "{text}");
        check("a,b\nc", End::At(3));
        check("a,\"b\nc\"\nd", End::At(7));
        check("\"a\"\"\n\",b\n", End::At(8));
        check("5\" pipe,1\n", End::At(9));
        check("a,\"b\nc", End::Open(2));
        check("a,\"b\nc,\"d\"\n", End::At(4));
        check("a,\"b\nc\" ,d\r\n", End::At(11));
        check("\"a\nb \\\"c\\\"\",1\n", End::At(13));
        assert_eq!(end(b"\"a\nb\",1\n", b'\t'), End::At(7));
        check("a,b", End::Missing);
        check("a:\"b\nc", End::At(4));
        assert_eq!(end(b"a:\"b\nc\"\n", b':'), End::At(7));
        assert_eq!(whole(b"a\n\"b\nc\"\n\"d\n", b','), Some(8));
        assert_eq!(whole(b"\"d\n", b','), None);
    }
    #[test]
    fn records_are_found_from_the_middle() {
        let check =
            |text: &str, expected| assert_eq!(start(text.as_bytes(), b','), expected, "{text}");
        check("\na,b\n", Some(1));
        check("a,b\nc", Some(4));
        check("a,\"b\nc\"\nd", Some(8));
        check("a\n1,\"b\nc\"\nd", Some(2));
        check("b\nc\"\nd", Some(5));
        check("b\nc\"\"\n\",\"d\"\ne", Some(12));
        check("b\n\",d\ne", None);
        check("\"\nx\",1\n2", Some(7));
        check("5\" pipe\n1", Some(8));
        check("12\",x\n1", Some(6));
        check("a,\"b\nc", None);
        check("abc", None);
    }

    /// For any field contents, a start found from the middle is also one found from the beginning.
    #[test]
    fn starts_are_those_of_records() {
        let mut prng = stdx::Prng::from_seed(3);
        let pieces = ["a", " ", "\n", ",", "\"\"", "\r\n", "5", ";"];
        for _ in 0..300 {
            let (mut text, mut known) = (Vec::new(), Vec::new());
            for _ in 0..12 {
                for field in 0..3 {
                    let content: String =
                        (0..prng.index(5)).map(|_| pieces[prng.index(pieces.len())]).collect();
                    let end = if field < 2 { "," } else { "\n" };
                    text.extend_from_slice(format!("\"{content}\"{end}").as_bytes());
                }
                known.push(text.len());
            }
            for place in 1..text.len() {
                let found = start(&text[place - 1..], b',').map(|start| place - 1 + start);
                let shown = String::from_utf8_lossy(&text);
                assert!(found.is_none_or(|found| known.contains(&found)), "{place}: {shown}");
            }
        }
    }
}
