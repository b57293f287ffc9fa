//! The `cmsgpack` library.

use mlua::{Error, IntoLua, MultiValue, Result, Table, Value};

use crate::budget::{Budget, DEPTH_MAX};
use crate::native::{Args, Module, as_number};
use crate::number::exact;
use crate::packing::RESULTS_MAX;

/// Deeper tables are packed as nil, which also ends cycles.
const NESTING_MAX: usize = 16;

pub(crate) fn register(module: &Module<'_>) -> Result<()> {
    module.add("pack", |args| {
        if args.len() == 0 {
            return Err(args.bad(0, "MessagePack pack needs input."));
        }
        let (budget, out) = (&**args.budget, Vec::new());
        let mut packer = Packer { budget, out };
        args.values.iter().try_for_each(|it| packer.value(it, 0))?;
        args.lua.create_string(packer.out)
    })?;
    module.add("unpack", |args| unpack(args, 0, 0))?;
    module.add("unpack_one", |args| unpack(args, 1, args.integer_or(2, 0)?))?;
    module.add("unpack_limit", |args| unpack(args, args.integer(2)?, args.integer_or(3, 0)?))
}

struct Packer<'a> {
    budget: &'a Budget,
    out: Vec<u8>,
}

impl Packer<'_> {
    fn value(&mut self, value: &Value, depth: usize) -> Result<()> {
        self.budget.hold(self.out.len())?;
        match (value, as_number(value)) {
            (Value::Boolean(boolean), _) => self.out.push(0xc2 + u8::from(*boolean)),
            (Value::String(text), _) => {
                let text = text.as_bytes();
                match u8::try_from(text.len()) {
                    Ok(length @ 0..32) => self.out.push(0xa0 | length),
                    Ok(length) => self.out.extend([0xd9, length]),
                    Err(_) => self.long_length(0xda, text.len()),
                }
                self.out.extend_from_slice(&text);
            }
            (Value::Table(table), _) if depth < NESTING_MAX => self.table(table, depth + 1)?,
            (_, Some(number)) => self.number(number),
            _ => self.out.push(0xc0),
        }
        Ok(())
    }

    /// A marker, and the low `width` bytes of a number.
    fn marked(&mut self, marker: u8, bits: u64, width: usize) {
        self.out.push(marker);
        self.out.extend_from_slice(&bits.to_be_bytes()[8 - width..]);
    }

    /// A length of 16 bits after `marker`, or of 32 bits after the next marker.
    fn long_length(&mut self, marker: u8, length: usize) {
        let is_wide = length > 0xffff;
        let width = if is_wide { 4 } else { 2 };
        self.marked(marker + u8::from(is_wide), length as u64, width);
    }

    #[expect(clippy::cast_possible_truncation, reason = "checked by widening again")]
    fn number(&mut self, number: f64) {
        let Some(integer) = exact(number) else {
            let narrow = number as f32;
            if f64::from(narrow) == number {
                return self.marked(0xca, narrow.to_bits().into(), 4);
            }
            return self.marked(0xcb, number.to_bits(), 8);
        };
        let (marker, width) = match integer {
            -32..=0x7f => (integer.to_le_bytes()[0], 0),
            0x80..=0xff => (0xcc, 1),
            0x100..=0xffff => (0xcd, 2),
            0x1_0000..=0xffff_ffff => (0xce, 4),
            0x1_0000_0000.. => (0xcf, 8),
            -0x80..-32 => (0xd0, 1),
            -0x8000..-0x80 => (0xd1, 2),
            -0x8000_0000..-0x8000 => (0xd2, 4),
            _ => (0xd3, 8),
        };
        self.marked(marker, integer.cast_unsigned(), width);
    }

    fn table(&mut self, table: &Table, depth: usize) -> Result<()> {
        let (mut count, mut index_max) = (0, 0);
        table.for_each(|key: Value, _: Value| {
            let index = key.as_usize().filter(|it| *it > 0);
            index_max = index_max.max(index.unwrap_or(usize::MAX));
            count += 1;
            self.budget.spend(1)
        })?;
        let is_array = index_max == count;
        let (short, long) = if is_array { (0x90, 0xdc) } else { (0x80, 0xde) };
        match u8::try_from(count) {
            Ok(count @ 0..16) => self.out.push(short | count),
            _ => self.long_length(long, count),
        }
        if is_array {
            return (1..=count).try_for_each(|nth| self.value(&table.raw_get(nth)?, depth));
        }
        table.for_each(|key: Value, value: Value| {
            self.value(&key, depth)?;
            self.value(&value, depth)
        })
    }
}

/// Unpacks `limit` values after the offset of the rest, or all values if both numbers are 0.
fn unpack(args: &Args<'_>, limit: i64, offset: i64) -> Result<MultiValue> {
    let data = args.string(1)?.as_bytes();
    let (Ok(count), Ok(start)) = (usize::try_from(limit), usize::try_from(offset)) else {
        return Err(Error::runtime(format!(
            "Invalid request to unpack with offset of {offset} and limit of {}.",
            data.len()
        )));
    };
    let Some(rest) = data.get(start..) else {
        return Err(Error::runtime(format!(
            "Start offset {offset} greater than input length {}.",
            data.len()
        )));
    };
    let wants_all = count == 0 && start == 0;
    let (mut unpacker, mut values) = (Unpacker { args, rest }, MultiValue::new());
    while !unpacker.rest.is_empty() && (wants_all || values.len() < count) {
        if values.len() == RESULTS_MAX {
            return Err(Error::runtime("stack overflow (too many results)"));
        }
        let bytes = unpacker.rest.len();
        values.push_back(args.budget.decode(args.lua, bytes, || unpacker.value(0))?);
    }
    if !wants_all {
        values.push_front(match unpacker.rest.len() {
            0 => Value::Integer(-1),
            left => (data.len() - left).into_lua(args.lua)?,
        });
    }
    Ok(values)
}

struct Unpacker<'a> {
    args: &'a Args<'a>,
    rest: &'a [u8],
}

impl<'a> Unpacker<'a> {
    fn take(&mut self, count: u64) -> Result<&'a [u8]> {
        let count = usize::try_from(count).unwrap_or(usize::MAX);
        let taken = self.rest.split_off(..count);
        taken.ok_or_else(|| Error::runtime("Missing bytes in input."))
    }

    fn unsigned(&mut self, width: u64) -> Result<u64> {
        let bytes = self.take(width)?.iter();
        Ok(bytes.fold(0, |number, byte| number << 8 | u64::from(*byte)))
    }

    fn value(&mut self, depth: usize) -> Result<Value> {
        self.args.budget.spend(16)?;
        if depth > DEPTH_MAX {
            return Err(Error::runtime("stack overflow (data is nested too deeply)"));
        }
        let marker = self.take(1)?[0];
        let number = match marker {
            0xc0 => return Ok(Value::Nil),
            0xc2 | 0xc3 => return Ok(Value::Boolean(marker == 0xc3)),
            0x00..=0x7f | 0xe0..=0xff => marker.cast_signed().into(),
            0xca => f32::from_bits(u32::try_from(self.unsigned(4)?).unwrap_or(0)).into(),
            0xcb => f64::from_bits(self.unsigned(8)?),
            0xcc..=0xcf => self.unsigned(1 << (marker - 0xcc))? as f64,
            0xd0..=0xd3 => {
                let width = 1 << (marker - 0xd0);
                let unused = 64 - 8 * width;
                ((self.unsigned(width)? << unused).cast_signed() >> unused) as f64
            }
            0xa0..=0xbf | 0xd9..=0xdb => {
                let length = match marker {
                    0xd9.. => self.unsigned(1 << (marker - 0xd9))?,
                    _ => u64::from(marker & 0x1f),
                };
                let text = self.take(length)?;
                return self.args.lua.create_string(text).map(Value::String);
            }
            0x80..=0x9f => return self.table(u64::from(marker & 0xf), marker < 0x90, depth),
            0xdc..=0xdf => {
                let count = self.unsigned(2 << (marker & 1))?;
                return self.table(count, marker >= 0xde, depth);
            }
            _ => return Err(Error::runtime("Bad data format in input.")),
        };
        Ok(Value::Number(number))
    }

    fn table(&mut self, count: u64, is_map: bool, depth: usize) -> Result<Value> {
        let table = self.args.lua.create_table()?;
        for nth in 1..=count {
            let key = match is_map {
                true => self.value(depth + 1)?,
                false => Value::Number(nth as f64),
            };
            table.raw_set(key, self.value(depth + 1)?)?;
        }
        Ok(Value::Table(table))
    }
}
