//! Writes rows of text as a Parquet file with typed columns.
//!
//! Nested values arrive as JSON, and are taken apart into one column of values with definition and
//! repetition levels for each leaf of their type (Dremel's record shredding).

use std::collections::BTreeMap;
use std::sync::Arc;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use parquet::basic::{Compression, LogicalType, Repetition, TimeUnit, Type as Physical};
use parquet::column::writer::ColumnWriter;
use parquet::data_type::ByteArray;
use parquet::errors::ParquetError;
use parquet::file::metadata::KeyValue;
use parquet::file::properties::WriterProperties;
use parquet::file::writer::SerializedFileWriter;
use parquet::schema::types::Type as Node;

use crate::error::UserError;
use crate::function::{Output, Reducer, Values};
use crate::input::arrow_schema;
use crate::table::time::{Moment, parse_time};
use crate::table::{Cell, DECIMAL_DIGITS_MAX, Field, Kind, Row, Type, json};

/// The encoded rows of one row group. They are held in memory.
const ROW_GROUP_BYTES: usize = 16 << 20;
/// The length that marks a null in an encoded row.
const NULL: u32 = u32::MAX;
/// The most digits of a decimal that is stored as `INT64`. Others take 16 or 32 bytes.
const INT64_DIGITS_MAX: u32 = 18;

/// A row for the shuffle: the length and text of each value.
pub(super) fn encode(row: &Row<'_>) -> Result<Vec<u8>, String> {
    if let Some((name, _)) = row.extra.first() {
        return Err(format!("the key `{name}` is new since the job was planned"));
    }
    let mut bytes = Vec::new();
    for cell in &row.cells {
        cell.check_utf8()?;
        let text = cell.text();
        let length = match cell.kind() {
            Kind::Null => NULL,
            _ => u32::try_from(text.len()).map_err(|_| "a value is too long")?,
        };
        bytes.extend(length.to_le_bytes());
        bytes.extend_from_slice(text);
    }
    Ok(bytes)
}

/// Writes encoded rows as one Parquet file.
pub(super) struct Writer {
    file: SerializedFileWriter<Vec<u8>>,
    columns: Vec<(String, Type)>,
    /// The rows of the next row group, back to back, and where each begins.
    rows: Vec<u8>,
    starts: Vec<usize>,
}

impl Writer {
    pub(super) fn new(
        fields: Vec<Field>,
        mut metadata: BTreeMap<String, String>,
    ) -> Result<Self, UserError> {
        if fields.iter().any(|field| !field.temporals.is_empty()) {
            let entry = metadata.entry(arrow_schema::KEY.to_owned());
            entry.or_insert_with(|| arrow_schema::encode(&fields));
        }
        let columns: Vec<_> = fields.into_iter().map(|it| (it.name, it.data_type)).collect();
        let root =
            Node::group_type_builder("schema").with_fields(members(&columns).map_err(failed)?);
        let metadata: Vec<_> =
            metadata.into_iter().map(|(key, value)| KeyValue::new(key, value)).collect();
        let properties = WriterProperties::builder()
            .set_compression(Compression::SNAPPY)
            .set_key_value_metadata(Some(metadata).filter(|it| !it.is_empty()))
            .build();
        let file = SerializedFileWriter::new(
            Vec::new(),
            Arc::new(root.build().map_err(failed)?),
            Arc::new(properties),
        );
        Ok(Self { file: file.map_err(failed)?, columns, rows: Vec::new(), starts: Vec::new() })
    }

    fn write_row_group(&mut self) -> Result<(), UserError> {
        let mut group = self.file.next_row_group().map_err(failed)?;
        for (name, data_type) in &self.columns {
            let mut leaves: Vec<Leaf> = Vec::new();
            leaves.resize_with(leaf_count(data_type), Leaf::default);
            for at in &mut self.starts {
                let text = next_cell(&self.rows, at);
                shred(data_type, text, Levels::default(), &mut leaves).ok_or_else(|| {
                    let text = String::from_utf8_lossy(text.unwrap_or_default());
                    UserError::Input(format!(
                        "cannot write Parquet: `{text:.80}` does not fit the column `{name}` of \
                         type {data_type}: declare another type with --schema"
                    ))
                })?;
            }
            for leaf in leaves {
                let column = group.next_column().map_err(failed)?;
                let mut column = column.expect("there is a column for every leaf");
                leaf.write(column.untyped()).and_then(|_| column.close()).map_err(failed)?;
            }
        }
        group.close().map(drop).map_err(failed)
    }

    /// Writes the buffered rows, and passes on the bytes that the library has produced so far.
    fn flush(&mut self, out: &mut dyn Output) -> Result<(), UserError> {
        if !self.starts.is_empty() {
            self.write_row_group()?;
        }
        out.write_binary(self.file.inner(), self.starts.len() as u64)?;
        self.file.inner_mut().clear();
        self.rows.clear();
        self.starts.clear();
        Ok(())
    }
}

impl Reducer for Writer {
    fn reduce(
        &mut self,
        _: &[u8],
        values: &mut dyn Values,
        out: &mut dyn Output,
    ) -> Result<(), UserError> {
        while let Some(row) = values.next()? {
            self.starts.push(self.rows.len());
            self.rows.extend_from_slice(row);
            if self.rows.len() >= ROW_GROUP_BYTES {
                self.flush(out)?;
            }
        }
        Ok(())
    }

    fn finish(&mut self, out: &mut dyn Output) -> Result<(), UserError> {
        self.flush(out)?;
        self.file.finish().map_err(failed)?;
        self.flush(out)
    }
}

/// The value at `at` of an encoded row; advances `at` to the next one.
fn next_cell<'a>(rows: &'a [u8], at: &mut usize) -> Option<&'a [u8]> {
    let (length, rest) = rows.get(*at..)?.split_first_chunk()?;
    *at += length.len();
    let length = Some(u32::from_le_bytes(*length)).filter(|length| *length != NULL)? as usize;
    *at += length;
    rest.get(..length)
}

fn members(fields: &[(String, Type)]) -> Result<Vec<Arc<Node>>, ParquetError> {
    fields.iter().map(|(name, data_type)| node(name, data_type, Repetition::OPTIONAL)).collect()
}

/// The schema of a value. Everything but the key of a map may be null.
fn node(name: &str, data_type: &Type, repetition: Repetition) -> Result<Arc<Node>, ParquetError> {
    let group = |name, repetition, logical, fields| {
        let builder = Node::group_type_builder(name).with_repetition(repetition);
        builder.with_logical_type(logical).with_fields(fields).build().map(Arc::new)
    };
    let (logical, entry, fields) = match data_type {
        Type::Struct { fields } => return group(name, repetition, None, members(fields)?),
        Type::List { element } => {
            (LogicalType::List, "list", vec![node("element", element, Repetition::OPTIONAL)?])
        }
        Type::Map { key, value } => {
            let key = node("key", key, Repetition::REQUIRED)?;
            (LogicalType::Map, "key_value", vec![key, node("value", value, Repetition::OPTIONAL)?])
        }
        _ => return primitive(name, data_type, repetition).map(Arc::new),
    };
    group(name, repetition, Some(logical), vec![group(entry, Repetition::REPEATED, None, fields)?])
}

fn primitive(name: &str, data_type: &Type, repetition: Repetition) -> Result<Node, ParquetError> {
    let unit = |digits| match digits {
        3 => TimeUnit::MILLIS,
        6 => TimeUnit::MICROS,
        _ => TimeUnit::NANOS,
    };
    let integer = |is_small| if is_small { Physical::INT32 } else { Physical::INT64 };
    let (mut digits, mut decimals) = (-1, -1);
    let (physical, logical) = match *data_type {
        Type::Boolean => (Physical::BOOLEAN, None),
        Type::Integer { bits: bits @ (32 | 64), is_signed: true } => (integer(bits == 32), None),
        Type::Integer { bits, is_signed } => {
            (integer(bits <= 32), Some(LogicalType::integer(bits.cast_signed(), is_signed)))
        }
        Type::Float => (Physical::FLOAT, None),
        Type::Double => (Physical::DOUBLE, None),
        Type::Decimal { precision, scale } => {
            (digits, decimals) = (precision.try_into()?, scale.try_into()?);
            let logical = Some(LogicalType::decimal(decimals, digits));
            match precision {
                ..=INT64_DIGITS_MAX => (Physical::INT64, logical),
                _ => (Physical::FIXED_LEN_BYTE_ARRAY, logical),
            }
        }
        Type::Binary => (Physical::BYTE_ARRAY, None),
        Type::Uuid => (Physical::FIXED_LEN_BYTE_ARRAY, Some(LogicalType::Uuid)),
        Type::Date => (Physical::INT32, Some(LogicalType::Date)),
        Type::Time { digits } => {
            (integer(digits == 3), Some(LogicalType::time(false, unit(digits))))
        }
        Type::Timestamp { digits, is_utc } => {
            (Physical::INT64, Some(LogicalType::timestamp(is_utc, unit(digits))))
        }
        _ => (Physical::BYTE_ARRAY, Some(LogicalType::String)),
    };
    let length = match *data_type {
        Type::Decimal { precision, .. } if precision > DECIMAL_DIGITS_MAX => 32,
        _ if physical == Physical::FIXED_LEN_BYTE_ARRAY => 16,
        _ => -1,
    };
    let builder = Node::primitive_type_builder(name, physical).with_repetition(repetition);
    let builder = builder.with_precision(digits).with_scale(decimals).with_length(length);
    builder.with_logical_type(logical).build()
}

fn leaf_count(data_type: &Type) -> usize {
    match data_type {
        Type::List { element } => leaf_count(element),
        Type::Map { value, .. } => 1 + leaf_count(value),
        Type::Struct { fields } => fields.iter().map(|(_, field)| leaf_count(field)).sum(),
        _ => 1,
    }
}

/// Where a value is within its row.
#[derive(Clone, Copy, Default)]
struct Levels {
    /// How many of the optional and repeated nodes above it are present.
    definition: i16,
    /// The list, counted from the outermost, in which it starts a further element; 0 for a new row.
    repetition: i16,
    /// The number of lists and maps around it.
    depth: i16,
}

impl Levels {
    /// The levels of an element of the list or map at these levels.
    const fn of_entry(self, index: usize) -> Self {
        let depth = self.depth + 1;
        let repetition = if index == 0 { self.repetition } else { depth };
        Self { definition: self.definition + 1, repetition, depth }
    }
}

/// Appends an optional value to the leaves of its type; `None` if it is not of that type.
fn shred(data_type: &Type, text: Option<&[u8]>, at: Levels, leaves: &mut [Leaf]) -> Option<()> {
    let Some(text) = text else {
        leaves.iter_mut().for_each(|leaf| leaf.push_levels(at));
        return Some(());
    };
    let at = Levels { definition: at.definition + 1, ..at };
    let mut is_empty = false;
    match data_type {
        Type::List { element } => {
            let elements = json::elements(text)?;
            is_empty = elements.is_empty();
            for (index, cell) in elements.iter().enumerate() {
                shred(element, present(cell), at.of_entry(index), leaves)?;
            }
        }
        Type::Map { key, value } => {
            let entries = json::members(text)?;
            is_empty = entries.is_empty();
            for (index, (name, cell)) in entries.iter().enumerate() {
                leaves[0].push(key, name.as_bytes(), at.of_entry(index))?;
                shred(value, present(cell), at.of_entry(index), &mut leaves[1..])?;
            }
        }
        Type::Struct { fields } => {
            let (members, mut rest) = (json::members(text)?, &mut *leaves);
            for (name, field) in fields {
                let member = members.iter().find(|(own, _)| own == name);
                let own = rest.split_off_mut(..leaf_count(field))?;
                shred(field, member.and_then(|(_, cell)| present(cell)), at, own)?;
            }
        }
        _ => leaves[0].push(data_type, text, at)?,
    }
    if is_empty {
        leaves.iter_mut().for_each(|leaf| leaf.push_levels(at));
    }
    Some(())
}

fn present<'a>(cell: &'a Cell<'_>) -> Option<&'a [u8]> {
    (cell.kind() != Kind::Null).then(|| cell.text())
}

/// One column chunk. Its values are in the vector that suits its type.
#[derive(Default)]
struct Leaf {
    definitions: Vec<i16>,
    repetitions: Vec<i16>,
    integers: Vec<i64>,
    floats: Vec<f64>,
    bytes: Vec<ByteArray>,
}

impl Leaf {
    fn push_levels(&mut self, at: Levels) {
        self.definitions.push(at.definition);
        self.repetitions.push(at.repetition);
    }

    fn push(&mut self, data_type: &Type, text: &[u8], at: Levels) -> Option<()> {
        self.push_levels(at);
        let units = |nanos: i128, digits: u32| {
            let unit = 10_i128.pow(9 - digits);
            i64::try_from(nanos / unit).ok().filter(|_| nanos % unit == 0)
        };
        match *data_type {
            Type::Boolean => self.integers.push(parse::<bool>(text)?.into()),
            Type::Integer { bits: 64, is_signed: false } => {
                self.integers.push(parse::<u64>(text)?.cast_signed());
            }
            Type::Integer { .. } => self.integers.push(parse(text)?),
            Type::Float => self.floats.push(parse::<f32>(text)?.into()),
            Type::Double => self.floats.push(parse(text)?),
            Type::Decimal { precision, .. } => {
                let mut digits = Vec::new();
                data_type.cast(text, &mut digits)?;
                digits.retain(|byte| *byte != b'.');
                match precision {
                    ..=INT64_DIGITS_MAX => self.integers.push(parse(&digits)?),
                    _ if precision > DECIMAL_DIGITS_MAX => self.bytes.push(int256(&digits).into()),
                    _ => self.bytes.push(parse::<i128>(&digits)?.to_be_bytes().to_vec().into()),
                }
            }
            Type::Binary => self.bytes.push(BASE64_STANDARD.decode(text).ok()?.into()),
            Type::Uuid => {
                let digits: Vec<u8> = text.iter().copied().filter(|byte| *byte != b'-').collect();
                self.bytes.push(hex::decode(digits).ok().filter(|it| it.len() == 16)?.into());
            }
            Type::Date => {
                self.integers.push(i32::try_from(Moment::parse(text)?.as_day()?).ok()?.into());
            }
            Type::Time { digits } => self.integers.push(units(parse_time(text)?.into(), digits)?),
            Type::Timestamp { digits, .. } => {
                self.integers.push(units(Moment::parse(text)?.as_nanos(), digits)?);
            }
            _ => self.bytes.push(text.to_vec().into()),
        }
        Some(())
    }

    #[expect(clippy::cast_possible_truncation, reason = "the values were widened from these types")]
    fn write(self, column: &mut ColumnWriter<'_>) -> Result<usize, ParquetError> {
        let (defined, repeated) = (Some(&self.definitions[..]), Some(&self.repetitions[..]));
        let integers = self.integers.iter();
        match column {
            ColumnWriter::BoolColumnWriter(out) => {
                out.write_batch(&Vec::from_iter(integers.map(|it| *it != 0)), defined, repeated)
            }
            ColumnWriter::Int32ColumnWriter(out) => {
                out.write_batch(&Vec::from_iter(integers.map(|it| *it as i32)), defined, repeated)
            }
            ColumnWriter::Int64ColumnWriter(out) => {
                out.write_batch(&self.integers, defined, repeated)
            }
            ColumnWriter::FloatColumnWriter(out) => {
                let floats = self.floats.iter().map(|it| *it as f32);
                out.write_batch(&Vec::from_iter(floats), defined, repeated)
            }
            ColumnWriter::DoubleColumnWriter(out) => {
                out.write_batch(&self.floats, defined, repeated)
            }
            ColumnWriter::ByteArrayColumnWriter(out) => {
                out.write_batch(&self.bytes, defined, repeated)
            }
            ColumnWriter::FixedLenByteArrayColumnWriter(out) => {
                let values = self.bytes.into_iter().map(Into::into);
                out.write_batch(&Vec::from_iter(values), defined, repeated)
            }
            ColumnWriter::Int96ColumnWriter(_) => unreachable!("no type is stored as INT96"),
        }
    }
}

/// An integer of up to 76 digits in big-endian two's complement.
fn int256(text: &[u8]) -> Vec<u8> {
    let (sign, digits) = text.strip_prefix(b"-").map_or((1, text), |digits| (-1, digits));
    let mut bytes = vec![0_u8; 32];
    for digit in digits {
        let mut carry: i32 = sign * i32::from(digit - b'0');
        for byte in bytes.iter_mut().rev() {
            carry += i32::from(*byte) * 10;
            *byte = carry.to_le_bytes()[0];
            carry >>= 8;
        }
    }
    bytes
}

fn parse<T: core::str::FromStr>(text: &[u8]) -> Option<T> {
    str::from_utf8(text.trim_ascii()).ok()?.parse().ok()
}

fn failed(error: impl core::fmt::Display) -> UserError {
    UserError::Failed(format!("cannot write Parquet: {error}"))
}
