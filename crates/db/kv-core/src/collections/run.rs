//! Runs: consecutive writes to one collection that share a [keyspace](super::Keyspace).
//!
//! Pipelines and the clients of one queue fill a log entry with such writes. A run decodes the head
//! once, and stores it and each changed page once. Its records, replies and effects are those of
//! its commands applied one by one, so replicas need not agree on where runs begin and end.

use super::call::{refusal, transact};
use super::failure::Failure;
use super::output::Output;
use super::{Call, is_reserved};
use crate::command::Command;
use crate::execution::Execution;
use crate::opcode::Effect;
use crate::reply::Reply;
use crate::table::Table;

/// The number of leading commands that may form a run.
pub(crate) fn run_length(commands: &[Command<'_>]) -> usize {
    let Some(key) = commands.first().and_then(only_key) else {
        return 0;
    };
    let same = commands.iter().take_while(|it| only_key(it) == Some(key));
    if is_reserved(key) { 0 } else { same.count() }
}

fn only_key<'a>(command: &Command<'a>) -> Option<&'a [u8]> {
    let Command::Call(call) = command else {
        return None;
    };
    let is_simple = call.op().effect != Effect::Reads && !call.reads_unnamed_keys();
    match call.keys() {
        [key] if is_simple => Some(key),
        _ => None,
    }
}

impl<T: Table> Execution<'_, T> {
    /// Applies at least the first of some commands that [`run_length`] admits, and returns how many.
    ///
    /// The buffered writes of one command cannot be told from the others'. So if a later command
    /// fails or [cannot be part of a run](super::Keyspace::continue_run), all are discarded, and
    /// those before it run again. No command runs more than twice.
    pub(crate) fn apply_run(
        &mut self,
        commands: &[Command<'_>],
        mut replies: Option<&mut Vec<Reply>>,
    ) -> Result<usize, T::Error> {
        let (mut count, mut is_interrupted) = (0, false);
        let outcome = transact(self, &mut |keyspace| {
            let mut out = Output::new(replies.is_some());
            for call in commands.iter().filter_map(as_call) {
                let done = call.run(keyspace, &mut out);
                let goes_on = done.is_ok() && keyspace.continue_run();
                is_interrupted = !goes_on && count > 0;
                done?;
                if is_interrupted {
                    return Err(Failure::fixed("ERR the command must run alone"));
                }
                count += 1;
                let reply = out.finish();
                if let Some(replies) = &mut replies {
                    replies.push(reply);
                }
                if !goes_on {
                    break;
                }
            }
            Ok(())
        })?;
        match (outcome, replies) {
            (Ok(writes), _) => writes.apply(self)?,
            (Err(_), _) if is_interrupted => return self.apply_run(&commands[..count], None),
            (Err(failure), Some(replies)) => {
                // A command that runs alone may have a reply already, and fail in its commit.
                replies.truncate(replies.len() - count);
                replies.push(refusal(failure));
            }
            (Err(_), None) => {}
        }
        Ok(count.max(1))
    }
}

const fn as_call<'c, 'a>(command: &'c Command<'a>) -> Option<&'c Call<'a>> {
    match command {
        Command::Call(call) => Some(call),
        _ => None,
    }
}
