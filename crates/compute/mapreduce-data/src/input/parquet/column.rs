//! The Arrow arrays of one column, as values, JSON, packed rows and plain numbers.

use core::iter::repeat_n;
use core::ops::Range;
use core::slice::Iter;

use arrow_array::cast::AsArray as _;
use arrow_array::types::{Float32Type, Float64Type, Int32Type, Int64Type};
use arrow_array::{Array as _, ArrayRef, BinaryArray, StringArray};
use arrow_buffer::{BooleanBuffer, NullBuffer, OffsetBuffer, ScalarBuffer, ToByteSlice};
use arrow_schema::DataType;
use parquet::basic::ConvertedType;
use parquet::errors::{ParquetError, Result};
use parquet::schema::types::ColumnDescPtr;

use crate::input::parquet::{leaves, types};
use crate::table::packed::{self, Tag};
use crate::table::{Array, Dialect, Kind, Type, Value};

/// The values of a column, or of a part of a nested one.
#[derive(Debug)]
pub(super) struct Column {
    len: usize,
    nulls: Option<NullBuffer>,
    values: Values,
}

#[derive(Debug)]
enum Values {
    Booleans(BooleanBuffer),
    Integers(ScalarBuffer<i64>, Type),
    Singles(ScalarBuffer<f32>),
    Doubles(ScalarBuffer<f64>),
    Texts(StringArray),
    Bytes(BinaryArray, Type),
    List(OffsetBuffer<i32>, Box<Column>),
    Map(OffsetBuffer<i32>, Box<[Column; 2]>),
    /// The members, and their [`json_keys`].
    Struct(Vec<Column>, Vec<(Vec<u8>, usize)>),
}

/// What precedes each member of a JSON object, with the member's index, sorted by name.
pub(super) fn json_keys<'a>(names: impl Iterator<Item = &'a str>) -> Vec<(Vec<u8>, usize)> {
    let mut names: Vec<(&str, usize)> = names.zip(0..).collect();
    names.sort_unstable();
    let key = |(place, (name, at))| {
        (Dialect::Json.separator(name).split_off(usize::from(place == 0)), at)
    };
    names.into_iter().enumerate().map(key).collect()
}

impl Column {
    /// For an array of the [plain](types::plain) schema. Consumes its leaves in the file's schema.
    pub(super) fn new(array: &ArrayRef, leaves: &mut Iter<'_, ColumnDescPtr>) -> Result<Self> {
        let values = match array.data_type() {
            DataType::List(_) => {
                let list = array.as_list();
                Values::List(list.offsets().clone(), Box::new(Self::new(list.values(), leaves)?))
            }
            DataType::Map(..) => {
                let map = array.as_map();
                let pair = [Self::new(map.keys(), leaves)?, Self::new(map.values(), leaves)?];
                Values::Map(map.offsets().clone(), Box::new(pair))
            }
            DataType::Struct(fields) => {
                let members = array.as_struct().columns().iter().map(|it| Self::new(it, leaves));
                let keys = json_keys(fields.iter().map(|field| field.name().as_str()));
                Values::Struct(members.collect::<Result<_>>()?, keys)
            }
            _ => Values::of_leaf(array, leaves.next().expect("every flat array is a leaf"))?,
        };
        Ok(Self { len: array.len(), nulls: array.nulls().cloned(), values })
    }

    #[inline]
    fn is_null(&self, row: usize) -> bool {
        self.nulls.as_ref().is_some_and(|nulls| nulls.is_null(row))
    }

    fn has_nulls(&self, rows: &Range<usize>) -> bool {
        self.nulls.as_ref().is_some_and(|it| it.slice(rows.start, rows.len()).null_count() > 0)
    }

    /// The bytes of a binary value.
    pub(super) fn binary(&self, row: usize) -> Option<&[u8]> {
        match &self.values {
            Values::Bytes(values, Type::Binary) if !self.is_null(row) => Some(values.value(row)),
            _ => None,
        }
    }

    /// Appends the numbers in some rows, or in their lists. A null is NaN, and a null list is empty.
    pub(super) fn numbers(&self, rows: Range<usize>, out: &mut Vec<f64>) -> Result<()> {
        let (first, all) = (out.len(), rows.clone());
        match &self.values {
            Values::Booleans(it) => out.extend(all.map(|row| f64::from(u8::from(it.value(row))))),
            Values::Integers(it, data_type) => {
                out.extend(it[all].iter().map(|it| leaves::number_of_integer(*it, data_type)));
            }
            Values::Singles(it) => out.extend(it[all].iter().copied().map(f64::from)),
            Values::Doubles(it) => out.extend_from_slice(&it[all]),
            Values::Bytes(it, data_type @ (Type::Float | Type::Decimal { .. })) => {
                out.extend(all.map(|row| leaves::number_of_bytes(it.value(row), data_type)));
            }
            Values::List(offsets, items) => {
                return items.numbers(
                    span(offsets, rows.start).start..span(offsets, rows.end - 1).end,
                    out,
                );
            }
            Values::Struct(members, _) if members.len() == 1 => {
                return members[0].numbers(rows, out);
            }
            _ => return Err(ParquetError::General("a column holds no numbers".to_owned())),
        }
        if self.has_nulls(&rows) {
            let nulls = out[first..].iter_mut().zip(rows).filter(|(_, row)| self.is_null(*row));
            nulls.for_each(|(number, _)| *number = f64::NAN);
        }
        Ok(())
    }

    /// Appends any row as JSON. Decimals with a fraction are strings, which parsers do not round.
    pub(super) fn json(&self, row: usize, out: &mut Vec<u8>) {
        match self.get(row) {
            Value::Array(..) => self.write_json(row, out),
            value => value.write(Kind::Text, Dialect::Json, out),
        }
    }

    fn write_map(&self, entries: Range<usize>, values: &Self, out: &mut Vec<u8>) {
        let name = |at| String::from_utf8_lossy(self.get(at).cell(Kind::Text).text()).into_owned();
        let names: Vec<String> = entries.clone().map(name).collect();
        out.push(b'{');
        for (key, at) in json_keys(names.iter().map(String::as_str)) {
            out.extend(key);
            values.json(entries.start + at, out);
        }
        out.push(b'}');
    }

    /// Packs the items of a list. Floats are copied as they are, unless equal ones could differ.
    fn pack_list(&self, items: Range<usize>, out: &mut Vec<u8>) {
        let all = items.clone();
        let plain = match &self.values {
            _ if self.has_nulls(&items) => None,
            Values::Singles(it) => Some(&it[all])
                .filter(|it| !it.iter().fold(false, |any, it| any | it.is_nan()))
                .map(ToByteSlice::to_byte_slice),
            Values::Doubles(it) => Some(&it[all])
                .filter(|it| !it.iter().fold(false, |any, it| any | it.is_nan()))
                .map(ToByteSlice::to_byte_slice),
            _ => None,
        };
        if let Some(bytes) = plain {
            return packed::write_bytes(Tag::Floats, bytes, out);
        }
        packed::write_length(Tag::List, items.len(), out);
        items.for_each(|item| self.get(item).write(Kind::Nested, Dialect::Packed, out));
    }
}

impl Values {
    fn of_leaf(array: &ArrayRef, column: &ColumnDescPtr) -> Result<Self> {
        if column.converted_type() == ConvertedType::INTERVAL {
            let text = "a column has an unsupported type, such as INTERVAL: drop or cast it";
            return Err(ParquetError::General(text.to_owned()));
        }
        let data_type = types::leaf(column);
        Ok(match array.data_type() {
            DataType::Boolean => Self::Booleans(array.as_boolean().values().clone()),
            DataType::Int32 => {
                let values = array.as_primitive::<Int32Type>().values().iter();
                Self::Integers(values.map(|it| leaves::widen(*it, &data_type)).collect(), data_type)
            }
            DataType::Int64 => {
                Self::Integers(array.as_primitive::<Int64Type>().values().clone(), data_type)
            }
            DataType::Float32 => {
                Self::Singles(array.as_primitive::<Float32Type>().values().clone())
            }
            DataType::Float64 => {
                Self::Doubles(array.as_primitive::<Float64Type>().values().clone())
            }
            DataType::Utf8 => Self::Texts(array.as_string().clone()),
            &DataType::FixedSizeBinary(width) => {
                let offsets = OffsetBuffer::from_lengths(repeat_n(width.try_into()?, array.len()));
                let bytes = array.as_fixed_size_binary().values().clone();
                Self::Bytes(BinaryArray::try_new(offsets, bytes, None)?, data_type)
            }
            _ => Self::Bytes(array.as_binary().clone(), data_type),
        })
    }
}

impl Array for Column {
    fn len(&self) -> usize {
        self.len
    }

    #[inline]
    fn get(&self, row: usize) -> Value<'_> {
        let value = match &self.values {
            _ if self.is_null(row) => Some(Value::Null),
            Values::Booleans(it) => Some(Value::Boolean(it.value(row))),
            Values::Integers(it, data_type) => leaves::of_integer(it[row], data_type),
            Values::Singles(it) => Some(Value::Single(it[row])),
            Values::Doubles(it) => Some(Value::Float(it[row])),
            Values::Texts(it) => Some(Value::Text(it.value(row).as_bytes())),
            Values::Bytes(it, data_type) => leaves::of_bytes(it.value(row), data_type),
            Values::List(..) | Values::Map(..) | Values::Struct(..) => None,
        };
        value.unwrap_or_else(|| Value::Array(self, row.try_into().expect("offsets have 32 bits")))
    }

    fn write_json(&self, row: usize, out: &mut Vec<u8>) {
        match &self.values {
            Values::Integers(it, data_type) => leaves::write_integer(it[row], data_type, out),
            Values::Bytes(it, data_type) => leaves::write_bytes(it.value(row), data_type, out),
            Values::List(offsets, items) => {
                out.push(b'[');
                for (place, item) in span(offsets, row).enumerate() {
                    out.extend((place > 0).then_some(b','));
                    items.json(item, out);
                }
                out.push(b']');
            }
            Values::Map(offsets, pair) => pair[0].write_map(span(offsets, row), &pair[1], out),
            Values::Struct(members, keys) => {
                out.push(b'{');
                for (key, at) in keys {
                    out.extend_from_slice(key);
                    members[*at].json(row, out);
                }
                out.push(b'}');
            }
            Values::Booleans(_) | Values::Singles(_) | Values::Doubles(_) | Values::Texts(_) => {
                self.json(row, out);
            }
        }
    }

    fn pack(&self, row: usize, out: &mut Vec<u8>) -> bool {
        match &self.values {
            Values::List(offsets, items) => items.pack_list(span(offsets, row), out),
            Values::Struct(members, _) => {
                out.push(Tag::Struct as u8);
                members.iter().for_each(|it| it.get(row).write(Kind::Nested, Dialect::Packed, out));
            }
            Values::Bytes(it, Type::Binary | Type::Uuid) => {
                packed::write_bytes(Tag::Binary, it.value(row), out);
            }
            _ => return false,
        }
        true
    }
}

/// The items of one row's list.
fn span(offsets: &OffsetBuffer<i32>, row: usize) -> Range<usize> {
    offsets[row].unsigned_abs() as usize..offsets[row + 1].unsigned_abs() as usize
}
