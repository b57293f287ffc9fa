//! The members of a JSON object, in order and with numbers as written. `serde_json::Value` would
//! sort the keys and round large numbers.

use std::borrow::Cow;

use serde::de::IgnoredAny;

use crate::table::cell::check_utf8;
use crate::table::number::Number;
use crate::table::{Cell, Kind};

/// The keys and values of an object; `None` if the text is anything else.
pub(crate) fn members(text: &[u8]) -> Option<Vec<(Cow<'_, str>, Cell<'_>)>> {
    let inner = text.trim_ascii().strip_prefix(b"{")?.strip_suffix(b"}")?;
    let mut rest = inner.trim_ascii();
    let mut members = Vec::new();
    while !rest.is_empty() {
        let (key, after) = split_value(rest)?;
        let (value, after) = split_value(after.strip_prefix(b":")?)?;
        members.push((string(key)?, cell(value)?));
        rest = if after.is_empty() { after } else { after.strip_prefix(b",")? };
    }
    Some(members)
}

/// Reads valid JSON into `cells` if it is an object whose keys are some of `keys` (each as
/// `"name":`) in their order, and whose scalars have no escapes. Most JSON Lines are.
pub(super) fn flat_members<'a>(
    text: &'a [u8],
    keys: &[Vec<u8>],
    cells: &mut [Cell<'a>],
) -> Option<()> {
    let mut rest = text.strip_prefix(b"{")?;
    for (key, slot) in keys.iter().zip(cells) {
        let Some(value) = rest.trim_ascii_start().strip_prefix(&key[..]) else {
            continue;
        };
        let value = value.trim_ascii_start();
        let len = match value {
            [b'[' | b'{', ..] => {
                let nested = &value[..nested_len(value)?];
                check_utf8(nested).ok()?;
                *slot = Cell::new(Kind::Nested, nested);
                nested.len()
            }
            [b'"', inner @ ..] => {
                let len = memchr::memchr2(b'"', b'\\', inner).filter(|at| inner[*at] == b'"')?;
                check_utf8(&inner[..len]).ok()?;
                *slot = Cell::new(Kind::Text, &inner[..len]);
                len + 2
            }
            _ => {
                let len = value.iter().position(|byte| matches!(byte, b',' | b'}' | ..=b' '))?;
                *slot = cell(&value[..len])?;
                len
            }
        };
        match &value[len..] {
            b"}" => return Some(()),
            after => rest = after.strip_prefix(b",")?,
        }
    }
    None
}

/// The length of the array or object with which valid JSON begins.
fn nested_len(text: &[u8]) -> Option<usize> {
    let (open, close) = if text.starts_with(b"[") { (b'[', b']') } else { (b'{', b'}') };
    let (mut at, mut depth) = (1, 1_usize);
    while depth > 0 {
        at += memchr::memchr3(open, close, b'"', &text[at..])? + 1;
        match text[at - 1] {
            b'"' => loop {
                at += memchr::memchr2(b'"', b'\\', text.get(at..)?)? + 1;
                if text[at - 1] == b'"' {
                    break;
                }
                at += 1;
            },
            found if found == open => depth += 1,
            _ => depth -= 1,
        }
    }
    Some(at)
}

/// The elements of an array; `None` if the text is anything else.
pub(crate) fn elements(text: &[u8]) -> Option<Vec<Cell<'_>>> {
    let mut rest = text.trim_ascii().strip_prefix(b"[")?.strip_suffix(b"]")?.trim_ascii();
    let mut elements = Vec::new();
    while !rest.is_empty() {
        let (value, after) = split_value(rest)?;
        elements.push(cell(value)?);
        rest = if after.is_empty() { after } else { after.strip_prefix(b",")? };
    }
    Some(elements)
}

/// The first JSON value and the text after it, without surrounding whitespace.
fn split_value(text: &[u8]) -> Option<(&[u8], &[u8])> {
    let text = text.trim_ascii_start();
    let value_len = |text: &[u8]| {
        let mut values = serde_json::Deserializer::from_slice(text).into_iter::<IgnoredAny>();
        values.next()?.ok().map(|_| values.byte_offset())
    };
    let len = value_len(text).or_else(|| value_len(&with_finite_numbers(text)))?;
    let (value, rest) = text.split_at_checked(len)?;
    Some((value, rest.trim_ascii_start()))
}

/// Replaces `NaN` and `Infinity`, which Python writes and the parser refuses, with numbers of the
/// same length. In a string, that changes neither its validity nor its end.
#[cold]
pub(crate) fn with_finite_numbers(text: &[u8]) -> Vec<u8> {
    let mut finite = text.to_vec();
    for (word, number) in [("NaN", "0.0"), ("Infinity", "0.000000")] {
        for at in memchr::memmem::find_iter(text, word) {
            let is_apart = |byte: Option<&u8>| !byte.is_some_and(u8::is_ascii_alphanumeric);
            if is_apart(text[..at].last()) && is_apart(text.get(at + word.len())) {
                finite[at..at + word.len()].copy_from_slice(number.as_bytes());
            }
        }
    }
    finite
}

fn string(literal: &[u8]) -> Option<Cow<'_, str>> {
    let inner = literal.strip_prefix(b"\"")?.strip_suffix(b"\"")?;
    if inner.contains(&b'\\') {
        return serde_json::from_slice(literal).ok().map(Cow::Owned);
    }
    core::str::from_utf8(inner).ok().map(Cow::Borrowed)
}

/// The cell for the text of one JSON value.
pub(crate) fn cell(value: &[u8]) -> Option<Cell<'_>> {
    Some(match value.first()? {
        b'n' => Cell::NULL,
        b't' | b'f' => Cell::new(Kind::Boolean, value),
        b'[' | b'{' => Cell::new(Kind::Nested, value),
        b'"' => match string(value)? {
            Cow::Borrowed(text) => Cell::new(Kind::Text, text.as_bytes()),
            Cow::Owned(text) => Cell::new(Kind::Text, text.into_bytes()),
        },
        _ => Cell::new(Kind::Number, value),
    })
}

/// The type that a sampled JSON value suggests for its column. JSON has no literal for NaN and the
/// infinities, so they are written as strings.
pub(crate) fn suggested_kind(cell: &Cell<'_>) -> Kind {
    match (cell.kind(), cell.text()) {
        (Kind::Text, b"NaN" | b"Infinity" | b"-Infinity") => Kind::Number,
        (kind, _) => kind,
    }
}

/// Whether a value is a string like `"inf"` or `"nan"`: a number among numbers, and otherwise a word.
pub(super) fn is_ambiguous(cell: &Cell<'_>) -> bool {
    suggested_kind(cell) == Kind::Text
        && matches!(Number::parse(cell.text()), Some(Number::Special(_)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_shortcut_for_flat_objects_agrees_with_the_parser() {
        let mut prng = stdx::Prng::from_seed(1);
        let names = ["a", "ab", "c", "late"];
        let keys: Vec<_> = names[..3].iter().map(|it| format!("\"{it}\":").into_bytes()).collect();
        let values = ["1", " -2.5e3", "7 ", "null", "true", r#""""#, r#""x,}""#, r#""\"""#];
        let values =
            [&values[..], &["[1]", r#"[["]"],{"a":"\\"}]"#, r#"{"b":{"\"}":[]}}"#]].concat();
        let mut taken = 0;
        for _ in 0..5_000 {
            let count = prng.index(4);
            let member = |_| format!(" \"{}\":{}", names[prng.index(4)], values[prng.index(11)]);
            let text = format!("{{{}}}", (0..count).map(member).collect::<Vec<_>>().join(","));
            let (mut found, mut expected) = ([Cell::NULL; 3], [Cell::NULL; 3]);
            if flat_members(text.as_bytes(), &keys, &mut found).is_some() {
                for (name, cell) in members(text.as_bytes()).unwrap() {
                    expected[names.iter().position(|it| *it == name).unwrap()] = cell;
                }
                assert_eq!(format!("{found:?}"), format!("{expected:?}"), "{text}");
                taken += 1;
            }
        }
        assert!(taken > 500, "{taken}");
    }

    #[test]
    fn nan_and_infinity_are_numbers_at_any_depth() {
        let found = members(br#"{"a":NaN,"b":-Infinity,"c":[Infinity,"NaN"]}"#).unwrap();
        let found: Vec<_> = found.iter().map(|(_, cell)| (cell.kind(), cell.text())).collect();
        let expected: [(Kind, &[u8]); 3] = [
            (Kind::Number, b"NaN"),
            (Kind::Number, b"-Infinity"),
            (Kind::Nested, br#"[Infinity,"NaN"]"#),
        ];
        assert_eq!(found, expected);
        for other in [r#"{"a":1NaN}"#, r#"{"a":NaN1}"#, r#"{"a":nan}"#] {
            assert!(members(other.as_bytes()).is_none(), "{other}");
        }
    }

    #[test]
    fn members_keep_their_order_and_text() {
        let text = br#" { "z" : 1.10, "a\"":"x\n" ,"m":[1,{"b":"}"}],"t":true,"n":null } "#;
        let found = members(text).unwrap();
        let found: Vec<_> = found.iter().map(|(k, v)| (&**k, v.kind(), v.text())).collect();
        let expected: [(&str, Kind, &[u8]); 5] = [
            ("z", Kind::Number, b"1.10"),
            ("a\"", Kind::Text, b"x\n"),
            ("m", Kind::Nested, br#"[1,{"b":"}"}]"#),
            ("t", Kind::Boolean, b"true"),
            ("n", Kind::Null, b""),
        ];
        assert_eq!(found, expected);
        for other in ["[1]", "{1:2}", "{\"a\"}", "{\"a\":1 \"b\":2}", "{", "{a},{b}"] {
            assert!(members(other.as_bytes()).is_none(), "{other}");
        }
    }
}
