//! The entries of a vector, for the columns that `pages` decodes.

use parquet::basic::Type as Physical;
use parquet::errors::Result;
use parquet::schema::types::ColumnDescriptor;

use crate::input::parquet::leaves::SCALE_MAX;
use crate::input::parquet::types;
use crate::table::time::Unit;
use crate::table::{Entries, Texts, Type, Vector};

/// Empty entries for a flat column, if there is a kind that holds all its values.
pub(super) fn for_column(column: &ColumnDescriptor) -> Option<Entries> {
    let is_integer = match column.physical_type() {
        Physical::INT32 | Physical::INT64 => true,
        Physical::FIXED_LEN_BYTE_ARRAY => (1..=8).contains(&column.type_length()),
        _ => false,
    };
    Some(match (types::leaf(column), column.physical_type()) {
        (Type::Text, Physical::BYTE_ARRAY) => Entries::Texts(Texts::default()),
        (_, Physical::FLOAT) => Entries::Singles(Vec::new()),
        (_, Physical::DOUBLE) => Entries::Floats(Vec::new()),
        (Type::Integer { bits: 64, is_signed: false }, _) => return None,
        (Type::Integer { .. } | Type::Decimal { scale: 0, .. }, _) if is_integer => {
            Entries::Integers(Vec::new())
        }
        (Type::Decimal { scale: scale @ ..=SCALE_MAX, .. }, _) if is_integer => {
            Entries::Decimals(Vec::new(), scale)
        }
        (other, _) => Entries::Moments(Vec::new(), Unit::of(&other).filter(|_| is_integer)?),
    })
}

/// The integer in up to eight bytes of big-endian two's complement.
#[inline]
pub(super) fn unscaled(bytes: &[u8]) -> i64 {
    let sign = bytes.first().map_or(0, |first| i64::from(first.cast_signed() >> 7));
    bytes.iter().fold(sign, |number, byte| number << 8 | i64::from(*byte))
}

/// Appends a row for each of the last `count` entries.
pub(super) fn index_rows(count: usize, out: &mut Vector) -> Result<()> {
    let end = u32::try_from(out.entries.len())?;
    out.indexes.extend(end - u32::try_from(count)?..end);
    Ok(())
}

/// Spreads the indexes from `first` on over the rows that are present. The other rows are null.
pub(super) fn insert_nulls(
    first: usize,
    present: impl DoubleEndedIterator<Item = bool> + ExactSizeIterator,
    indexes: &mut Vec<u32>,
) {
    let mut stored = indexes.len();
    indexes.resize(first + present.len(), Vector::NULL);
    for (row, _) in present.enumerate().rev().filter(|(_, present)| *present) {
        stored -= 1;
        indexes.swap(stored, first + row);
    }
}
