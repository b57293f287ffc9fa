//! A Lua state with the globals of `sandbox.lua`, and protected calls into it.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Instant;

use mlua::chunk::ChunkMode;
use mlua::{Function, HookTriggers, Lua, LuaOptions, Result, StdLib, Table, Value, VmState};

use crate::api::{self, Session};
use crate::budget::{Abort, Budget};
use crate::convert::Fields;
use crate::native::{Args, Module, Raised, is_true, message};
use crate::{bit, functions, json, msgpack, packing, strings};

/// Instructions between two readings of the clock. One may copy a string as large as the heap.
const INSTRUCTIONS_PER_CHECK: u32 = 256;

/// Lua collects whenever its heap has doubled, and a sandbox is small. This much ballast makes that
/// several times rarer. It is at most a 64th of the memory limit.
const BALLAST_BYTES: usize = 512 << 10;

const SANDBOX: &str = "@sandbox";

/// Stack frames that are searched for the script's own code.
const FRAMES_MAX: usize = 16;

/// The source and line at which an error was raised.
type Position = Option<(String, usize)>;

pub(crate) struct Sandbox {
    pub(crate) lua: Lua,
    pub(crate) budget: Rc<Budget>,
    pub(crate) session: Rc<Session>,
    pub(crate) fields: Fields,
    runner: Function,
    position: Rc<RefCell<Position>>,
}

/// The kind of code that is run. `sandbox.lua` has the same numbers.
#[derive(Clone, Copy)]
pub(crate) enum Mode {
    Script = 0,
    Function = 1,
    /// The top level of a library.
    Library = 2,
}

/// An error that a script did not catch.
pub(crate) struct Failure {
    /// The text of the error reply, with its code.
    pub(crate) text: String,
    pub(crate) position: Position,
}

impl Sandbox {
    pub(crate) fn new(budget: Rc<Budget>, session: Rc<Session>) -> Result<Self> {
        let libraries = StdLib::TABLE | StdLib::STRING | StdLib::MATH;
        let lua = Lua::new_with(libraries, LuaOptions::new())?;
        let modules = lua.create_table()?;
        let module = |name: &str| {
            let table = lua.create_table()?;
            modules.raw_set(name, &table)?;
            let (lua, budget) = (&lua, &budget);
            Result::Ok(Module { lua, budget, table })
        };
        api::register(&module("redis")?, &session)?;
        api::register_random(&module("math")?, &session)?;
        functions::register(&module("loading")?, &session)?;
        strings::register(&module("string")?)?;
        json::register(&module("cjson")?, &session)?;
        msgpack::register(&module("cmsgpack")?)?;
        packing::register(&module("struct")?)?;
        bit::register(&module("bit")?)?;
        // Scripts subtract two readings, so the origin does not matter.
        let began = Instant::now();
        module("os")?.add("clock", move |_| Ok(began.elapsed().as_secs_f64()))?;
        let position = Rc::default();
        let native = natives(&lua, &budget, &position)?;
        let source = lua.load(include_str!("sandbox.lua")).set_name(SANDBOX);
        let runner = source.call((native, modules))?;
        let ballast = vec![0; BALLAST_BYTES.min(budget.limits.memory_bytes / 64)];
        lua.set_named_registry_value("ballast", lua.create_string(ballast)?)?;
        let checked = Rc::clone(&budget);
        let triggers = HookTriggers::new().every_nth_instruction(INSTRUCTIONS_PER_CHECK);
        lua.set_global_hook(triggers, move |_, _| checked.check().map(|()| VmState::Continue))?;
        lua.set_memory_limit(budget.limits.memory_bytes)?;
        Ok(Self { fields: Fields::new(&lua)?, lua, budget, session, runner, position })
    }

    /// Runs code in a protected call.
    pub(crate) fn run(
        &self,
        mode: Mode,
        code: &Function,
        inputs: Option<(Table, Table)>,
    ) -> Result<core::result::Result<Value, Failure>> {
        let (keys, arguments) = inputs.unzip();
        let (ok, result): (bool, Value) = self.runner.call((mode as u8, code, keys, arguments))?;
        let position = self.position.take();
        if ok {
            return Ok(Ok(result));
        }
        let mut text = match &result {
            Value::Error(error) => match error.downcast_ref::<Raised>() {
                Some(Raised(text)) => text.clone(),
                None => format!("ERR {}", message(error)),
            },
            Value::Table(table) => match self.lua.coerce_string(table.raw_get("err")?)? {
                Some(text) => text.to_string_lossy(),
                None => "ERR unknown error".to_owned(),
            },
            // Lua calls no handler for this error, so it has no position.
            Value::String(text) if position.is_none() && *text == "not enough memory" => {
                return Err(self.budget.abort(Abort::Memory));
            }
            Value::String(text) => format!("ERR {}", text.to_string_lossy()),
            other => format!("ERR {}", other.to_string()?),
        };
        // Hide the sandbox's wrappers from the script's error.
        if let Some(rest) = text.strip_prefix("ERR sandbox:")
            && let Some((_, rest)) = rest.split_once(": ")
            && let Some((source, line)) = &position
        {
            text = format!("ERR {}:{line}: {rest}", source.trim_start_matches('@'));
        }
        Ok(Err(Failure { text, position }))
    }
}

/// Compiles source text. Bytecode is refused: Lua does not verify it.
pub(crate) fn compile(lua: &Lua, name: &str, source: &[u8]) -> Result<Function> {
    let chunk = lua.load(source).set_name(name);
    chunk.set_mode(ChunkMode::Text).into_function()
}

/// The functions that `sandbox.lua` builds on.
fn natives(lua: &Lua, budget: &Rc<Budget>, position: &Rc<RefCell<Position>>) -> Result<Table> {
    let table = lua.create_table()?;
    let module = Module { lua, budget, table };
    module.add("check", |args| {
        if is_true(&args.get(1)) {
            return Err(args.budget.abort(Abort::Memory));
        }
        args.budget.check()
    })?;
    module.add("describe", describe)?;
    let position = Rc::clone(position);
    module.add("locate", move |args| {
        position.replace(locate(args.lua));
        Ok(args.get(1))
    })?;
    module.add("loadstring", |args| {
        let source = args.string(1)?;
        let name = args.string(if args.get(2).is_nil() { 1 } else { 2 })?;
        args.budget.check()?;
        match compile(args.lua, &name.to_string_lossy(), &source.as_bytes()) {
            Ok(function) => Ok((Some(function), None)),
            Err(error) => Ok((None, Some(message(&error)))),
        }
    })?;
    Ok(module.table)
}

/// Turns the error of a native function into the value that Redis raises.
fn describe(args: &Args<'_>) -> Result<Value> {
    let Value::Error(error) = args.get(1) else {
        return Ok(args.get(1));
    };
    let text = args.lua.create_string(message(&error))?;
    if error.downcast_ref::<Raised>().is_some() {
        let table = args.lua.create_table_from([("err", text)])?;
        return Ok(Value::Table(table));
    }
    Ok(Value::String(text))
}

/// The innermost frame of the script's own code.
fn locate(lua: &Lua) -> Position {
    (1..FRAMES_MAX).find_map(|level| {
        let found = lua.inspect_stack(level, |frame| {
            let source = frame.source().source.filter(|it| it != SANDBOX)?;
            Some((source.into_owned(), frame.current_line()?))
        });
        found.flatten()
    })
}
