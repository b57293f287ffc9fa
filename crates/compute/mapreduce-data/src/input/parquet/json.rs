//! Parquet rows as JSON.
//!
//! The library's row reader drops logical types that have no legacy equivalent, so each value is
//! written together with its node of the schema. Keys are sorted by name.

use std::io::{self, Write as _};

use parquet::basic::{ConvertedType, LogicalType, Repetition, TimeUnit, Type as Physical};
use parquet::record::{Field, Row};
use parquet::schema::types::{Type, TypePtr};
use serde_json::Value;

use crate::input::parquet::int96;
use crate::table::Kind;
use crate::table::time::{date, time_of_day, timestamp};

/// Writes the rows of one file.
pub(super) struct RowWriter {
    schema: TypePtr,
    /// Hive partition columns that the file itself does not have.
    partitions: Vec<(String, Field)>,
}

impl RowWriter {
    pub(super) fn new(schema: TypePtr, mut partitions: Vec<(String, Option<String>)>) -> Self {
        partitions.retain(|(name, _)| schema.get_fields().iter().all(|own| own.name() != name));
        let field = |text: String| match text.parse::<i64>() {
            // `007` stays text.
            Ok(number) if number.to_string() == text => Field::Long(number),
            _ => Field::Str(text),
        };
        let partitions = partitions.into_iter();
        let partitions = partitions.map(|(name, text)| (name, text.map_or(Field::Null, field)));
        let partitions = partitions.collect();
        Self { schema, partitions }
    }

    pub(super) fn write(&self, row: &Row, out: &mut Vec<u8>) -> io::Result<()> {
        let partitions = self.partitions.iter();
        let partitions = partitions.map(|(name, field)| (name.as_str(), field, None));
        let members = members(row, Some(&self.schema)).chain(partitions);
        write_object(members.collect(), out)
    }
}

/// The type of a top-level column in a table.
pub(super) fn kind(node: &Type) -> Kind {
    let info = node.get_basic_info();
    if node.is_group() || is_repeated(node) {
        return Kind::Nested;
    }
    let is_time =
        matches!(info.logical_type_ref(), Some(LogicalType::Timestamp(_) | LogicalType::Time(_)))
            || matches!(
                info.converted_type(),
                ConvertedType::DATE
                    | ConvertedType::TIME_MILLIS
                    | ConvertedType::TIME_MICROS
                    | ConvertedType::TIMESTAMP_MILLIS
                    | ConvertedType::TIMESTAMP_MICROS
            );
    let is_number = info.converted_type() == ConvertedType::DECIMAL
        || info.logical_type_ref() == Some(&LogicalType::Float16);
    match node.get_physical_type() {
        _ if is_time => Kind::Text,
        _ if is_number => Kind::Number,
        Physical::BOOLEAN => Kind::Boolean,
        Physical::INT32 | Physical::INT64 | Physical::FLOAT | Physical::DOUBLE => Kind::Number,
        _ => Kind::Text,
    }
}

/// A key of an object, its value, and the value's node of the schema.
type Member<'a> = (&'a str, &'a Field, Option<&'a Type>);

/// Skips the single-child groups that wrap the elements of lists and maps.
fn descend(node: Option<&Type>, is_wanted: impl Fn(&Type) -> bool) -> Option<&Type> {
    let mut node = node?;
    while !is_wanted(node) {
        let [only] = children(node) else {
            return None;
        };
        node = only;
    }
    Some(node)
}

/// The element of a `LIST` group, and whether it is the repeated node itself, as in the legacy
/// two-level layout.
pub(super) fn list_element(node: &Type) -> Option<(&Type, bool)> {
    let (ConvertedType::LIST, [entry]) = (node.get_basic_info().converted_type(), children(node))
    else {
        return None;
    };
    let is_legacy = entry.name() == "array" || entry.name().ends_with("_tuple");
    Some(match children(entry) {
        [element] if !is_legacy || is_repeated(element) => (&**element, false),
        _ => (&**entry, true),
    })
}

pub(super) fn is_repeated(node: &Type) -> bool {
    node.get_basic_info().repetition() == Repetition::REPEATED
}

fn children(node: &Type) -> &[TypePtr] {
    if node.is_group() { node.get_fields() } else { &[] }
}

fn child(node: Option<&Type>, at: usize) -> Option<&Type> {
    children(node?).get(at).map(AsRef::as_ref)
}

fn members<'a>(row: &'a Row, node: Option<&'a Type>) -> impl Iterator<Item = Member<'a>> {
    let node = descend(node, |node| {
        let names = children(node).iter().map(|child| child.name());
        names.eq(row.get_column_iter().map(|(name, _)| name.as_str()))
    });
    let fields = row.get_column_iter().enumerate();
    fields.map(move |(at, (name, field))| (name.as_str(), field, child(node, at)))
}

fn write_object(mut members: Vec<Member<'_>>, out: &mut Vec<u8>) -> io::Result<()> {
    members.sort_by_key(|(name, ..)| *name);
    out.push(b'{');
    for (at, (name, field, node)) in members.into_iter().enumerate() {
        out.extend((at > 0).then_some(b','));
        serde_json::to_writer(&mut *out, name)?;
        out.push(b':');
        write_value(field, node, out)?;
    }
    out.push(b'}');
    Ok(())
}

pub(super) fn write_value(field: &Field, node: Option<&Type>, out: &mut Vec<u8>) -> io::Result<()> {
    match field {
        Field::Group(row) => write_object(members(row, node).collect(), out)?,
        Field::ListInternal(list) => {
            let element = node.and_then(list_element);
            // The library reads a two-level list as a list in a list.
            if let (Some((entry, true)), [inner @ Field::ListInternal(_)]) =
                (element, list.elements())
            {
                return write_value(inner, Some(entry), out);
            }
            let node = element.map(|(node, _)| node).or(node);
            out.push(b'[');
            for (at, element) in list.elements().iter().enumerate() {
                out.extend((at > 0).then_some(b','));
                write_value(element, node, out)?;
            }
            out.push(b']');
        }
        Field::MapInternal(map) => {
            let pair = descend(node, |node| children(node).len() == 2);
            let name = |(key, _): &(Field, Field)| match scalar(key, child(pair, 0)) {
                Value::String(text) => text,
                other => other.to_string(),
            };
            let names: Vec<String> = map.entries().iter().map(name).collect();
            let entries = names.iter().zip(map.entries());
            let members = entries.map(|(name, (_, value))| (name.as_str(), value, child(pair, 1)));
            write_object(members.collect(), out)?;
        }
        Field::Str(text) => serde_json::to_writer(out, text)?,
        // A whole decimal is an integer of any size. Other decimals are strings, because JSON
        // parsers would round them.
        Field::Decimal(decimal) if decimal.scale() == 0 => {
            write!(out, "{}", field.to_string().trim_end_matches('.'))?;
        }
        _ => serde_json::to_writer(out, &scalar(field, node))?,
    }
    Ok(())
}

fn scalar(field: &Field, node: Option<&Type>) -> Value {
    let node = descend(node, Type::is_primitive);
    let logical = node.and_then(|node| node.get_basic_info().logical_type_ref());
    let is_int96 = node.is_some_and(|node| node.get_physical_type() == Physical::INT96);
    let moment = |value: i64, digits: u32| match logical {
        Some(LogicalType::Timestamp(time)) if !time.is_adjusted_to_u_t_c => {
            timestamp(value, digits)
        }
        _ => timestamp(value, digits) + " +00:00",
    };
    Value::String(match (field, logical) {
        (Field::Date(days), _) => date(i64::from(*days)),
        (Field::Bytes(bytes), _) if is_int96 => {
            return int96::text(bytes.data()).map_or(Value::Null, Value::String);
        }
        (Field::TimestampMillis(time), _) => moment(*time, 3),
        (Field::TimestampMicros(time), _) => moment(*time, 6),
        (Field::Long(value), Some(LogicalType::Timestamp(time))) => {
            moment(*value, digits(time.unit))
        }
        (Field::Long(value), Some(LogicalType::Time(time))) => {
            time_of_day(*value, digits(time.unit))
        }
        (Field::Bytes(bytes), Some(LogicalType::Uuid)) if bytes.len() == 16 => uuid(bytes.data()),
        (Field::Float16(value), _) if !value.is_finite() => not_finite(value.to_f64()),
        (Field::Float(value), _) if !value.is_finite() => not_finite(f64::from(*value)),
        (Field::Double(value), _) if !value.is_finite() => not_finite(*value),
        (Field::Float(value), _) => return widen(*value).into(),
        _ => return field.to_json_value(),
    })
}

/// The double with the same shortest decimal text: 0.1, where a cast gives 0.10000000149011612.
pub(super) fn widen(value: f32) -> f64 {
    if !value.is_finite() {
        return value.into();
    }
    let mut text = io::Cursor::new([0; 32]);
    serde_json::to_writer(&mut text, &value).expect("a float has at most 24 characters");
    let text = &text.get_ref()[..usize::try_from(text.position()).expect("at most 32")];
    let number = str::from_utf8(text).ok().and_then(|text| text.parse().ok());
    number.expect("a finite float is written as a number")
}

pub(super) const fn digits(unit: TimeUnit) -> u32 {
    match unit {
        TimeUnit::MILLIS => 3,
        TimeUnit::MICROS => 6,
        TimeUnit::NANOS => 9,
    }
}

fn uuid(bytes: &[u8]) -> String {
    let number = bytes.iter().fold(0, |all, byte| all << 8 | u128::from(*byte));
    let mut text = format!("{number:032x}");
    for at in [20, 16, 12, 8] {
        text.insert(at, '-');
    }
    text
}

/// JSON has no literal for these. The strings are those of Spark and of the protobuf JSON mapping.
fn not_finite(value: f64) -> String {
    let text = match value {
        f64::INFINITY => "Infinity",
        f64::NEG_INFINITY => "-Infinity",
        _ => "NaN",
    };
    text.to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn value(field: &Field) -> Value {
        let mut text = Vec::new();
        write_value(field, None, &mut text).unwrap();
        serde_json::from_slice(&text).unwrap()
    }

    #[test]
    fn a_float_keeps_its_digits_and_its_value() {
        assert_eq!(value(&Field::Float(19.99)).to_string(), "19.99");
        for bits in (0..=u32::MAX).step_by(100_003).chain([1 << 31]) {
            let float = f32::from_bits(bits);
            let back: f32 = widen(float).to_string().parse().unwrap();
            assert!(back.to_bits() == bits || float.is_nan(), "{float}");
        }
    }

    #[test]
    fn dates_are_the_librarys_and_never_end() {
        let day = 86_400_000;
        for days in (-1_000_000..1_000_000).step_by(97) {
            let same = [
                Field::Date(days),
                Field::TimestampMillis(i64::from(days) * day + 12_345_678),
                Field::TimestampMicros(i64::from(days) * day * 1_000 + 7),
            ];
            for field in same {
                assert_eq!(value(&field), field.to_json_value());
            }
        }
        let far = value(&Field::TimestampMillis(9_089_380_393_200_000));
        assert_eq!(far, "+290000-12-30 23:00:00.000 +00:00");
        let far = Field::TimestampMillis(-9_357_363_680_509_551);
        assert_eq!(value(&far), "-294554-12-13 14:58:10.449 +00:00");
        for extreme in [i64::MIN, i64::MAX] {
            value(&Field::TimestampMillis(extreme));
            value(&Field::TimestampMicros(extreme));
        }
        assert_eq!(value(&Field::Date(i32::MAX)), "+5881580-07-11");
    }
}
