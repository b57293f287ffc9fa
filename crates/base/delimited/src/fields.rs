//! Splitting and quoting CSV fields (RFC 4180).

use std::borrow::Cow;

/// Splits a line into raw fields, without unquoting them.
#[must_use]
pub fn split(line: &[u8], delimiter: u8) -> Vec<&[u8]> {
    let mut fields = Vec::new();
    let mut start = 0;
    while start <= line.len() {
        let len = field_len(&line[start..], delimiter);
        fields.push(&line[start..start + len]);
        start += len + 1;
    }
    fields
}

/// Splits a line as [`split`] does, or without a delimiter at every run of blanks.
#[must_use]
pub fn split_or_align(line: &[u8], delimiter: Option<u8>) -> Vec<&[u8]> {
    if let Some(delimiter) = delimiter {
        return split(line, delimiter);
    }
    let (mut fields, mut rest) = (Vec::new(), line.trim_ascii());
    while !rest.is_empty() {
        let len = match rest {
            [b'"', ..] => field_len(rest, b' '),
            _ => rest.iter().position(u8::is_ascii_whitespace).unwrap_or(rest.len()),
        };
        fields.push(&rest[..len]);
        rest = rest[len..].trim_ascii_start();
    }
    fields
}

/// A field's content, without quoting and without the blanks around it.
#[inline]
#[must_use]
pub fn trimmed(field: &[u8]) -> Cow<'_, [u8]> {
    match unquote(field.trim_ascii()) {
        Cow::Borrowed(text) => Cow::Borrowed(text.trim_ascii()),
        Cow::Owned(text) => Cow::Owned(text.trim_ascii().to_vec()),
    }
}

/// The error values of spreadsheet formulas.
const FORMULA_ERRORS: [&str; 9] =
    ["#N/A", "#DIV/0!", "#VALUE!", "#REF!", "#NAME?", "#NUM!", "#NULL!", "#SPILL!", "#CALC!"];

/// Whether the first field of a line is an error value such as `#DIV/0!`.
#[must_use]
pub fn starts_with_formula_error(line: &[u8]) -> bool {
    let mut rests = FORMULA_ERRORS.iter().filter_map(|error| line.strip_prefix(error.as_bytes()));
    rests.any(|rest| rest.first().is_none_or(|byte| b",;\t| \"".contains(byte)))
}

/// The labels of the summary row that spreadsheets put below a table.
const TOTALS: [&str; 5] = ["total", "totals", "grand total", "subtotal", "sum"];

/// Whether the first value of a line is a label such as `Total:`; `None` if it has no value.
#[must_use]
pub fn starts_with_total(line: &[u8], delimiter: u8) -> Option<bool> {
    let mut rest = line;
    let first = loop {
        let len = field_len(rest, delimiter);
        let value = unquote(&rest[..len]);
        if !value.trim_ascii().is_empty() {
            break value;
        }
        rest = rest.get(len + 1..)?;
    };
    let label = first.trim_ascii();
    let label = label.strip_suffix(b":").unwrap_or(label);
    Some((TOTALS.iter()).any(|it| label.eq_ignore_ascii_case(it.as_bytes())))
}

/// The length of the first field, including its quotes.
#[inline]
#[must_use]
pub fn field_len(bytes: &[u8], delimiter: u8) -> usize {
    let mut at = 0;
    if bytes.first() == Some(&b'"') {
        at = 1;
        loop {
            let Some(quote) = memchr::memchr(b'"', &bytes[at..]) else {
                // An unterminated quote: the field extends to the end of the input.
                return bytes.len();
            };
            at += quote + 1;
            if bytes.get(at) != Some(&b'"') {
                break;
            }
            // A doubled quote is an escaped quote.
            at += 1;
        }
    }
    memchr::memchr(delimiter, &bytes[at..]).map_or(bytes.len(), |found| at + found)
}

/// A field's content, without quoting. An inner quote is doubled, or follows a backslash as Spark
/// writes it; any other is kept.
#[must_use]
#[inline]
pub fn unquote(field: &[u8]) -> Cow<'_, [u8]> {
    let inner = field.strip_prefix(b"\"").and_then(|rest| rest.strip_suffix(b"\""));
    let Some(inner) = inner else {
        return Cow::Borrowed(field);
    };
    if !inner.contains(&b'"') {
        return Cow::Borrowed(inner);
    }
    let mut text = Vec::with_capacity(inner.len());
    let mut bytes = inner.iter().copied().peekable();
    while let Some(byte) = bytes.next() {
        if byte == b'"' && bytes.next_if_eq(&b'"').is_none() {
            text.pop_if(|last| *last == b'\\');
        }
        text.push(byte);
    }
    Cow::Owned(text)
}

/// Writes a field such that it reads back as `text`.
#[inline]
pub fn quote(text: &[u8], delimiter: u8, out: &mut Vec<u8>) {
    // RFC 4180 allows a quote only in a quoted field. Tab-separated text has no such rule, and its
    // readers often do not support quoting.
    let quote = if delimiter == b'\t' { delimiter } else { b'"' };
    if text.first() != Some(&b'"') && !contains_any(text, [delimiter, quote, b'\n', b'\r']) {
        out.extend_from_slice(text);
        return;
    }
    out.push(b'"');
    for piece in text.split_inclusive(|byte| *byte == b'"') {
        out.extend_from_slice(piece);
        if piece.ends_with(b"\"") {
            out.push(b'"');
        }
    }
    out.push(b'"');
}

/// Searches eight bytes at a time. Fields are too short for `memchr`.
#[inline]
fn contains_any(text: &[u8], wanted: [u8; 4]) -> bool {
    const ONES: u64 = u64::MAX / 255;
    let Some(last) = text.last_chunk::<8>() else {
        return text.iter().any(|byte| wanted.contains(byte));
    };
    let mut found = 0;
    for word in text.as_chunks::<8>().0.iter().chain([last]) {
        for byte in wanted {
            let zeros = u64::from_ne_bytes(*word) ^ ONES.wrapping_mul(byte.into());
            found |= zeros.wrapping_sub(ONES) & !zeros;
        }
    }
    found & ONES << 7 != 0
}

/// Common delimiters, by priority. If two would split the lines, the earlier one wins: a decimal
/// comma or a `|` within a field is not a delimiter.
const DELIMITERS: [u8; 4] = [b'\t', b';', b',', b'|'];

/// Detects the delimiter of these lines; `None` if it is absent or unusual.
///
/// It should occur equally often in every line, but fewer than half of the lines may lack it.
#[must_use]
pub fn delimiter<'a>(lines: impl Iterator<Item = &'a [u8]> + Clone) -> Option<u8> {
    let all = lines.filter(|line| !line.trim_ascii().is_empty());
    let has_one = |line: &&[u8]| line.iter().any(|byte| DELIMITERS.contains(byte));
    let lines = all.clone().filter(has_one);
    if lines.clone().count() * 2 <= all.count() {
        return None;
    }
    let counts = DELIMITERS.map(|delimiter| {
        let mut counts = lines.clone().map(|line| split(line, delimiter).len());
        let first = counts.next().unwrap_or(1);
        counts.fold((first, true), |(least, alike), count| {
            (least.min(count), alike && count == first)
        })
    });
    let found = |wanted: &dyn Fn(bool) -> bool| {
        let at = counts.iter().position(|(least, alike)| *least > 1 && wanted(*alike));
        at.map(|at| DELIMITERS[at])
    };
    found(&|alike| alike).or_else(|| found(&|_| true))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quotes_protect_delimiters() {
        let fields = split(br#"a,"b,""c",,d"#, b',');
        assert_eq!(fields, [&b"a"[..], br#""b,""c""#, b"", b"d"]);
        let said: Vec<_> = fields.into_iter().map(unquote).collect();
        assert_eq!(said, [&b"a"[..], b"b,\"c", b"", b"d"]);
        assert_eq!(split(b"", b','), [b""]);
        assert_eq!(split(b"a\"b,c", b','), [&b"a\"b"[..], b"c"]);
        assert_eq!(split(b"\"open,a", b','), [b"\"open,a"], "no end: all of it");
    }

    #[test]
    fn no_inner_quote_is_lost() {
        for (field, text) in [
            (r#""say \"hi\"""#, r#"say "hi""#),
            (r#""5" disk""#, r#"5" disk"#),
            (r#""C:\""x""\""#, r#"C:\"x"\"#),
        ] {
            assert_eq!(unquote(field.as_bytes()), text.as_bytes(), "{field}");
        }
    }

    #[test]
    fn fields_read_back() {
        for text in [
            "a",
            "a,b",
            "a long one,",
            "a, long one",
            "\"a",
            "5\" pipe",
            "two\nlines \"quoted\"",
            "",
        ] {
            let mut written = Vec::new();
            quote(text.as_bytes(), b',', &mut written);
            written.extend_from_slice(b",x");
            let fields = split(&written, b',');
            assert_eq!(fields.len(), 2, "{text}");
            assert_eq!(unquote(fields[0]), text.as_bytes());
        }
    }

    #[test]
    fn an_inner_quote_is_quoted_except_between_tabs() {
        for (delimiter, expected) in [(b',', r#""5"" disk""#), (b'\t', r#"5" disk"#)] {
            let mut written = Vec::new();
            quote(b"5\" disk", delimiter, &mut written);
            assert_eq!(written, expected.as_bytes());
        }
    }

    #[test]
    fn delimiters_are_found() {
        let check = |text: &str, expected: Option<char>| {
            let found = delimiter(text.lines().map(str::as_bytes));
            assert_eq!(found.map(char::from), expected, "{text}");
        };
        check("id;name\n1;Ann", Some(';'));
        check("1,5;2,5\n2,5;3,5", Some(';'));
        check("1,Toy Story,Adventure|Comedy\n2,Heat,Action", Some(','));
        check("a\tb, c\n\n1\t2", Some('\t'));
        check("\"Smith; J\",1\n\"Ng; A\",2", Some(','));
        check("1,Ann\n2,Bob,x", Some(','));
        check("one\ntwo, three", None);
        check("a;b\n1,5;2\n3,5;4\ntotal", Some(';'));
        check("", None);
    }
}
