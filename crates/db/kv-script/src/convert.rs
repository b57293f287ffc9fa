//! Conversions between replies and Lua values.

use mlua::{IntoLua, Lua, LuaString, Result, Table, Value};
use resp::{Encoder, Protocol};

use crate::budget::{Budget, DEPTH_MAX};
use crate::native::{Args, as_number};
use crate::number::truncate;

/// The text of an error as scripts see it: a single word gets the code `ERR`.
pub(crate) fn error_text(text: &[u8]) -> String {
    let text = String::from_utf8_lossy(text);
    let (code, rest) = text.split_once(' ').unwrap_or(("ERR", &text));
    format!("{code} {}", rest.trim_matches(['\r', '\n']))
}

/// A command's reply as the script sees it.
pub(crate) fn to_lua(args: &Args<'_>, reply: &resp::Value, protocol: Protocol) -> Result<Value> {
    let lua = args.lua;
    args.budget.spend(16)?;
    let string = |bytes: &[u8]| lua.create_string(bytes).map(Value::String);
    let (field, value) = match reply {
        resp::Value::Null if protocol == Protocol::Resp2 => return Ok(Value::Boolean(false)),
        resp::Value::Null => return Ok(Value::Nil),
        resp::Value::Integer(integer) => return Ok(Value::Number(*integer as f64)),
        resp::Value::Boolean(boolean) => return Ok(Value::Boolean(*boolean)),
        resp::Value::Bulk(bytes) => return string(bytes),
        resp::Value::Array(items) | resp::Value::Push(items) => {
            let table = lua.create_table_with_capacity(items.len(), 0)?;
            for (nth, item) in items.iter().enumerate() {
                table.raw_seti(nth + 1, to_lua(args, item, protocol)?)?;
            }
            return Ok(Value::Table(table));
        }
        resp::Value::Simple(text) => ("ok", string(text)?),
        resp::Value::Error(text) => ("err", error_text(text).into_lua(lua)?),
        resp::Value::Double(number) => ("double", Value::Number(*number)),
        resp::Value::BigNumber(digits) => ("big_number", string(digits)?),
        resp::Value::Verbatim { format, text } => {
            let fields = [("string", string(text)?), ("format", string(format)?)];
            let table = lua.create_table_from(fields)?;
            ("verbatim_string", Value::Table(table))
        }
        resp::Value::Set(members) => {
            let table = lua.create_table()?;
            for member in members {
                table.raw_set(to_lua(args, member, protocol)?, true)?;
            }
            ("set", Value::Table(table))
        }
        resp::Value::Map(pairs) => {
            let table = lua.create_table()?;
            for (key, value) in pairs {
                table.raw_set(to_lua(args, key, protocol)?, to_lua(args, value, protocol)?)?;
            }
            ("map", Value::Table(table))
        }
    };
    lua.create_table_from([(field, value)]).map(Value::Table)
}

/// The fields that make a table a special reply. They are looked up in every table of a result,
/// and each new Lua string would take a protected call.
pub(crate) struct Fields {
    err: LuaString,
    ok: LuaString,
    double: LuaString,
    big_number: LuaString,
    verbatim_string: LuaString,
    map: LuaString,
    set: LuaString,
}

impl Fields {
    pub(crate) fn new(lua: &Lua) -> Result<Self> {
        Ok(Self {
            err: lua.create_string("err")?,
            ok: lua.create_string("ok")?,
            double: lua.create_string("double")?,
            big_number: lua.create_string("big_number")?,
            verbatim_string: lua.create_string("verbatim_string")?,
            map: lua.create_string("map")?,
            set: lua.create_string("set")?,
        })
    }
}

/// Writes a script's result as a reply. It calls no metamethod, so no script code runs.
pub(crate) struct ReplyWriter<'a, 'o> {
    pub(crate) out: &'a mut Encoder<'o>,
    pub(crate) budget: &'a Budget,
    pub(crate) fields: &'a Fields,
    /// The version that the script chose with `redis.setresp`.
    pub(crate) protocol: Protocol,
    /// The length of the output before this reply.
    pub(crate) start: usize,
}

impl ReplyWriter<'_, '_> {
    pub(crate) fn write(&mut self, value: &Value, depth: usize) -> Result<()> {
        self.budget.hold(self.out.len() - self.start)?;
        match value {
            _ if depth > DEPTH_MAX => self.out.error("ERR reached lua stack limit"),
            Value::String(text) => self.out.bulk(&text.as_bytes()),
            Value::Boolean(it) if self.protocol == Protocol::Resp3 => self.out.boolean(*it),
            Value::Boolean(true) => self.out.integer(1),
            Value::Table(table) => return self.table(table, depth + 1),
            other => match as_number(other) {
                Some(number) => self.out.integer(truncate(number)),
                None => self.out.null(),
            },
        }
        Ok(())
    }

    fn table(&mut self, table: &Table, depth: usize) -> Result<()> {
        if let Some(leaf) = leaf(table, self.fields)? {
            self.out.value(&leaf);
            return Ok(());
        }
        for (field, is_map) in [(&self.fields.map, true), (&self.fields.set, false)] {
            let Value::Table(entries) = table.raw_get(field)? else {
                continue;
            };
            let count = entries.pairs::<Value, Value>().count();
            self.budget.spend(count)?;
            if is_map {
                self.out.map(count);
            } else {
                self.out.set(count);
            }
            return entries.for_each(|key: Value, value: Value| {
                self.write(&key, depth)?;
                if is_map {
                    self.write(&value, depth)?;
                }
                Ok(())
            });
        }
        let mut count = 0;
        while !table.raw_get::<Value>(count + 1)?.is_nil() {
            count += 1;
        }
        self.budget.spend(count)?;
        self.out.array(count);
        (1..=count).try_for_each(|nth| self.write(&table.raw_get(nth)?, depth))
    }
}

/// The reply that a table with a special field stands for.
fn leaf(table: &Table, fields: &Fields) -> Result<Option<resp::Value>> {
    fn text(table: &Table, field: impl IntoLua) -> Result<Option<Vec<u8>>> {
        let value: Value = table.raw_get(field)?;
        Ok(value.as_string().map(|it| it.as_bytes().to_vec()))
    }
    if let Some(text) = text(table, &fields.err)? {
        let end = text.iter().rposition(|it| !matches!(it, b'\r' | b'\n'));
        let text = text[..end.map_or(0, |end| end + 1)].to_vec();
        return Ok(Some(resp::Value::Error(text.into())));
    }
    if let Some(text) = text(table, &fields.ok)? {
        return Ok(Some(resp::Value::Simple(text.into())));
    }
    if let Some(number) = as_number(&table.raw_get(&fields.double)?) {
        return Ok(Some(resp::Value::Double(number)));
    }
    if let Some(mut digits) = text(table, &fields.big_number)? {
        let ends = digits.iter_mut().filter(|it| matches!(it, b'\r' | b'\n'));
        ends.for_each(|it| *it = b' ');
        return Ok(Some(resp::Value::BigNumber(digits.into())));
    }
    if let Value::Table(inner) = table.raw_get(&fields.verbatim_string)?
        && let (Some(name), Some(text)) = (text(&inner, "format")?, text(&inner, "string")?)
    {
        let format = [0, 1, 2].map(|at| name.get(at).copied().unwrap_or(b' '));
        let text = text.into();
        return Ok(Some(resp::Value::Verbatim { format, text }));
    }
    Ok(None)
}
