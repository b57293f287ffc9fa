//! The keyspace as a script sees it. The interpreter is the caller's: see [`Settings::scripting`].
//!
//! A script is a transaction, and only its writes replicate. The caller lends the keyspace to the
//! interpreter.
//!
//! So that other clients do not wait for a slow script, it is rolled back and *rehearsed* on a copy
//! of the keyspace. The actor then replays its commands. If each gets the reply that the script has
//! seen, the script would do the same again, and its result stands.

use std::sync::Arc;

use bytes::BytesMut;
use kv_commands::ScriptAction;
use resp::{Decoder, Encoder, Limits, Protocol, Request};

use crate::commands::{Call, Carry, Command, Kind, Outcome, Stop, permit};
use crate::keyspace::{Keyspace, OwnedKeyspace};
use crate::queue::{Arguments, Queue};
use crate::settings::Settings;
use crate::transaction::complete;
use crate::users::Account;

/// The limit on the commands and replies of a rehearsal. A script with more is not replayed.
const TRANSCRIPT_BYTES_MAX: usize = 64 << 20;

/// One `EVAL`, `EVALSHA` or `SCRIPT` command.
pub struct ScriptCall<'s, 'a, 'k> {
    call: &'s mut Call<'a, 'k>,
    /// Which of them it is.
    pub action: ScriptAction,
    /// The words after the first.
    pub arguments: Vec<&'s [u8]>,
    /// The script may not write.
    pub is_read_only: bool,
    may_defer: bool,
    /// How it continues in a later batch, if it has not ended in this one.
    next: Option<Attempt>,
    transcript: Option<Transcript>,
}

/// All that a running script needs of its region.
#[derive(Debug)]
pub struct Sandbox {
    keys: OwnedKeyspace,
    caller: Caller,
    transcript: Option<Transcript>,
}

/// The progress of a pipeline's next script.
#[derive(Debug, Default)]
pub(crate) enum Attempt {
    #[default]
    First,
    /// It was too slow, and waits for its rehearsal.
    Deferred,
    /// What it has done in the rehearsal, and its reply.
    Rehearsed(Transcript, BytesMut),
    /// The rehearsal has ended with this error.
    Failed(String),
}

/// The commands of a script, with their replies.
#[derive(Debug, Default)]
pub(crate) struct Transcript {
    calls: Vec<(Vec<u8>, Protocol, BytesMut)>,
    bytes: usize,
    is_read_only: bool,
}

/// What decides whether a script may run a command.
#[derive(Debug)]
struct Caller {
    restricted: Option<Arc<Account>>,
    settings: Settings,
    is_read_only: bool,
}

pub(crate) fn run(
    call: &mut Call<'_, '_>,
    arguments: Arguments<'_>,
    action: ScriptAction,
) -> Outcome {
    let (command, settings) = (call.command, call.settings);
    let scripting = settings.scripting.as_ref().ok_or("ERR this region runs no scripts")?;
    let (is_first, transcript) = match core::mem::take(&mut call.carry.attempt) {
        Attempt::First => (true, None),
        Attempt::Deferred => (false, Some(Transcript::default())),
        Attempt::Failed(error) => return Err(error.into()),
        Attempt::Rehearsed(transcript, reply) if replay(call, &transcript) => {
            call.out.raw(&reply);
            return Ok(());
        }
        Attempt::Rehearsed(..) => (false, None),
    };
    let savepoint = call.keys.begin(command.may_write());
    let mut script = ScriptCall {
        call,
        action,
        arguments: arguments.rest(0).collect(),
        is_read_only: !command.may_write(),
        may_defer: is_first && !savepoint.is_nested,
        next: None,
        transcript,
    };
    let outcome = scripting(&mut script);
    let ScriptCall { next, transcript, .. } = script;
    call.keys.end(savepoint, outcome.is_ok() && next.is_none());
    if let Some(next) = next {
        call.carry.attempt = next;
        return Err(Stop::Again);
    }
    if let Some(transcript) = transcript {
        call.carry.attempt = Attempt::Rehearsed(transcript, BytesMut::new());
    }
    Ok(outcome?)
}

/// Runs the commands of a rehearsal. They are rolled back unless each gets the same reply again.
fn replay(call: &mut Call<'_, '_>, transcript: &Transcript) -> bool {
    let caller = Caller::of(call, transcript.is_read_only);
    let savepoint = call.keys.begin(call.command.may_write());
    let is_same = transcript.bytes <= TRANSCRIPT_BYTES_MAX
        && transcript.calls.iter().all(|(request, protocol, reply)| {
            caller.execute(call.keys, request, *protocol).is_ok_and(|it| it == *reply)
        });
    call.keys.end(savepoint, is_same);
    is_same
}

impl<'a> ScriptCall<'_, 'a, '_> {
    /// The command's reply.
    pub const fn out(&mut self) -> &mut Encoder<'a> {
        &mut self.call.out
    }

    /// Whether the script should be [deferred](Self::defer) if it is slow.
    #[must_use]
    pub const fn may_defer(&self) -> bool {
        self.may_defer
    }

    /// Discards the script's writes, and has it run again while the region serves other clients.
    pub fn defer(&mut self) {
        self.next = Some(Attempt::Deferred);
    }

    /// Has a script that [may be deferred](Self::may_defer) start in the next batch instead.
    pub fn postpone(&mut self) {
        self.next = Some(Attempt::First);
    }

    /// Moves the keyspace into a sandbox, which must be [taken back](Self::take_back). `spare` is
    /// one that has been, and saves the allocations.
    pub fn lend(&mut self, spare: Option<Box<Sandbox>>) -> Box<Sandbox> {
        let caller = || Caller::of(self.call, self.is_read_only);
        let blank = || Sandbox { keys: self.call.keys.blank(), caller: caller(), transcript: None };
        let mut sandbox = spare.unwrap_or_else(|| Box::new(blank()));
        sandbox.caller = caller();
        let is_read_only = self.is_read_only;
        sandbox.transcript = self.transcript.take().map(|it| Transcript { is_read_only, ..it });
        self.call.keys.swap(&mut sandbox.keys);
        sandbox
    }

    /// Takes the keyspace back, with the script's writes.
    pub fn take_back(&mut self, sandbox: &mut Sandbox) {
        self.call.keys.swap(&mut sandbox.keys);
        self.transcript = sandbox.transcript.take();
    }
}

impl Sandbox {
    /// Runs an encoded request of the script, and writes its reply.
    ///
    /// # Errors
    ///
    /// If the script must stop, with its error reply.
    pub fn call(&mut self, request: &[u8], out: &mut Encoder<'_>) -> Result<(), String> {
        let protocol = out.protocol();
        let reply = self.keys.with(|keys| self.caller.execute(keys, request, protocol))?;
        out.raw(&reply);
        if let Some(transcript) = &mut self.transcript {
            transcript.bytes += request.len() + reply.len() + size_of::<(Vec<u8>, BytesMut)>();
            if transcript.bytes <= TRANSCRIPT_BYTES_MAX {
                transcript.calls.push((request.to_vec(), protocol, reply));
            }
        }
        Ok(())
    }

    /// Whether the script may run an encoded request; `None` if its command is unknown.
    #[must_use]
    pub fn allows(&self, request: &[u8]) -> Option<bool> {
        let mut decoder = decoder();
        let request = decoder.decode(request).ok().flatten().filter(|it| !it.is_empty())?;
        Some(self.caller.permit(Command::of(&request).ok()?, &request).is_ok())
    }
}

impl Caller {
    fn of(call: &Call<'_, '_>, is_read_only: bool) -> Self {
        let has_local_conditions = call.settings.has_local_conditions;
        let settings = Settings { has_local_conditions, ..Settings::default() };
        Self { restricted: call.restricted.cloned(), settings, is_read_only }
    }

    /// Runs an encoded request, and returns the encoded reply or the error that stops the script.
    fn execute(
        &self,
        keys: &mut Keyspace<'_>,
        request: &[u8],
        protocol: Protocol,
    ) -> Result<BytesMut, String> {
        let (mut reply, mut decoder) = (BytesMut::new(), decoder());
        let mut out = Encoder::new(&mut reply, protocol);
        let request = decoder.decode(request).ok().flatten().filter(|it| !it.is_empty());
        let request = request.ok_or("ERR a script's command or argument is too large")?;
        match self.admit(&request) {
            Err(error) => out.error(&error),
            Ok(command) => {
                let mut queue = Queue::default();
                queue.push_request(command, &request);
                let (restricted, settings) = (self.restricted.as_ref(), &self.settings);
                let carry = &mut Carry::default();
                let mut call = Call { command, keys, out, restricted, settings, carry };
                if let Err(Stop::Error(text)) = complete(&mut call, command, queue.get(0).1) {
                    return Err(text.into_owned());
                }
            }
        }
        Ok(reply)
    }

    fn permit(&self, command: Command, request: &Request<'_>) -> Result<(), String> {
        permit(self.restricted.as_deref(), &self.settings, command, request)
    }

    fn admit(&self, request: &Request<'_>) -> Result<Command, String> {
        let command = Command::of(request)?;
        self.permit(command, request)?;
        match command.kind() {
            Kind::Write(_) if self.is_read_only => {
                Err("ERR Write commands are not allowed from read-only scripts.".to_owned())
            }
            Kind::Read(_) | Kind::Write(_) => Ok(command),
            _ => Err("ERR This Redis command is not allowed from script".to_owned()),
        }
    }
}

impl core::fmt::Debug for ScriptCall<'_, '_, '_> {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        write!(f, "ScriptCall({:?})", self.action)
    }
}

/// A longer value would be logged, but no region could decode it.
fn decoder() -> Decoder {
    Decoder::new(Limits { bulk_bytes_max: geo_core::VALUE_BYTES_MAX, ..Limits::default() })
}
