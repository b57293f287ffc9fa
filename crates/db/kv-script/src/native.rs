//! Lua functions written in Rust: their arguments and their errors.

use std::rc::Rc;

use mlua::{Error, IntoLuaMulti, Lua, LuaString, MultiValue, Result, Table, Value};

use crate::budget::{Abort, Budget};
use crate::number::truncate;

/// An error reply that a function raises. Its text has its own code, and gets no position.
#[derive(Debug)]
pub(crate) struct Raised(pub(crate) String);

impl core::fmt::Display for Raised {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        f.write_str(&self.0)
    }
}

impl core::error::Error for Raised {}

pub(crate) fn raise(text: impl Into<String>) -> Error {
    Error::external(Raised(text.into()))
}

/// The message of an error, without the traceback that `mlua` adds.
pub(crate) fn message(error: &Error) -> String {
    match error {
        Error::CallbackError { cause, .. } => message(cause),
        Error::RuntimeError(text) | Error::MemoryError(text) => text.clone(),
        Error::SyntaxError { message, .. } => message.clone(),
        other => other.to_string(),
    }
}

/// The name that Lua's `type` gives.
pub(crate) fn type_name(value: &Value) -> &'static str {
    match value {
        Value::Integer(_) => "number",
        Value::LightUserData(_) | Value::Error(_) => "userdata",
        other => other.type_name(),
    }
}

pub(crate) const fn as_number(value: &Value) -> Option<f64> {
    match value {
        Value::Integer(integer) => Some(*integer as f64),
        Value::Number(number) => Some(*number),
        _ => None,
    }
}

pub(crate) const fn is_true(value: &Value) -> bool {
    !matches!(value, Value::Nil | Value::Boolean(false))
}

/// One call of a native function. Arguments are numbered from 1.
pub(crate) struct Args<'a> {
    pub(crate) lua: &'a Lua,
    pub(crate) budget: &'a Rc<Budget>,
    pub(crate) values: MultiValue,
    name: &'static str,
}

impl Args<'_> {
    pub(crate) fn len(&self) -> usize {
        self.values.len()
    }

    pub(crate) fn get(&self, nth: usize) -> Value {
        self.values.get(nth - 1).cloned().unwrap_or(Value::Nil)
    }

    pub(crate) fn bad(&self, nth: usize, why: &str) -> Error {
        Error::runtime(format!("bad argument #{nth} to '{}' ({why})", self.name))
    }

    pub(crate) fn expected(&self, nth: usize, wanted: &str) -> Error {
        let found = self.values.get(nth - 1).map_or("no value", type_name);
        self.bad(nth, &format!("{wanted} expected, got {found}"))
    }

    pub(crate) fn string(&self, nth: usize) -> Result<LuaString> {
        let string = self.lua.coerce_string(self.get(nth))?;
        string.ok_or_else(|| self.expected(nth, "string"))
    }

    pub(crate) fn number(&self, nth: usize) -> Result<f64> {
        let number = self.lua.coerce_number(self.get(nth))?;
        number.ok_or_else(|| self.expected(nth, "number"))
    }

    pub(crate) fn integer(&self, nth: usize) -> Result<i64> {
        self.number(nth).map(truncate)
    }

    pub(crate) fn integer_or(&self, nth: usize, default: i64) -> Result<i64> {
        match self.get(nth) {
            Value::Nil => Ok(default),
            _ => self.integer(nth),
        }
    }
}

/// A table of native functions under construction.
pub(crate) struct Module<'a> {
    pub(crate) lua: &'a Lua,
    pub(crate) budget: &'a Rc<Budget>,
    pub(crate) table: Table,
}

impl Module<'_> {
    /// Adds a function. Its runtime errors get the caller's position, as Lua's own do.
    pub(crate) fn add<R: IntoLuaMulti>(
        &self,
        name: &'static str,
        function: impl Fn(&Args<'_>) -> Result<R> + 'static,
    ) -> Result<()> {
        let function = move |args: &Args<'_>| function(args)?.into_lua_multi(args.lua);
        self.add_boxed(name, Box::new(function))
    }

    /// Not generic, so that `mlua`'s callback code is compiled once.
    fn add_boxed(&self, name: &'static str, function: Native) -> Result<()> {
        let budget = Rc::clone(self.budget);
        let function = self.lua.create_function(move |lua, values: MultiValue| {
            let budget = &budget;
            let args = Args { lua, budget, values, name };
            function(&args).map_err(|error| match error {
                Error::RuntimeError(text) => Error::runtime(position(lua) + &text),
                Error::MemoryError(_) => budget.abort(Abort::Memory),
                other => other,
            })
        })?;
        self.table.raw_set(name, function)
    }
}

type Native = Box<dyn Fn(&Args<'_>) -> Result<MultiValue>>;

/// `file:line: ` of the calling Lua function, or nothing.
fn position(lua: &Lua) -> String {
    let found = lua.inspect_stack(1, |frame| {
        let file = frame.source().short_src?.into_owned();
        Some(format!("{file}:{}: ", frame.current_line()?))
    });
    found.flatten().unwrap_or_default()
}
