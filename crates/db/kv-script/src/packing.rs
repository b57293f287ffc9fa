//! The `struct` library: binary records described by a format string.

use mlua::{Error, IntoLua, LuaString, MultiValue, Result, Value};

use crate::native::{Args, Module, as_number};
use crate::number::truncate;

/// The widest integer, in bytes.
const INTEGER_BYTES_MAX: usize = 32;

/// Values that one call returns: Lua's stack for a C function holds 8,000.
pub(crate) const RESULTS_MAX: usize = 7_000;

pub(crate) fn register(module: &Module<'_>) -> Result<()> {
    module.add("pack", pack)?;
    module.add("unpack", unpack)?;
    module.add("size", |args| {
        let format = args.string(1)?.as_bytes();
        let (mut format, mut size) = (Format::new(&format), 0);
        while let Some(field) = format.next(args, size)? {
            match field.kind {
                b's' => return Err(args.bad(1, "option 's' has no fixed size")),
                b'c' if field.size == 0 => return Err(args.bad(1, "option 'c0' has no fixed size")),
                _ => size += field.padding + field.size,
            }
        }
        Ok(size)
    })
}

struct Format<'a> {
    rest: &'a [u8],
    is_big_endian: bool,
    alignment: usize,
}

struct Field {
    kind: u8,
    size: usize,
    /// Bytes before it that align it.
    padding: usize,
}

impl<'a> Format<'a> {
    const fn new(rest: &'a [u8]) -> Self {
        Self { rest, is_big_endian: false, alignment: 1 }
    }

    /// The next field, which would begin at `offset`.
    fn next(&mut self, args: &Args<'_>, offset: usize) -> Result<Option<Field>> {
        while let Some(&kind) = self.rest.split_off_first().filter(|it| **it != 0) {
            args.budget.spend(1)?;
            let size = match kind {
                b'b' | b'B' | b'x' => 1,
                b'h' | b'H' => 2,
                b'f' => 4,
                b'l' | b'L' | b'T' | b'd' => 8,
                b's' => 0,
                b'c' => self.count(1)?,
                b'i' | b'I' => self.count(4)?,
                _ => {
                    self.control(args, kind)?;
                    continue;
                }
            };
            if kind != b'c' && size > INTEGER_BYTES_MAX {
                return Err(Error::runtime(format!(
                    "integral size {size} is larger than limit of {INTEGER_BYTES_MAX}"
                )));
            }
            let unit = if kind == b'c' { 1 } else { size.max(1) };
            let mask = unit.min(self.alignment) - 1;
            let padding = (mask + 1 - (offset & mask)) & mask;
            return Ok(Some(Field { kind, size, padding }));
        }
        Ok(None)
    }

    fn control(&mut self, args: &Args<'_>, kind: u8) -> Result<()> {
        match kind {
            b' ' => {}
            b'<' | b'>' => self.is_big_endian = kind == b'>',
            b'!' => {
                self.alignment = self.count(8)?;
                if !self.alignment.is_power_of_two() {
                    let why = format!("alignment {} is not a power of 2", self.alignment);
                    return Err(Error::runtime(why));
                }
            }
            _ => {
                let why = format!("invalid format option '{}'", char::from(kind));
                return Err(args.bad(1, &why));
            }
        }
        Ok(())
    }

    fn count(&mut self, default: usize) -> Result<usize> {
        let length = self.rest.iter().take_while(|it| it.is_ascii_digit()).count();
        let digits = self.rest.split_off(..length).unwrap_or_default();
        if digits.is_empty() {
            return Ok(default);
        }
        let count = String::from_utf8_lossy(digits).parse::<i32>().ok();
        let count = count.and_then(|it| usize::try_from(it).ok());
        count.ok_or_else(|| Error::runtime("integral size overflow"))
    }

    /// Converts between little-endian bytes and the format's order.
    fn order(&self, mut bytes: Vec<u8>) -> Vec<u8> {
        if self.is_big_endian {
            bytes.reverse();
        }
        bytes
    }
}

#[expect(
    clippy::cast_possible_truncation,
    clippy::cast_sign_loss,
    reason = "the format asks for the narrower type"
)]
fn pack(args: &Args<'_>) -> Result<LuaString> {
    let format = args.string(1)?.as_bytes();
    let (mut format, mut out, mut nth) = (Format::new(&format), Vec::new(), 1);
    while let Some(field) = format.next(args, out.len())? {
        args.budget.hold(out.len())?;
        out.resize(out.len() + field.padding, 0);
        nth += usize::from(field.kind != b'x');
        let bytes = match field.kind {
            b'x' => vec![0],
            b'f' => format.order((args.number(nth)? as f32).to_le_bytes().into()),
            b'd' => format.order(args.number(nth)?.to_le_bytes().into()),
            b's' => args.string(nth)?.as_bytes_with_nul().to_vec(),
            b'c' => match (args.string(nth)?.as_bytes(), field.size) {
                (text, 0) => text.to_vec(),
                (text, size) if size <= text.len() => text[..size].to_vec(),
                _ => return Err(args.bad(nth + 1, "string too short")),
            },
            _ => {
                let number = args.number(nth)?;
                let bits = match number < 0.0 {
                    true => truncate(number).cast_unsigned(),
                    false => number as u64,
                };
                let mut bytes = bits.to_le_bytes().to_vec();
                bytes.resize(field.size, 0);
                format.order(bytes)
            }
        };
        out.extend(bytes);
    }
    args.lua.create_string(out)
}

fn unpack(args: &Args<'_>) -> Result<MultiValue> {
    let (format, data) = (args.string(1)?.as_bytes(), args.string(2)?.as_bytes());
    let at = usize::try_from(args.integer_or(3, 1)?).ok();
    let at = at.and_then(|at| at.checked_sub(1));
    let mut at = at.ok_or_else(|| args.bad(3, "offset must be 1 or greater"))?;
    let (mut format, mut values) = (Format::new(&format), MultiValue::new());
    let too_short = || args.bad(2, "data string too short");
    while let Some(field) = format.next(args, at)? {
        if values.len() == RESULTS_MAX {
            return Err(Error::runtime("stack overflow (too many results)"));
        }
        at += field.padding;
        let rest = data.get(at..).ok_or_else(too_short)?;
        let size = match (field.kind, field.size) {
            (b's', _) => {
                let end = rest.iter().position(|it| *it == 0);
                end.ok_or_else(|| Error::runtime("unfinished string in data"))?
            }
            (b'c', 0) => {
                let size = values.pop_back().as_ref().and_then(as_number);
                let size = size.ok_or_else(|| Error::runtime("format 'c0' needs a previous size"));
                usize::try_from(truncate(size?)).map_err(|_| too_short())?
            }
            (_, size) => size,
        };
        let bytes = rest.get(..size).ok_or_else(too_short)?;
        args.budget.spend(size)?;
        at += size + usize::from(field.kind == b's');
        values.push_back(match field.kind {
            b'x' => continue,
            b'c' | b's' => Value::String(args.lua.create_string(bytes)?),
            kind => Value::Number(number(kind, &format.order(bytes.to_vec()))),
        });
    }
    values.push_back((at + 1).into_lua(args.lua)?);
    Ok(values)
}

/// Decodes a little-endian number.
fn number(kind: u8, bytes: &[u8]) -> f64 {
    let is_signed = kind.is_ascii_lowercase();
    let is_negative = is_signed && bytes.last().is_some_and(|it| *it >= 0x80);
    let fill = if is_negative { 0xff } else { 0 };
    let wide: [u8; 8] = core::array::from_fn(|at| bytes.get(at).copied().unwrap_or(fill));
    match kind {
        b'f' => f32::from_le_bytes([wide[0], wide[1], wide[2], wide[3]]).into(),
        b'd' => f64::from_le_bytes(wide),
        _ if is_signed => i64::from_le_bytes(wide) as f64,
        _ => u64::from_le_bytes(wide) as f64,
    }
}
