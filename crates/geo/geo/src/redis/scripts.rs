//! Lua scripts: the script cache, and the threads that run the interpreter.
//!
//! The interpreter needs a large stack and cannot move between threads. A pipeline that has scripts
//! moves to it instead, with the keyspace, so it crosses threads twice for all its commands.

use core::cell::RefCell;
use core::time::Duration;
use std::collections::{HashMap, VecDeque};
use std::rc::Rc;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, RecvTimeoutError, SyncSender, sync_channel};
use std::thread;
use std::time::Instant;

use bytes::BytesMut;
use geo_redis::{Keyspace, OwnedKeyspace, Pipeline, Sandbox, ScriptAction, ScriptCall, Scripting};
use kv_script::{Abort, Call, Flags, Host, Interpreter, KillSwitch, Limits, STACK_BYTES, Script};
use parking_lot::Mutex;
use resp::{Encoder, parse_i64};

const LIMITS: Limits = Limits { time: Duration::from_secs(2), memory_bytes: 64 << 20 };

/// A script that takes longer is deferred, because the actor and all Redis clients wait for it. A
/// pipeline starts no further script after this long, until they have had their turn.
const PROMPT_TIME: Duration = Duration::from_millis(50);

/// The interval at which such a script is told to stop. It may not have begun yet.
const KILL_INTERVAL: Duration = Duration::from_millis(5);

/// The limits of the cache. The oldest scripts go first, and clients load them again.
const CACHE_SCRIPTS_MAX: usize = 10_000;
const CACHE_BYTES_MAX: usize = 64 << 20;

thread_local! {
    /// Only the threads of [`Workers`] have one.
    static ENGINE: RefCell<Option<Engine>> = const { RefCell::new(None) };
}

/// The idle threads: one for the actor, and one for each concurrent rehearsal.
#[derive(Debug, Default)]
pub(crate) struct Workers(Mutex<Vec<Worker>>);

#[derive(Default)]
struct Scripts {
    cache: Mutex<Cache>,
}

#[derive(Default)]
struct Cache {
    /// The scripts by digest.
    scripts: HashMap<String, Script>,
    order: VecDeque<Script>,
    bytes: usize,
}

/// The caller's ends of the channels. The thread ends when they are dropped.
#[derive(Debug)]
struct Worker {
    jobs: SyncSender<Job>,
    results: Receiver<(Pipeline, Option<Box<OwnedKeyspace>>)>,
    switch: KillSwitch,
    /// When the running script must stop, if it may be deferred.
    deadline: Arc<Mutex<Option<Instant>>>,
    spare: Option<Box<OwnedKeyspace>>,
}

#[derive(Debug)]
enum Job {
    Run(Pipeline, Box<OwnedKeyspace>),
    Rehearse(Pipeline, Box<OwnedKeyspace>),
}

/// A thread's interpreter.
struct Engine {
    interpreter: Interpreter,
    host: Rc<RefCell<SandboxHost>>,
    spare: Option<Box<Sandbox>>,
    seed: u64,
    deadline: Arc<Mutex<Option<Instant>>>,
    /// When the first script of the current job began.
    started: Option<Instant>,
}

/// The keyspace while a script runs, and the error with which that has stopped the script.
#[derive(Default)]
struct SandboxHost {
    sandbox: Option<Box<Sandbox>>,
    failure: Option<String>,
}

/// A region's scripts. The pipelines that have any must be run by [`Workers`].
pub(crate) fn scripting() -> Scripting {
    let scripts = Scripts::default();
    Box::new(move |call| scripts.answer(call))
}

impl Workers {
    /// As [`Pipeline::run`], on an interpreter's thread if the pipeline needs one.
    pub(crate) fn run(&self, pipeline: &mut Pipeline, keys: &mut Keyspace<'_>) {
        if !pipeline.has_scripts() {
            return pipeline.run(keys);
        }
        self.with(pipeline, |worker, pipeline| {
            let mut lent = worker.spare.take().unwrap_or_else(|| Box::new(keys.blank()));
            keys.swap(&mut lent);
            let (pipeline, lent) = worker.run(Job::Run(pipeline, lent));
            let mut lent = lent.expect("a run returns its keyspace");
            keys.swap(&mut lent);
            worker.spare = Some(lent);
            pipeline
        });
    }

    /// As [`Pipeline::rehearse`].
    pub(crate) fn rehearse(&self, pipeline: &mut Pipeline, copy: OwnedKeyspace) {
        self.with(pipeline, |worker, pipeline| worker.run(Job::Rehearse(pipeline, copy.into())).0);
    }

    fn with(&self, pipeline: &mut Pipeline, run: impl FnOnce(&mut Worker, Pipeline) -> Pipeline) {
        let idle = self.0.lock().pop();
        match idle.map_or_else(Worker::start, Ok) {
            Ok(mut worker) => {
                *pipeline = run(&mut worker, core::mem::take(pipeline));
                self.0.lock().push(worker);
            }
            Err(error) => pipeline.fail(&error),
        }
    }
}

impl Scripts {
    fn answer(&self, call: &mut ScriptCall<'_, '_, '_>) -> Result<(), String> {
        let words = core::mem::take(&mut call.arguments);
        match call.action {
            ScriptAction::Load => {
                let script = Script::new(words[1]);
                self.load(&script)?;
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
            self.load(&script)?;
            Some(script)
        };
        let script = found.ok_or("NOSCRIPT No matching script. Please use EVAL.")?;
        call.is_read_only |= script.flags()?.is_some_and(Flags::no_writes);
        with_engine(|engine| engine.run(call, &script, words[2..].split_at(count)))
    }

    fn find(&self, sha: &[u8]) -> Option<Script> {
        self.cache.lock().scripts.get(&str::from_utf8(sha).ok()?.to_ascii_lowercase()).cloned()
    }

    /// Compiles and caches a script, unless it is cached.
    fn load(&self, script: &Script) -> Result<(), String> {
        if self.cache.lock().scripts.contains_key(script.sha()) {
            return Ok(());
        }
        with_engine(|engine| engine.interpreter.check(script))?;
        self.cache.lock().insert(script);
        Ok(())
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
        let ((jobs, inbox), (outbox, results)) = (sync_channel(1), sync_channel(1));
        let (switch, deadline) = (KillSwitch::default(), Arc::default());
        let builder = thread::Builder::new().name("geo-scripts".to_owned()).stack_size(STACK_BYTES);
        let shared = (switch.clone(), Arc::clone(&deadline));
        let spawned = builder.spawn(move || {
            ENGINE.set(Some(Engine::new(shared.0, shared.1)));
            while inbox.recv().is_ok_and(|job: Job| outbox.send(job.run()).is_ok()) {}
            ENGINE.set(None);
        });
        spawned.map_err(|error| format!("ERR cannot start the script interpreter: {error}"))?;
        Ok(Self { jobs, results, switch, deadline, spare: None })
    }

    /// Waits for a job, and stops its scripts at their deadlines. If the thread has panicked, the
    /// replica is gone, and the actor must restart too.
    fn run(&self, job: Job) -> (Pipeline, Option<Box<OwnedKeyspace>>) {
        self.jobs.send(job).expect("the interpreter runs");
        let mut timeout = PROMPT_TIME;
        loop {
            match self.results.recv_timeout(timeout) {
                Err(RecvTimeoutError::Timeout) => timeout = KILL_INTERVAL,
                ended => return ended.expect("the interpreter answers"),
            }
            // The lock keeps the next script from starting, which must not be stopped.
            let deadline = self.deadline.lock();
            if deadline.is_some_and(|it| Instant::now() >= it) {
                let _was_running = self.switch.kill();
            }
        }
    }
}

impl Job {
    fn run(self) -> (Pipeline, Option<Box<OwnedKeyspace>>) {
        with_engine(|engine| engine.started = None);
        match self {
            Self::Run(mut pipeline, mut keys) => {
                keys.with(|keys| pipeline.run(keys));
                (pipeline, Some(keys))
            }
            Self::Rehearse(mut pipeline, copy) => {
                pipeline.rehearse(*copy);
                (pipeline, None)
            }
        }
    }
}

impl Engine {
    fn new(switch: KillSwitch, deadline: Arc<Mutex<Option<Instant>>>) -> Self {
        let host = Rc::new(RefCell::new(SandboxHost::default()));
        let interpreter =
            Interpreter::new(Rc::<RefCell<SandboxHost>>::clone(&host), LIMITS, switch);
        let seed = stdx::random_id() >> 1;
        Self { interpreter, host, spare: None, seed, deadline, started: None }
    }

    /// Runs a script with its `KEYS` and `ARGV`. After an error, its writes are discarded.
    fn run(
        &mut self,
        call: &mut ScriptCall<'_, '_, '_>,
        script: &Script,
        (keys, arguments): (&[&[u8]], &[&[u8]]),
    ) -> Result<(), String> {
        let now = Instant::now();
        if now - *self.started.get_or_insert(now) >= PROMPT_TIME && call.may_defer() {
            call.postpone();
            return Ok(());
        }
        self.seed += 1;
        self.host.borrow_mut().sandbox = Some(call.lend(self.spare.take()));
        *self.deadline.lock() = call.may_defer().then(|| now + PROMPT_TIME);
        let (mut reply, protocol) = (BytesMut::new(), call.out().protocol());
        let invocation = Call { script, function: None, keys, arguments, seed: self.seed };
        let outcome = self.interpreter.run(&invocation, &mut Encoder::new(&mut reply, protocol));
        *self.deadline.lock() = None;
        let SandboxHost { sandbox, failure } = self.host.take();
        call.take_back(self.spare.insert(sandbox.expect("it was set above")));
        match (failure, outcome) {
            (Some(error), _) => return Err(error),
            (None, Ok(())) => call.out().raw(&reply),
            (None, Err(Abort::Killed)) => call.defer(),
            (None, Err(abort)) => {
                let limit = if abort == Abort::Time { "2 s" } else { "64 MiB of memory" };
                return Err(format!(
                    "ERR the script needs more than {limit}: none of its writes was applied"
                ));
            }
        }
        Ok(())
    }
}

fn with_engine<T>(run: impl FnOnce(&mut Engine) -> T) -> T {
    ENGINE.with_borrow_mut(|engine| run(engine.as_mut().expect("a worker runs the pipeline")))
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
