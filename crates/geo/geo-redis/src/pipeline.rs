//! The data commands of one connection that run together, in one actor message and one log record.

use std::sync::Arc;

use bytes::BytesMut;
use geo_core::Replica;
use resp::{Encoder, Protocol};

use crate::commands::{Call, Carry, Command, Stop};
use crate::keyspace::{Keyspace, OwnedKeyspace};
use crate::prefetch::prefetch;
use crate::queue::{Entry, Queue};
use crate::script::Attempt;
use crate::settings::Settings;
use crate::transaction;
use crate::users::Account;

/// Commands, and bytes of their arguments, after which a pipeline should run.
const COMMANDS_MAX: usize = 4_096;
const ARGUMENT_BYTES_MAX: usize = 1 << 20;

/// After this many bytes of replies, a run ends, so that the connection can send them.
const OUTPUT_BYTES_MAX: usize = 1 << 20;

/// Queued commands, and their unsent replies.
#[derive(Debug, Default)]
pub struct Pipeline {
    /// Encoded replies. The connection adds its own, and removes what it has sent.
    pub output: BytesMut,
    pub(crate) protocol: Protocol,
    /// The user, if it lacks any permission.
    pub(crate) restricted: Option<Arc<Account>>,
    pub(crate) settings: Option<Arc<Settings>>,
    pub(crate) queue: Queue,
    done: usize,
    carry: Carry,
    /// `done` and the length of `output` before the last run.
    before: (usize, usize),
    /// The size of the last run's replies. The next run reserves as much, and so copies them once.
    reply_bytes: usize,
}

impl Pipeline {
    /// Adds a reply that needs no data, in its place among the others.
    pub(crate) fn push_reply(&mut self, encoded: &[u8]) {
        if self.waiting() == 0 {
            self.output.extend_from_slice(encoded);
        } else {
            self.queue.push(Entry::Reply, [encoded]);
        }
    }

    /// The number of commands that have not run.
    #[must_use]
    pub const fn waiting(&self) -> usize {
        self.queue.len() - self.done
    }

    /// Whether it should run before more commands are added.
    #[must_use]
    pub const fn is_full(&self) -> bool {
        self.queue.len() >= COMMANDS_MAX || self.queue.bytes() >= ARGUMENT_BYTES_MAX
    }

    /// Whether any command may write.
    #[must_use]
    pub const fn has_writes(&self) -> bool {
        self.queue.has_writes
    }

    /// Whether any command needs the script interpreter.
    #[must_use]
    pub const fn has_scripts(&self) -> bool {
        self.queue.has_scripts
    }

    /// Runs commands until none is left or the batch is full. Once the outcome of its writes is
    /// known, the caller calls [`commit`](Self::commit) or [`fail`](Self::fail).
    pub fn run(&mut self, keys: &mut Keyspace<'_>) {
        self.before = (self.done, self.output.len());
        let Some(settings) = self.settings.as_deref() else {
            return;
        };
        self.output.reserve(self.reply_bytes.min(OUTPUT_BYTES_MAX));
        while self.waiting() > 0 && !keys.is_full() {
            let ran = self.done - self.before.0;
            if self.output.len() - self.before.1 >= OUTPUT_BYTES_MAX {
                return;
            }
            if ran.is_multiple_of(Replica::TOGETHER) && self.waiting() > 1 {
                let next = self.done..self.queue.len().min(self.done + Replica::TOGETHER);
                prefetch(keys.replica.table(), &self.queue, next, &mut keys.cursors.names);
            }
            let ((entry, arguments), length) = (self.queue.get(self.done), self.output.len());
            let mut call = Call {
                command: Command(0),
                keys,
                out: Encoder::new(&mut self.output, self.protocol),
                restricted: self.restricted.as_ref(),
                settings,
                carry: &mut self.carry,
            };
            let outcome = match entry {
                Entry::Command(command) => command.run(&mut call, arguments),
                Entry::Reply => {
                    call.out.raw(&arguments[0]);
                    Ok(())
                }
                Entry::Exec(count) => {
                    let first = self.done + 1;
                    self.done += count;
                    transaction::exec(
                        &mut call,
                        (first..first + count).map(|at| self.queue.get(at)),
                    )
                }
            };
            match outcome {
                Ok(()) => {}
                Err(Stop::Again) => return,
                Err(Stop::Error(text)) => {
                    call.out.truncate(length);
                    call.out.error(&text);
                }
            }
            self.carry = Carry::default();
            self.done += 1;
        }
    }

    /// Whether its next command is a slow script, which must be [rehearsed](Self::rehearse) before
    /// the next run.
    #[must_use]
    pub const fn needs_rehearsal(&self) -> bool {
        matches!(self.carry.attempt, Attempt::Deferred)
    }

    /// Runs the slow script on a [copy](Keyspace::fork) of the keyspace. This blocks for as long as
    /// the script takes.
    pub fn rehearse(&mut self, mut copy: OwnedKeyspace) {
        let (Some(settings), (Entry::Command(command), arguments)) =
            (self.settings.as_deref(), self.queue.get(self.done))
        else {
            unreachable!("only a script outside a transaction is deferred");
        };
        let mut output = BytesMut::new();
        let outcome = copy.with(|keys| {
            let out = Encoder::new(&mut output, self.protocol);
            let (restricted, carry) = (self.restricted.as_ref(), &mut self.carry);
            command.run(&mut Call { command, keys, out, restricted, settings, carry }, arguments)
        });
        match (outcome, &mut self.carry.attempt) {
            (Err(Stop::Error(text)), attempt) => *attempt = Attempt::Failed(text.into_owned()),
            (_, Attempt::Rehearsed(_, reply)) => *reply = output,
            _ => unreachable!("a rehearsal leaves its transcript"),
        }
    }

    /// Confirms the last run: its writes are durable.
    pub fn commit(&mut self) {
        self.reply_bytes = self.output.len().saturating_sub(self.before.1);
        if self.waiting() == 0 {
            self.queue.clear();
            self.done = 0;
        }
        self.before = (self.done, usize::MAX);
    }

    /// Answers the commands of the last unconfirmed run, and all later ones, with an error.
    pub fn fail(&mut self, error: &str) {
        if self.before.0 < self.done {
            self.output.truncate(self.before.1);
        }
        let mut out = Encoder::new(&mut self.output, self.protocol);
        (self.done, self.carry) = (self.before.0, Carry::default());
        while self.done < self.queue.len() {
            let (entry, arguments) = self.queue.get(self.done);
            match entry {
                Entry::Reply => out.raw(&arguments[0]),
                Entry::Command(_) | Entry::Exec(_) => out.error(error),
            }
            self.done += if let Entry::Exec(count) = entry { 1 + count } else { 1 };
        }
        self.commit();
    }
}
