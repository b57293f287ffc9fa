//! `string.find`, `match`, `gmatch` and `gsub`. Lua's own cannot be interrupted, and some patterns
//! take exponential time.

use core::ops::Range;
use std::cell::Cell;
use std::rc::Rc;

use mlua::{Error, Function, IntoLua, Lua, MultiValue, Result, Value};

use crate::native::{Args, Module, is_true, type_name};
use crate::pattern::{Capture, Matcher};

pub(crate) fn register(module: &Module<'_>) -> Result<()> {
    module.add("find", |args| find(args, true))?;
    module.add("match", |args| find(args, false))?;
    module.add("gmatch", iterator)?;
    module.add("gfind", iterator)?;
    // A replacement function is called through `pcall`, so that its error is passed on unchanged.
    let pcall: Function = module.lua.globals().raw_get("pcall")?;
    module.add("gsub", move |args| substitute(args, &pcall))
}

/// One match in a subject.
struct Found<'a> {
    lua: &'a Lua,
    subject: &'a [u8],
    range: Range<usize>,
    captures: &'a [Capture],
}

impl Found<'_> {
    /// A capture. Without any, the first one is the whole match.
    fn capture(&self, nth: usize) -> Result<Value> {
        let range = match self.captures.get(nth) {
            Some(Capture::Text(range)) => range,
            Some(Capture::Position(at)) => return (at + 1).into_lua(self.lua),
            Some(Capture::Open(_)) => return Err(Error::runtime("unfinished capture")),
            None if nth == 0 => &self.range,
            None => return Err(Error::runtime("invalid capture index")),
        };
        let text = self.lua.create_string(&self.subject[range.clone()]);
        text.map(Value::String)
    }

    fn captures(&self, count_min: usize) -> Result<MultiValue> {
        let count = self.captures.len().max(count_min);
        (0..count).map(|nth| self.capture(nth)).collect()
    }
}

fn find(args: &Args<'_>, wants_positions: bool) -> Result<MultiValue> {
    let (subject, pattern) = (args.string(1)?.as_bytes(), args.string(2)?.as_bytes());
    let from = args.integer_or(3, 1)?;
    let distance = usize::try_from(from.unsigned_abs()).unwrap_or(usize::MAX);
    let from = if from < 0 {
        subject.len().saturating_sub(distance)
    } else {
        distance.saturating_sub(1).min(subject.len())
    };
    let anchored = pattern.strip_prefix(b"^");
    let mut matcher = Matcher::new(&subject, anchored.unwrap_or(&pattern), args.budget);
    let mut visible = pattern.iter().take_while(|it| **it != 0);
    let is_plain = is_true(&args.get(4)) || !visible.any(|it| b"^$*+?.([%-".contains(it));
    let range = if wants_positions && is_plain {
        find_plain(args, &subject, &pattern, from)?
    } else if anchored.is_some() {
        matcher.match_at(from)?.map(|end| from..end)
    } else {
        matcher.search(from)?
    };
    let Some(range) = range else {
        return Ok(MultiValue::from_vec(vec![Value::Nil]));
    };
    let found = Found { lua: args.lua, subject: &subject, range, captures: &matcher.captures };
    let mut values = found.captures(usize::from(!wants_positions))?;
    if wants_positions {
        values.push_front(found.range.end.into_lua(args.lua)?);
        values.push_front((found.range.start + 1).into_lua(args.lua)?);
    }
    Ok(values)
}

fn find_plain(
    args: &Args<'_>,
    subject: &[u8],
    needle: &[u8],
    from: usize,
) -> Result<Option<Range<usize>>> {
    for start in from..=subject.len() {
        args.budget.spend(1 + needle.len() / 64)?;
        if subject[start..].starts_with(needle) {
            return Ok(Some(start..start + needle.len()));
        }
    }
    Ok(None)
}

fn iterator(args: &Args<'_>) -> Result<Function> {
    let (subject, pattern) = (args.string(1)?, args.string(2)?);
    let (budget, next) = (Rc::clone(args.budget), Cell::new(0));
    let step = args.lua.create_function(
        move |lua, (subject, pattern): (mlua::LuaString, mlua::LuaString)| {
            let (subject, pattern) = (subject.as_bytes(), pattern.as_bytes());
            let mut matcher = Matcher::new(&subject, &pattern, &budget);
            let Some(range) = matcher.search(next.get())? else {
                return Ok(MultiValue::new());
            };
            next.set(range.end + usize::from(range.is_empty()));
            let found = Found { lua, subject: &subject, range, captures: &matcher.captures };
            found.captures(1)
        },
    )?;
    // Bound as upvalues: strings in the closure would each hold one of `mlua`'s few references
    // until the next garbage collection.
    step.bind((subject, pattern))
}

fn substitute(args: &Args<'_>, pcall: &Function) -> Result<(Value, i64)> {
    let (subject, pattern) = (args.string(1)?.as_bytes(), args.string(2)?.as_bytes());
    let replacement = match args.get(3) {
        Value::Integer(_) | Value::Number(_) => Value::String(args.string(3)?),
        it @ (Value::String(_) | Value::Table(_) | Value::Function(_)) => it,
        _ => return Err(args.bad(3, "string/function/table expected")),
    };
    let count_max = args.integer_or(4, i64::MAX)?;
    let anchored = pattern.strip_prefix(b"^");
    let mut matcher = Matcher::new(&subject, anchored.unwrap_or(&pattern), args.budget);
    let (mut out, mut at, mut count) = (Vec::new(), 0, 0);
    while count < count_max {
        let end = matcher.match_at(at)?;
        if let Some(end) = end {
            count += 1;
            let found = Found {
                lua: args.lua,
                subject: &subject,
                range: at..end,
                captures: &matcher.captures,
            };
            replace(args, &found, (&replacement, pcall), &mut out)?;
        }
        match (end, subject.get(at)) {
            (Some(end), _) if end > at => at = end,
            (_, Some(byte)) => {
                out.push(*byte);
                at += 1;
            }
            (_, None) => break,
        }
        if anchored.is_some() {
            break;
        }
    }
    out.extend_from_slice(&subject[at..]);
    Ok((Value::String(args.lua.create_string(out)?), count))
}

fn replace(
    args: &Args<'_>,
    found: &Found<'_>,
    (replacement, pcall): (&Value, &Function),
    out: &mut Vec<u8>,
) -> Result<()> {
    let whole = &found.subject[found.range.clone()];
    let append = |value: Value, out: &mut Vec<u8>| {
        let kind = type_name(&value);
        let Some(text) = args.lua.coerce_string(value)? else {
            let why = format!("invalid replacement value (a {kind})");
            return Err(Error::runtime(why));
        };
        out.extend_from_slice(&text.as_bytes());
        Ok(())
    };
    let value = match replacement {
        Value::Table(table) => table.get(found.capture(0)?)?,
        Value::Function(function) => match pcall.call((function, found.captures(1)?))? {
            (true, value) => value,
            (false, Value::Error(error)) => return Err(*error),
            (false, error) => return Err(rethrown(error)?),
        },
        template => {
            let template = template.as_string().map(mlua::LuaString::as_bytes);
            let mut bytes = template.as_deref().unwrap_or_default().iter().copied();
            while let Some(byte) = bytes.next() {
                match (byte == b'%').then(|| bytes.next().unwrap_or(0)) {
                    Some(b'0') => out.extend_from_slice(whole),
                    Some(digit @ b'1'..=b'9') => {
                        append(found.capture(usize::from(digit - b'1'))?, out)?;
                    }
                    escaped => out.push(escaped.unwrap_or(byte)),
                }
                args.budget.hold(out.len())?;
            }
            return Ok(());
        }
    };
    if is_true(&value) {
        append(value, out)?;
    } else {
        out.extend_from_slice(whole);
    }
    // The heap counts too: replacement functions can nest calls, each with its own buffer.
    args.budget.hold(out.len() + args.lua.used_memory())
}

/// An error that a replacement function raised, in a form that gets no second position.
fn rethrown(error: Value) -> Result<Error> {
    Ok(match error {
        Value::Table(table) => crate::native::raise(table.raw_get::<String>("err")?),
        Value::String(text) if text == "not enough memory" => {
            Error::MemoryError(text.to_string_lossy())
        }
        other => Error::external(other.to_string()?),
    })
}
