//! Rows for a Parquet file, between mapper and writer: each value is a [`Tag`] and its bytes.
//!
//! Numbers, times and lists keep their binary form from the reader to the writer. Any value may
//! also travel as text, which the writer parses as its column's type. Equal values of one type and
//! form have equal bytes, so a row can be a key.

use crate::table::time::Unit;
use crate::table::{Cell, Kind, Value};

/// The first byte of a value. Numbers follow in little-endian order.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
#[cfg_attr(not(feature = "parquet"), expect(dead_code, reason = "only Parquet has arrays"))]
pub(crate) enum Tag {
    Null,
    False,
    True,
    Integer,
    Single,
    Float,
    /// The unscaled value, then the scale.
    Decimal,
    /// The count, then its [`Unit`].
    Moment,
    /// The members follow in the order of the column's type.
    Struct,
    // A length follows each of the others.
    Text,
    Binary,
    /// The bytes of a list of floats of the column's type.
    Floats,
    List,
}

/// A length from here on takes this byte and eight more.
const LONG: u8 = u8::MAX;

#[inline]
pub(crate) fn write_length(tag: Tag, len: usize, out: &mut Vec<u8>) {
    let short = u8::try_from(len).unwrap_or(LONG);
    out.extend_from_slice(&[tag as u8, short]);
    if short == LONG {
        out.extend_from_slice(&(len as u64).to_le_bytes());
    }
}

#[inline]
pub(crate) fn write_bytes(tag: Tag, bytes: &[u8], out: &mut Vec<u8>) {
    write_length(tag, bytes.len(), out);
    out.extend_from_slice(bytes);
}

pub(super) fn write_cell(cell: &Cell<'_>, out: &mut Vec<u8>) {
    match cell.kind() {
        Kind::Null => out.push(Tag::Null as u8),
        _ => write_bytes(Tag::Text, cell.text(), out),
    }
}

/// Writes a value. An array keeps its form unless `column` is [`Kind::Text`].
#[inline(always)]
pub(super) fn write_value(value: Value<'_>, column: Kind, out: &mut Vec<u8>) {
    let mut word = |tag: Tag, word: u64| {
        let mut bytes = [tag as u8; 9];
        bytes[1..].copy_from_slice(&word.to_le_bytes());
        out.extend_from_slice(&bytes);
    };
    match value {
        Value::Null | Value::Missing(..) => out.push(Tag::Null as u8),
        Value::Boolean(is_true) => out.push(if is_true { Tag::True } else { Tag::False } as u8),
        Value::Integer(number) => word(Tag::Integer, number.cast_unsigned()),
        Value::Single(it) => {
            word(Tag::Single, if it.is_nan() { f32::NAN } else { it }.to_bits().into());
        }
        Value::Float(it) => word(Tag::Float, if it.is_nan() { f64::NAN } else { it }.to_bits()),
        Value::Decimal(number, scale) => {
            word(Tag::Decimal, number.cast_unsigned());
            out.push(scale.to_le_bytes()[0]);
        }
        Value::Moment(count, unit) => {
            word(Tag::Moment, count.cast_unsigned());
            out.extend_from_slice(&match unit {
                Unit::Day => [0, 0],
                Unit::Time(digits) => [1, digits],
                Unit::Local(digits) => [2, digits],
                Unit::Utc(digits) => [3, digits],
            });
        }
        Value::Text(text) => write_bytes(Tag::Text, text, out),
        Value::Field(text @ [first, ..], _) if *first != b'"' && column != Kind::Boolean => {
            write_bytes(Tag::Text, text, out);
        }
        Value::Cell(cell) => write_cell(cell, out),
        Value::Array(array, row) if column != Kind::Text && array.pack(row as usize, out) => {}
        Value::Field(..) | Value::Array(..) => write_cell(&value.cell(column), out),
    }
}

/// A value, or the start of a nested one.
#[cfg(feature = "parquet")]
#[derive(Clone, Copy, Debug)]
pub(crate) enum Item<'a> {
    Value(Value<'a>),
    Binary(&'a [u8]),
    Floats(&'a [u8]),
    /// So many items follow.
    List(usize),
    Struct,
}

/// Consumes the next item; `None` if the bytes are damaged.
#[cfg(feature = "parquet")]
#[inline(always)]
pub(crate) fn read<'a>(bytes: &mut &'a [u8]) -> Option<Item<'a>> {
    use Tag::{
        Binary, Decimal, False, Float, Floats, Integer, List, Moment, Null, Single, Struct, Text,
        True,
    };
    const TAGS: [Tag; 13] = [
        Null, False, True, Integer, Single, Float, Decimal, Moment, Struct, Text, Binary, Floats,
        List,
    ];
    fn take<const N: usize>(bytes: &mut &[u8]) -> Option<[u8; N]> {
        bytes.split_off(..N)?.try_into().ok()
    }
    let length = |bytes: &mut &[u8]| match take(bytes)? {
        [LONG] => usize::try_from(u64::from_le_bytes(take(bytes)?)).ok(),
        [short] => Some(short.into()),
    };
    let sized = |bytes: &mut &'a [u8]| length(bytes).and_then(|len| bytes.split_off(..len));
    let integer = |bytes: &mut &[u8]| take(bytes).map(i64::from_le_bytes);
    Some(Item::Value(match TAGS.get(usize::from(*bytes.split_off_first()?))? {
        Null => Value::Null,
        False => Value::Boolean(false),
        True => Value::Boolean(true),
        Integer => Value::Integer(integer(bytes)?),
        Single => Value::Single(f32::from_bits(integer(bytes)?.try_into().ok()?)),
        Float => Value::Float(f64::from_le_bytes(take(bytes)?)),
        Decimal => Value::Decimal(integer(bytes)?, (*bytes.split_off_first()?).into()),
        Moment => Value::Moment(
            integer(bytes)?,
            match take(bytes)? {
                [0, _] => Unit::Day,
                [1, digits] => Unit::Time(digits),
                [2, digits] => Unit::Local(digits),
                [_, digits] => Unit::Utc(digits),
            },
        ),
        Text => Value::Text(sized(bytes)?),
        Binary => return sized(bytes).map(Item::Binary),
        Floats => return sized(bytes).map(Item::Floats),
        List => return length(bytes).map(Item::List),
        Struct => return Some(Item::Struct),
    }))
}
