//! The column types of Parquet output.
//!
//! All files of a job need one schema, and a sample cannot tell whether every number is an integer.
//! So unless all types are declared, planning reads the whole table once to find all JSON keys and
//! choose the other types. Of a Parquet file, it reads only the columns that lack a type.

use std::collections::BTreeMap;
use std::num::NonZero;
use std::sync::Arc;
use std::thread;

use crate::builtin::parquet::builder::parse;
use crate::error::{SpecError, Stopped, TaskError, UserError};
use crate::function::{Emit, Mapper as _, Record};
use crate::input::{self, Batches, Reader};
use crate::progress::Cancel;
use crate::split::{Format, Split};
use crate::table::number::Number;
use crate::table::refine::LATE_KEYS_MAX;
use crate::table::{
    Cell, DECIMAL_DIGITS_MAX, Decoder, Field, Fractions, Kind, RowMapper, RowView, Schema,
    TableMapper, Type, Value, plain_digits, suggested_kind,
};

/// The records that are examined at once.
const BATCH_RECORDS: usize = 256;
/// The most digits of a declared decimal, as in Arrow.
const DECIMAL256_DIGITS_MAX: u32 = 76;
/// The places of a number that no decimal holds, such as NaN.
const BEYOND_DECIMALS: [usize; 2] = [DECIMAL_DIGITS_MAX as usize + 1, 0];

/// The type of a column. Each numeric type can hold the values of those before it.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
enum ColumnType {
    Null,
    Boolean,
    Int64,
    /// Integers beyond 64 bits, such as identifiers. Written as strings, to keep every digit.
    BigInteger,
    Double,
    String,
}

impl ColumnType {
    fn of(cell: &Cell<'_>, column: Kind) -> Self {
        let text = cell.text().trim_ascii();
        let is_digit = |byte: &u8| byte.is_ascii_digit() || *byte == b'-';
        let is_special = || matches!(Number::parse(text), Some(Number::Special(_)));
        match cell.kind() {
            Kind::Null => Self::Null,
            Kind::Boolean => Self::Boolean,
            Kind::Number if parse::<i64>(text).is_some() => Self::Int64,
            Kind::Number if text.iter().all(is_digit) => Self::BigInteger,
            Kind::Number if parse::<f64>(text).is_some() => Self::Double,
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
}

/// Whether a column can be written in the type that the schema has for it.
fn is_declared(data_type: &Type) -> bool {
    match data_type {
        Type::Decimal { precision, .. } => *precision <= DECIMAL256_DIGITS_MAX,
        Type::List { element } => is_declared(element),
        Type::Map { key, value } => is_declared(key) && is_declared(value),
        Type::Struct { fields } => fields.iter().all(|(_, field)| is_declared(field)),
        other => !other.is_inferred(),
    }
}

/// A summary of the values of one column.
#[derive(Clone, Copy, Debug)]
struct Observed {
    kind: ColumnType,
    /// The most digits before and after the decimal point.
    whole: usize,
    scale: usize,
    /// The most decimals of a fraction that ends with a zero, and the fewest of any fraction.
    padded_scale: usize,
    scale_min: usize,
    /// Whether a `DOUBLE` would change the digits of a value.
    is_too_precise: bool,
}

impl Observed {
    const NOTHING: Self = Self {
        kind: ColumnType::Null,
        whole: 0,
        scale: 0,
        padded_scale: 0,
        scale_min: usize::MAX,
        is_too_precise: false,
    };

    fn of(cell: &Cell<'_>, column: Kind) -> Self {
        let (kind, text) = (ColumnType::of(cell, column), cell.text().trim_ascii());
        if !(ColumnType::Int64..=ColumnType::Double).contains(&kind) {
            return Self { kind, ..Self::NOTHING };
        }
        let [whole, fraction] = split_point(text.strip_prefix(b"-").unwrap_or(text));
        let is_plain = whole.iter().chain(fraction).all(u8::is_ascii_digit);
        let [digits, scale] = match is_plain {
            true => [whole.len(), fraction.len()],
            false => Number::parse(text).and_then(Number::places).unwrap_or(BEYOND_DECIMALS),
        };
        Self {
            kind,
            whole: digits,
            scale,
            padded_scale: if fraction.ends_with(b"0") { fraction.len() } else { 0 },
            scale_min: if fraction.is_empty() { usize::MAX } else { fraction.len() },
            is_too_precise: !fits_double(text),
        }
    }

    /// A shortcut for a short, plain number in a column of numbers.
    #[inline]
    fn of_number(value: Value<'_>) -> Option<Self> {
        let text = match value {
            Value::Field(text, _) => text,
            Value::Cell(cell) if cell.kind() == Kind::Number => cell.text(),
            _ => return None,
        };
        let [whole, scale] = plain_digits(text).filter(|_| text.len() <= f64::DIGITS as usize)?;
        Some(Self {
            kind: if scale == 0 { ColumnType::Int64 } else { ColumnType::Double },
            whole,
            scale,
            padded_scale: if text.ends_with(b"0") { scale } else { 0 },
            scale_min: if scale == 0 { usize::MAX } else { scale },
            ..Self::NOTHING
        })
    }

    #[inline]
    fn merge(&mut self, other: Self) {
        self.kind = self.kind.unify(other.kind);
        self.whole = self.whole.max(other.whole);
        self.scale = self.scale.max(other.scale);
        self.padded_scale = self.padded_scale.max(other.padded_scale);
        self.scale_min = self.scale_min.min(other.scale_min);
        self.is_too_precise |= other.is_too_precise;
    }

    /// The type of a column with these values. It is no narrower than what the schema says.
    fn column_type(self, field: &Field) -> Type {
        let least = match (field.kind, &field.data_type) {
            (_, data_type) if is_declared(data_type) => return data_type.clone(),
            (Kind::Null, _) => ColumnType::Null,
            (Kind::Boolean, _) => ColumnType::Boolean,
            (Kind::Number, Type::Inferred | Type::Decimal { scale: 0, .. }) => ColumnType::Int64,
            (Kind::Number, _) => ColumnType::Double,
            (Kind::Text | Kind::Nested, _) => ColumnType::String,
        };
        match self.kind.unify(least) {
            ColumnType::Boolean => Type::Boolean,
            ColumnType::Int64 => Type::INT64,
            ColumnType::Double if !self.is_too_precise => Type::Double,
            ColumnType::Double => match [self.whole + self.scale, self.scale].map(u32::try_from) {
                [Ok(precision @ ..=DECIMAL_DIGITS_MAX), Ok(scale)] => {
                    Type::Decimal { precision, scale }
                }
                _ => Type::Text,
            },
            _ => Type::Text,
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
/// digits (as `%.17g` and `%.18e` do).
fn fits_double(text: &[u8]) -> bool {
    let exponent = text.iter().position(|byte| matches!(byte, b'e' | b'E'));
    let mantissa = &text[..exponent.unwrap_or(text.len())];
    let is_in_range = || exponent.is_none() || parse(text).is_some_and(f64::is_normal);
    if mantissa.len() <= f64::DIGITS as usize && is_in_range() {
        return true;
    }
    let canonical = |text: &[u8]| {
        let mut out = Vec::new();
        Number::parse(text)?.write(&mut out);
        Some(out)
    };
    let (Some(double), Some(own)) = (parse::<f64>(text), canonical(text)) else {
        return false;
    };
    let is_own = |written: String| canonical(written.as_bytes()).as_ref() == Some(&own);
    let with_as_many_digits = || {
        if exponent.is_none() {
            return format!("{double:.*}", split_point(&own)[1].len());
        }
        let digits = mantissa.iter().filter(|it| it.is_ascii_digit()).skip_while(|it| **it == b'0');
        format!("{double:.*e}", digits.count().saturating_sub(1))
    };
    serde_json::to_string(&double).is_ok_and(is_own) || is_own(with_as_many_digits())
}

/// The text before and after the decimal point.
fn split_point(text: &[u8]) -> [&[u8]; 2] {
    let mut parts = text.splitn(2, |byte| *byte == b'.');
    [parts.next(), parts.next()].map(Option::unwrap_or_default)
}

/// Reads all rows, adds every JSON key to the schema, and chooses the types that it stores.
pub(in crate::builtin) fn settle(
    table: &mut Schema,
    splits: &[Split],
    cancel: &Cancel,
) -> Result<(), TaskError> {
    let schema = &*table;
    let is_known = schema.fields().iter().all(|field| is_declared(&field.data_type))
        && splits.iter().all(|split| split.format != Format::JsonLines);
    let splits = if is_known { &[] } else { splits };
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
    let may_merge = |at: &usize| {
        let Observed { kind, padded_scale, scale_min, .. } = types[*at];
        kind == ColumnType::Double && scale_min < padded_scale
    };
    let doubtful: Vec<usize> = (0..types.len()).filter(may_merge).collect();
    if !doubtful.is_empty() {
        Fractions::refuse_pairs(&schema, doubtful, splits, cancel)?;
    }
    for (name, observed) in late.all {
        table.push_key(name);
        types.push(observed);
    }
    let types = types.into_iter().zip(table.fields());
    table.stored = types.map(|(observed, field)| observed.column_type(&field)).collect();
    Ok(())
}

/// A map task reports or skips a bad row, with its line number, so here those are left out.
fn scan(
    schema: &Arc<Schema>,
    splits: &[Split],
    cancel: &Cancel,
) -> Result<(Vec<Observed>, LateKeys), TaskError> {
    let fields = schema.fields();
    let is_open = |at: usize| !is_declared(&fields[at].data_type);
    let mut observer = Observer {
        schema: Arc::clone(schema),
        open: (0..fields.len()).filter(|at| is_open(*at)).collect(),
        types: vec![Observed::NOTHING; fields.len()],
        late: LateKeys::default(),
        failure: None,
    };
    for split in splits {
        let mut table =
            TableMapper::new(observer, Decoder::open(Arc::clone(schema), split)?, is_open);
        match split.format {
            Format::Parquet => scan_batches(split, &mut table, cancel)?,
            _ => scan_records(split, &mut table, cancel)?,
        }
        observer = table.mapper;
        observer.failure.take().map_or(Ok(()), Err)?;
    }
    Ok((observer.types, observer.late))
}

fn scan_batches(
    split: &Split,
    table: &mut TableMapper<Observer>,
    cancel: &Cancel,
) -> Result<(), TaskError> {
    let mut batches = Batches::open(split, table.batch_columns().unwrap_or_default())?;
    while let Some(batch) = batches.next()? {
        cancel.check()?;
        let mut rows = 0..batch.rows;
        while table.map_batch(batch, &mut rows, &mut Nowhere).is_err() {}
    }
    Ok(())
}

fn scan_records(
    split: &Split,
    table: &mut TableMapper<Observer>,
    cancel: &Cancel,
) -> Result<(), TaskError> {
    let mut reader = Reader::open(split)?;
    while let Some(block) = reader.next_block()? {
        cancel.check()?;
        let valid =
            block.records().filter(|(_, bytes)| input::check_record(&split.format, bytes).is_ok());
        let record = |(position, bytes)| Record {
            input: split.input,
            location: &split.location,
            position,
            bytes,
        };
        for records in Vec::from_iter(valid.map(record)).chunks(BATCH_RECORDS) {
            let mut rows = 0..records.len();
            while table.map_records(records, &mut rows, &mut Nowhere).is_err() {}
        }
    }
    Ok(())
}

/// Summarizes the columns that lack a type.
struct Observer {
    schema: Arc<Schema>,
    open: Vec<usize>,
    types: Vec<Observed>,
    late: LateKeys,
    failure: Option<SpecError>,
}

impl RowMapper for Observer {
    const COPIES_ROWS: bool = true;

    #[inline]
    fn map_row(&mut self, _: u64, row: &impl RowView, _: &mut dyn Emit) -> Result<(), UserError> {
        for &at in &self.open {
            let (known, kind) = (&mut self.types[at], self.schema.columns()[at].kind);
            if known.kind == ColumnType::String {
                continue;
            }
            let value = row.get(at);
            let number = Observed::of_number(value).filter(|_| kind == Kind::Number);
            known.merge(number.unwrap_or_else(|| Observed::of(&value.cell(kind), kind)));
            if number.is_none() && self.schema.may_have_codes(at) && value.may_be_code() {
                known.kind = ColumnType::String;
            }
        }
        for (name, cell) in row.decoded().iter().flat_map(|row| &row.extra) {
            let added = self.late.add(name, Observed::of(cell, Kind::Null));
            self.failure = self.failure.take().or_else(|| added.err());
        }
        Ok(())
    }

    fn finish(&mut self, _: &mut dyn Emit) -> Result<(), UserError> {
        Ok(())
    }
}

/// An [`Observer`] emits nothing.
struct Nowhere;

impl Emit for Nowhere {
    fn emit(&mut self, _: &[u8], _: &[u8]) -> Result<(), Stopped> {
        Ok(())
    }

    fn count(&mut self, _: &str, _: &str, _: i64) {}

    fn status(&mut self, _: &str) {}
}
