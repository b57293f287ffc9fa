//! The `redis` table, and the host that it calls.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

use bytes::BytesMut;
use mlua::{Result, Table, Value};
use resp::{Encoder, Protocol, ValueDecoder};
use stdx::Prng;

use crate::budget::Abort;
use crate::convert::{error_text, to_lua};
use crate::functions::Registered;
use crate::interpreter::sha1_hex;
use crate::json::Settings;
use crate::native::{Args, Module, as_number, raise};
use crate::number::{shortest, truncate};

/// The version of Redis whose behaviour scripts get.
const VERSION: (&str, u32) = ("7.4.0", 0x00_07_04_00);

/// The longest line that `redis.log` writes.
const LOG_BYTES_MAX: usize = 1_024;

/// The longest request or reply whose buffer the next `redis.call` reuses.
const REUSED_BYTES_MAX: usize = 4 << 10;

/// The database behind `redis.call`. Requests are RESP arrays of bulk strings.
pub trait Host {
    /// Runs a request, and writes one reply, which may be an error.
    ///
    /// # Errors
    ///
    /// When the script must stop.
    fn call(&mut self, request: &[u8], reply: &mut Encoder<'_>) -> core::result::Result<(), Abort>;

    /// Returns true if the caller may run a request; `None` if the command is unknown.
    fn allows(&mut self, request: &[u8]) -> Option<bool>;

    /// Grants more time to a script that has used up [`crate::Limits::time`], or its last extension.
    ///
    /// # Errors
    ///
    /// When the script must stop, which is the default.
    fn extend_time(&mut self) -> core::result::Result<Duration, Abort> {
        Err(Abort::Time)
    }
}

/// The state that native functions share.
pub(crate) struct Session {
    host: Rc<RefCell<dyn Host>>,
    /// The version of the replies that the script sees.
    pub(crate) protocol: Cell<Protocol>,
    pub(crate) json: Cell<Settings>,
    pub(crate) random: RefCell<Prng>,
    /// The functions of the library that is being loaded.
    pub(crate) registered: RefCell<Option<Vec<Registered>>>,
    /// Empty buffers for the request and the reply of a call.
    buffers: Cell<(BytesMut, BytesMut)>,
}

impl Session {
    pub(crate) fn new(host: Rc<RefCell<dyn Host>>) -> Self {
        Self {
            host,
            protocol: Cell::default(),
            json: Cell::default(),
            random: RefCell::new(Prng::from_seed(0)),
            registered: RefCell::default(),
            buffers: Cell::default(),
        }
    }

    /// Resets what an earlier script may have changed.
    pub(crate) fn reset(&self, seed: u64) {
        self.protocol.take();
        self.json.take();
        self.random.replace(Prng::from_seed(seed));
    }
}

pub(crate) fn register(module: &Module<'_>, session: &Rc<Session>) -> Result<()> {
    register_common(module)?;
    for (name, raises) in [("call", true), ("pcall", false)] {
        let session = Rc::clone(session);
        module.add(name, move |args| match call(&session, args)? {
            (resp::Value::Error(text), _) if raises => Err(raise(error_text(&text))),
            (resp::Value::Integer(integer), _) => Ok(Value::Number(integer as f64)),
            (reply, bytes) => {
                let build = || to_lua(args, &reply, session.protocol.get());
                args.budget.decode(args.lua, bytes, build)
            }
        })?;
    }
    let shared = Rc::clone(session);
    module.add("acl_check_cmd", move |args| {
        let request = request(args, BytesMut::new())?.map_err(raise)?;
        let allows = shared.host.borrow_mut().allows(&request);
        allows.ok_or_else(|| raise("ERR Invalid command passed to redis.acl_check_cmd()"))
    })?;
    let shared = Rc::clone(session);
    module.add("setresp", move |args| {
        shared.protocol.set(match (args.len(), args.integer(1)) {
            (1, Ok(2)) => Protocol::Resp2,
            (1, Ok(3)) => Protocol::Resp3,
            (1, _) => return Err(raise("ERR RESP version must be 2 or 3.")),
            _ => return Err(raise("ERR redis.setresp() requires one argument.")),
        });
        Ok(())
    })?;
    module.add("sha1hex", |args| match (args.len(), args.string(1)) {
        (1, Ok(text)) => {
            args.budget.spend(text.as_bytes().len())?;
            Ok(sha1_hex(&text.as_bytes()))
        }
        (1, Err(_)) => Ok(sha1_hex(b"")),
        _ => Err(raise("ERR wrong number of arguments")),
    })?;
    module.add("error_reply", |args| single_field(args, "err"))?;
    module.add("status_reply", |args| single_field(args, "ok"))?;
    // Effects are always replicated, and there is no debugger.
    module.add("replicate_commands", |_| Ok(true))?;
    module.add("breakpoint", |_| Ok(false))?;
    module.add("debug", |_| Ok(()))?;
    module.add("set_repl", |args| match (args.len(), args.integer(1)) {
        (1, Ok(0..=3)) => Ok(()),
        (1, _) => Err(raise(
            "ERR Invalid replication flags. Use REPL_AOF, REPL_REPLICA, REPL_ALL or REPL_NONE.",
        )),
        _ => Err(raise("ERR redis.set_repl() requires one argument.")),
    })?;
    let names = ["REPL_NONE", "REPL_AOF", "REPL_REPLICA", "REPL_ALL"];
    for (name, flag) in names.into_iter().zip(0..).chain([("REPL_SLAVE", 2)]) {
        module.table.raw_set(name, flag)?;
    }
    Ok(())
}

/// The part of `redis` that is also available while a library is loaded.
pub(crate) fn register_common(module: &Module<'_>) -> Result<()> {
    module.table.raw_set("REDIS_VERSION", VERSION.0)?;
    module.table.raw_set("REDIS_VERSION_NUM", VERSION.1)?;
    let names = ["LOG_DEBUG", "LOG_VERBOSE", "LOG_NOTICE", "LOG_WARNING"];
    for (name, level) in names.into_iter().zip(0..) {
        module.table.raw_set(name, level)?;
    }
    module.add("log", log)
}

/// Replaces `math.random`, whose state is global to the process.
pub(crate) fn register_random(module: &Module<'_>, session: &Rc<Session>) -> Result<()> {
    let shared = Rc::clone(session);
    module.add("randomseed", move |args| {
        let seed = args.integer(1)?.cast_unsigned();
        shared.random.replace(Prng::from_seed(seed));
        Ok(())
    })?;
    let shared = Rc::clone(session);
    module.add("random", move |args| {
        let fraction = (shared.random.borrow_mut().next_u64() >> 11) as f64 / (1u64 << 53) as f64;
        let (low, high) = match args.len() {
            0 => return Ok(fraction),
            1 => (1.0, args.number(1)?.trunc()),
            2 => (args.number(1)?.trunc(), args.number(2)?.trunc()),
            _ => return Err(mlua::Error::runtime("wrong number of arguments")),
        };
        if low > high {
            return Err(args.bad(args.len(), "interval is empty"));
        }
        Ok((fraction * (high - low + 1.0)).floor() + low)
    })
}

/// Returns the reply, and the length of its encoding.
fn call(session: &Session, args: &Args<'_>) -> Result<(resp::Value, usize)> {
    args.budget.check()?;
    let (buffer, mut reply) = session.buffers.take();
    let mut request = match request(args, buffer)? {
        Ok(request) => request,
        Err(text) => return Ok((resp::Value::Error(text.into()), text.len())),
    };
    let mut out = Encoder::new(&mut reply, session.protocol.get());
    let called = session.host.borrow_mut().call(&request, &mut out);
    called.map_err(|reason| args.budget.abort(reason))?;
    args.budget.hold(reply.len())?;
    let bytes = reply.len();
    let is_reused = request.len().max(bytes) <= REUSED_BYTES_MAX;
    let value = ValueDecoder::new().decode(&mut reply).ok().flatten();
    if is_reused {
        request.clear();
        reply.clear();
        session.buffers.set((request, reply));
    }
    let value = value.ok_or_else(|| raise("ERR the command's reply is too large for a script"))?;
    Ok((value, bytes))
}

/// Encodes the arguments into an empty buffer, or gives the text of the error reply.
fn request(
    args: &Args<'_>,
    mut request: BytesMut,
) -> Result<core::result::Result<BytesMut, &'static str>> {
    if args.len() == 0 {
        return Ok(Err("ERR Please specify at least one argument for this redis lib call"));
    }
    let mut out = Encoder::new(&mut request, Protocol::Resp2);
    out.array(args.len());
    for value in &args.values {
        match (value, as_number(value)) {
            (Value::String(text), _) => out.bulk(&text.as_bytes()),
            (_, Some(number)) => out.bulk(shortest(number).as_bytes()),
            _ => {
                return Ok(Err("ERR Lua redis lib command arguments must be strings or integers"));
            }
        }
        args.budget.hold(out.len())?;
    }
    Ok(Ok(request))
}

fn single_field(args: &Args<'_>, field: &str) -> Result<Table> {
    match (args.len(), args.get(1)) {
        (1, Value::String(text)) if field == "err" => {
            let text = text.as_bytes();
            let text = error_text(text.strip_prefix(b"-").unwrap_or(&text));
            args.lua.create_table_from([(field, text)])
        }
        (1, Value::String(text)) => args.lua.create_table_from([(field, text)]),
        _ => {
            let text = "ERR wrong number or type of arguments";
            args.lua.create_table_from([("err", text)])
        }
    }
}

fn log(args: &Args<'_>) -> Result<()> {
    if args.len() < 2 {
        return Err(raise("ERR redis.log() requires two arguments or more."));
    }
    let level = args.number(1).map(truncate);
    let level = level.map_err(|_| raise("ERR First argument must be a number (log level)."))?;
    let mut line = Vec::new();
    for word in (2..=args.len()).filter_map(|nth| args.string(nth).ok()) {
        let room = LOG_BYTES_MAX.saturating_sub(line.len());
        line.extend(word.as_bytes().iter().chain(b" ").take(room));
    }
    let line = String::from_utf8_lossy(line.trim_ascii_end());
    match level {
        0 => tracing::trace!("script: {line:?}"),
        1 => tracing::debug!("script: {line:?}"),
        2 => tracing::info!("script: {line:?}"),
        3 => tracing::warn!("script: {line:?}"),
        _ => return Err(raise("ERR Invalid debug level.")),
    }
    Ok(())
}
