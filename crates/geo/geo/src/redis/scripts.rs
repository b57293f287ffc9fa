//! Lua scripts: the script cache, and the threads that run the interpreter.
//!
//! The interpreter needs a large stack and cannot move between threads. The keyspace moves to it
//! instead, so that a script crosses threads twice, however many commands it runs.

use core::cell::RefCell;
use core::time::Duration;
use std::collections::{HashMap, VecDeque};
use std::rc::Rc;
use std::sync::mpsc::{Receiver, RecvTimeoutError, SyncSender, sync_channel};
use std::thread;

use bytes::BytesMut;
use geo_redis::{Sandbox, ScriptAction, ScriptCall, Scripting};
use kv_script::{Abort, Call, Flags, Host, Interpreter, KillSwitch, Limits, STACK_BYTES, Script};
use parking_lot::Mutex;
use resp::{Encoder, Protocol, parse_i64};

const LIMITS: Limits = Limits { time: Duration::from_secs(2), memory_bytes: 64 << 20 };

/// A script that takes longer is deferred, because the actor and all Redis clients wait for it.
const PROMPT_TIME: Duration = Duration::from_millis(50);

/// The interval at which such a script is told to stop. It may not have begun yet.
const KILL_INTERVAL: Duration = Duration::from_millis(5);

/// The limits of the cache. The oldest scripts go first, and clients load them again.
const CACHE_SCRIPTS_MAX: usize = 10_000;
const CACHE_BYTES_MAX: usize = 64 << 20;

#[derive(Default)]
struct Scripts {
    cache: Mutex<Cache>,
    /// The idle threads: one for the actor, and one for each concurrent rehearsal.
    workers: Mutex<Vec<Worker>>,
}

#[derive(Default)]
struct Cache {
    /// The scripts by digest.
    scripts: HashMap<String, Script>,
    order: VecDeque<Script>,
    bytes: usize,
}

/// The caller's ends of the channels. The thread ends when they are dropped.
struct Worker {
    jobs: SyncSender<Job>,
    outcomes: Receiver<(Box<Sandbox>, Outcome)>,
    switch: KillSwitch,
    spare: Option<Box<Sandbox>>,
}

struct Job {
    script: Script,
    /// `KEYS` and `ARGV`, and the number of keys. Without them the script is only compiled.
    inputs: Option<(Vec<Vec<u8>>, usize)>,
    protocol: Protocol,
    sandbox: Box<Sandbox>,
}

/// The encoded reply, or the error after which the writes are discarded. `None` if it was killed.
type Outcome = Option<Result<BytesMut, String>>;

/// The keyspace while a script runs, and the error with which that has stopped the script.
#[derive(Default)]
struct SandboxHost {
    sandbox: Option<Box<Sandbox>>,
    failure: Option<String>,
}

/// A region's scripts.
pub(crate) fn scripting() -> Scripting {
    let scripts = Scripts::default();
    Box::new(move |call| scripts.answer(call))
}

impl Scripts {
    fn answer(&self, call: &mut ScriptCall<'_, '_, '_>) -> Result<(), String> {
        let words = core::mem::take(&mut call.arguments);
        match call.action {
            ScriptAction::Load => {
                let script = Script::new(words[1]);
                self.load(call, &script)?;
                call.out().bulk(script.sha().as_bytes());
            }
            ScriptAction::Exists => {
                call.out().array(words.len() - 1);
                words[1..]
                    .iter()
                    .for_each(|sha| call.out().integer(self.find(sha).is_some().into()));
            }
            ScriptAction::Show => {
                let script = self.find(words[1]).ok_or("NOSCRIPT No matching script.")?;
                call.out().bulk(script.source());
            }
            ScriptAction::Flush => {
                let is_mode = |it: &[u8]| {
                    it.eq_ignore_ascii_case(b"SYNC") || it.eq_ignore_ascii_case(b"ASYNC")
                };
                if words.len() > 2 || words.get(1).is_some_and(|it| !is_mode(it)) {
                    return Err("ERR SCRIPT FLUSH only support SYNC|ASYNC option".to_owned());
                }
                *self.cache.lock() = Cache::default();
                call.out().ok();
            }
            ScriptAction::Eval | ScriptAction::EvalSha => self.eval(call, &words)?,
        }
        Ok(())
    }

    fn eval(&self, call: &mut ScriptCall<'_, '_, '_>, words: &[&[u8]]) -> Result<(), String> {
        let count = parse_i64(words[1]).ok_or("ERR value is not an integer or out of range")?;
        let count = usize::try_from(count).map_err(|_| "ERR Number of keys can't be negative")?;
        if count > words.len() - 2 {
            return Err("ERR Number of keys can't be greater than number of args".to_owned());
        }
        let found = if call.action == ScriptAction::EvalSha {
            self.find(words[0])
        } else {
            let script = Script::new(words[0]);
            self.load(call, &script)?;
            Some(script)
        };
        let script = found.ok_or("NOSCRIPT No matching script. Please use EVAL.")?;
        call.is_read_only |= script.flags()?.is_some_and(Flags::no_writes);
        let inputs = words[2..].iter().map(|it| it.to_vec()).collect();
        let reply = self.run(call, script, Some((inputs, count)))?;
        call.out().raw(&reply);
        Ok(())
    }

    fn find(&self, sha: &[u8]) -> Option<Script> {
        self.cache.lock().scripts.get(&str::from_utf8(sha).ok()?.to_ascii_lowercase()).cloned()
    }

    /// Compiles and caches a script, unless it is cached.
    fn load(&self, call: &mut ScriptCall<'_, '_, '_>, script: &Script) -> Result<(), String> {
        if self.cache.lock().scripts.contains_key(script.sha()) {
            return Ok(());
        }
        self.run(call, script.clone(), None)?;
        self.cache.lock().insert(script);
        Ok(())
    }

    fn run(
        &self,
        call: &mut ScriptCall<'_, '_, '_>,
        script: Script,
        inputs: Option<(Vec<Vec<u8>>, usize)>,
    ) -> Result<BytesMut, String> {
        let idle = self.workers.lock().pop();
        let mut worker = idle.map_or_else(Worker::start, Ok)?;
        let (protocol, may_defer) = (call.out().protocol(), call.may_defer() && inputs.is_some());
        let job = Job { script, inputs, protocol, sandbox: call.lend(worker.spare.take()) };
        // If the thread has panicked, the replica is gone, and the actor must restart too.
        let (mut sandbox, outcome) = worker.run(job, may_defer).expect("the interpreter answers");
        call.take_back(&mut sandbox);
        worker.spare = Some(sandbox);
        self.workers.lock().push(worker);
        outcome.unwrap_or_else(|| {
            call.defer();
            Ok(BytesMut::new())
        })
    }
}

impl Cache {
    fn insert(&mut self, script: &Script) {
        if self.scripts.insert(script.sha().to_owned(), script.clone()).is_some() {
            return;
        }
        self.bytes += script.source().len();
        while (self.bytes > CACHE_BYTES_MAX || self.order.len() >= CACHE_SCRIPTS_MAX)
            && let Some(oldest) = self.order.pop_front()
        {
            self.bytes -= oldest.source().len();
            self.scripts.remove(oldest.sha());
        }
        self.order.push_back(script.clone());
    }
}

impl Worker {
    fn start() -> Result<Self, String> {
        let ((jobs, inbox), (outbox, outcomes)) = (sync_channel(1), sync_channel(1));
        let switch = KillSwitch::default();
        let builder = thread::Builder::new().name("geo-scripts".to_owned()).stack_size(STACK_BYTES);
        let own = switch.clone();
        let spawned = builder.spawn(move || work(&inbox, &outbox, own));
        spawned.map_err(|error| format!("ERR cannot start the script interpreter: {error}"))?;
        Ok(Self { jobs, outcomes, switch, spare: None })
    }

    /// Returns `None` if the thread has ended.
    fn run(&self, job: Job, may_kill: bool) -> Option<(Box<Sandbox>, Outcome)> {
        self.jobs.send(job).ok()?;
        if !may_kill {
            return self.outcomes.recv().ok();
        }
        let mut timeout = PROMPT_TIME;
        loop {
            match self.outcomes.recv_timeout(timeout) {
                Err(RecvTimeoutError::Timeout) => {
                    let _was_running = self.switch.kill();
                }
                ended => return ended.ok(),
            }
            timeout = KILL_INTERVAL;
        }
    }
}

fn work(jobs: &Receiver<Job>, outcomes: &SyncSender<(Box<Sandbox>, Outcome)>, switch: KillSwitch) {
    let host = Rc::new(RefCell::new(SandboxHost::default()));
    let mut interpreter =
        Interpreter::new(Rc::<RefCell<SandboxHost>>::clone(&host), LIMITS, switch);
    for (Job { script, inputs, protocol, sandbox }, seed) in
        jobs.iter().zip(stdx::random_id() >> 1..)
    {
        host.borrow_mut().sandbox = Some(sandbox);
        let mut reply = BytesMut::new();
        let outcome = if let Some((words, count)) = inputs {
            let words: Vec<&[u8]> = words.iter().map(Vec::as_slice).collect();
            let (keys, arguments) = words.split_at(count);
            let call = Call { script: &script, function: None, keys, arguments, seed };
            match interpreter.run(&call, &mut Encoder::new(&mut reply, protocol)) {
                Ok(()) => Some(Ok(reply)),
                Err(Abort::Killed) => None,
                Err(abort) => {
                    let limit = if abort == Abort::Time { "2 s" } else { "64 MiB of memory" };
                    Some(Err(format!(
                        "ERR the script needs more than {limit}: none of its writes was applied"
                    )))
                }
            }
        } else {
            Some(interpreter.check(&script).map(|()| reply))
        };
        let SandboxHost { sandbox, failure } = host.take();
        let sandbox = sandbox.expect("it was set above");
        if outcomes.send((sandbox, failure.map(Err).or(outcome))).is_err() {
            return;
        }
    }
}

impl Host for SandboxHost {
    fn call(&mut self, request: &[u8], reply: &mut Encoder<'_>) -> Result<(), Abort> {
        self.sandbox.as_mut().ok_or(Abort::Host)?.call(request, reply).map_err(|error| {
            self.failure = Some(error);
            Abort::Host
        })
    }

    fn allows(&mut self, request: &[u8]) -> Option<bool> {
        self.sandbox.as_ref()?.allows(request)
    }
}
