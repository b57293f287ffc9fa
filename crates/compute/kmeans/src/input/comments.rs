//! Lines that start with `#`: comments, unless they fit the table.
//!
//! `#1001,10.5,1` is a row if the first column is not a coordinate, and `#,Name,HP` is a header.
//! `# text` is always a comment, except for a header that names a requested column.

use crate::input::cells::{self, is_missing, is_number};
use crate::input::columns::Reading;
use crate::input::detect::{Line, Shape, is_blank};

/// Whether a line starts with `#`, and not with a spreadsheet error such as `#N/A`.
pub(crate) fn has_mark(line: &[u8]) -> bool {
    let text = line.trim_ascii_start();
    text.starts_with(b"#") && !cells::is_error(text)
}

/// Whether a line that starts with `#` has the fields of a row whose first field is an id.
pub(crate) fn fits(line: &[u8], delimiter: Option<u8>, width: usize) -> bool {
    let after_mark = line.trim_ascii_start().get(1);
    if after_mark.is_none_or(|byte| byte.is_ascii_whitespace() && Some(*byte) != delimiter) {
        return false;
    }
    let fields = cells::split(line, delimiter);
    let is_value = |field: &&[u8]| {
        let text = cells::text(field);
        is_number(&text) || is_missing(&text)
    };
    fields.len() == width && fields.iter().skip(1).any(is_value)
}

/// The lines of the table; with `marked_rows`, also those that start with `#` and fit it.
pub(super) fn table_lines(lines: &[Line], reading: &Reading, marked_rows: bool) -> Vec<Line> {
    let plain = lines.iter().filter(|line| !is_blank(&line.text));
    let plain: Vec<Line> = plain.cloned().collect();
    if !lines.iter().any(|line| has_mark(&line.text)) {
        return plain;
    }
    let Some(shape) = Shape::of(if plain.is_empty() { lines } else { &plain }, reading) else {
        return plain;
    };
    // A header that does not start with `#` ends the comments above the table.
    let header = plain.first().filter(|_| !shape.starts_with_number);
    let marked = lines.iter().filter(|line| {
        has_mark(&line.text) && header.is_none_or(|header| line.offset > header.offset)
    });
    let is_row = |line: &Line| {
        fits(&line.text, shape.delimiter, shape.width) && header_in(line, shape, reading).is_none()
    };
    let mut table = plain.clone();
    if marked_rows {
        table.extend(marked.clone().filter(|line| is_row(line)).cloned());
        table.sort_by_key(|line| line.offset);
    }
    if header.is_none()
        && let Some(first) = table.first().map(|line| line.offset)
    {
        let mut above = marked.filter(|line| line.offset < first);
        let names = above.next_back();
        table.splice(0..0, names.and_then(|line| header_in(line, shape, reading)));
    }
    table
}

/// The header that a line starting with `#` holds, if it is one.
fn header_in(line: &Line, shape: Shape, reading: &Reading) -> Option<Line> {
    let text = line.text.trim_ascii_start();
    let text = text.strip_prefix(b"# ").unwrap_or(text);
    let names = cells::split(text, shape.delimiter);
    let names: Vec<_> = names.into_iter().map(cells::text).collect();
    let wanted = [&reading.columns, &reading.drop, &reading.like];
    let is_wanted = |name: &[u8]| {
        let mut wanted = wanted.into_iter().flatten();
        wanted.any(|wanted| wanted.as_bytes().eq_ignore_ascii_case(name))
    };
    let is_header = names.len() == shape.width
        && shape.width > 1
        && !names.iter().any(|name| is_number(name))
        && (*names[0] == *b"#" && shape.delimiter.is_some()
            || names.iter().any(|name| is_wanted(name)));
    is_header.then(|| Line { offset: line.offset, text: text.to_vec() })
}
