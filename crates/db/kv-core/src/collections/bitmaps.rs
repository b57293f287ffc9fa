//! Bitmaps: commands on the bits of a string. A write patches only the bytes that it changes.

mod bits;

use std::collections::BTreeMap;

use self::bits::{Field, Overflow, Range, Unit};
use super::{
    Args, Content, Done, Failure, KeySpec, Keyspace, Op, Output, integer, is, with_content,
};
use crate::limits::BITOP_SOURCE_BYTES_MAX;
use crate::number::parse_i64;

pub(super) const OPS: &[Op] = &[
    Op::write(700, "setbit", 4, setbit),
    Op::read(701, "getbit", 3, getbit),
    Op::read(702, "bitcount", -2, bitcount),
    Op::read(703, "bitpos", -3, bitpos),
    Op::write(704, "bitop", -4, bitop).keys(KeySpec::Range(2, -1)),
    Op::write(705, "bitfield", -2, bitfield),
    Op::read(706, "bitfield_ro", -2, bitfield_ro),
];

/// One operation of `BITFIELD`.
#[derive(Clone, Copy)]
enum Action {
    Get,
    Set(i64, Overflow),
    Increment(i64, Overflow),
}

/// Parses `text * scale` as a bit offset, which Redis limits to 32 bits.
fn offset(text: &[u8], scale: usize) -> Result<usize, Failure> {
    let number = parse_i64(text).and_then(|number| usize::try_from(number).ok());
    let offset = number.and_then(|number| number.checked_mul(scale));
    let offset = offset.filter(|&offset| u32::try_from(offset).is_ok());
    offset.ok_or(Failure::fixed("ERR bit offset is not an integer or out of range"))
}

/// A stored string, and the bytes that a command has written over it.
struct Draft<'s, 'k> {
    stored: Content<'s, 'k>,
    written: BTreeMap<usize, u8>,
    /// The command pads the string.
    has_grown: bool,
}

impl Draft<'_, '_> {
    fn get(&mut self, field: Field) -> Result<i64, Failure> {
        let (window, field) = self.window(field)?;
        Ok(field.get(&window))
    }

    fn set(&mut self, field: Field, value: i64) -> Done {
        let (mut window, within) = self.window(field)?;
        within.set(&mut window, value);
        let offsets = field.offset / 8..field.end_byte();
        self.written.extend(offsets.zip(window));
        Ok(())
    }

    /// The bytes that hold a field, and the field within them.
    fn window(&mut self, field: Field) -> Result<([u8; 9], Field), Failure> {
        let (mut window, start) = ([0; 9], field.offset / 8);
        self.stored.scan(start..field.end_byte(), &mut |at, part| {
            window[at - start..][..part.len()].copy_from_slice(part);
            true
        })?;
        for (at, byte) in self.written.range(start..field.end_byte()) {
            window[at - start] = *byte;
        }
        let offset = field.offset % 8;
        Ok((window, Field { offset, ..field }))
    }
}

/// Pads a string to at least `length` bytes, and lets `change` read it, and write within these.
fn edit(
    keyspace: &mut Keyspace<'_>,
    key: &[u8],
    length: usize,
    change: impl FnOnce(&mut Draft<'_, '_>) -> Done,
) -> Done {
    let (written, old_length) = with_content(keyspace, key, |stored| {
        let stored = stored.unwrap_or(Content::Plain(&[]));
        let old_length = stored.len();
        let mut draft = Draft { stored, written: BTreeMap::new(), has_grown: old_length < length };
        change(&mut draft)?;
        Ok((draft.written, old_length))
    })?;
    let has_written = !written.is_empty();
    // As in Redis, the string grows even if every write overflows, but then without an event.
    if has_written || old_length < length {
        keyspace.patch_string(key, length.max(old_length), written)?;
    }
    if has_written {
        keyspace.notify(b'$', "setbit", key);
    }
    Ok(())
}

fn setbit(keyspace: &mut Keyspace<'_>, args: &Args<'_>, out: &mut Output) -> Done {
    let field = Field::bit(offset(args[2], 1)?);
    let new = parse_i64(args[3]).filter(|bit| matches!(bit, 0 | 1));
    let new = new.ok_or(Failure::fixed("ERR bit is not an integer or out of range"))?;
    edit(keyspace, args[1], field.end_byte(), |draft| {
        let old = draft.get(field)?;
        if draft.has_grown || old != new {
            draft.set(field, new)?;
        }
        out.integer(old);
        Ok(())
    })
}

fn getbit(keyspace: &mut Keyspace<'_>, args: &Args<'_>, out: &mut Output) -> Done {
    let field = Field::bit(offset(args[2], 1)?);
    edit(keyspace, args[1], 0, |draft| draft.get(field).map(|bit| out.integer(bit)))
}

fn unit(text: Option<&&[u8]>) -> Result<Unit, Failure> {
    match text {
        Some(text) if is(text, "BIT") => Ok(Unit::Bit),
        Some(text) if !is(text, "BYTE") => Err(Failure::SYNTAX),
        _ => Ok(Unit::Byte),
    }
}

/// As in Redis 7.2, the range is not validated if the key is absent.
fn bitcount(keyspace: &mut Keyspace<'_>, args: &Args<'_>, out: &mut Output) -> Done {
    let count = |mut content: Content<'_, '_>| {
        let range = match args.len() {
            2 => Range::ALL,
            4 | 5 => {
                let (start, end) = (integer(args[2])?, integer(args[3])?);
                if end < start && start < 0 {
                    return Ok(0);
                }
                let unit = unit(args.get(4))?;
                Range { start, end, unit }
            }
            _ => return Err(Failure::SYNTAX),
        };
        let mut count = 0;
        if let Some((first, last)) = range.bits(content.len()) {
            content.scan(first / 8..last / 8 + 1, &mut |at, part| {
                count += bits::count(part, Range::within((first, last), at)) as u64;
                true
            })?;
        }
        Ok(count)
    };
    out.count(with_content(keyspace, args[1], |content| content.map_or(Ok(0), count))?);
    Ok(())
}

fn bitpos(keyspace: &mut Keyspace<'_>, args: &Args<'_>, out: &mut Output) -> Done {
    let bit = match integer(args[2])? {
        0 => false,
        1 => true,
        _ => return Err(Failure::fixed("ERR The bit argument must be 1 or 0.")),
    };
    let search = |content: Option<Content<'_, '_>>| {
        let Some(mut content) = content else {
            return Ok((!bit).then_some(0));
        };
        if args.len() > 6 {
            return Err(Failure::SYNTAX);
        }
        let range = Range {
            start: args.get(3).map_or(Ok(0), |text| integer(text))?,
            unit: unit(args.get(5))?,
            end: args.get(4).map_or(Ok(-1), |text| integer(text))?,
        };
        let Some((first, last)) = range.bits(content.len()) else {
            return Ok(None);
        };
        let mut found = None;
        content.scan(first / 8..last / 8 + 1, &mut |at, part| {
            let within = bits::position(part, bit, Range::within((first, last), at));
            found = within.map(|it| at * 8 + it);
            found.is_none()
        })?;
        // Without an end, the zero after the string counts too.
        Ok(found.or_else(|| (args.len() < 5 && !bit).then_some(last + 1)))
    };
    match with_content(keyspace, args[1], search)? {
        Some(position) => out.count(position as u64),
        None => out.integer(-1),
    }
    Ok(())
}

fn bitop(keyspace: &mut Keyspace<'_>, args: &Args<'_>, out: &mut Output) -> Done {
    let (operator, target) = (args[1], args[2]);
    let combine: fn(&mut Vec<u8>, &[u8]) = match operator {
        _ if is(operator, "AND") => |result, next| bits::combine(result, next, |a, b| a & b),
        _ if is(operator, "OR") => |result, next| bits::combine(result, next, |a, b| a | b),
        _ if is(operator, "XOR") => |result, next| bits::combine(result, next, |a, b| a ^ b),
        _ if !is(operator, "NOT") => return Err(Failure::SYNTAX),
        _ if args.len() == 4 => |_, _| {},
        _ => {
            return Err(Failure::fixed("ERR BITOP NOT must be called with a single source key."));
        }
    };
    let mut result = keyspace.string(args[3])?.unwrap_or_default();
    if is(operator, "NOT") {
        result.iter_mut().for_each(|byte| *byte = !*byte);
    }
    for source in &args[4..] {
        keyspace.with_string(source, |it| combine(&mut result, it.unwrap_or_default()))?;
        if result.len().saturating_mul(args.len() - 3) > BITOP_SOURCE_BYTES_MAX {
            return Err(Failure::fixed(
                "ERR the padded sources of BITOP exceed 512 MiB; combine fewer at a time",
            ));
        }
    }
    out.count(result.len() as u64);
    let existed = keyspace.delete(target)?;
    if !result.is_empty() {
        keyspace.set_string(target, result)?;
        keyspace.notify(b'$', "set", target);
    } else if existed {
        keyspace.notify(b'g', "del", target);
    }
    Ok(())
}

fn parse_field(encoding: &[u8], position: &[u8]) -> Result<Field, Failure> {
    let width = encoding.get(1..).and_then(parse_i64);
    let (is_signed, width) = match (encoding.first(), width.map(usize::try_from)) {
        (Some(b'i'), Some(Ok(width @ 1..=64))) => (true, width),
        (Some(b'u'), Some(Ok(width @ 1..=63))) => (false, width),
        _ => {
            return Err(Failure::fixed(
                "ERR Invalid bitfield type. Use something like i16 u8. Note that u64 is not \
                 supported but i64 is.",
            ));
        }
    };
    let offset = match position {
        [b'#', index @ ..] => offset(index, width)?,
        _ => offset(position, 1)?,
    };
    Ok(Field { offset, width, is_signed })
}

fn parse_actions(mut rest: &Args<'_>) -> Result<Vec<(Field, Action)>, Failure> {
    let (mut actions, mut overflow) = (Vec::new(), Overflow::Wrap);
    loop {
        rest = match rest {
            [] => return Ok(actions),
            [name, encoding, at, tail @ ..] if is(name, "GET") => {
                actions.push((parse_field(encoding, at)?, Action::Get));
                tail
            }
            [name, encoding, at, value, tail @ ..] if is(name, "SET") => {
                let field = parse_field(encoding, at)?;
                actions.push((field, Action::Set(integer(value)?, overflow)));
                tail
            }
            [name, encoding, at, by, tail @ ..] if is(name, "INCRBY") => {
                let field = parse_field(encoding, at)?;
                actions.push((field, Action::Increment(integer(by)?, overflow)));
                tail
            }
            [name, mode, tail @ ..] if is(name, "OVERFLOW") => {
                overflow = match mode {
                    _ if is(mode, "WRAP") => Overflow::Wrap,
                    _ if is(mode, "SAT") => Overflow::Saturate,
                    _ if is(mode, "FAIL") => Overflow::Fail,
                    _ => return Err(Failure::fixed("ERR Invalid OVERFLOW type specified")),
                };
                tail
            }
            _ => return Err(Failure::SYNTAX),
        };
    }
}

/// The length of string that the writes need; `None` if there are only reads.
fn written_length(actions: &[(Field, Action)]) -> Option<usize> {
    let writes = actions.iter().filter(|it| !matches!(it.1, Action::Get));
    writes.map(|(field, _)| field.end_byte()).max()
}

fn bitfield_ro(keyspace: &mut Keyspace<'_>, args: &Args<'_>, out: &mut Output) -> Done {
    let actions = parse_actions(&args[2..])?;
    if written_length(&actions).is_some() {
        return Err(Failure::fixed("ERR BITFIELD_RO only supports the GET subcommand"));
    }
    edit(keyspace, args[1], 0, |draft| perform(draft, actions, out))
}

fn bitfield(keyspace: &mut Keyspace<'_>, args: &Args<'_>, out: &mut Output) -> Done {
    let actions = parse_actions(&args[2..])?;
    let length = written_length(&actions).unwrap_or(0);
    edit(keyspace, args[1], length, |draft| perform(draft, actions, out))
}

fn perform(draft: &mut Draft<'_, '_>, actions: Vec<(Field, Action)>, out: &mut Output) -> Done {
    out.array();
    for (field, action) in actions {
        let old = draft.get(field)?;
        let new = match action {
            Action::Get => Some(old),
            Action::Set(value, overflow) if field.is_signed => field.fit(value.into(), overflow),
            // A negative value overflows an unsigned field upwards, as in Redis.
            Action::Set(value, overflow) => field.fit(value.cast_unsigned().into(), overflow),
            Action::Increment(by, overflow) => {
                field.fit(i128::from(old) + i128::from(by), overflow)
            }
        };
        let Some(new) = new else {
            out.nil();
            continue;
        };
        if new != old || (draft.has_grown && !matches!(action, Action::Get)) {
            draft.set(field, new)?;
        }
        let returns_old = matches!(action, Action::Set(..));
        out.integer(if returns_old { old } else { new });
    }
    out.end();
    Ok(())
}
