//! `EVAL`, `EVALSHA`, `FCALL` and `SCRIPT`.

use std::cell::RefCell;
use std::rc::Rc;

use kv_commands::arguments::{from, integer, is};
use kv_commands::{Command, Flags, Role, ScriptAction};
use kv_script::{Abort, Call, Interpreter, KillSwitch, Limits, Script};
use parking_lot::MutexGuard;
use resp::{Encoder, Request};

use super::cache::{BODY, Cache, FLUSHED};
use super::functions::{self, Libraries};
use super::host::{Host, Node, Ran, Stop};
use super::registry::check_size;
use super::timer::TICK;
use crate::error::CommandError;
use crate::random;

/// The host extends the time.
const LIMITS: Limits = Limits { time: TICK, memory_bytes: 256 << 20 };

/// The scripts that a round finds again without the node's cache.
const RECENT_MAX: usize = 16;

pub(super) struct Scripts {
    host: Rc<RefCell<Host>>,
    interpreter: Interpreter,
    /// Scripts that this round has run.
    recent: Vec<Script>,
    libraries: Libraries,
    /// The round has not waited for the system records, which hold scripts and libraries.
    is_stale: bool,
    /// A change of code gets a round of its own: it may wait for a long command of the home group.
    may_split: bool,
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
            recent: Vec::new(),
            libraries: Libraries::default(),
            is_stale: false,
            may_split: false,
        }
    }

    /// Its jobs may follow a `SCRIPT FLUSH` of another thread or node.
    pub(super) fn begin_round(&mut self, is_stale: bool, may_split: bool) {
        (self.is_stale, self.may_split) = (is_stale, may_split);
        self.recent.clear();
    }

    fn node(&self) -> Node {
        self.host.borrow().node().clone()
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
        let role = command.spec.role;
        // Only a digest always names the same code.
        if self.is_stale && role == Role::CallFunction {
            return Err(Stop::Preempted);
        }
        if !command.spec.runs_script() {
            let changes_code = functions::changes(command)
                || matches!(role, Role::Script(ScriptAction::Load | ScriptAction::Flush));
            if self.is_stale || self.may_split && changes_code {
                return Err(Stop::Preempted);
            }
            self.recent.clear();
            let node = self.node();
            let adds_only = role == Role::Script(ScriptAction::Load);
            let caught_up = if changes_code && !adds_only { node.catch_up() } else { Ok(()) };
            return Ok(caught_up.and_then(|()| self.manage(&node, role, request, out)));
        }
        let code = match self.code(role, request) {
            Ok(code) => code,
            Err(_) if self.is_stale => return Err(Stop::Preempted),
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
        self.host.borrow_mut().timer.begin_script();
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
                    Abort::Time => "ERR the script exceeded its time limit; nothing was written",
                    Abort::Memory => {
                        "ERR the script exceeded its memory limit of 256 MiB; nothing was written"
                    }
                    Abort::Killed | Abort::Host => "ERR Script killed by user with SCRIPT KILL...",
                }))
            })
        })
    }

    fn code(&mut self, role: Role, request: &Request<'_>) -> Result<Code, CommandError> {
        if role == Role::CallFunction {
            let node = self.node();
            self.libraries.refresh(&node, &mut self.interpreter)?;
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
        let script = self.script(&request[1], role == Role::Script(ScriptAction::EvalSha))?;
        Ok(Code {
            flags: script.flags().map_err(CommandError::new)?,
            script,
            function: None,
            key_count,
        })
    }

    /// The script with this digest or source.
    fn script(&mut self, text: &[u8], is_digest: bool) -> Result<Script, CommandError> {
        let is_it = |it: &&Script| match is_digest {
            true => it.sha().as_bytes().eq_ignore_ascii_case(text),
            false => it.source() == text,
        };
        if let Some(script) = self.recent.iter().find(is_it) {
            return Ok(script.clone());
        }
        let script = if is_digest {
            let missing = "NOSCRIPT No matching script. Please use EVAL.";
            find(&self.node(), text).ok_or_else(|| CommandError::fixed(missing))?
        } else {
            self.compile(text)?
        };
        self.recent.truncate(RECENT_MAX - 1);
        self.recent.push(script.clone());
        Ok(script)
    }

    /// Compiles a script, and caches it on this node.
    fn compile(&mut self, source: &[u8]) -> Result<Script, CommandError> {
        let script = Script::new(source);
        self.interpreter.check(&script).map_err(CommandError::new)?;
        cache(&self.node()).insert(&script);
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
                for sha in from(request, 2) {
                    out.integer(find(node, sha).is_some().into());
                }
            }
            Role::Script(ScriptAction::Show) => {
                let missing = CommandError::fixed("NOSCRIPT No matching script.");
                out.bulk(find(node, &request[2]).ok_or(missing)?.source());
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

/// The node's cache, as of the last `SCRIPT FLUSH`.
fn cache(node: &Node) -> MutexGuard<'_, Cache> {
    let mut cache = node.frontend.executor.cache.lock();
    cache.refresh(&node.system());
    cache
}

fn find(node: &Node, sha: &[u8]) -> Option<Script> {
    cache(node).find(&node.system(), sha)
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
