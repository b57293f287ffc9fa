//! Compiles, caches and runs scripts and functions.

use std::cell::RefCell;
use std::collections::HashMap;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use mlua::{Error, Function, Table};
use resp::Encoder;
use ring::digest::{SHA1_FOR_LEGACY_USE_ONLY, digest};

use crate::api::{Host, Session};
use crate::budget::{Abort, Budget, KillSwitch, Limits};
use crate::convert::ReplyWriter;
use crate::functions::{FunctionInfo, Library, Registered};
use crate::header::{self, Flags, LibraryHeader};
use crate::native::{message, raise};
use crate::sandbox::{Mode, Sandbox, compile};

/// The stack that a thread needs to run scripts at the deepest nesting that the limits allow.
pub const STACK_BYTES: usize = 32 << 20;

/// Compiled scripts and functions that are kept. `mlua` has about 8,000 references in all.
const COMPILED_MAX: usize = 512;

/// The time for the top level of a library, as in Redis.
const LOAD_TIME: Duration = Duration::from_millis(500);

/// The growth of the heap from which [`Interpreter::collect_garbage`] collects. Less would not pay
/// for marking the sandbox.
const GARBAGE_BYTES_MIN: usize = 128 << 10;

/// A larger heap is left to Lua's incremental collector, which makes no long pause.
const COLLECTED_BYTES_MAX: usize = 4 << 20;

/// The SHA-1 digest of some bytes, in lower-case hexadecimal.
#[must_use]
pub(crate) fn sha1_hex(bytes: &[u8]) -> String {
    hex::encode(digest(&SHA1_FOR_LEGACY_USE_ONLY, bytes))
}

/// The source of a script or library, with its digest. Clones share it.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Script {
    sha: Arc<str>,
    source: Arc<[u8]>,
}

impl Script {
    /// Copies and hashes the source.
    #[must_use]
    pub fn new(source: &[u8]) -> Self {
        Self { sha: sha1_hex(source).into(), source: source.into() }
    }

    /// The digest by which `EVALSHA` names it.
    #[must_use]
    pub fn sha(&self) -> &str {
        &self.sha
    }

    /// The source.
    #[must_use]
    pub fn source(&self) -> &[u8] {
        &self.source
    }

    /// The flags of a script's `#!lua` line; `None` if it has no such line.
    ///
    /// # Errors
    ///
    /// The text of the error reply, if the line is invalid.
    pub fn flags(&self) -> Result<Option<Flags>, String> {
        header::script(&self.source).map(|(flags, _)| flags)
    }
}

/// One invocation.
#[derive(Clone, Copy, Debug)]
pub struct Call<'a> {
    /// The script, or the library of `function`.
    pub script: &'a Script,
    /// The function to call.
    pub function: Option<&'a str>,
    /// `KEYS`.
    pub keys: &'a [&'a [u8]],
    /// `ARGV`.
    pub arguments: &'a [&'a [u8]],
    /// The seed of `math.random`.
    pub seed: u64,
}

/// A Lua state for one thread, which needs a stack of [`STACK_BYTES`].
pub struct Interpreter {
    budget: Rc<Budget>,
    session: Rc<Session>,
    /// Dropped after an abort, which may leave it full or inconsistent, and built again on demand.
    state: Option<State>,
}

struct State {
    sandbox: Sandbox,
    scripts: HashMap<Arc<str>, Function>,
    libraries: HashMap<Arc<str>, Vec<Registered>>,
    /// The functions in both maps.
    compiled: usize,
    /// The smallest size of the heap between scripts since the last full collection.
    live_bytes: usize,
}

impl core::fmt::Debug for Interpreter {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        let mut fields = f.debug_struct("Interpreter");
        fields.field("limits", &self.budget.limits).finish_non_exhaustive()
    }
}

impl Interpreter {
    /// An interpreter that borrows the host only while it calls it.
    #[must_use]
    pub fn new(host: Rc<RefCell<dyn Host>>, limits: Limits, switch: KillSwitch) -> Self {
        let asked = Rc::clone(&host);
        let extend = Box::new(move || asked.borrow_mut().extend_time());
        Self {
            budget: Rc::new(Budget::new(limits, switch, extend)),
            session: Rc::new(Session::new(host)),
            state: None,
        }
    }

    /// Runs a script or function, and writes its reply. That is an error reply if the script does
    /// not compile or raises an error; its earlier writes then remain valid, as in Redis.
    ///
    /// # Errors
    ///
    /// When the script was aborted. Nothing is written to `out`.
    pub fn run(&mut self, call: &Call<'_>, out: &mut Encoder<'_>) -> Result<(), Abort> {
        let start = out.len();
        self.session.reset(call.seed);
        self.budget.may_extend.set(true);
        let outcome = self.guarded(self.budget.limits.time, |state| state.run(call, out));
        self.budget.may_extend.set(false);
        if !matches!(outcome, Ok(Ok(()))) {
            out.truncate(start);
        }
        outcome?.unwrap_or_else(|text| out.error(&text));
        Ok(())
    }

    /// Compiles a script without running it.
    ///
    /// # Errors
    ///
    /// The text of the error reply.
    pub fn check(&mut self, script: &Script) -> Result<(), String> {
        let checked = self.guarded(self.budget.limits.time, |state| state.script(script));
        checked.map_err(|_| "ERR the script is too large to compile")?.map(drop)
    }

    /// Runs the top level of a library, and describes the functions that it registers.
    ///
    /// # Errors
    ///
    /// The text of the error reply.
    pub fn load(&mut self, library: &Script) -> Result<Library, String> {
        let name = LibraryHeader::parse(library.source())?.name;
        let loaded = self.guarded(LOAD_TIME, |state| {
            let functions = state.library(library)?.iter();
            Ok(functions.map(|it| it.0.clone()).collect())
        });
        let functions: Vec<FunctionInfo> = loaded.map_err(|reason| match reason {
            Abort::Memory => "ERR Error registering functions: ERR not enough memory",
            _ => "ERR Error registering functions: ERR FUNCTION LOAD timeout",
        })??;
        Ok(Library { name, functions })
    }

    /// Frees the garbage of recent scripts, if there is enough. Returns the bytes that it freed.
    ///
    /// Call it when the thread would otherwise wait. Lua's own collector runs inside later scripts,
    /// and delays their replies: with `BullMQ` it takes a sixth of the thread's time.
    pub fn collect_garbage(&mut self) -> usize {
        let Some(state) = &mut self.state else {
            return 0;
        };
        let (lua, before) = (&state.sandbox.lua, state.sandbox.lua.used_memory());
        state.live_bytes = state.live_bytes.min(before);
        if before - state.live_bytes < GARBAGE_BYTES_MIN || before > COLLECTED_BYTES_MAX {
            return 0;
        }
        if lua.gc_collect().is_err() {
            self.state = None;
            return before;
        }
        state.live_bytes = lua.used_memory();
        before.saturating_sub(state.live_bytes)
    }

    /// Runs `body` under the limits. The inner error is the text of an error reply.
    fn guarded<T>(
        &mut self,
        time: Duration,
        body: impl FnOnce(&mut State) -> mlua::Result<T>,
    ) -> Result<Result<T, String>, Abort> {
        let state = self.state.take().filter(|it| it.compiled < COMPILED_MAX);
        let mut state = match state {
            Some(state) => state,
            None => State::new(&self.budget, &self.session).map_err(|_| Abort::Memory)?,
        };
        self.budget.begin(time);
        // `mlua` panics when a script makes it run out of references.
        let outcome = catch_unwind(AssertUnwindSafe(|| body(&mut state)));
        self.session.registered.take();
        let outcome = match (self.budget.end(), outcome) {
            (Some(reason), _) => return Err(reason),
            (_, Err(_) | Ok(Err(Error::MemoryError(_)))) => return Err(Abort::Memory),
            (_, Ok(outcome)) => outcome.map_err(|error| message(&error)),
        };
        // Lua 5.1 does not collect when an allocation fails, so garbage would count against the
        // next script.
        if state.sandbox.lua.used_memory() < self.budget.limits.memory_bytes / 4 {
            self.state = Some(state);
        }
        Ok(outcome)
    }
}

impl State {
    fn new(budget: &Rc<Budget>, session: &Rc<Session>) -> mlua::Result<Self> {
        let sandbox = Sandbox::new(Rc::clone(budget), Rc::clone(session))?;
        Ok(Self {
            live_bytes: sandbox.lua.used_memory(),
            sandbox,
            scripts: HashMap::new(),
            libraries: HashMap::new(),
            compiled: 0,
        })
    }

    fn compile(&self, name: &str, code: &[u8], context: &str) -> mlua::Result<Function> {
        compile(&self.sandbox.lua, name, code).map_err(|error| match error {
            Error::MemoryError(_) => error,
            _ => raise(format!("ERR {context}: {}", message(&error))),
        })
    }

    fn script(&mut self, script: &Script) -> mlua::Result<Function> {
        if let Some(function) = self.scripts.get(script.sha()) {
            return Ok(function.clone());
        }
        let (_, code) = header::script(script.source()).map_err(raise)?;
        let context = "Error compiling script (new function)";
        let function = self.compile("@user_script", code, context)?;
        let sha = Arc::clone(&script.sha);
        self.scripts.insert(sha, function.clone());
        self.compiled += 1;
        Ok(function)
    }

    fn library(&mut self, library: &Script) -> mlua::Result<&[Registered]> {
        if !self.libraries.contains_key(library.sha()) {
            let code = LibraryHeader::parse(library.source()).map_err(raise)?.code;
            let top = self.compile("@user_function", code, "Error compiling function")?;
            let registered = &self.sandbox.session.registered;
            registered.replace(Some(Vec::new()));
            if let Err(failure) = self.sandbox.run(Mode::Library, &top, None)? {
                let text = format!("ERR Error registering functions: {}", failure.text);
                return Err(raise(text));
            }
            let functions = registered.take().filter(|it| !it.is_empty());
            let functions = functions.ok_or_else(|| raise("ERR No functions registered"))?;
            self.compiled += functions.len();
            self.libraries.insert(Arc::clone(&library.sha), functions);
        }
        Ok(&self.libraries[library.sha()])
    }

    fn run(&mut self, call: &Call<'_>, out: &mut Encoder<'_>) -> mlua::Result<()> {
        let (mode, name, code) = match call.function {
            None => (Mode::Script, call.script.sha(), self.script(call.script)?),
            Some(name) => {
                let mut functions = self.library(call.script)?.iter();
                let found = functions.find(|it| it.0.name.eq_ignore_ascii_case(name));
                let found = found.ok_or_else(|| raise("ERR Function not found"))?;
                (Mode::Function, name, found.1.clone())
            }
        };
        let inputs = (self.list(call.keys)?, self.list(call.arguments)?);
        match self.sandbox.run(mode, &code, Some(inputs))? {
            Ok(value) => ReplyWriter {
                start: out.len(),
                out,
                budget: &self.sandbox.budget,
                fields: &self.sandbox.fields,
                protocol: self.sandbox.session.protocol.get(),
            }
            .write(&value, 0),
            Err(failure) => Err(raise(match failure.position {
                Some((source, line)) => {
                    format!("{} script: {name}, on {source}:{line}.", failure.text)
                }
                None => failure.text,
            })),
        }
    }

    fn list(&self, items: &[&[u8]]) -> mlua::Result<Table> {
        let lua = &self.sandbox.lua;
        let bytes = items.iter().map(|item| item.len() + 1).sum();
        self.sandbox.budget.decode(lua, bytes, || {
            let table = lua.create_table_with_capacity(items.len(), 0)?;
            for (nth, item) in items.iter().enumerate() {
                self.sandbox.budget.spend(16)?;
                table.raw_seti(nth + 1, lua.create_string(item)?)?;
            }
            Ok(table)
        })
    }
}
