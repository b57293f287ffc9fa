//! Values and rows, and how they are written.

use std::borrow::Cow;
use std::str::FromStr;

use serde::de::IgnoredAny;

use crate::error::SpecError;
use crate::fields;
use crate::settings::LATE_SURPRISE;
use crate::table::digits::plain_digits;
use crate::table::number::Number;
use crate::table::{Kind, packed};

/// The counter of CSV rows that are one empty text. A lone null is written as `""` too.
pub(crate) const LONE_EMPTY_TEXTS: &str = "rows of one empty text, which CSV cannot tell from null";

/// One value of a row.
#[derive(Clone, Debug)]
pub struct Cell<'a> {
    kind: Kind,
    text: Cow<'a, [u8]>,
    /// The delimiter and the field as it was in a CSV file, so that it can be copied unchanged.
    source: Option<(u8, &'a [u8])>,
}

/// One row of a table.
#[derive(Clone, Debug)]
pub struct Row<'a> {
    /// The values, in the order of the schema's columns.
    pub cells: Vec<Cell<'a>>,
    /// JSON members that are not in the schema because they did not occur in the sampled rows.
    pub extra: Vec<(Cow<'a, str>, Cell<'a>)>,
}

/// Whether a CSV field is this text, with or without quotes.
#[inline]
pub(super) fn is_spelled(field: &[u8], text: &str) -> bool {
    field == text.as_bytes()
        || matches!(field, [b'"', inner @ .., b'"'] if inner == text.as_bytes())
}

impl<'a> Cell<'a> {
    /// A missing value.
    pub const NULL: Self = Self { kind: Kind::Null, text: Cow::Borrowed(&[]), source: None };

    pub(crate) fn new(kind: Kind, text: impl Into<Cow<'a, [u8]>>) -> Self {
        Self { kind, text: text.into(), source: None }
    }

    /// A CSV field, as text or null.
    pub(super) fn of_field(field: &'a [u8], delimiter: u8, null: Option<&str>) -> Self {
        let text = fields::unquote(field);
        // It is written as an empty field, so that the next job need not know the marker.
        if !text.is_empty() && null.is_some_and(|null| is_spelled(field, null)) {
            return Self::NULL;
        }
        let is_unclosed = field.first() == Some(&b'"') && text.len() == field.len();
        let cell = if text.is_empty() { Self::NULL } else { Self::new(Kind::Text, text) };
        Self { source: (!is_unclosed).then_some((delimiter, field)), ..cell }
    }

    /// Another value, which is still written as this one's CSV field.
    pub(super) fn with_value(self, kind: Kind, text: Vec<u8>) -> Self {
        Self { kind, text: text.into(), source: self.source }
    }

    /// Whether the value is from a CSV field in quotes.
    pub(super) fn is_quoted(&self) -> bool {
        self.source.is_some_and(|(_, field)| field.starts_with(b"\""))
    }

    /// The same value without a copy of its text.
    pub(crate) fn borrowed(&self) -> Cell<'_> {
        Cell { text: Cow::Borrowed(&self.text), ..*self }
    }

    /// The type of the value.
    #[must_use]
    pub const fn kind(&self) -> Kind {
        self.kind
    }

    /// The value without quotes or escapes; JSON text for a nested value; empty for null.
    #[must_use]
    pub fn text(&self) -> &[u8] {
        &self.text
    }

    /// The type that a value from an untyped source looks like.
    pub(super) fn inferred(&self) -> Kind {
        match (self.kind, self.text()) {
            (Kind::Text, b"true" | b"false" | b"True" | b"False" | b"TRUE" | b"FALSE") => {
                Kind::Boolean
            }
            (Kind::Text, text) if Number::is_inferred(text) => Kind::Number,
            (kind, _) => kind,
        }
    }

    /// Whether the value is spelled like `12E4`. Programs give an exponent a sign or a point.
    pub(crate) fn may_be_code(&self) -> bool {
        self.text.iter().filter(|byte| !byte.is_ascii_digit()).eq(b"E")
    }

    /// Gives text the type of its column, if it has the form of that type.
    pub(super) fn typed(mut self, column: Kind) -> Self {
        if self.kind == Kind::Text && column != Kind::Text {
            let is_nested = column == Kind::Nested && is_nested(&self.text);
            let inferred = if is_nested { Kind::Nested } else { self.inferred() };
            if column.unify(inferred) == inferred {
                self.kind = inferred;
            }
            // pandas writes `True`, and spreadsheets `TRUE`. As CSV, the field keeps its spelling.
            if self.kind == Kind::Boolean && self.text[0].is_ascii_uppercase() {
                self.text.to_mut().make_ascii_lowercase();
            }
        }
        self
    }

    /// The value as a key in a column of this type: equal values become equal text.
    pub(crate) fn key(&self, column: Kind) -> Cell<'_> {
        if self.kind == Kind::Null {
            return Cell::NULL;
        }
        let text = Cell::new(Kind::Text, self.text());
        match (column, text.inferred()) {
            (Kind::Text, _) => text,
            (Kind::Number | Kind::Null, Kind::Number) => {
                let mut canonical = Vec::with_capacity(self.text.len());
                let number = Number::parse(&self.text).expect("it was inferred to be a number");
                number.write(&mut canonical);
                Cell::new(Kind::Number, canonical)
            }
            _ => Cell::new(self.kind, self.text()),
        }
    }

    /// Writes bytes that sort as the values of a column of this type do: numbers by value, then
    /// other values by their bytes.
    pub(crate) fn write_sort_key(&self, column: Kind, out: &mut Vec<u8>) {
        let is_number = self.kind == Kind::Number || column == Kind::Number;
        if let Some(number) = is_number.then(|| Number::parse(&self.text)).flatten() {
            out.push(1);
            number.write_sort_key(out);
        } else {
            out.push(2);
            out.extend_from_slice(&self.text);
        }
    }

    /// Bytes that sort in this order, nulls last. No rank is a prefix of another, so more can be appended.
    pub(crate) fn rank(&self, column: Kind, is_descending: bool) -> Vec<u8> {
        let mut rank = Vec::new();
        self.write_rank(column, is_descending, &mut Vec::new(), &mut rank);
        rank
    }

    /// Appends the [`Self::rank`]. `key` is scratch space.
    pub(crate) fn write_rank(
        &self,
        column: Kind,
        is_descending: bool,
        key: &mut Vec<u8>,
        out: &mut Vec<u8>,
    ) {
        out.push((self.kind == Kind::Null).into());
        if self.kind == Kind::Null {
            return;
        }
        let start = out.len();
        key.clear();
        self.write_sort_key(column, key);
        for part in key.split_inclusive(|byte| *byte == 0) {
            out.extend_from_slice(part);
            out.extend(part.ends_with(&[0]).then_some(0xff));
        }
        out.extend([0, 0]);
        if is_descending {
            out[start..].iter_mut().for_each(|byte| *byte = !*byte);
        }
    }

    /// Refuses text that JSON and Parquet cannot hold.
    pub(crate) fn check_utf8(&self) -> Result<(), String> {
        check_utf8(&self.text)
    }

    fn write_field(&self, delimiter: u8, out: &mut Vec<u8>) {
        match self.source {
            Some((own, field)) if own == delimiter => out.extend_from_slice(field),
            _ if self.kind == Kind::Text && self.text.is_empty() => out.extend_from_slice(b"\"\""),
            _ => fields::quote(&self.text, delimiter, out),
        }
    }

    fn write_json(&self, out: &mut Vec<u8>) {
        match self.kind {
            Kind::Null => out.extend_from_slice(b"null"),
            Kind::Boolean | Kind::Nested => out.extend_from_slice(&self.text),
            Kind::Text => write_text(&self.text, out),
            Kind::Number if plain_digits(&self.text).is_some() => out.extend_from_slice(&self.text),
            Kind::Number if serde_json::from_slice::<IgnoredAny>(&self.text).is_ok() => {
                out.extend_from_slice(self.text.trim_ascii());
            }
            Kind::Number => match Number::parse(&self.text) {
                // CSV allows `.5` and `5.`, and JSON does not.
                Some(number @ Number::Finite(_)) => number.write(out),
                _ => write_text(&self.text, out),
            },
        }
    }
}

/// Whether text is a JSON array or object on one line, as a job writes nested values to CSV.
fn is_nested(text: &[u8]) -> bool {
    matches!(text, [b'[' | b'{', ..])
        && !text.contains(&b'\n')
        && serde_json::from_slice::<IgnoredAny>(text).is_ok()
}

/// With `--encoding bytes`, text may be invalid. Replacing its bytes with U+FFFD would make distinct
/// values equal.
#[inline]
pub(crate) fn check_utf8(text: &[u8]) -> Result<(), String> {
    if text.is_ascii() || str::from_utf8(text).is_ok() {
        return Ok(());
    }
    Err(not_utf8(text))
}

#[cold]
fn not_utf8(text: &[u8]) -> String {
    let shown = text.escape_ascii().to_string();
    format!(
        "`{shown:.80}` is not UTF-8: name the encoding of the input, as in --encoding windows-1252"
    )
}

/// Appends a JSON string.
#[inline]
pub(super) fn write_text(text: &[u8], out: &mut Vec<u8>) {
    // Without an early exit, so that it is vectorized.
    let is_plain = |byte: u8| (b' '..0x80).contains(&byte) & (byte != b'"') & (byte != b'\\');
    if !text.iter().fold(true, |all, byte| all & is_plain(*byte)) {
        return write_string(&String::from_utf8_lossy(text), out);
    }
    out.push(b'"');
    out.extend_from_slice(text);
    out.push(b'"');
}

fn write_string(text: &str, out: &mut Vec<u8>) {
    serde_json::to_writer(out, text).expect("writing a string to memory cannot fail");
}

/// A format for rows.
///
/// A line is built from *fragments*: runs of values, each preceded by its separator. Fragments can
/// be concatenated, so a join can render its two sides in different tasks.
#[derive(Clone, Copy, Debug, serde::Deserialize, Eq, PartialEq, serde::Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Dialect {
    /// CSV with this delimiter.
    Csv(u8),
    /// One JSON object per line.
    Json,
    /// Binary values without separators, from which the built-in jobs write Parquet.
    Packed,
}

impl Dialect {
    /// The others hold only UTF-8, and tell text from numbers.
    #[inline]
    pub(crate) const fn is_csv(self) -> bool {
        matches!(self, Self::Csv(_))
    }

    /// Appends a value to a fragment.
    pub fn push(self, name: &str, cell: &Cell<'_>, fragment: &mut Vec<u8>) {
        self.push_separator(name, fragment);
        self.write(cell, fragment);
    }

    /// What precedes a value of this column in a fragment.
    pub(crate) fn separator(self, name: &str) -> Vec<u8> {
        let mut separator = Vec::new();
        self.push_separator(name, &mut separator);
        separator
    }

    /// Appends the result of [`Self::separator`].
    #[inline(always)]
    pub(crate) fn write_separator(self, separator: &[u8], out: &mut Vec<u8>) {
        // A call to `memcpy` costs more than the rest of a CSV field.
        match self {
            Self::Csv(delimiter) => out.push(delimiter),
            Self::Json => out.extend_from_slice(separator),
            Self::Packed => {}
        }
    }

    fn push_separator(self, name: &str, fragment: &mut Vec<u8>) {
        match self {
            Self::Csv(delimiter) => fragment.push(delimiter),
            Self::Json => {
                fragment.push(b',');
                write_string(name, fragment);
                fragment.push(b':');
            }
            Self::Packed => {}
        }
    }

    /// Appends a value without its separator.
    pub(crate) fn write(self, cell: &Cell<'_>, out: &mut Vec<u8>) {
        match self {
            Self::Csv(delimiter) => cell.write_field(delimiter, out),
            Self::Json => cell.write_json(out),
            Self::Packed => packed::write_cell(cell, out),
        }
    }

    /// Appends a value that has no column in the schema.
    ///
    /// # Errors
    ///
    /// In CSV and Parquet, whose columns are fixed.
    pub(crate) fn push_extra(
        self,
        name: &str,
        cell: &Cell<'_>,
        fragment: &mut Vec<u8>,
    ) -> Result<(), String> {
        match self {
            Self::Csv(_) => {
                return Err(format!("the key `{name}` needs a CSV column, and {LATE_SURPRISE}"));
            }
            Self::Packed => {
                return Err(format!("the key `{name}` is new since the job was planned"));
            }
            Self::Json => self.push(name, cell, fragment),
        }
        Ok(())
    }

    /// Replaces `line` with the line that these fragments form.
    pub fn line(self, fragments: &[&[u8]], line: &mut Vec<u8>) {
        line.clear();
        fragments.iter().for_each(|fragment| line.extend_from_slice(fragment));
        self.close(0, line);
    }

    /// Makes a line of the fragment that begins at `start`.
    #[inline]
    pub(crate) fn close(self, start: usize, out: &mut Vec<u8>) {
        match (self, out.len() > start) {
            (Self::Json, true) => {
                out[start] = b'{';
                out.push(b'}');
            }
            (Self::Json, false) => out.extend_from_slice(b"{}"),
            (Self::Csv(_), true) if self.is_blank(&out[start + 1..]) => {
                out[start] = b'"';
                out.push(b'"');
            }
            (Self::Csv(_), true) => drop(out.remove(start)),
            (Self::Csv(_) | Self::Packed, _) => {}
        }
    }

    /// Whether text is a single blank CSV field. Readers skip such a line unless it is quoted.
    #[inline]
    pub(super) fn is_blank(self, text: &[u8]) -> bool {
        let is_space = |byte: &u8| byte.is_ascii_whitespace() && self != Self::Csv(*byte);
        text.iter().all(is_space)
    }

    /// A whole row as a line.
    ///
    /// # Errors
    ///
    /// As for [`Self::push_extra`], and unless it is CSV for text that is not UTF-8.
    pub fn row<'n>(
        self,
        names: impl Iterator<Item = &'n str>,
        row: &Row<'_>,
    ) -> Result<Vec<u8>, String> {
        if !self.is_csv() {
            row.cells.iter().try_for_each(Cell::check_utf8)?;
        }
        let mut line = Vec::new();
        for (name, cell) in names.zip(&row.cells) {
            self.push(name, cell, &mut line);
        }
        for (name, cell) in &row.extra {
            self.push_extra(name, cell, &mut line)?;
        }
        self.close(0, &mut line);
        Ok(line)
    }

    /// The header line, in a dialect that has one.
    pub fn header<'n>(self, names: impl Iterator<Item = &'n str>) -> Option<Vec<u8>> {
        let (mut fragment, mut line) = (Vec::new(), Vec::new());
        for name in names {
            self.push(name, &Cell::new(Kind::Text, name.as_bytes()), &mut fragment);
        }
        self.line(&[&fragment], &mut line);
        (self.is_csv() && !line.is_empty()).then_some(line)
    }
}

impl FromStr for Dialect {
    type Err = SpecError;

    fn from_str(text: &str) -> Result<Self, SpecError> {
        match text {
            "csv" => Ok(Self::Csv(b',')),
            "tsv" => Ok(Self::Csv(b'\t')),
            "jsonl" => Ok(Self::Json),
            _ => {
                Err(SpecError::Task(format!("unknown row format `{text}`: use csv, tsv or jsonl")))
            }
        }
    }
}
