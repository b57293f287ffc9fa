//! Key columns whose kind was inferred from a sample.
//!
//! Numbers are compared by value, so `1E3` is `1000`. That is wrong if the column turns out to hold
//! codes. Planning reads a small table whole to find out. In a large one, the mappers report what
//! they see to one reducer, which fails the job if a column has both text and respelled numbers.
//! The coordinator then runs it again with the column as text.
//!
//! `3.10` beside `3.1` may be versions or measurements, so the job also fails if a key has a padded
//! fraction and a shorter one.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::error::{Stopped, TaskError, UserError};
use crate::function::{Emit, Output, Values};
use crate::input::{self, Reader};
use crate::progress::Cancel;
use crate::split::{Format, Split};
use crate::table::{Cell, Decoder, Kind, Row, Schema, Type, Value, sample};

/// The largest table that planning reads whole, which takes about 20 ms.
pub(crate) const SMALL_BYTES_MAX: u64 = 1 << 20;
/// How many bytes of records planning reads from a small table, which may be compressed, and from a
/// large one.
const READ_BYTES_MAX: [usize; 2] = [4 << 20, 64 << 10];
/// Starts the shuffle key of a report. No row's key does: it is not UTF-8, and no position.
const REPORT: &[u8] = b"\xff\xffkey ";
/// The first byte of a report's value.
const TEXT: u8 = b'T';
const RESPELLED: u8 = b'R';
const PADDED: u8 = b'P';
const SHORTEST: u8 = b'S';

impl Schema {
    /// Makes key columns text that only seemed to be numbers: they have text after the sample, or
    /// two spellings of a number in quotes, such as the versions `"3.1"` and `"3.10"`.
    pub(crate) fn settle_keys(
        &mut self,
        splits: &[Split],
        keys: &[usize],
        cancel: &Cancel,
    ) -> Result<(), TaskError> {
        let is_open = |at: &usize| self.is_inferred(*at) && is_numeric(self.columns[*at].kind);
        let keys = keys.iter().copied().filter(is_open);
        let mut keys: Vec<_> = keys.map(|at| (at, false, BTreeMap::new())).collect();
        if keys.is_empty() || splits.iter().all(|split| split.format == Format::Parquet) {
            return Ok(());
        }
        self.read_start(splits, cancel, |row| {
            for (at, is_text, quoted) in &mut keys {
                let cell = &row.cells[*at];
                *is_text |= is_word(cell);
                if cell.is_quoted() && cell.kind() == Kind::Number {
                    let spelling = quoted.entry(cell.key(Kind::Number).text().to_vec());
                    *is_text |= spelling.or_insert_with(|| cell.text().to_vec()) != cell.text();
                }
            }
        })?;
        for (at, ..) in keys.into_iter().filter(|(_, is_text, _)| *is_text) {
            (self.columns[at].kind, self.types[at]) = (Kind::Text, Type::Inferred);
        }
        Ok(())
    }

    /// The width of a column of integers that are padded with zeros, such as `01` to `12`.
    pub(crate) fn padded_width(
        &self,
        splits: &[Split],
        at: usize,
        cancel: &Cancel,
    ) -> Result<Option<usize>, TaskError> {
        let mut texts = Vec::new();
        for file in sample::files(splits) {
            let partitions = input::partitions(&file[0].location).into_iter();
            let own = partitions.filter(|(name, _)| *name == self.columns[at].name);
            texts.extend(own.filter_map(|(_, value)| Some(value?.into_bytes())));
        }
        if texts.is_empty() {
            self.read_start(splits, cancel, |row| {
                let cell = Some(&row.cells[at]).filter(|cell| !sample::is_missing(cell));
                texts.extend(cell.map(|cell| cell.text().to_vec()));
            })?;
        }
        let width = texts.iter().find(|text| text.starts_with(b"0")).map(Vec::len);
        let fits =
            |text: &Vec<u8>| Some(text.len()) == width && text.iter().all(u8::is_ascii_digit);
        Ok(width.filter(|width| *width > 1 && texts.iter().all(fits)))
    }

    /// Visits the first rows of the table, or all if it is small.
    fn read_start(
        &self,
        splits: &[Split],
        cancel: &Cancel,
        mut visit: impl FnMut(&Row<'_>),
    ) -> Result<(), TaskError> {
        let bytes: u64 = sample::files(splits).map(|file| file[0].file_len).sum();
        let mut budget = READ_BYTES_MAX[usize::from(bytes > SMALL_BYTES_MAX)];
        let schema = Arc::new(self.clone());
        for file in sample::files(splits) {
            let split = sample::whole(&file[0], file[0].format.clone());
            let decoder = Decoder::open(Arc::clone(&schema), &split)?;
            let mut reader = Reader::open(&split)?;
            while let Some(block) = reader.next_block()? {
                cancel.check()?;
                for (position, record) in block.records() {
                    // The map task reports or skips a bad row, with its line number.
                    if let Ok(Some(row)) = decoder.decode(position, record) {
                        visit(&row);
                    }
                    let Some(left) = budget.checked_sub(record.len() + 1) else {
                        return Ok(());
                    };
                    budget = left;
                }
            }
        }
        Ok(())
    }
}

const fn is_numeric(kind: Kind) -> bool {
    matches!(kind, Kind::Number | Kind::Null)
}

/// The number of digits after the point of a number in plain notation.
pub(super) fn decimals(text: &[u8]) -> Option<usize> {
    let point = text.iter().position(|byte| *byte == b'.')?;
    let (whole, fraction) =
        (text[..point].strip_prefix(b"-").unwrap_or(&text[..point]), &text[point + 1..]);
    let is_plain = !fraction.is_empty() && whole.iter().chain(fraction).all(u8::is_ascii_digit);
    is_plain.then_some(fraction.len())
}

fn is_word(cell: &Cell<'_>) -> bool {
    !sample::is_missing(cell) && cell.inferred() == Kind::Text
}

/// What a mapper has seen in a key column that is compared as numbers.
#[derive(Debug)]
pub(crate) struct KeyCheck {
    name: String,
    /// The first value that is no number, and the first number that is not in its usual spelling.
    text: Option<Vec<u8>>,
    respelled: Option<Vec<u8>>,
    /// The number with the longest fraction that ends with a zero, and the one with the shortest
    /// fraction.
    padded: Option<Vec<u8>>,
    shortest: Option<Vec<u8>>,
}

impl KeyCheck {
    /// For a column of a table, as the key `name` of this kind; `None` if nothing can go wrong.
    pub(crate) fn new(schema: &Schema, at: usize, name: &str, key: Kind) -> Option<Self> {
        let is_needed = schema.is_inferred(at) && is_numeric(key);
        is_needed.then(|| Self::of(name))
    }

    fn of(name: &str) -> Self {
        Self { name: name.to_owned(), text: None, respelled: None, padded: None, shortest: None }
    }

    #[inline(never)]
    pub(crate) fn observe(&mut self, value: Value<'_>) {
        let cell = value.cell(Kind::Text);
        if is_word(&cell) {
            self.text.get_or_insert_with(|| cell.text().to_vec());
        } else if self.respelled.is_none() && cell.key(Kind::Number).text() != cell.text() {
            self.respelled = Some(cell.text().to_vec());
        }
        self.observe_fraction(cell.text());
    }

    fn observe_fraction(&mut self, text: &[u8]) {
        let Some(digits) = decimals(text) else { return };
        if text.ends_with(b"0") && self.padded.as_deref().and_then(decimals) < Some(digits) {
            self.padded = Some(text.to_vec());
        }
        if self.shortest.as_deref().and_then(decimals).is_none_or(|least| digits < least) {
            self.shortest = Some(text.to_vec());
        }
    }

    /// Emits the report, if there is anything to report.
    pub(crate) fn emit(&self, out: &mut dyn Emit) -> Result<(), Stopped> {
        let key = [REPORT, self.name.as_bytes()].concat();
        for (tag, text) in [
            (TEXT, &self.text),
            (RESPELLED, &self.respelled),
            (PADDED, &self.padded),
            (SHORTEST, &self.shortest),
        ] {
            if let Some(text) = text {
                out.emit(&key, &[&[tag], &text[..]].concat())?;
            }
        }
        Ok(())
    }

    /// Whether a shuffle key is that of reports, which must be passed to [`Self::reduce`].
    #[inline]
    pub(crate) fn is_report(key: &[u8]) -> bool {
        key.starts_with(REPORT)
    }

    /// The column that an error of [`Self::reduce`] names. Only its text reaches the coordinator.
    pub(crate) fn refused_key(message: &str) -> Option<&str> {
        Some(message.split_once("the key `")?.1.split_once("` starts with numbers, so `")?.0)
    }

    /// Judges the reports of all mappers on one column.
    #[cold]
    pub(crate) fn reduce(
        key: &[u8],
        values: &mut dyn Values,
        out: &mut dyn Output,
    ) -> Result<(), UserError> {
        let name = String::from_utf8_lossy(&key[REPORT.len()..]);
        let (mut text, mut respelled, mut fractions) = (None, None, Self::of(&name));
        while let Some([tag, value @ ..]) = values.next()? {
            let seen = match *tag {
                TEXT => &mut text,
                RESPELLED => &mut respelled,
                _ => {
                    fractions.observe_fraction(value);
                    continue;
                }
            };
            seen.get_or_insert_with(|| String::from_utf8_lossy(value).into_owned());
        }
        if let (None, Some(padded), Some(shortest)) =
            (&text, &fractions.padded, &fractions.shortest)
            && decimals(shortest) < decimals(padded)
        {
            let [padded, shortest] = [padded, shortest].map(|it| String::from_utf8_lossy(it));
            return Err(UserError::Input(format!(
                "the key `{name}` has both `{shortest:.80}` and `{padded:.80}`, so a final zero may \
                 matter: pass --schema '{name}:text' if it does, or else --schema '{name}:double'"
            )));
        }
        match (text, respelled) {
            (Some(text), Some(number)) => Err(UserError::Input(format!(
                "the key `{name}` starts with numbers, so `{number:.80}` was compared by its value, \
                 but it also has text such as `{text:.80}`: pass --schema '{name}:text', or \
                 --arg null=TEXT if that text marks a missing value"
            ))),
            (None, Some(_)) => {
                let note =
                    format!("`{name}` was compared as numbers, not by spelling (see --schema)");
                out.count("table", &note, 1);
                Ok(())
            }
            _ => Ok(()),
        }
    }
}
