//! Converting a column's stored values to the entries of a vector.
//!
//! The values are those that a table job would decode from the rows as JSON.

use parquet::basic::{ConvertedType, Type as Physical};
use parquet::column::reader::{ColumnReader, ColumnReaderImpl};
use parquet::data_type::{DataType, Int96};
use parquet::errors::Result;
use parquet::record::Field;
use parquet::schema::types::{ColumnDescPtr, ColumnDescriptor};

use crate::input::parquet::json;
use crate::input::parquet::pages::damaged;
use crate::table::time::write_date;
use crate::table::{Cell, Entries, Kind, Texts, Vector, json_cell};

/// Empty entries of the type that suits a column.
pub(super) fn for_column(column: &ColumnDescPtr) -> Entries {
    match (column.physical_type(), column.converted_type()) {
        (Physical::BYTE_ARRAY, ConvertedType::UTF8) | (Physical::INT32, ConvertedType::DATE) => {
            Entries::Texts(Texts::default())
        }
        _ if is_short_decimal(column) => {
            Entries::Decimals(Vec::new(), column.type_scale().unsigned_abs())
        }
        (
            Physical::INT32 | Physical::INT64,
            ConvertedType::NONE
            | ConvertedType::INT_8
            | ConvertedType::INT_16
            | ConvertedType::INT_32
            | ConvertedType::INT_64,
        ) if json::kind(column.self_type()) == Kind::Number => Entries::Integers(Vec::new()),
        (Physical::FLOAT | Physical::DOUBLE, _) => Entries::Floats(Vec::new()),
        _ => Entries::Cells(Vec::new()),
    }
}

/// Whether a column has decimals with a fraction that are stored in at most 64 bits.
pub(super) fn is_short_decimal(column: &ColumnDescriptor) -> bool {
    let is_short = match column.physical_type() {
        Physical::INT32 | Physical::INT64 => true,
        Physical::FIXED_LEN_BYTE_ARRAY => (1..=8).contains(&column.type_length()),
        _ => false,
    };
    is_short
        && column.converted_type() == ConvertedType::DECIMAL
        && (1..=18).contains(&column.type_scale())
}

/// The integer in up to eight bytes of big-endian two's complement.
#[inline]
pub(super) fn unscaled(bytes: &[u8]) -> i64 {
    let sign = bytes.first().map_or(0, |first| i64::from(first.cast_signed() >> 7));
    bytes.iter().fold(sign, |number, byte| number << 8 | i64::from(*byte))
}

/// Appends values of an `INT32` or `INT64` column.
pub(super) fn push_integers(
    values: impl Iterator<Item = i64>,
    column: &ColumnDescPtr,
    out: &mut Entries,
) -> Result<()> {
    match out {
        Entries::Integers(out) | Entries::Decimals(out, _) => out.extend(values),
        Entries::Texts(out) => {
            values.for_each(|day| out.push(|out| write_date(day, out)));
        }
        _ => {
            let field = |value| match column.physical_type() {
                Physical::INT32 => Ok(Field::convert_int32(column, i32::try_from(value)?)),
                _ => Ok(Field::convert_int64(column, value)),
            };
            return push_fields(values.map(field), column, out);
        }
    }
    Ok(())
}

/// Appends values of any type, by way of their JSON text.
fn push_fields(
    fields: impl Iterator<Item = Result<Field>>,
    column: &ColumnDescPtr,
    out: &mut Entries,
) -> Result<()> {
    let mut text = Vec::new();
    for field in fields {
        match (field?, &mut *out) {
            (Field::Str(string), Entries::Texts(out)) => out.push(|out| out.extend(string.bytes())),
            (field, Entries::Cells(out)) => {
                text.clear();
                json::write_value(&field, Some(column.self_type()), &mut text)?;
                let cell = json_cell(&text).expect("it was just written as JSON");
                out.push(Cell::new(cell.kind(), cell.text().to_vec()));
            }
            _ => unreachable!("the entries were chosen for this column"),
        }
    }
    Ok(())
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

/// Fills an empty vector with the next `count` rows of a column that the library decodes.
pub(super) fn read_with_library(
    reader: &mut ColumnReader,
    column: &ColumnDescPtr,
    count: usize,
    out: &mut Vector,
) -> Result<()> {
    let mut levels = Vec::with_capacity(count);
    let wanted = (column.max_def_level() > 0).then_some(&mut levels);
    match (reader, &mut out.entries) {
        (ColumnReader::Int32ColumnReader(reader), out) => {
            push_integers(read(reader, count, wanted)?.map(i64::from), column, out)?;
        }
        (ColumnReader::Int64ColumnReader(reader), out) => {
            push_integers(read(reader, count, wanted)?, column, out)?;
        }
        (ColumnReader::FloatColumnReader(reader), Entries::Floats(out)) => {
            out.extend(read(reader, count, wanted)?.map(json::widen));
        }
        (ColumnReader::DoubleColumnReader(reader), Entries::Floats(out)) => {
            out.extend(read(reader, count, wanted)?);
        }
        (ColumnReader::BoolColumnReader(reader), out) => {
            let fields = read(reader, count, wanted)?.map(Field::Bool);
            push_fields(fields.map(Ok), column, out)?;
        }
        (ColumnReader::Int96ColumnReader(reader), out) => {
            let field = |value: Int96| {
                let bytes = value.data().iter().flat_map(|word| word.to_le_bytes());
                Ok(Field::Bytes(bytes.collect::<Vec<u8>>().into()))
            };
            push_fields(read(reader, count, wanted)?.map(field), column, out)?;
        }
        (ColumnReader::ByteArrayColumnReader(reader), out) => {
            let field = |value| Field::convert_byte_array(column, value);
            push_fields(read(reader, count, wanted)?.map(field), column, out)?;
        }
        (ColumnReader::FixedLenByteArrayColumnReader(reader), Entries::Decimals(out, _)) => {
            out.extend(read(reader, count, wanted)?.map(|value| unscaled(value.data())));
        }
        (ColumnReader::FixedLenByteArrayColumnReader(reader), out) => {
            let values = read(reader, count, wanted)?;
            let fields = values.map(|value| Field::convert_byte_array(column, value.into()));
            push_fields(fields, column, out)?;
        }
        _ => unreachable!("the entries were chosen for this column"),
    }
    index_rows(out.entries.len(), out)?;
    if out.indexes.len() < count {
        let present = levels.iter().map(|level| *level == column.max_def_level());
        insert_nulls(0, present, &mut out.indexes);
    }
    Ok(())
}

/// The values of the next `count` rows that are not null.
fn read<T: DataType>(
    reader: &mut ColumnReaderImpl<T>,
    count: usize,
    levels: Option<&mut Vec<i16>>,
) -> Result<std::vec::IntoIter<T::T>> {
    let mut values = Vec::with_capacity(count);
    let (rows, ..) = reader.read_records(count, levels, None, &mut values)?;
    if rows < count {
        return Err(damaged("a column has fewer values than its row group"));
    }
    Ok(values.into_iter())
}
