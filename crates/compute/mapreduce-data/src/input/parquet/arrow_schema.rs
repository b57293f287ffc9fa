//! The Arrow schema in a Parquet footer: an IPC message in Base64, which has the file's time zones
//! and durations.

use std::collections::BTreeMap;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use polars_arrow_format::ipc::planus::{Builder, ReadAsRoot as _};
use polars_arrow_format::ipc::{self, TimeUnit};

use crate::table::{DECIMAL_DIGITS_MAX, Field, Temporal, Temporals, Type};

/// Its key in the footer's metadata.
pub(crate) const KEY: &str = "ARROW:schema";
/// Precedes the length of a message.
const CONTINUATION: [u8; 4] = [0xff; 4];

/// The time zones and durations of each column. `None` if the text is not a schema.
pub(super) fn temporals(text: &str) -> Option<BTreeMap<String, Temporals>> {
    let bytes = BASE64_STANDARD.decode(text).ok()?;
    let message = bytes.strip_prefix(&CONTINUATION).unwrap_or(&bytes).get(size_of::<u32>()..)?;
    let header = ipc::MessageRef::read_as_root(message).ok()?.header().ok()??;
    let ipc::MessageHeaderRef::Schema(schema) = header else { return None };
    // A damaged message may refer to one field many times.
    let mut budget = message.len();
    let mut columns = BTreeMap::new();
    for column in schema.fields().ok()?? {
        let column = column.ok()?;
        let (mut pending, mut leaves) = (vec![column], Vec::new());
        while let Some(field) = pending.pop() {
            let children = field.children().ok()?.into_iter().flatten();
            let children: Vec<_> = children.collect::<Result<_, _>>().ok()?;
            budget = budget.checked_sub(1 + children.len())?;
            if children.is_empty() {
                leaves.push(temporal(field.type_().ok()??));
            }
            pending.extend(children.into_iter().rev());
        }
        let found = leaves.into_iter().enumerate().filter_map(|(at, leaf)| Some((at, leaf?)));
        columns.insert(column.name().ok()??.to_owned(), found.collect());
    }
    Some(columns)
}

fn temporal(leaf: ipc::TypeRef<'_>) -> Option<Temporal> {
    match leaf {
        ipc::TypeRef::Timestamp(timestamp) => {
            let zone = timestamp.timezone().ok()?.filter(|zone| !["", "UTC"].contains(zone))?;
            Some(Temporal::Zone(zone.to_owned()))
        }
        ipc::TypeRef::Duration(duration) => {
            Some(Temporal::Duration(match duration.unit().ok()? {
                TimeUnit::Second => 0,
                TimeUnit::Millisecond => 3,
                TimeUnit::Microsecond => 6,
                TimeUnit::Nanosecond => 9,
            }))
        }
        _ => None,
    }
}

/// The schema of a file with these columns.
pub(crate) fn encode(columns: &[Field]) -> String {
    let column =
        |it: &Field| Leaves { temporals: &it.temporals, next: 0 }.field(&it.name, &it.data_type);
    let fields = Some(columns.iter().map(column).collect());
    let schema = ipc::Schema { fields, ..ipc::Schema::default() };
    let message = ipc::Message {
        version: ipc::MetadataVersion::V5,
        header: Some(ipc::MessageHeader::Schema(Box::new(schema))),
        ..ipc::Message::default()
    };
    let mut body = Builder::new().finish(&message, None).to_vec();
    body.resize(body.len().next_multiple_of(8), 0);
    let length = u32::try_from(body.len()).expect("a flatbuffer is smaller than 4 GiB");
    BASE64_STANDARD.encode([&CONTINUATION[..], &length.to_le_bytes(), &body].concat())
}

/// A walk through the leaves of one column's type.
struct Leaves<'a> {
    temporals: &'a Temporals,
    next: usize,
}

impl Leaves<'_> {
    fn field(&mut self, name: &str, data_type: &Type) -> ipc::Field {
        let required = |field| ipc::Field { nullable: false, ..field };
        let (arrow, children) = match data_type {
            Type::List { element } => {
                (ipc::Type::List(Box::default()), vec![self.field("element", element)])
            }
            Type::Map { key, value } => {
                let pair = vec![required(self.field("key", key)), self.field("value", value)];
                let entries = node("key_value", ipc::Type::Struct(Box::default()), pair);
                (ipc::Type::Map(Box::default()), vec![required(entries)])
            }
            Type::Struct { fields } => {
                let members = fields.iter().map(|(name, member)| self.field(name, member));
                (ipc::Type::Struct(Box::default()), members.collect())
            }
            _ => {
                let own = self.temporals.iter().find(|(leaf, _)| *leaf == self.next);
                self.next += 1;
                (primitive(data_type, own.map(|(_, temporal)| temporal)), Vec::new())
            }
        };
        let extension = (*data_type == Type::Uuid).then(|| {
            let (key, value) = ("ARROW:extension:name".to_owned(), "arrow.uuid".to_owned());
            vec![ipc::KeyValue { key: Some(key), value: Some(value) }]
        });
        ipc::Field { custom_metadata: extension, ..node(name, arrow, children) }
    }
}

fn node(name: &str, arrow: ipc::Type, children: Vec<ipc::Field>) -> ipc::Field {
    ipc::Field {
        name: Some(name.to_owned()),
        nullable: true,
        type_: Some(arrow),
        children: Some(children),
        ..ipc::Field::default()
    }
}

fn primitive(data_type: &Type, temporal: Option<&Temporal>) -> ipc::Type {
    let unit = |digits| match digits {
        0 => TimeUnit::Second,
        3 => TimeUnit::Millisecond,
        6 => TimeUnit::Microsecond,
        _ => TimeUnit::Nanosecond,
    };
    let float = |precision| ipc::Type::FloatingPoint(Box::new(ipc::FloatingPoint { precision }));
    match (data_type, temporal) {
        (Type::Integer { bits: 64, is_signed: true }, Some(Temporal::Duration(digits))) => {
            ipc::Type::Duration(Box::new(ipc::Duration { unit: unit(*digits) }))
        }
        (&Type::Integer { bits, is_signed }, _) => {
            ipc::Type::Int(Box::new(ipc::Int { bit_width: bits.into(), is_signed }))
        }
        (&Type::Timestamp { digits, is_utc }, _) => {
            let zone = if let Some(Temporal::Zone(zone)) = temporal { zone } else { "UTC" };
            let timezone = is_utc.then(|| zone.to_owned());
            ipc::Type::Timestamp(Box::new(ipc::Timestamp { unit: unit(digits), timezone }))
        }
        (&Type::Time { digits }, _) => {
            let bit_width = if digits == 3 { 32 } else { 64 };
            ipc::Type::Time(Box::new(ipc::Time { unit: unit(digits), bit_width }))
        }
        (&Type::Decimal { precision, scale }, _) => ipc::Type::Decimal(Box::new(ipc::Decimal {
            precision: precision.cast_signed(),
            scale: scale.cast_signed(),
            bit_width: if precision > DECIMAL_DIGITS_MAX { 256 } else { 128 },
        })),
        (Type::Date, _) => ipc::Type::Date(Box::new(ipc::Date { unit: ipc::DateUnit::Day })),
        (Type::Uuid, _) => {
            ipc::Type::FixedSizeBinary(Box::new(ipc::FixedSizeBinary { byte_width: 16 }))
        }
        (Type::Float, _) => float(ipc::Precision::Single),
        (Type::Double, _) => float(ipc::Precision::Double),
        (Type::Boolean, _) => ipc::Type::Bool(Box::default()),
        (Type::Binary, _) => ipc::Type::Binary(Box::default()),
        _ => ipc::Type::Utf8(Box::default()),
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
        let text = encode(core::slice::from_ref(&column));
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
