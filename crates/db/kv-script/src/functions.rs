//! Function libraries: `redis.register_function`.

use std::rc::Rc;

use mlua::{Function, Result, Table, Value};

use crate::api::{Session, register_common};
use crate::header::{BAD_NAME, Flags, is_name};
use crate::native::{Args, Module, raise};

/// A library, as `FUNCTION LIST` describes it.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Library {
    /// Its name.
    pub name: String,
    /// Its functions, in the order of registration.
    pub functions: Vec<FunctionInfo>,
}

/// One function of a library.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct FunctionInfo {
    /// Its name.
    pub name: String,
    /// Its description.
    pub description: Option<String>,
    /// Its flags.
    pub flags: Flags,
}

pub(crate) type Registered = (FunctionInfo, Function);

/// The `redis` table of a library's top level.
pub(crate) fn register(module: &Module<'_>, session: &Rc<Session>) -> Result<()> {
    register_common(module)?;
    let session = Rc::clone(session);
    module.add("register_function", move |args| {
        let mut registered = session.registered.borrow_mut();
        let Some(registered) = &mut *registered else {
            return Err(raise(
                "ERR redis.register_function can only be called on FUNCTION LOAD command",
            ));
        };
        let (info, callback) = parse(args).map_err(|why| raise(format!("ERR {why}")))?;
        if !is_name(&info.name) {
            return Err(raise(format!("ERR Library {BAD_NAME}")));
        }
        let is_same = |other: &Registered| other.0.name.eq_ignore_ascii_case(&info.name);
        if registered.iter().any(is_same) {
            return Err(raise("ERR Function already exists in the library"));
        }
        if registered.len() == FUNCTIONS_MAX {
            return Err(raise("ERR a library has at most 256 functions"));
        }
        registered.push((info, callback));
        Ok(())
    })
}

/// Functions in one library.
const FUNCTIONS_MAX: usize = 256;

type Parsed<T> = core::result::Result<T, &'static str>;

fn parse(args: &Args<'_>) -> Parsed<Registered> {
    match (args.len(), args.get(1), args.get(2)) {
        (1, Value::Table(table), _) => parse_table(&table),
        (1, ..) => {
            Err("calling redis.register_function with a single argument is only applicable to Lua \
             table (representing named arguments).")
        }
        (2, Value::String(name), Value::Function(callback)) => {
            let name = name.to_string_lossy();
            let info = FunctionInfo::default();
            Ok((FunctionInfo { name, ..info }, callback))
        }
        (2, Value::String(_), _) => {
            Err("second argument to redis.register_function must be a function")
        }
        (2, ..) => Err("first argument to redis.register_function must be a string"),
        _ => Err("wrong number of arguments to redis.register_function"),
    }
}

fn parse_table(table: &Table) -> Parsed<Registered> {
    let text = |value: &Value| value.as_string().map(mlua::LuaString::to_string_lossy);
    let (mut info, mut name, mut callback) = (FunctionInfo::default(), None, None);
    for (key, value) in table.pairs::<Value, Value>().flatten() {
        let key = text(&key);
        let key =
            key.ok_or("named argument key given to redis.register_function is not a string")?;
        match &*key.to_ascii_lowercase() {
            "function_name" => {
                let why =
                    "function_name argument given to redis.register_function must be a string";
                name = Some(text(&value).ok_or(why)?);
            }
            "description" => {
                let why = "description argument given to redis.register_function must be a string";
                info.description = Some(text(&value).ok_or(why)?);
            }
            "callback" => {
                let why = "callback argument given to redis.register_function must be a function";
                callback = Some(value.as_function().ok_or(why)?.clone());
            }
            "flags" => {
                let why = "flags argument to redis.register_function must be a table representing \
                    function flags";
                for flag in value.as_table().ok_or(why)?.sequence_values::<Value>() {
                    let flag = flag.ok().as_ref().and_then(text);
                    let flags = flag.and_then(|it| info.flags.with(&it.to_ascii_lowercase()));
                    info.flags = flags.ok_or("unknown flag given")?;
                }
            }
            _ => return Err("unknown argument given to redis.register_function"),
        }
    }
    info.name = name.ok_or("redis.register_function must get a function name argument")?;
    let callback = callback.ok_or("redis.register_function must get a callback argument")?;
    Ok((info, callback))
}
