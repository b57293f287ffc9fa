//! The keyspace as a script sees it. The interpreter is the caller's: see [`Settings::scripting`].
//!
//! A script is a transaction, and only its writes replicate.
//!
//! [`Settings::scripting`]: crate::Settings::scripting

use bytes::BytesMut;
use kv_commands::ScriptAction;
use resp::{Decoder, Encoder, Limits, Protocol, Request};

use crate::commands::{Call, Carry, Command, Kind, Outcome, Stop, permit};
use crate::queue::{Arguments, Queue};
use crate::transaction::complete;

/// One `EVAL`, `EVALSHA` or `SCRIPT` command.
pub struct ScriptCall<'s, 'a, 'k> {
    call: &'s mut Call<'a, 'k>,
    /// Which of them it is.
    pub action: ScriptAction,
    /// The words after the first.
    pub arguments: Vec<&'s [u8]>,
    /// The script may not write.
    pub is_read_only: bool,
}

pub(crate) fn run(
    call: &mut Call<'_, '_>,
    arguments: Arguments<'_>,
    action: ScriptAction,
) -> Outcome {
    let (command, settings) = (call.command, call.settings);
    let scripting = settings.scripting.as_ref().ok_or("ERR this region runs no scripts")?;
    let savepoint = call.keys.begin(command.may_write());
    let outcome = scripting(&mut ScriptCall {
        call,
        action,
        arguments: arguments.rest(0).collect(),
        is_read_only: !command.may_write(),
    });
    call.keys.end(savepoint, outcome.is_ok());
    Ok(outcome?)
}

impl<'a> ScriptCall<'_, 'a, '_> {
    /// The command's reply.
    pub const fn out(&mut self) -> &mut Encoder<'a> {
        &mut self.call.out
    }

    /// Runs an encoded request of the script, and returns the encoded reply.
    ///
    /// # Errors
    ///
    /// If the script must stop, with its error reply.
    pub fn call(&mut self, request: &[u8], protocol: Protocol) -> Result<BytesMut, String> {
        let (mut reply, mut decoder) = (BytesMut::new(), decoder());
        let mut out = Encoder::new(&mut reply, protocol);
        let request = decoder.decode(request).ok().flatten().filter(|it| !it.is_empty());
        let request = request.ok_or("ERR a script's command or argument is too large")?;
        match self.admit(&request) {
            Err(error) => out.error(&error),
            Ok(command) => {
                let mut queue = Queue::default();
                queue.push_request(command, &request);
                let mut call = Call {
                    command,
                    keys: self.call.keys,
                    out,
                    restricted: self.call.restricted,
                    settings: self.call.settings,
                    carry: &mut Carry::default(),
                };
                if let Err(Stop::Error(text)) = complete(&mut call, command, queue.get(0).1) {
                    return Err(text.into_owned());
                }
            }
        }
        Ok(reply)
    }

    /// Whether the script may run an encoded request; `None` if its command is unknown.
    #[must_use]
    pub fn allows(&self, request: &[u8]) -> Option<bool> {
        let mut decoder = decoder();
        let request = decoder.decode(request).ok().flatten().filter(|it| !it.is_empty())?;
        let command = Command::of(&request).ok()?;
        Some(permit(self.call.restricted, self.call.settings, command, &request).is_ok())
    }

    fn admit(&self, request: &Request<'_>) -> Result<Command, String> {
        let command = Command::of(request)?;
        permit(self.call.restricted, self.call.settings, command, request)?;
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
