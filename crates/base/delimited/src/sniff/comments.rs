//! Lines that start with `#`: comments, unless they fit the table.
//!
//! `#1001,10.5,1` may be a row, and `#,Name,HP` is a header. `# text` is always a comment, except
//! for a header that names a requested column.

use super::header::{Cell, has_name};
use crate::fields;

/// Whether a line starts with `#`, and not with a spreadsheet error such as `#N/A`.
#[must_use]
pub fn has_mark(line: &[u8]) -> bool {
    let text = line.trim_ascii_start();
    text.starts_with(b"#") && !fields::starts_with_formula_error(text)
}

/// Whether a line with the mark has the fields of a row whose first field is an id.
#[must_use]
pub fn fits(line: &[u8], delimiter: Option<u8>, width: usize) -> bool {
    let fields = fields::split_or_align(line, delimiter);
    !is_prose(line, delimiter)
        && fields.len() == width
        && fields.iter().skip(1).any(|field| field.is_number() || field.is_missing())
}

/// Whether a blank or nothing follows the mark.
pub(super) fn is_prose(line: &[u8], delimiter: Option<u8>) -> bool {
    let next = line.trim_ascii_start().get(1);
    next.is_none_or(|byte| byte.is_ascii_whitespace() && Some(*byte) != delimiter)
}

/// The header in a line with the mark, if it is one. `names` are columns that the job refers to.
pub(super) fn header<'a>(
    line: &'a [u8],
    delimiter: Option<u8>,
    width: usize,
    names: &[String],
) -> Option<&'a [u8]> {
    let text = line.trim_ascii_start();
    let text = text.strip_prefix(b"# ").unwrap_or(text);
    let fields = fields::split_or_align(text, delimiter);
    let is_header = fields.len() == width
        && width > 1
        && !fields.iter().any(Cell::is_number)
        && ((fields[0].text() == b"#" && delimiter.is_some()) || has_name(&fields, names));
    is_header.then_some(text)
}
