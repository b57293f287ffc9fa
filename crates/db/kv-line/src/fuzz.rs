//! The body of a fuzz target.

use super::lines::{Line, Lines};
use super::request::{Request, parse};
use super::values;

/// A small limit, so that overlong lines occur.
const LINE_BYTES_MAX: usize = 64;

/// Fuzzes the line parser with input split into chunks whose size is the first byte.
///
/// Checks that the lines do not depend on the chunk size, that a request renders as its line, and
/// that an Update changes what it names.
///
/// # Panics
///
/// If a check fails, which the fuzzer reports.
pub fn fuzz_lines(data: &[u8]) {
    let Some((&piece, input)) = data.split_first() else {
        return;
    };
    let lines = cut(input, input.len());
    assert_eq!(lines, cut(input, piece.into()), "pieces matter");
    for line in &lines.0 {
        if let Line::Whole(line) = line {
            check(line, input);
        }
    }
}

/// The lines of an input that arrives in chunks, and whether it ends with a partial line.
fn cut(input: &[u8], piece: usize) -> (Vec<Line>, bool) {
    let mut lines = Lines::new(LINE_BYTES_MAX);
    let mut found = Vec::new();
    for piece in input.chunks(piece.max(1)) {
        lines.input().extend_from_slice(piece);
        found.extend(core::iter::from_fn(|| lines.take()));
    }
    (found, lines.has_rest())
}

fn check(line: &[u8], stored: &[u8]) {
    let request = match parse(line) {
        Ok(request) => request,
        Err(error) => {
            let text = error.to_string();
            assert!(!text.contains([':', '\n']), "{text} looks like a value");
            return;
        }
    };
    let written = match request {
        Request::Put { key, value } => [b"put", key, value].join(&b':'),
        Request::Auth { name, password } => [b"auth", name, password].join(&b':'),
        Request::Get { key } => [b"get", key].join(&b':'),
        Request::Delete { key } => [b"delete", key].join(&b':'),
        Request::Update { key, old, new } => {
            let mut expected: Vec<_> = values::of(stored).collect();
            if let Some(at) = expected.iter().position(|value| *value == old) {
                expected.remove(at);
            }
            expected.push(new);
            let updated = values::updated(stored, old, new);
            assert_eq!(values::of(&updated).collect::<Vec<_>>(), expected);
            [b"update", key, old, new].join(&b':')
        }
    };
    let word = written.iter().position(|&byte| byte == b':').unwrap_or(0);
    assert!(written[..word].eq_ignore_ascii_case(&line[..word]));
    assert_eq!(written[word..], line[word..], "a request is another line");
}
