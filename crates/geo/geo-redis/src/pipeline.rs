//! The data commands of one connection that run together, in one actor message and one log record.

use core::ops::Index;
use std::sync::Arc;

use bytes::BytesMut;
use geo_core::Replica;
use resp::{Encoder, Protocol, Request};

use crate::commands::{Command, Kind, Stop};
use crate::keyspace::Keyspace;
use crate::scan::Position;
use crate::users::Account;

/// Commands, and bytes of their arguments, after which a pipeline should run.
const COMMANDS_MAX: usize = 4_096;
const ARGUMENT_BYTES_MAX: usize = 1 << 20;

/// After this many bytes of replies, a run ends, so that the connection can send them.
const OUTPUT_BYTES_MAX: usize = 1 << 20;

/// The capacity of each buffer that an idle connection keeps.
const BYTES_KEPT: usize = 64 << 10;

/// Queued commands, and their unsent replies.
#[derive(Debug, Default)]
pub struct Pipeline {
    /// Encoded replies. The connection adds its own, and removes what it has sent.
    pub output: BytesMut,
    pub(crate) protocol: Protocol,
    /// The user, if it may not list every key.
    pub(crate) restricted: Option<Arc<Account>>,
    bytes: Vec<u8>,
    /// The end of each argument in `bytes`.
    ends: Vec<usize>,
    /// Each command, and the end of its arguments in `ends`.
    commands: Vec<(Command, usize)>,
    done: usize,
    has_writes: bool,
    carry: Carry,
    /// `done` and the length of `output` before the last run.
    before: (usize, usize),
}

/// The progress of a command that spans several batches.
#[derive(Debug, Default)]
pub(crate) struct Carry {
    /// The first argument that is not done.
    pub(crate) next: usize,
    pub(crate) count: usize,
    pub(crate) position: Position,
}

/// The arguments of a command, without its name.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Arguments<'a> {
    bytes: &'a [u8],
    start: usize,
    ends: &'a [usize],
}

/// The environment of a running command.
pub(crate) struct Call<'a, 'k> {
    pub(crate) command: Command,
    pub(crate) keys: &'a mut Keyspace<'k>,
    pub(crate) out: Encoder<'a>,
    pub(crate) restricted: Option<&'a Account>,
    pub(crate) carry: &'a mut Carry,
}

impl Pipeline {
    pub(crate) fn push(&mut self, command: Command, request: &Request<'_>) {
        for argument in request.iter().skip(1) {
            self.bytes.extend_from_slice(argument);
            self.ends.push(self.bytes.len());
        }
        self.commands.push((command, self.ends.len()));
        self.has_writes |= matches!(command.spec().kind, Kind::Write(_));
    }

    /// The number of commands that have not run.
    #[must_use]
    pub const fn waiting(&self) -> usize {
        self.commands.len() - self.done
    }

    /// Whether it should run before more commands are added.
    #[must_use]
    pub const fn is_full(&self) -> bool {
        self.commands.len() >= COMMANDS_MAX || self.bytes.len() >= ARGUMENT_BYTES_MAX
    }

    /// Whether any command may write.
    #[must_use]
    pub const fn has_writes(&self) -> bool {
        self.has_writes
    }

    /// Runs commands until none is left or the batch is full. Once the outcome of its writes is
    /// known, the caller calls [`commit`](Self::commit) or [`fail`](Self::fail).
    pub fn run(&mut self, keys: &mut Keyspace<'_>) {
        self.before = (self.done, self.output.len());
        while self.waiting() > 0 && !keys.is_full() {
            let ran = self.done - self.before.0;
            if self.output.len() - self.before.1 >= OUTPUT_BYTES_MAX {
                return;
            }
            if ran.is_multiple_of(Replica::TOGETHER) && self.waiting() > 1 {
                let next = (self.done..self.commands.len()).take(Replica::TOGETHER);
                let next = next.map(|at| arguments(&self.bytes, &self.ends, &self.commands, at));
                keys.replica.fetch(next.filter_map(|it| it.get(0)));
            }
            let (command, _) = self.commands[self.done];
            let (Kind::Read(run) | Kind::Write(run)) = command.spec().kind else {
                unreachable!("only data commands are added");
            };
            let length = self.output.len();
            let mut call = Call {
                command,
                keys,
                out: Encoder::new(&mut self.output, self.protocol),
                restricted: self.restricted.as_deref(),
                carry: &mut self.carry,
            };
            let arguments = arguments(&self.bytes, &self.ends, &self.commands, self.done);
            match run(&mut call, arguments) {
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

    /// Confirms the last run: its writes are durable.
    pub fn commit(&mut self) {
        if self.waiting() == 0 {
            self.bytes.clear();
            self.ends.clear();
            self.commands.clear();
            self.bytes.shrink_to(BYTES_KEPT);
            self.ends.shrink_to(BYTES_KEPT / size_of::<usize>());
            (self.done, self.has_writes) = (0, false);
        }
        self.before = (self.done, usize::MAX);
    }

    /// Answers the commands of the last unconfirmed run, and all later ones, with an error.
    pub fn fail(&mut self, error: &str) {
        if self.before.0 < self.done {
            self.output.truncate(self.before.1);
        }
        let mut out = Encoder::new(&mut self.output, self.protocol);
        (self.before.0..self.commands.len()).for_each(|_| out.error(error));
        (self.done, self.carry) = (self.commands.len(), Carry::default());
        self.commit();
    }
}

fn arguments<'a>(
    bytes: &'a [u8],
    ends: &'a [usize],
    commands: &[(Command, usize)],
    at: usize,
) -> Arguments<'a> {
    let first = at.checked_sub(1).map_or(0, |before| commands[before].1);
    Arguments {
        bytes,
        start: first.checked_sub(1).map_or(0, |before| ends[before]),
        ends: &ends[first..commands[at].1],
    }
}

impl<'a> Arguments<'a> {
    pub(crate) const fn len(self) -> usize {
        self.ends.len()
    }

    pub(crate) fn get(self, at: usize) -> Option<&'a [u8]> {
        let end = *self.ends.get(at)?;
        let start = at.checked_sub(1).map_or(self.start, |it| self.ends[it]);
        Some(&self.bytes[start..end])
    }

    /// The arguments from this index on.
    pub(crate) fn rest(self, first: usize) -> impl Iterator<Item = &'a [u8]> {
        (first..self.len()).filter_map(move |at| self.get(at))
    }
}

impl Index<usize> for Arguments<'_> {
    type Output = [u8];

    fn index(&self, at: usize) -> &[u8] {
        self.get(at).expect("the arity was checked")
    }
}
