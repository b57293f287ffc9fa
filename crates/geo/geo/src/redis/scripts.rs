//! Lua scripts: the script cache, and the thread that runs the interpreter.
//!
//! The interpreter needs a large stack and cannot move between threads, whereas the keyspace
//! belongs to the actor. The actor therefore waits for the script, and answers its calls.

use core::cell::RefCell;
use core::time::Duration;
use std::collections::{HashMap, VecDeque};
use std::rc::Rc;
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::thread;

use bytes::BytesMut;
use geo_redis::{ScriptAction, ScriptCall, Scripting};
use kv_script::{Abort, Call, Flags, Host, Interpreter, KillSwitch, Limits, STACK_BYTES, Script};
use parking_lot::Mutex;
use resp::{Encoder, Protocol, parse_i64};

/// All Redis clients of the region wait for a script, and so does the actor's part in replication.
const LIMITS: Limits = Limits { time: Duration::from_secs(2), memory_bytes: 64 << 20 };

/// The limits of the cache. The oldest scripts go first, and clients load them again.
const CACHE_SCRIPTS_MAX: usize = 10_000;
const CACHE_BYTES_MAX: usize = 64 << 20;

const STOPPED: &str = "ERR the script interpreter has failed: no write of the script was applied";

#[derive(Default)]
struct Scripts {
    /// The scripts by digest.
    cache: HashMap<String, Script>,
    order: VecDeque<Script>,
    bytes: usize,
    /// Started by the first script.
    worker: Option<Worker>,
}

/// The actor's ends of the channels. The thread ends when they are dropped.
struct Worker {
    jobs: SyncSender<Job>,
    answers: SyncSender<Answer>,
    events: Receiver<Event>,
}

struct Job {
    script: Script,
    /// `KEYS` and `ARGV`, and the number of keys. Without them the script is only compiled.
    inputs: Option<(Vec<Vec<u8>>, usize)>,
    protocol: Protocol,
}

enum Event {
    Call(Vec<u8>, Protocol),
    Allows(Vec<u8>),
    /// The encoded reply, or the error after which the writes are discarded.
    Done(Result<BytesMut, String>),
}

enum Answer {
    Reply(BytesMut),
    Allows(Option<bool>),
    Abort,
}

/// The thread's view of the actor.
struct ActorHost {
    events: SyncSender<Event>,
    answers: Receiver<Answer>,
}

/// A region's scripts.
pub(crate) fn scripting() -> Scripting {
    let scripts = Mutex::new(Scripts::default());
    Box::new(move |call| scripts.lock().answer(call))
}

impl Scripts {
    fn answer(&mut self, call: &mut ScriptCall<'_, '_, '_>) -> Result<(), String> {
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
            ScriptAction::Flush => {
                let is_mode = |it: &[u8]| {
                    it.eq_ignore_ascii_case(b"SYNC") || it.eq_ignore_ascii_case(b"ASYNC")
                };
                if words.len() > 2 || words.get(1).is_some_and(|it| !is_mode(it)) {
                    return Err("ERR SCRIPT FLUSH only support SYNC|ASYNC option".to_owned());
                }
                *self = Self::default();
                call.out().ok();
            }
            ScriptAction::Eval | ScriptAction::EvalSha => self.eval(call, &words)?,
        }
        Ok(())
    }

    fn eval(&mut self, call: &mut ScriptCall<'_, '_, '_>, words: &[&[u8]]) -> Result<(), String> {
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
            self.find(script.sha().as_bytes())
        };
        let script = found.ok_or("NOSCRIPT No matching script. Please use EVAL.")?;
        call.is_read_only |= script.flags()?.is_some_and(Flags::no_writes);
        let inputs = words[2..].iter().map(|it| it.to_vec()).collect();
        let reply = self.run(call, script, Some((inputs, count)))?;
        call.out().raw(&reply);
        Ok(())
    }

    fn find(&self, sha: &[u8]) -> Option<Script> {
        self.cache.get(&str::from_utf8(sha).ok()?.to_ascii_lowercase()).cloned()
    }

    /// Compiles and caches a script, unless it is cached.
    fn load(&mut self, call: &mut ScriptCall<'_, '_, '_>, script: &Script) -> Result<(), String> {
        if self.cache.contains_key(script.sha()) {
            return Ok(());
        }
        self.run(call, script.clone(), None)?;
        self.bytes += script.source().len();
        while (self.bytes > CACHE_BYTES_MAX || self.order.len() >= CACHE_SCRIPTS_MAX)
            && let Some(oldest) = self.order.pop_front()
        {
            self.bytes -= oldest.source().len();
            self.cache.remove(oldest.sha());
        }
        self.cache.insert(script.sha().to_owned(), script.clone());
        self.order.push_back(script.clone());
        Ok(())
    }

    fn run(
        &mut self,
        call: &mut ScriptCall<'_, '_, '_>,
        script: Script,
        inputs: Option<(Vec<Vec<u8>>, usize)>,
    ) -> Result<BytesMut, String> {
        // It is put back only between scripts, so a failure leaves none half run.
        let worker = self.worker.take().map_or_else(Worker::start, Ok)?;
        let job = Job { script, inputs, protocol: call.out().protocol() };
        worker.jobs.send(job).map_err(|_| STOPPED)?;
        let mut failure = None;
        loop {
            let answer = match worker.events.recv().map_err(|_| STOPPED)? {
                Event::Call(request, protocol) => match call.call(&request, protocol) {
                    Ok(reply) => Answer::Reply(reply),
                    Err(error) => {
                        failure = Some(error);
                        Answer::Abort
                    }
                },
                Event::Allows(request) => Answer::Allows(call.allows(&request)),
                Event::Done(outcome) => {
                    self.worker = Some(worker);
                    return failure.map_or(outcome, Err);
                }
            };
            worker.answers.send(answer).map_err(|_| STOPPED)?;
        }
    }
}

impl Worker {
    fn start() -> Result<Self, String> {
        let ((jobs, inbox), (answers, answered), (emit, events)) =
            (sync_channel(1), sync_channel(1), sync_channel(1));
        let builder = thread::Builder::new().name("geo-scripts".to_owned()).stack_size(STACK_BYTES);
        let spawned =
            builder.spawn(move || work(&inbox, ActorHost { events: emit, answers: answered }));
        spawned.map_err(|error| format!("ERR cannot start the script interpreter: {error}"))?;
        Ok(Self { jobs, answers, events })
    }
}

fn work(jobs: &Receiver<Job>, host: ActorHost) {
    let events = host.events.clone();
    let mut interpreter =
        Interpreter::new(Rc::new(RefCell::new(host)), LIMITS, KillSwitch::default());
    for (Job { script, inputs, protocol }, seed) in jobs.iter().zip(stdx::random_id() >> 1..) {
        let mut reply = BytesMut::new();
        let outcome = if let Some((words, count)) = inputs {
            let words: Vec<&[u8]> = words.iter().map(Vec::as_slice).collect();
            let (keys, arguments) = words.split_at(count);
            let call = Call { script: &script, function: None, keys, arguments, seed };
            interpreter.run(&call, &mut Encoder::new(&mut reply, protocol)).map_err(|abort| {
                let limit = if abort == Abort::Time { "2 s" } else { "64 MiB of memory" };
                format!("ERR the script needs more than {limit}: none of its writes was applied")
            })
        } else {
            interpreter.check(&script)
        };
        if events.send(Event::Done(outcome.map(|()| reply))).is_err() {
            return;
        }
    }
}

impl ActorHost {
    fn ask(&self, event: Event) -> Option<Answer> {
        self.events.send(event).ok()?;
        self.answers.recv().ok()
    }
}

impl Host for ActorHost {
    fn call(&mut self, request: &[u8], reply: &mut Encoder<'_>) -> Result<(), Abort> {
        let Some(Answer::Reply(encoded)) =
            self.ask(Event::Call(request.to_vec(), reply.protocol()))
        else {
            return Err(Abort::Host);
        };
        reply.raw(&encoded);
        Ok(())
    }

    fn allows(&mut self, request: &[u8]) -> Option<bool> {
        match self.ask(Event::Allows(request.to_vec()))? {
            Answer::Allows(allows) => allows,
            Answer::Reply(_) | Answer::Abort => None,
        }
    }
}
