//! What a [window](super::window) knows of its requests.

use kv_commands::{Command, Flags, Handler, Read, Shape};

use super::plan::Plan;
use super::queue::Queue;
use crate::error::CommandError;

/// A request of the window.
pub(super) enum Pending {
    /// The state machine replies.
    Reply(Command, Shape),
    /// The same for a read, whose request is at this offset of the input.
    Read(Command, Read, usize),
    /// An `EXEC`, which is one command of the batch.
    Exec(Box<Exec>),
    /// A request that is not in the batch, because the window is a job.
    Step(Command),
    /// The request at this offset runs when its reply is written.
    Local(Command, usize),
    /// It has run, and has this encoded reply.
    Status(&'static [u8]),
    /// It was refused, and has been counted as an error.
    Error(CommandError),
}

/// A transaction in a window.
pub(super) struct Exec {
    pub(super) command: Command,
    pub(super) queue: Queue,
    pub(super) plan: Plan,
    /// The index of each queued command.
    pub(super) calls: Vec<u16>,
}

impl Pending {
    /// Its command, if that runs in the log or in the executor.
    pub(super) fn command(&self) -> Option<Command> {
        match self {
            Self::Reply(command, _) | Self::Read(command, ..) | Self::Step(command) => {
                Some(*command)
            }
            Self::Exec(exec) => Some(exec.command),
            Self::Local(..) | Self::Status(_) | Self::Error(_) => None,
        }
    }

    /// Whether it is in a batch, and cannot run again.
    pub(super) const fn is_write(&self) -> bool {
        matches!(self, Self::Reply(..) | Self::Exec(_))
    }
}

/// The state of a window that has a script.
#[derive(Debug, Default)]
pub(super) struct Job {
    /// The length of the window up to its last script.
    pub(super) scripts_end: usize,
    /// The next step is submitted by itself.
    pub(super) is_next_alone: bool,
    /// The attempts that have failed as a whole. After the first, every step is submitted by itself.
    pub(super) failures: usize,
}

impl Job {
    /// Notes that some requests have left the front of the window.
    pub(super) const fn advance(&mut self, answered: usize) {
        self.scripts_end = self.scripts_end.saturating_sub(answered);
    }
}

/// Whether a request can only be a step of a job. Only the executor can wait for other nodes in
/// the middle of a read.
#[inline]
pub(super) const fn needs_executor(Command { spec, .. }: Command, is_job: bool) -> bool {
    spec.flags.has(Flags::READS_ACCESSES)
        || is_job && matches!(spec.handler, Handler::Read(_) | Handler::Write(_))
}
