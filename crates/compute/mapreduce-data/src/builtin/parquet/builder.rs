//! Builds an Arrow array from packed values or from their text.

use arrow_buffer::{BooleanBufferBuilder, Buffer, MutableBuffer, NullBufferBuilder, i256};
use arrow_data::ArrayData;
use arrow_schema::{ArrowError, DataType};
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;

use crate::table::packed::{self, Item};
use crate::table::time::{Moment, Unit, parse_time};
use crate::table::{Cell, Kind, Type, Value, json};

/// Every method that appends returns `None` if the value is not of the builder's type.
pub(super) struct Builder {
    data_type: Type,
    unit: Option<Unit>,
    arrow: DataType,
    /// The bytes of each value, if that is fixed.
    width: Option<usize>,
    nulls: NullBufferBuilder,
    bytes: MutableBuffer,
    booleans: BooleanBufferBuilder,
    /// Where each string or list ends, after a zero.
    offsets: Vec<i32>,
    /// The items of a list, the entries of a map, or the members of a struct.
    children: Vec<Self>,
}

impl Builder {
    /// `arrow` is the same type in Arrow's terms.
    pub(super) fn new(data_type: &Type, arrow: &DataType) -> Self {
        let children = match (data_type, arrow) {
            (Type::List { element }, DataType::List(item)) => {
                vec![Self::new(element, item.data_type())]
            }
            (Type::Map { key, value }, DataType::Map(entries, _)) => {
                let fields = [key, value].map(|it| (String::new(), (**it).clone())).into();
                vec![Self::new(&Type::Struct { fields }, entries.data_type())]
            }
            (Type::Struct { fields }, DataType::Struct(members)) => fields
                .iter()
                .zip(members)
                .map(|(own, it)| Self::new(&own.1, it.data_type()))
                .collect(),
            _ => Vec::new(),
        };
        Self {
            unit: Unit::of(data_type),
            width: arrow.primitive_width().or_else(|| (*data_type == Type::Uuid).then_some(16)),
            data_type: data_type.clone(),
            arrow: arrow.clone(),
            nulls: NullBufferBuilder::new(0),
            bytes: MutableBuffer::new(0),
            booleans: BooleanBufferBuilder::new(0),
            offsets: vec![0],
            children,
        }
    }

    /// Takes the values so far.
    pub(super) fn finish(&mut self) -> Result<ArrayData, ArrowError> {
        let next = MutableBuffer::new(self.bytes.len());
        let bytes = Buffer::from(core::mem::replace(&mut self.bytes, next));
        let offsets = Buffer::from_slice_ref(&self.offsets);
        self.offsets.truncate(1);
        let buffers = match self.arrow {
            _ if self.width.is_some() => vec![bytes],
            DataType::Boolean => vec![self.booleans.finish().into_inner()],
            DataType::Struct(_) => Vec::new(),
            DataType::List(_) | DataType::Map(..) => vec![offsets],
            _ => vec![offsets, bytes],
        };
        let children = self.children.iter_mut().map(Self::finish).collect::<Result<_, _>>()?;
        let data = ArrayData::builder(self.arrow.clone()).len(self.nulls.len());
        data.nulls(self.nulls.finish()).buffers(buffers).child_data(children).build()
    }

    /// Appends and consumes the next packed value.
    pub(super) fn push_packed(&mut self, bytes: &mut &[u8]) -> Option<()> {
        match (packed::read(bytes)?, &self.data_type) {
            (Item::Value(Value::Null), _) => return self.push_null(),
            (Item::Value(Value::Boolean(it)), Type::Boolean) => self.booleans.append(it),
            (Item::Value(Value::Integer(it)), &Type::INT64) => self.bytes.push(it),
            (Item::Value(Value::Integer(it)), Type::Integer { .. }) => self.integer(it.into())?,
            (Item::Value(Value::Single(it)), Type::Float) => self.bytes.push(it),
            (Item::Value(Value::Float(it)), Type::Double) => self.bytes.push(it),
            (Item::Value(Value::Decimal(it, own)), Type::Decimal { scale, .. })
                if own == *scale =>
            {
                self.fixed(i256::from(it).to_le_bytes())?;
            }
            (Item::Value(Value::Moment(it, unit)), _) if self.unit == Some(unit) => {
                self.integer(it.into())?;
            }
            (Item::Value(Value::Text(text)), _) => return self.push_text(text),
            (Item::Value(other), _) => return self.push_text(other.cell(Kind::Text).text()),
            (Item::Binary(it), Type::Binary | Type::Uuid) => self.binary(it)?,
            (Item::Floats(floats), Type::List { .. }) => {
                let items = &mut self.children[0];
                items.bytes.extend_from_slice(floats);
                items.nulls.append_n_non_nulls(floats.len() / items.width?);
                self.end_list()?;
            }
            (Item::List(count), Type::List { .. }) => {
                (0..count).try_for_each(|_| self.children[0].push_packed(bytes))?;
                self.end_list()?;
            }
            (Item::Struct, Type::Struct { .. }) => {
                self.children.iter_mut().try_for_each(|member| member.push_packed(bytes))?;
            }
            _ => return None,
        }
        self.nulls.append_non_null();
        Some(())
    }

    fn push_null(&mut self) -> Option<()> {
        match (self.width, &self.data_type) {
            (Some(width), _) => self.bytes.extend_zeros(width),
            (_, Type::Boolean) => self.booleans.append(false),
            (_, Type::Struct { .. }) => self.children.iter_mut().try_for_each(Self::push_null)?,
            _ => self.offsets.push(*self.offsets.last()?),
        }
        self.nulls.append_null();
        Some(())
    }

    fn push_cell(&mut self, cell: &Cell<'_>) -> Option<()> {
        if cell.kind() == Kind::Null { self.push_null() } else { self.push_text(cell.text()) }
    }

    /// Appends a value in its canonical spelling. A nested one is JSON.
    fn push_text(&mut self, text: &[u8]) -> Option<()> {
        let units = |nanos: i128, digits: u32| {
            let unit = 10_i128.pow(9 - digits);
            (nanos % unit == 0).then(|| nanos / unit)
        };
        match self.data_type {
            Type::Boolean => self.booleans.append(parse(text)?),
            Type::INT64 => self.bytes.push(parse::<i64>(text)?),
            Type::Integer { .. } => self.integer(parse(text)?)?,
            Type::Float => self.bytes.push(parse::<f32>(text)?),
            Type::Double => self.bytes.push(parse::<f64>(text)?),
            Type::Decimal { .. } => {
                let mut digits = Vec::new();
                self.data_type.cast(text, &mut digits)?;
                digits.retain(|byte| *byte != b'.');
                self.fixed(parse::<i256>(&digits)?.to_le_bytes())?;
            }
            Type::Binary => self.binary(&BASE64_STANDARD.decode(text).ok()?)?,
            Type::Uuid => {
                let digits: Vec<u8> = text.iter().copied().filter(|byte| *byte != b'-').collect();
                self.binary(&hex::decode(digits).ok()?)?;
            }
            Type::Date => self.integer(Moment::parse(text)?.as_day()?.into())?,
            Type::Time { digits } => self.integer(units(parse_time(text)?.into(), digits)?)?,
            Type::Timestamp { digits, .. } => {
                self.integer(units(Moment::parse(text)?.as_nanos(), digits)?)?;
            }
            Type::List { .. } => {
                json::elements(text)?.iter().try_for_each(|it| self.children[0].push_cell(it))?;
                self.end_list()?;
            }
            Type::Map { .. } => {
                let entries = &mut self.children[0];
                for (name, cell) in json::members(text)? {
                    entries.children[0].push_text(name.as_bytes())?;
                    entries.children[1].push_cell(&cell)?;
                    entries.nulls.append_non_null();
                }
                self.end_list()?;
            }
            Type::Struct { ref fields } => {
                let members = json::members(text)?;
                for ((name, _), builder) in fields.iter().zip(&mut self.children) {
                    let member = members.iter().find(|(own, _)| own == name);
                    builder.push_cell(member.map_or(&Cell::NULL, |(_, cell)| cell))?;
                }
            }
            Type::Inferred | Type::Number | Type::Text => self.binary(text)?,
        }
        self.nulls.append_non_null();
        Some(())
    }

    /// Appends the bytes of an integer, if it is in the type's range.
    #[inline]
    fn integer(&mut self, value: i128) -> Option<()> {
        let bits = 8 * self.width?;
        let is_unsigned = matches!(self.data_type, Type::Integer { is_signed: false, .. });
        let is_in_range =
            if is_unsigned { value >> bits == 0 } else { matches!(value >> (bits - 1), -1 | 0) };
        is_in_range.then(|| self.fixed(value.to_le_bytes()))?
    }

    /// Appends the low bytes of a little-endian number.
    #[inline]
    fn fixed<const N: usize>(&mut self, bytes: [u8; N]) -> Option<()> {
        let len = self.bytes.len() + self.width?;
        self.bytes.extend_from_slice(&bytes);
        self.bytes.truncate(len);
        Some(())
    }

    fn binary(&mut self, bytes: &[u8]) -> Option<()> {
        self.bytes.extend_from_slice(bytes);
        match self.width {
            Some(width) => (width == bytes.len()).then_some(()),
            None => self.bytes.len().try_into().ok().map(|end| self.offsets.push(end)),
        }
    }

    fn end_list(&mut self) -> Option<()> {
        self.children[0].nulls.len().try_into().ok().map(|end| self.offsets.push(end))
    }
}

pub(super) fn parse<T: core::str::FromStr>(text: &[u8]) -> Option<T> {
    str::from_utf8(text.trim_ascii()).ok()?.parse().ok()
}
