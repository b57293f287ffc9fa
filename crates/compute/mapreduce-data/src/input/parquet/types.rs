//! The types of a Parquet file's columns.
//!
//! The library assembles lists, maps and structs. Their leaves are read as they are stored, and
//! interpreted here: Arrow's own types cannot hold every INT96 timestamp, and one column that they
//! lack would make the whole file unreadable.

use core::slice::Iter;
use std::sync::Arc;

use arrow_schema::DataType;
use parquet::arrow::parquet_to_arrow_schema;
use parquet::basic::{ConvertedType, LogicalType, TimeUnit, Type as Physical};
use parquet::errors::Result;
use parquet::schema::types::{
    ColumnDescPtr, ColumnDescriptor, SchemaDescriptor, Type as Node, TypePtr,
};

use crate::table::{Field, Kind, Type};

/// Deeper values are JSON of no particular type.
const DEPTH_MAX: usize = 16;

/// The top-level columns.
pub(super) fn fields(schema: &SchemaDescriptor) -> Result<Vec<Field>> {
    let (arrow, mut leaves) =
        (parquet_to_arrow_schema(&plain(schema)?, None)?, schema.columns().iter());
    let fields = arrow.fields().iter().map(|field| {
        let first = leaves.as_slice().first();
        // Writers use this type for a column that has only nulls.
        let is_null = first.is_some_and(|it| it.logical_type_ref() == Some(&LogicalType::Unknown));
        let data_type = of(field.data_type(), &mut leaves, 0).unwrap_or_default();
        let (kind, data_type) = match data_type.kind() {
            None | Some(Kind::Nested) => (Kind::Nested, data_type),
            Some(_) if is_null => (Kind::Null, Type::Inferred),
            Some(kind) => (kind, data_type),
        };
        Field { name: field.name().clone(), kind, data_type, is_literal: true, ..Field::default() }
    });
    Ok(fields.collect())
}

/// The same schema, whose leaves have no logical type other than text.
pub(super) fn plain(schema: &SchemaDescriptor) -> Result<SchemaDescriptor> {
    Ok(SchemaDescriptor::new(strip(schema.root_schema(), &mut schema.columns().iter())?))
}

fn strip(node: &Node, leaves: &mut Iter<'_, ColumnDescPtr>) -> Result<TypePtr> {
    let basic_info = node.get_basic_info().clone();
    if node.is_group() {
        let fields = node.get_fields().iter().map(|it| strip(it, leaves)).collect::<Result<_>>()?;
        return Ok(Arc::new(Node::GroupType { basic_info, fields }));
    }
    let column = leaves.next().expect("every primitive node is a column");
    let (physical, length) = match column.physical_type() {
        Physical::INT96 => (Physical::FIXED_LEN_BYTE_ARRAY, 12),
        other => (other, column.type_length()),
    };
    let converted =
        if leaf(column) == Type::Text { ConvertedType::UTF8 } else { ConvertedType::NONE };
    let builder = Node::primitive_type_builder(node.name(), physical).with_length(length);
    let builder = builder.with_repetition(basic_info.repetition()).with_converted_type(converted);
    builder.build().map(Arc::new)
}

/// Consumes the leaves of a value. `None` if it has an unusual shape.
fn of(arrow: &DataType, leaves: &mut Iter<'_, ColumnDescPtr>, depth: usize) -> Option<Type> {
    let mut inner = |field: &arrow_schema::Field| of(field.data_type(), leaves, depth + 1);
    let nested = match arrow {
        DataType::List(element) => Type::List { element: Box::new(inner(element)?) },
        DataType::Struct(members) => {
            let fields = members.iter().map(|it| Some((it.name().clone(), inner(it)?)));
            Type::Struct { fields: Vec::from_iter(fields).into_iter().collect::<Option<_>>()? }
        }
        DataType::Map(entries, _) => {
            let Type::Struct { fields } = of(entries.data_type(), leaves, depth)? else {
                return None;
            };
            let [key, value] = <[_; 2]>::try_from(fields).ok()?.map(|(_, it)| Box::new(it));
            (key.kind() != Some(Kind::Nested)).then_some(Type::Map { key, value })?
        }
        _ => return leaves.next().map(|column| leaf(column)),
    };
    (depth < DEPTH_MAX).then_some(nested)
}

/// The type of a leaf's values.
pub(super) fn leaf(column: &ColumnDescriptor) -> Type {
    let integer = |bits, is_signed| Type::Integer { bits, is_signed };
    let digits = |unit| match unit {
        TimeUnit::MILLIS => 3,
        TimeUnit::MICROS => 6,
        TimeUnit::NANOS => 9,
    };
    match (column.logical_type_ref(), column.converted_type()) {
        (Some(LogicalType::Timestamp(time)), _) => {
            Type::Timestamp { digits: digits(time.unit), is_utc: time.is_adjusted_to_u_t_c }
        }
        (Some(LogicalType::Time(time)), _) => Type::Time { digits: digits(time.unit) },
        (Some(LogicalType::Uuid), _) => Type::Uuid,
        (Some(LogicalType::Float16), _) => Type::Float,
        (_, ConvertedType::TIMESTAMP_MILLIS) => Type::Timestamp { digits: 3, is_utc: true },
        (_, ConvertedType::TIMESTAMP_MICROS) => Type::Timestamp { digits: 6, is_utc: true },
        (_, ConvertedType::TIME_MILLIS) => Type::Time { digits: 3 },
        (_, ConvertedType::TIME_MICROS) => Type::Time { digits: 6 },
        (_, ConvertedType::DATE) => Type::Date,
        (_, ConvertedType::DECIMAL) => Type::Decimal {
            precision: column.type_precision().unsigned_abs(),
            scale: column.type_scale().unsigned_abs(),
        },
        (_, ConvertedType::UTF8 | ConvertedType::ENUM | ConvertedType::JSON) => Type::Text,
        (_, ConvertedType::INT_8) => integer(8, true),
        (_, ConvertedType::INT_16) => integer(16, true),
        (_, ConvertedType::UINT_8) => integer(8, false),
        (_, ConvertedType::UINT_16) => integer(16, false),
        (_, ConvertedType::UINT_32) => integer(32, false),
        (_, ConvertedType::UINT_64) => integer(64, false),
        _ => match column.physical_type() {
            Physical::BOOLEAN => Type::Boolean,
            Physical::INT32 => integer(32, true),
            Physical::INT64 => Type::INT64,
            Physical::INT96 => Type::Timestamp { digits: 9, is_utc: true },
            Physical::FLOAT => Type::Float,
            Physical::DOUBLE => Type::Double,
            Physical::BYTE_ARRAY | Physical::FIXED_LEN_BYTE_ARRAY => Type::Binary,
        },
    }
}
