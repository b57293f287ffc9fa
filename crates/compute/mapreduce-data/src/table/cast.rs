//! Converting values to the type of their column as they are read.
//!
//! Only columns whose files spell values in another way than their type does are cast. All others
//! stay on the paths that copy or borrow their text.

use core::ops::Range;

use crate::error::UserError;
use crate::function::Emit;
use crate::sniff::{self, Decimal};
use crate::table::batch::Texts;
use crate::table::field::Notation;
use crate::table::{
    Cell, Dictionary, Entries, Field, Kind, RowMapper, Rows, Schema, Type, Value, Vector,
};

/// The conversion of one column of one file.
#[derive(Clone, Debug)]
pub(super) struct Cast {
    pub(super) column: usize,
    pub(super) name: String,
    pub(super) target: Type,
    /// The decimal separator, if the file's numbers are formatted for display.
    pub(super) decimal: Option<Decimal>,
}

impl Schema {
    /// The casts for a CSV file with this delimiter, or for a file of another format.
    pub(super) fn casts_for(&self, delimiter: Option<u8>) -> Vec<Cast> {
        let cast = |&column: &usize| {
            let Field { name, kind, data_type: target, .. } = self.field(column);
            let target = if target == Type::Inferred { Type::Number } else { target };
            let is_own = |it: &&Notation| (it.column, Some(it.delimiter)) == (column, delimiter);
            let notation = self.notations.iter().find(is_own).filter(|_| kind == Kind::Number);
            let decimal = notation
                .map(|it| if it.has_decimal_comma { Decimal::Comma } else { Decimal::Point });
            let is_needed = match target {
                Type::Text => delimiter.is_none(),
                Type::Number => decimal.is_some(),
                _ => true,
            };
            is_needed.then_some(Cast { column, name, target, decimal })
        };
        self.casts.iter().filter_map(cast).collect()
    }
}

impl Cast {
    /// The cell in its column's type.
    pub(super) fn cell<'a>(&self, cell: Cell<'a>) -> Result<Cell<'a>, String> {
        if self.is_null(&cell) {
            return Ok(Cell::NULL);
        }
        let mut text = Vec::new();
        self.write(cell.text(), &mut text)?;
        let kind = self.target.kind().unwrap_or(Kind::Text);
        // A decimal comma stays, as in the row's other columns, where no reader can mistake it.
        let is_kept = (&self.target, self.decimal) == (&Type::Number, Some(Decimal::Comma))
            && cell.text().contains(&b',')
            && !cell.is_quoted();
        Ok(if is_kept { cell.with_value(kind, text) } else { Cell::new(kind, text) })
    }

    fn is_null(&self, cell: &Cell<'_>) -> bool {
        cell.kind() == Kind::Null || (self.target != Type::Text && cell.text().is_empty())
    }

    fn write(&self, text: &[u8], out: &mut Vec<u8>) -> Result<(), String> {
        let written = match self.decimal {
            None => self.target.cast(text, out),
            Some(decimal) => sniff::plain_number(text.trim_ascii(), decimal)
                .and_then(|plain| self.target.cast(plain.as_bytes(), out)),
        };
        written.ok_or_else(|| {
            let Self { name, target, .. } = self;
            let text = String::from_utf8_lossy(text);
            let example = match self.decimal {
                Some(Decimal::Comma) => target.example().replace('.', ","),
                _ => target.example().to_owned(),
            };
            format!(
                "{name}: `{text:.80}` is not of the column's type, {target} (write it as in \
                 {example}; if it marks a missing value in CSV, pass it as --arg null=TEXT; or \
                 declare another type with --schema)"
            )
        })
    }

    /// Casts some rows. At the first that fails, `rows` is made to end, and the error is returned.
    fn vector(&self, batch: &impl Rows, rows: &mut Range<usize>) -> (Vector, Option<String>) {
        let (mut texts, mut indexes) = (Texts::default(), vec![Vector::NULL; rows.end]);
        let (mut count, mut failure) = (0, None);
        for row in rows.clone() {
            let cell = batch.get(row, self.column).cell(Kind::Text);
            if self.is_null(&cell) {
                continue;
            }
            texts.push(|out| failure = self.write(cell.text(), out).err());
            if failure.is_some() {
                rows.end = row;
                break;
            }
            indexes[row] = count;
            count += 1;
        }
        let entries = Entries::Texts(texts);
        (Vector { entries, dictionary: Dictionary::default(), indexes }, failure)
    }
}

/// As [`RowMapper::map_rows`], with some columns cast first.
#[inline]
pub(super) fn map_rows<R: Rows>(
    mapper: &mut impl RowMapper,
    casts: &[Cast],
    batch: &R,
    rows: &mut Range<usize>,
    out: &mut dyn Emit,
) -> Result<(), UserError> {
    if casts.is_empty() {
        return mapper.map_rows(batch, rows, out);
    }
    let (mut valid, mut failure, mut vectors) = (rows.clone(), None, Vec::new());
    for cast in casts {
        let (vector, earlier) = cast.vector(batch, &mut valid);
        vectors.push((cast.column, vector));
        failure = earlier.or(failure);
    }
    let mapped = mapper.map_rows(&CastRows { batch, vectors }, &mut valid, out);
    rows.start = valid.start;
    mapped?;
    failure.map_or(Ok(()), |reason| {
        rows.start += 1;
        Err(UserError::Input(reason))
    })
}

/// Rows in which some columns are replaced.
struct CastRows<'a, R> {
    batch: &'a R,
    vectors: Vec<(usize, Vector)>,
}

impl<R> CastRows<'_, R> {
    fn replacement(&self, column: usize) -> Option<&Vector> {
        self.vectors.iter().find(|(own, _)| *own == column).map(|(_, vector)| vector)
    }
}

impl<R: Rows> Rows for CastRows<'_, R> {
    const IS_COLUMNAR: bool = R::IS_COLUMNAR;

    fn position(&self, row: usize) -> u64 {
        self.batch.position(row)
    }

    fn get(&self, row: usize, column: usize) -> Value<'_> {
        self.replacement(column).map_or_else(|| self.batch.get(row, column), |it| it.get(row))
    }

    fn vector(&self, column: usize) -> Option<&Vector> {
        self.replacement(column).or_else(|| self.batch.vector(column))
    }
}
