//! `MULTI` and `EXEC`: the queued commands run without interruption, and share one log record.

use crate::commands::{Call, Carry, Command, OUT_OF_MEMORY, Outcome, Stop};
use crate::queue::{Arguments, Entry, Queue};

/// The limit on the queued commands.
const QUEUE_BYTES_MAX: usize = 64 << 20;

/// The limit on the unsent replies.
const REPLY_BYTES_MAX: usize = 512 << 20;

const TOO_LARGE: &str = "ERR a transaction or script writes at most 64 MiB and replies with at \
                         most 512 MiB: none of its writes was applied";

/// A connection's state between `MULTI` and `EXEC`.
#[derive(Debug, Default)]
pub(crate) struct Transaction {
    pub(crate) queue: Queue,
    /// A command was refused, so `EXEC` runs none.
    pub(crate) is_failed: bool,
}

impl Transaction {
    pub(crate) fn push<'a>(
        &mut self,
        entry: Entry,
        arguments: impl IntoIterator<Item = &'a [u8]>,
    ) -> Result<(), String> {
        if !self.is_failed {
            self.queue.push(entry, arguments);
        }
        if self.queue.bytes() > QUEUE_BYTES_MAX {
            return Err(format!("ERR a transaction has at most {QUEUE_BYTES_MAX} bytes"));
        }
        Ok(())
    }

    pub(crate) fn fail(&mut self) {
        *self = Self { queue: Queue::default(), is_failed: true };
    }

    /// Appends it to a pipeline's queue.
    pub(crate) fn submit(&self, target: &mut Queue) {
        target.push(Entry::Exec(self.queue.len()), []);
        for (entry, arguments) in (0..self.queue.len()).map(|at| self.queue.get(at)) {
            target.push(entry, arguments.rest(0));
        }
    }
}

pub(crate) fn exec<'a>(
    call: &mut Call<'_, '_>,
    entries: impl ExactSizeIterator<Item = (Entry, Arguments<'a>)> + Clone,
) -> Outcome {
    let any = |test: fn(Command) -> bool| {
        entries.clone().any(|(entry, _)| matches!(entry, Entry::Command(it) if test(it)))
    };
    if call.keys.is_out_of_memory && any(Command::may_grow) {
        return Err(OUT_OF_MEMORY.into());
    }
    let savepoint = call.keys.begin(any(Command::may_write));
    call.out.array(entries.len());
    let mut outcome = Ok(());
    for (entry, arguments) in entries {
        match entry {
            Entry::Command(command) => outcome = complete(call, command, arguments),
            Entry::Reply | Entry::Exec(_) => call.out.raw(&arguments[0]),
        }
        if outcome.is_err() {
            break;
        }
    }
    call.keys.end(savepoint, outcome.is_ok());
    outcome
}

/// Runs a command of a transaction or script to its end, and writes its reply or its error. Fails
/// if the whole must be rolled back.
pub(crate) fn complete(
    call: &mut Call<'_, '_>,
    command: Command,
    arguments: Arguments<'_>,
) -> Outcome {
    *call.carry = Carry::default();
    let length = call.out.len();
    loop {
        let outcome = command.run(call, arguments);
        if call.keys.is_full() || call.out.len() > REPLY_BYTES_MAX {
            return Err(TOO_LARGE.into());
        }
        match outcome {
            Ok(()) => return Ok(()),
            Err(Stop::Again) => {}
            // The client retries after this, which would repeat the writes before it.
            Err(Stop::Error(text)) if text.starts_with("OOM ") => {
                return Err(Stop::Error(text));
            }
            Err(Stop::Error(text)) => {
                call.out.truncate(length);
                call.out.error(&text);
                return Ok(());
            }
        }
    }
}
