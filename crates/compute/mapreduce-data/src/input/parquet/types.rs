//! The types of a Parquet file's columns, for the values as the row reader yields them.

use parquet::basic::{ConvertedType, LogicalType, Type as Physical};
use parquet::schema::types::{Type as Node, TypePtr};

use crate::input::parquet::json::{self, is_repeated};
use crate::table::{Field, Kind, Type};

/// Deeper values are JSON of no particular type.
const DEPTH_MAX: usize = 16;

/// A top-level column.
pub(super) fn field(node: &Node) -> Field {
    let name = node.name().to_owned();
    // Writers use this type for a column that has only nulls.
    if node.get_basic_info().logical_type_ref() == Some(&LogicalType::Unknown) {
        return Field { name, is_literal: true, ..Field::default() };
    }
    let data_type = of(node, 0).unwrap_or_default();
    Field { name, kind: json::kind(node), data_type, is_literal: true, ..Field::default() }
}

/// `None` for a value of an unusual shape.
fn of(node: &Node, depth: usize) -> Option<Type> {
    let list = |element| Type::List { element: Box::new(element) };
    if node.is_primitive() {
        let element = primitive(node)?;
        return Some(if is_repeated(node) { list(element) } else { element });
    }
    let converted = node.get_basic_info().converted_type();
    if depth == DEPTH_MAX || (is_repeated(node) && converted != ConvertedType::NONE) {
        return None;
    }
    if let Some((element, is_two_level)) = json::list_element(node) {
        return of(element, depth + 1).map(|it| if is_two_level { it } else { list(it) });
    }
    let inner = |node: &TypePtr| of(node, depth + 1);
    let entry = match node.get_fields() {
        [entry] if entry.is_group() && is_repeated(entry) => entry.get_fields(),
        _ => &[],
    };
    Some(match (converted, entry) {
        (ConvertedType::MAP | ConvertedType::MAP_KEY_VALUE, [key, value]) => {
            let key = inner(key).filter(|key| key.kind() != Some(Kind::Nested))?;
            Type::Map { key: Box::new(key), value: Box::new(inner(value)?) }
        }
        (ConvertedType::NONE, _) if !node.get_fields().is_empty() => {
            let member = |node: &TypePtr| Some((node.name().to_owned(), inner(node)?));
            let fields = node.get_fields().iter().map(member).collect::<Option<_>>()?;
            if is_repeated(node) { list(Type::Struct { fields }) } else { Type::Struct { fields } }
        }
        _ => return None,
    })
}

fn primitive(node: &Node) -> Option<Type> {
    let (info, physical) = (node.get_basic_info(), node.get_physical_type());
    let integer = |bits, is_signed| Type::Integer { bits, is_signed };
    Some(match (info.logical_type_ref(), info.converted_type()) {
        (Some(LogicalType::Timestamp(time)), _) => {
            Type::Timestamp { digits: json::digits(time.unit), is_utc: time.is_adjusted_to_u_t_c }
        }
        (Some(LogicalType::Time(time)), _) => Type::Time { digits: json::digits(time.unit) },
        (Some(LogicalType::Uuid), _) => Type::Uuid,
        (Some(LogicalType::Float16), _) => Type::Float,
        (_, ConvertedType::TIMESTAMP_MILLIS) => Type::Timestamp { digits: 3, is_utc: true },
        (_, ConvertedType::TIMESTAMP_MICROS) => Type::Timestamp { digits: 6, is_utc: true },
        (_, ConvertedType::TIME_MILLIS) => Type::Time { digits: 3 },
        (_, ConvertedType::TIME_MICROS) => Type::Time { digits: 6 },
        (_, ConvertedType::DATE) => Type::Date,
        (_, ConvertedType::DECIMAL) => Type::Decimal {
            precision: node.get_precision().try_into().ok()?,
            scale: node.get_scale().try_into().ok()?,
        },
        (_, ConvertedType::UTF8 | ConvertedType::ENUM | ConvertedType::JSON) => Type::Text,
        (_, ConvertedType::INT_8) => integer(8, true),
        (_, ConvertedType::INT_16) => integer(16, true),
        (_, ConvertedType::UINT_8) => integer(8, false),
        (_, ConvertedType::UINT_16) => integer(16, false),
        (_, ConvertedType::UINT_32) => integer(32, false),
        (_, ConvertedType::UINT_64) => integer(64, false),
        _ => match physical {
            Physical::BOOLEAN => Type::Boolean,
            Physical::INT32 => integer(32, true),
            Physical::INT64 => Type::INT64,
            Physical::INT96 => Type::Timestamp { digits: 9, is_utc: true },
            Physical::FLOAT => Type::Float,
            Physical::DOUBLE => Type::Double,
            Physical::BYTE_ARRAY | Physical::FIXED_LEN_BYTE_ARRAY => Type::Binary,
        },
    })
}
