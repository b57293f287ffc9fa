//! Parquet output.
//!
//! All files of a job need one schema, and a sample cannot tell whether every number is an integer.
//! So planning reads the whole table once to find all JSON keys and choose the column types.

use std::collections::BTreeMap;
use std::num::NonZero;
use std::sync::Arc;
use std::thread;

use parquet::basic::{Compression, ConvertedType, Repetition, Type as Physical};
use parquet::data_type::{
    BoolType, ByteArray, ByteArrayType, DataType, DoubleType, FixedLenByteArrayType, Int64Type,
};
use parquet::errors::ParquetError;
use parquet::file::properties::WriterProperties;
use parquet::file::writer::{SerializedColumnWriter, SerializedFileWriter};
use parquet::schema::types::Type;
use serde::{Deserialize, Serialize};

use crate::error::{SpecError, TaskError, UserError};
use crate::function::{Output, Reducer, Values};
use crate::input::{Declared, Reader, parquet_declared};
use crate::progress::Cancel;
use crate::split::{Format, Split};
use crate::table::number::Number;
use crate::table::{Cell, Decoder, Kind, Row, Schema, suggested_kind};

/// The encoded rows of one row group. They are held in memory.
const ROW_GROUP_BYTES: usize = 16 << 20;
/// The length that marks a null in an encoded row.
const NULL: u32 = u32::MAX;
/// The most digits of a decimal that is stored as `INT64`, and of one that is stored in 16 bytes.
const INT64_DIGITS_MAX: i32 = 18;
const DECIMAL_DIGITS_MAX: i32 = 38;
/// The most JSON keys that become columns although no sample has them.
const LATE_KEYS_MAX: usize = 4_096;

/// The type of a column. Each numeric type can hold the values of those before it.
#[derive(Clone, Copy, Debug, Deserialize, Eq, Ord, PartialEq, PartialOrd, Serialize)]
#[serde(rename_all = "snake_case")]
enum ColumnType {
    Null,
    Boolean,
    Int64,
    /// Integers beyond 64 bits, such as identifiers. Written as strings, to keep every digit.
    BigInteger,
    Double,
    String,
    /// The precision and scale. Never the type of one value: see [`Observed::column_type`].
    Decimal(i32, i32),
}

impl ColumnType {
    fn of(cell: &Cell<'_>, column: Kind) -> Self {
        let text = cell.text().trim_ascii();
        let is_digit = |byte: &u8| byte.is_ascii_digit() || *byte == b'-';
        let is_special = || matches!(Number::parse(text), Some(Number::Special(_)));
        match cell.kind() {
            Kind::Null => Self::Null,
            Kind::Boolean => Self::Boolean,
            Kind::Number if parse::<i64>(text).is_ok() => Self::Int64,
            Kind::Number if text.iter().all(is_digit) => Self::BigInteger,
            Kind::Number if parse::<f64>(text).is_ok() => Self::Double,
            Kind::Text if column == Kind::Number && is_special() => Self::Double,
            Kind::Text if column == Kind::Null && suggested_kind(cell) == Kind::Number => {
                Self::Double
            }
            _ => Self::String,
        }
    }

    fn unify(self, other: Self) -> Self {
        match (self.min(other), self.max(other)) {
            (Self::Boolean, wider) if wider != Self::Boolean => Self::String,
            (_, wider) => wider,
        }
    }

    fn field(self, name: &str) -> Result<Arc<Type>, ParquetError> {
        let (physical, converted) = match self {
            Self::Boolean => (Physical::BOOLEAN, ConvertedType::NONE),
            Self::Int64 => (Physical::INT64, ConvertedType::NONE),
            Self::Double => (Physical::DOUBLE, ConvertedType::NONE),
            Self::Null | Self::BigInteger | Self::String => {
                (Physical::BYTE_ARRAY, ConvertedType::UTF8)
            }
            Self::Decimal(..=INT64_DIGITS_MAX, _) => (Physical::INT64, ConvertedType::DECIMAL),
            Self::Decimal(..) => (Physical::FIXED_LEN_BYTE_ARRAY, ConvertedType::DECIMAL),
        };
        let builder = Type::primitive_type_builder(name, physical);
        let mut builder = builder.with_repetition(Repetition::OPTIONAL);
        if let Self::Decimal(precision, scale) = self {
            builder = builder.with_precision(precision).with_scale(scale);
        }
        if physical == Physical::FIXED_LEN_BYTE_ARRAY {
            builder = builder.with_length(16);
        }
        builder.with_converted_type(converted).build().map(Arc::new)
    }
}

/// A summary of the values of one column.
#[derive(Clone, Copy, Debug)]
struct Observed {
    kind: ColumnType,
    /// The most digits before and after the decimal point.
    whole: usize,
    scale: usize,
    /// Whether a `DOUBLE` would change the digits of a value.
    is_too_precise: bool,
    /// Whether a value has an exponent, or is not finite.
    is_float: bool,
}

impl Observed {
    const NOTHING: Self =
        Self { kind: ColumnType::Null, whole: 0, scale: 0, is_too_precise: false, is_float: false };

    fn of(cell: &Cell<'_>, column: Kind) -> Self {
        let (kind, text) = (ColumnType::of(cell, column), cell.text().trim_ascii());
        if !(ColumnType::Int64..=ColumnType::Double).contains(&kind) {
            return Self { kind, ..Self::NOTHING };
        }
        let [whole, fraction] = split_point(text.strip_prefix(b"-").unwrap_or(text));
        let is_float = !whole.iter().chain(fraction).all(u8::is_ascii_digit);
        Self {
            kind,
            whole: whole.len(),
            scale: fraction.len(),
            is_too_precise: !is_float && !fits_double(text),
            is_float,
        }
    }

    fn merge(&mut self, other: Self) {
        self.kind = self.kind.unify(other.kind);
        self.whole = self.whole.max(other.whole);
        self.scale = self.scale.max(other.scale);
        self.is_too_precise |= other.is_too_precise;
        self.is_float |= other.is_float;
    }

    /// `declared` is the column's type in the input. Except for a decimal, it counts only if the
    /// column has no value.
    fn column_type(self, declared: Option<Declared>) -> ColumnType {
        let digits = [self.whole + self.scale, self.scale].map(i32::try_from);
        let needs_decimal =
            self.kind == ColumnType::Double && self.is_too_precise && !self.is_float;
        match (declared, digits) {
            (Some(Declared::Decimal(precision @ ..=DECIMAL_DIGITS_MAX, scale)), _) => {
                ColumnType::Decimal(precision, scale)
            }
            (_, [Ok(precision @ ..=DECIMAL_DIGITS_MAX), Ok(scale)]) if needs_decimal => {
                ColumnType::Decimal(precision, scale)
            }
            (Some(Declared::Decimal(..)), _) if needs_decimal => ColumnType::String,
            _ if self.kind != ColumnType::Null => self.kind,
            (Some(Declared::Boolean), _) => ColumnType::Boolean,
            (Some(Declared::Integer), _) => ColumnType::Int64,
            (Some(Declared::Float), _) => ColumnType::Double,
            _ => self.kind,
        }
    }
}

/// The JSON keys that no sample has, by first appearance.
#[derive(Default)]
struct LateKeys {
    all: Vec<(String, Observed)>,
    index: BTreeMap<String, usize>,
}

impl LateKeys {
    fn add(&mut self, name: &str, observed: Observed) -> Result<(), SpecError> {
        if let Some(at) = self.index.get(name) {
            self.all[*at].1.merge(observed);
            return Ok(());
        }
        if self.all.len() == LATE_KEYS_MAX {
            return Err(SpecError::Task(format!(
                "more than {LATE_KEYS_MAX} JSON keys occur only after the first rows, and each \
                 would be a Parquet column: use jsonl as the row format"
            )));
        }
        self.index.insert(name.to_owned(), self.all.len());
        self.all.push((name.to_owned(), observed));
        Ok(())
    }
}

/// Whether the nearest double is written as this number, in its shortest form or with as many
/// decimals (as `%.17g` does). The text is in plain notation.
fn fits_double(text: &[u8]) -> bool {
    if text.len() <= f64::DIGITS as usize {
        return true;
    }
    let canonical = |text: &[u8]| {
        let mut out = Vec::new();
        Number::parse(text)?.write(&mut out);
        Some(out)
    };
    let (Ok(double), Some(own)) = (parse::<f64>(text), canonical(text)) else {
        return false;
    };
    let is_own = |written: String| canonical(written.as_bytes()).as_ref() == Some(&own);
    let decimals = split_point(&own)[1].len();
    serde_json::to_string(&double).is_ok_and(is_own) || is_own(format!("{double:.decimals$}"))
}

/// The text before and after the decimal point.
fn split_point(text: &[u8]) -> [&[u8]; 2] {
    let mut parts = text.splitn(2, |byte| *byte == b'.');
    [parts.next(), parts.next()].map(Option::unwrap_or_default)
}

/// Reads all rows and returns the schema with every JSON key, and the column types as JSON.
pub(super) fn infer_types(
    schema: &Schema,
    splits: &[Split],
    cancel: &Cancel,
) -> Result<(Schema, String), TaskError> {
    let schema = Arc::new(schema.clone());
    let threads = thread::available_parallelism().map_or(1, NonZero::get);
    let mut types = vec![Observed::NOTHING; schema.columns().len()];
    let mut late = LateKeys::default();
    thread::scope(|scope| {
        let shares = splits.chunks(splits.len().div_ceil(threads).max(1));
        let scans = shares.map(|share| scope.spawn(|| scan(&schema, share, cancel)));
        for scan in scans.collect::<Vec<_>>() {
            let (found, keys) =
                scan.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))?;
            for (known, found) in types.iter_mut().zip(found) {
                known.merge(found);
            }
            for (name, observed) in keys.all {
                late.add(&name, observed)?;
            }
        }
        Ok::<_, TaskError>(())
    })?;
    let mut schema = Arc::unwrap_or_clone(schema);
    for (name, observed) in late.all {
        schema.push_key(name);
        types.push(observed);
    }
    let declared = declared_types(splits)?;
    let types: Vec<ColumnType> = (types.into_iter().zip(schema.names()))
        .map(|(observed, name)| observed.column_type(declared.get(name).copied()))
        .collect();
    let types = serde_json::to_string(&types).expect("types are plain data");
    Ok((schema, types))
}

/// The columns that have the same Parquet type in every file. Decimals get a precision and scale
/// that hold all.
fn declared_types(splits: &[Split]) -> Result<BTreeMap<String, Declared>, TaskError> {
    let mut common: Option<BTreeMap<String, Declared>> = None;
    for file in splits.chunk_by(|a, b| a.location == b.location) {
        if file[0].format != Format::Parquet || common.as_ref().is_some_and(BTreeMap::is_empty) {
            return Ok(BTreeMap::new());
        }
        let own = parquet_declared(&file[0])?;
        let common = common.get_or_insert_with(|| own.clone());
        common.retain(|name, known| match (known, own.get(name)) {
            (Declared::Decimal(precision, scale), Some(&Declared::Decimal(digits, own_scale))) => {
                let whole = (*precision - *scale).max(digits - own_scale);
                *scale = own_scale.max(*scale);
                *precision = whole.saturating_add(*scale);
                true
            }
            (known, own) => own == Some(&*known),
        });
    }
    Ok(common.unwrap_or_default())
}

fn scan(
    schema: &Arc<Schema>,
    splits: &[Split],
    cancel: &Cancel,
) -> Result<(Vec<Observed>, LateKeys), TaskError> {
    let mut late = LateKeys::default();
    let mut types = vec![Observed::NOTHING; schema.columns().len()];
    for split in splits {
        let decoder = Decoder::open(Arc::clone(schema), split)?;
        let mut reader = Reader::open(split)?;
        while let Some(block) = reader.next_block()? {
            cancel.check()?;
            // The map task reports or skips a bad row, with its line number.
            let rows =
                block.records().filter_map(|(at, record)| decoder.decode(at, record).ok()?);
            for row in rows {
                for ((known, cell), column) in
                    types.iter_mut().zip(&row.cells).zip(schema.columns())
                {
                    known.merge(Observed::of(cell, column.kind));
                }
                for (name, cell) in &row.extra {
                    late.add(name, Observed::of(cell, Kind::Null))?;
                }
            }
        }
    }
    Ok((types, late))
}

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
    types: Vec<ColumnType>,
    /// The rows of the next row group, back to back, and where each begins.
    rows: Vec<u8>,
    starts: Vec<usize>,
}

impl Writer {
    pub(super) fn new(schema: &Schema, types: &str) -> Result<Self, UserError> {
        let types: Vec<ColumnType> = serde_json::from_str(types).map_err(failed)?;
        let fields = types.iter().zip(schema.names()).map(|(kind, name)| kind.field(name));
        let fields = fields.collect::<Result<_, _>>().map_err(failed)?;
        let root = Type::group_type_builder("schema").with_fields(fields).build();
        let properties = WriterProperties::builder().set_compression(Compression::SNAPPY).build();
        let file = SerializedFileWriter::new(
            Vec::new(),
            Arc::new(root.map_err(failed)?),
            Arc::new(properties),
        );
        Ok(Self { file: file.map_err(failed)?, types, rows: Vec::new(), starts: Vec::new() })
    }

    fn write_row_group(&mut self) -> Result<(), ParquetError> {
        let mut group = self.file.next_row_group()?;
        for kind in &self.types {
            let mut column = group.next_column()?.expect("there is a column for every type");
            let cells = self.starts.iter_mut().map(|at| next_cell(&self.rows, at));
            match kind {
                ColumnType::Boolean => write::<BoolType>(&mut column, cells, parse),
                ColumnType::Int64 => write::<Int64Type>(&mut column, cells, parse),
                ColumnType::Double => write::<DoubleType>(&mut column, cells, parse),
                ColumnType::Decimal(..=INT64_DIGITS_MAX, scale) => {
                    write::<Int64Type>(&mut column, cells, |text| unscaled(text, *scale))
                }
                ColumnType::Decimal(_, scale) => {
                    write::<FixedLenByteArrayType>(&mut column, cells, |text| {
                        Ok(unscaled::<i128>(text, *scale)?.to_be_bytes().to_vec().into())
                    })
                }
                ColumnType::Null | ColumnType::BigInteger | ColumnType::String => {
                    write::<ByteArrayType>(&mut column, cells, |text| {
                        Ok(ByteArray::from(text.to_vec()))
                    })
                }
            }?;
            column.close()?;
        }
        group.close().map(drop)
    }

    /// Writes the buffered rows, and passes on the bytes that the library has produced so far.
    fn flush(&mut self, out: &mut dyn Output) -> Result<(), UserError> {
        if !self.starts.is_empty() {
            self.write_row_group().map_err(failed)?;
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

fn write<'a, T: DataType>(
    column: &mut SerializedColumnWriter<'_>,
    cells: impl Iterator<Item = Option<&'a [u8]>>,
    convert: impl Fn(&[u8]) -> Result<T::T, ParquetError>,
) -> Result<(), ParquetError> {
    let (mut values, mut levels) = (Vec::new(), Vec::new());
    for cell in cells {
        levels.push(i16::from(cell.is_some()));
        values.extend(cell.map(&convert).transpose()?);
    }
    column.typed::<T>().write_batch(&values, Some(&levels), None).map(drop)
}

fn parse<T: core::str::FromStr>(text: &[u8]) -> Result<T, ParquetError> {
    let text = String::from_utf8_lossy(text.trim_ascii());
    text.parse().map_err(|_| {
        ParquetError::General(format!(
            "`{text:.80}` does not fit its column: has the input changed?"
        ))
    })
}

/// A number in plain notation times 10^`scale`.
fn unscaled<T: core::str::FromStr>(text: &[u8], scale: i32) -> Result<T, ParquetError> {
    let [whole, fraction] = split_point(text.trim_ascii());
    match (scale.unsigned_abs() as usize).checked_sub(fraction.len()) {
        Some(zeros) => parse(&[whole, fraction, &vec![b'0'; zeros]].concat()),
        // It has too many decimals, so this fails.
        None => parse(text),
    }
}

fn failed(error: impl core::fmt::Display) -> UserError {
    UserError::Failed(format!("cannot write Parquet: {error}"))
}
