//! `EVAL`, `EVALSHA`, `FCALL` and `SCRIPT`.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use kv_commands::arguments::{from, integer, is};
use kv_commands::{Command, Flags, Role, ScriptAction};
use kv_script::{Abort, Call, Interpreter, KillSwitch, Limits, Script};
use resp::{Encoder, Request};

use super::functions::Libraries;
use super::host::{Host, Node, Ran, Stop};
use super::registry::{BODY, Cache, FLUSHED, check_size};
use crate::error::CommandError;
use crate::random;

/// The time is Redis's default for `BUSY`.
const LIMITS: Limits = Limits { time: Duration::from_secs(5), memory_bytes: 256 << 20 };

pub(super) struct Scripts {
    host: Rc<RefCell<Host>>,
    interpreter: Interpreter,
    cache: Cache,
    libraries: Libraries,
}

/// The code that a request runs.
struct Code {
    script: Script,
    function: Option<String>,
    /// The flags that it declares, if any.
    flags: Option<kv_script::Flags>,
    key_count: usize,
}

impl Scripts {
    pub(super) fn new(host: Rc<RefCell<Host>>, switch: KillSwitch) -> Self {
        Self {
            interpreter: Interpreter::new(Rc::<RefCell<Host>>::clone(&host), LIMITS, switch),
            host,
            cache: Cache::default(),
            libraries: Libraries::default(),
        }
    }

    /// See [`Interpreter::collect_garbage`].
    pub(super) fn collect_garbage(&mut self) {
        self.interpreter.collect_garbage();
    }

    /// Runs a request of [`kv_commands::Control::Script`].
    pub(super) fn run(
        &mut self,
        command: Command,
        request: &Request<'_>,
        out: &mut Encoder<'_>,
    ) -> Ran {
        let (node, role) = (self.host.borrow().node().clone(), command.spec.role);
        self.cache.refresh(&node.system());
        if !command.spec.runs_script() {
            return Ok(self.manage(&node, role, request, out));
        }
        let code = match self.code(&node, role, request) {
            Ok(code) => code,
            Err(error) => return Ok(Err(error)),
        };
        let is_read_only = command.spec.flags.has(Flags::READONLY);
        let no_writes = code.flags.map(kv_script::Flags::no_writes);
        if is_read_only && no_writes == Some(false) {
            let text = "ERR Can not execute a script with write flag using *_ro command.";
            return Ok(Err(CommandError::fixed(text)));
        }
        self.host.borrow_mut().is_read_only = is_read_only || no_writes == Some(true);
        let allows_oom = code.flags.is_some_and(kv_script::Flags::allows_oom);
        self.host.borrow_mut().overlay.begin_request(allows_oom);
        let inputs: Vec<_> = from(request, 3).collect();
        let (keys, arguments) = inputs.split_at(code.key_count);
        let call = Call {
            script: &code.script,
            function: code.function.as_deref(),
            keys,
            arguments,
            seed: random::number(),
        };
        let ran = self.interpreter.run(&call, out);
        let stop = self.host.borrow_mut().stop.take();
        ran.map(Ok).map_err(|reason| {
            stop.unwrap_or_else(|| {
                Stop::Failed(CommandError::fixed(match reason {
                    Abort::Time => {
                        "ERR the script exceeded its time limit of 5 s; nothing was written"
                    }
                    Abort::Memory => {
                        "ERR the script exceeded its memory limit of 256 MiB; nothing was written"
                    }
                    Abort::Killed | Abort::Host => "ERR Script killed by user with SCRIPT KILL...",
                }))
            })
        })
    }

    fn code(
        &mut self,
        node: &Node,
        role: Role,
        request: &Request<'_>,
    ) -> Result<Code, CommandError> {
        if role == Role::CallFunction {
            self.libraries.refresh(node, &mut self.interpreter)?;
            let (script, info) = self.libraries.find(&request[1])?;
            let bad = |_| CommandError::fixed("ERR Bad number of keys provided");
            return Ok(Code {
                script: script.clone(),
                function: Some(info.name.clone()),
                flags: Some(info.flags),
                key_count: key_count(integer(&request[2]).map_err(bad)?, request)?,
            });
        }
        let key_count = key_count(integer(&request[2])?, request)?;
        let script = if role == Role::Script(ScriptAction::EvalSha) {
            let script = self.cache.find(&node.system(), &request[1]);
            let missing = "NOSCRIPT No matching script. Please use EVAL.";
            script.ok_or_else(|| CommandError::fixed(missing))?
        } else {
            self.compile(&request[1])?
        };
        Ok(Code {
            flags: script.flags().map_err(CommandError::new)?,
            script,
            function: None,
            key_count,
        })
    }

    /// Compiles a script, and caches it on this node.
    fn compile(&mut self, source: &[u8]) -> Result<Script, CommandError> {
        let script = Script::new(source);
        self.interpreter.check(&script).map_err(CommandError::new)?;
        self.cache.insert(&script);
        Ok(script)
    }

    fn manage(
        &mut self,
        node: &Node,
        role: Role,
        request: &Request<'_>,
        out: &mut Encoder<'_>,
    ) -> Result<(), CommandError> {
        match role {
            Role::Script(ScriptAction::Load) => {
                check_size(&request[2])?;
                let script = self.compile(&request[2])?;
                node.store_script(&script)?;
                out.bulk(script.sha().as_bytes());
            }
            Role::Script(ScriptAction::Exists) => {
                out.array(request.len() - 2);
                let system = node.system();
                for sha in from(request, 2) {
                    out.integer(self.cache.find(&system, sha).is_some().into());
                }
            }
            Role::Script(ScriptAction::Flush) if !is_flush_mode(request) => {
                let text = "ERR SCRIPT FLUSH only support SYNC|ASYNC option";
                return Err(CommandError::fixed(text));
            }
            Role::Script(ScriptAction::Flush) => {
                node.flush(BODY, FLUSHED)?;
                out.ok();
            }
            Role::Library(action) => {
                let lua = &mut self.interpreter;
                self.libraries.manage((node, lua), action, request, out)?;
            }
            _ => return Err(CommandError::NO_REPLY),
        }
        Ok(())
    }
}

/// Returns true if the arguments of a `FLUSH` are valid.
pub(super) fn is_flush_mode(request: &Request<'_>) -> bool {
    request.len() == 2
        || request.len() == 3 && (is(&request[2], "sync") || is(&request[2], "async"))
}

fn key_count(count: i64, request: &Request<'_>) -> Result<usize, CommandError> {
    match usize::try_from(count) {
        Ok(count) if count <= request.len() - 3 => Ok(count),
        Ok(_) => {
            Err(CommandError::fixed("ERR Number of keys can't be greater than number of args"))
        }
        Err(_) => Err(CommandError::fixed("ERR Number of keys can't be negative")),
    }
}
