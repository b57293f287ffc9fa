//! Runs one command: composite commands here, all others by their data type.

use crate::collections::is_reserved;
use crate::command::Command;
use crate::execution::Execution;
use crate::pinned;
use crate::reply::{Reply, ReplyError};
use crate::table::Table;
use crate::types::databases::settle;
use crate::versions::Versions;

impl<T: Table> Execution<'_, T> {
    /// Runs a command that is a part of this one.
    pub(super) fn run_part(
        &mut self,
        command: &Command<'_>,
        wanted: bool,
    ) -> Result<Reply, T::Error> {
        Execution {
            table: &mut *self.table,
            time: self.time,
            versions: &mut *self.versions,
            locks: &mut *self.locks,
            allowance: &mut *self.allowance,
            wanted,
        }
        .run(command)
    }

    pub(super) fn run(mut self, command: &Command<'_>) -> Result<Reply, T::Error> {
        if Versions::remap(self.versions.as_ref()).is_some() {
            settle::before(&mut self, command)?;
        }
        match command {
            Command::Transaction(transaction) => self.transaction(transaction),
            Command::Once(once) => self.once(once),
            Command::Fenced(fenced) => match self.locks.check(fenced.fence) {
                Ok(()) => self.run(&fenced.command),
                Err(error) => Ok(Reply::Error(error)),
            },
            // Forwarded to a node that doesn't know yet that the cluster is sharded: the sender
            // retries.
            Command::Read(_) => Ok(Reply::Error(ReplyError::Elsewhere)),
            // The state machine runs these itself; the codec refuses them inside other commands.
            Command::System(_) | Command::Shift(_) | Command::Part(_) | Command::Restore(_) => {
                Ok(Reply::Nil)
            }
            // Only the replica that replies needs to read.
            read if !self.wanted && read.is_read() => Ok(Reply::Ok),
            data if names_a_reserved_key(data) => Ok(Reply::Error(ReplyError::WrongType)),
            data => {
                self.allowance.hides_expired =
                    self.allowance.has_backlog && data.reads_unnamed_keys();
                let reply = pinned::execute(&mut self, data);
                self.allowance.hides_expired = false;
                reply
            }
        }
    }
}

fn names_a_reserved_key(command: &Command<'_>) -> bool {
    let mut found = false;
    command.for_each_key(&mut |key| found |= is_reserved(key));
    found
}
