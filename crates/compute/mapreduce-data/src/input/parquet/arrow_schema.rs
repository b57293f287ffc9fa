//! Arrow's schema of a table. A Parquet footer has it in Base64, for its time zones and durations.

use std::collections::BTreeMap;
use std::sync::Arc;

use arrow_schema::extension::Uuid;
use arrow_schema::{DataType, Field as ArrowField, FieldRef, Fields, Schema, TimeUnit};
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;

use crate::guard;
use crate::table::{DECIMAL_DIGITS_MAX, Field, Temporal, Temporals, Type};

/// Its key in the footer's metadata.
pub(crate) const KEY: &str = parquet::arrow::ARROW_SCHEMA_META_KEY;

/// Each unit, with the decimals of its seconds.
const UNITS: [(TimeUnit, u32); 4] = [
    (TimeUnit::Second, 0),
    (TimeUnit::Millisecond, 3),
    (TimeUnit::Microsecond, 6),
    (TimeUnit::Nanosecond, 9),
];

/// The time zones and durations of each column. `None` if the text is not a schema.
pub(super) fn temporals(text: &str) -> Option<BTreeMap<String, Temporals>> {
    let column = |field: &Arc<ArrowField>| {
        let mut leaves = Vec::new();
        push_leaves(field.data_type(), &mut leaves);
        let found = leaves.into_iter().enumerate().filter_map(|(at, leaf)| Some((at, leaf?)));
        (field.name().clone(), found.collect())
    };
    Some(decode(text)?.fields().iter().map(column).collect())
}

fn decode(text: &str) -> Option<Schema> {
    let bytes = BASE64_STANDARD.decode(text).ok()?;
    guard::quietly(|| arrow_ipc::convert::try_schema_from_ipc_buffer(&bytes)).ok()?.ok()
}

/// A schema for a new file with the same columns and this metadata. Parquet keeps the order of
/// categories only in a file's dictionaries, which are built again, so none is ordered.
pub(crate) fn for_copy(text: &str, metadata: &BTreeMap<String, String>) -> Option<String> {
    let fields = Fields::from_iter(decode(text)?.fields().iter().map(unordered));
    Some(parquet::arrow::encode_arrow_schema(&Schema::new_with_metadata(fields, metadata.clone())))
}

/// The schema with a last column of integers, and with pandas's metadata that makes it the index.
pub(super) fn with_index(text: &str, name: &str, pandas: &str) -> Option<String> {
    let Schema { fields, mut metadata } = decode(text)?;
    let index = Arc::new(ArrowField::new(name, DataType::Int64, true));
    let fields = Fields::from_iter(fields.iter().cloned().chain([index]));
    metadata.insert("pandas".to_owned(), pandas.to_owned());
    Some(parquet::arrow::encode_arrow_schema(&Schema::new_with_metadata(fields, metadata)))
}

fn unordered(field: &FieldRef) -> FieldRef {
    let data_type = match field.data_type() {
        DataType::List(inner) => DataType::List(unordered(inner)),
        DataType::LargeList(inner) => DataType::LargeList(unordered(inner)),
        DataType::FixedSizeList(inner, size) => DataType::FixedSizeList(unordered(inner), *size),
        DataType::Map(inner, is_sorted) => DataType::Map(unordered(inner), *is_sorted),
        DataType::Struct(members) => DataType::Struct(members.iter().map(unordered).collect()),
        other => other.clone(),
    };
    Arc::new(ArrowField::clone(field).with_data_type(data_type).with_dict_is_ordered(false))
}

fn push_leaves(data_type: &DataType, leaves: &mut Vec<Option<Temporal>>) {
    match data_type {
        DataType::List(inner)
        | DataType::LargeList(inner)
        | DataType::ListView(inner)
        | DataType::LargeListView(inner)
        | DataType::FixedSizeList(inner, _)
        | DataType::Map(inner, _) => push_leaves(inner.data_type(), leaves),
        DataType::Struct(members) => {
            members.iter().for_each(|it| push_leaves(it.data_type(), leaves));
        }
        DataType::Dictionary(_, values) => push_leaves(values, leaves),
        DataType::Timestamp(_, Some(zone)) if !["", "UTC"].contains(&&**zone) => {
            leaves.push(Some(Temporal::Zone(zone.to_string())));
        }
        DataType::Duration(unit) => {
            leaves.push(UNITS.iter().find(|it| it.0 == *unit).map(|it| Temporal::Duration(it.1)));
        }
        _ => leaves.push(None),
    }
}

/// A column in Arrow's types. Everything but the key of a map may be null.
pub(crate) fn field(column: &Field) -> ArrowField {
    Leaves { temporals: &column.temporals, next: 0 }.field(&column.name, &column.data_type)
}

/// A walk through the leaves of one column's type.
struct Leaves<'a> {
    temporals: &'a Temporals,
    next: usize,
}

impl Leaves<'_> {
    fn field(&mut self, name: &str, data_type: &Type) -> ArrowField {
        let arrow = match data_type {
            Type::List { element } => DataType::List(Arc::new(self.field("element", element))),
            Type::Map { key, value } => {
                let pair =
                    vec![self.field("key", key).with_nullable(false), self.field("value", value)];
                DataType::Map(Arc::new(ArrowField::new_struct("key_value", pair, false)), false)
            }
            Type::Struct { fields } => {
                DataType::Struct(fields.iter().map(|(name, it)| self.field(name, it)).collect())
            }
            _ => {
                let own = self.temporals.iter().find(|(leaf, _)| *leaf == self.next);
                self.next += 1;
                primitive(data_type, own.map(|(_, temporal)| temporal))
            }
        };
        let field = ArrowField::new(name, arrow, true);
        if *data_type == Type::Uuid { field.with_extension_type(Uuid) } else { field }
    }
}

fn primitive(data_type: &Type, temporal: Option<&Temporal>) -> DataType {
    let unit =
        |digits| UNITS.iter().find(|it| it.1 == digits).map_or(TimeUnit::Nanosecond, |it| it.0);
    match (data_type, temporal) {
        (&Type::INT64, Some(Temporal::Duration(digits))) => DataType::Duration(unit(*digits)),
        (Type::Integer { bits, is_signed }, _) => match (bits, is_signed) {
            (8, true) => DataType::Int8,
            (16, true) => DataType::Int16,
            (32, true) => DataType::Int32,
            (_, true) => DataType::Int64,
            (8, false) => DataType::UInt8,
            (16, false) => DataType::UInt16,
            (32, false) => DataType::UInt32,
            (_, false) => DataType::UInt64,
        },
        (&Type::Timestamp { digits, is_utc }, _) => {
            let zone = if let Some(Temporal::Zone(zone)) = temporal { zone } else { "UTC" };
            DataType::Timestamp(unit(digits), is_utc.then(|| zone.into()))
        }
        (Type::Time { digits: 3 }, _) => DataType::Time32(TimeUnit::Millisecond),
        (&Type::Time { digits }, _) => DataType::Time64(unit(digits)),
        (&Type::Decimal { precision, scale }, _) => {
            let [digits, scale] = [precision, scale].map(|it| u8::try_from(it).unwrap_or(u8::MAX));
            match precision {
                ..=DECIMAL_DIGITS_MAX => DataType::Decimal128(digits, scale.cast_signed()),
                _ => DataType::Decimal256(digits, scale.cast_signed()),
            }
        }
        (Type::Date, _) => DataType::Date32,
        (Type::Uuid, _) => DataType::FixedSizeBinary(16),
        (Type::Float, _) => DataType::Float32,
        (Type::Double, _) => DataType::Float64,
        (Type::Boolean, _) => DataType::Boolean,
        (Type::Binary, _) => DataType::Binary,
        _ => DataType::Utf8,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nested_zones_and_durations_are_read_back_and_damage_is_no_panic() {
        let moments = Box::new(Type::Timestamp { digits: 6, is_utc: true });
        let fields = [Type::Text, Type::List { element: moments }, Type::INT64];
        let column = Field {
            name: "visit".to_owned(),
            data_type: Type::Struct { fields: fields.map(|it| (it.to_string(), it)).into() },
            temporals: vec![(1, Temporal::Zone("Asia/Tokyo".into())), (2, Temporal::Duration(3))],
            ..Field::default()
        };
        let text = parquet::arrow::encode_arrow_schema(&Schema::new([field(&column)].to_vec()));
        assert_eq!(temporals(&text), Some([(column.name, column.temporals)].into()));
        let bytes = BASE64_STANDARD.decode(text).unwrap();
        let is_refused = |at: &usize| {
            let mut damaged = bytes.clone();
            damaged[*at] ^= 0x84;
            temporals(&BASE64_STANDARD.encode(damaged)).is_none()
        };
        assert!((0..bytes.len()).filter(is_refused).count() > 50);
    }
}
