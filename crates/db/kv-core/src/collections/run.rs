//! Runs: consecutive writes to one collection that share a [keyspace](super::Keyspace).
//!
//! Pipelines and the clients of one queue fill a log entry with such writes. Unless it consists of
//! [direct insertions](super::insertion), a run decodes the head once, and stores it and each
//! changed page once. Its records, replies and effects are those of its commands applied one by
//! one, so replicas need not agree on where runs begin and end.

use super::call::transact;
use super::failure::Failure;
use super::lookahead::KEYS_MAX;
use super::output::{Output, refusal};
use super::{Call, Keyspace, is_reserved};
use crate::command::Command;
use crate::execution::Execution;
use crate::limits::OUTPUT_BYTES_MAX;
use crate::opcode::Effect;
use crate::pinned::{execute_large, inline_bytes_max};
use crate::reply::{Reply, ReplyError};
use crate::table::Table;

/// After a run has ended early, the next takes twice its commands and this many more. Otherwise
/// each of many failing commands would look ahead for all the others.
const RETRY_COMMANDS: usize = 8;

/// [Direct insertions](super::insertion) resume after a command that they cannot apply, as long as
/// they apply this many for each such command.
const INSERTIONS_PER_EXCEPTION: usize = 16;

/// The number of leading commands that may form a run.
pub(crate) fn run_length(commands: &[Command<'_>]) -> usize {
    let Some(key) = commands.first().and_then(only_key) else {
        return 0;
    };
    let same = commands.iter().take_while(|it| only_key(it) == Some(key));
    if is_reserved(key) { 0 } else { same.count() }
}

#[inline]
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
    /// Applies some commands that [`run_length`] admits.
    pub(crate) fn apply_runs(
        &mut self,
        mut commands: &[Command<'_>],
        mut replies: Option<&mut Vec<Reply>>,
    ) -> Result<(), T::Error> {
        let mut inserted = 0;
        for exceptions in 0.. {
            let count = self.insert_directly(commands, replies.as_deref_mut())?;
            (commands, inserted) = (&commands[count..], inserted + count);
            if commands.is_empty() || inserted <= exceptions * INSERTIONS_PER_EXCEPTION {
                break;
            }
            self.apply_run(&commands[..1], replies.as_deref_mut())?;
            commands = &commands[1..];
            if self.allowance.is_full() {
                break;
            }
        }
        self.apply_buffered(commands, replies)
    }

    fn apply_buffered(
        &mut self,
        mut commands: &[Command<'_>],
        mut replies: Option<&mut Vec<Reply>>,
    ) -> Result<(), T::Error> {
        let mut count_max = commands.len();
        while !commands.is_empty() && !self.allowance.is_full() {
            let count = self.apply_run(&commands[..count_max], replies.as_deref_mut())?;
            commands = &commands[count..];
            count_max = commands.len().min(2 * count + RETRY_COMMANDS);
        }
        if let Some(replies) = replies {
            replies.extend(commands.iter().map(|_| Reply::Error(ReplyError::Held)));
        }
        Ok(())
    }

    /// Applies at least the first command, and returns how many.
    ///
    /// The buffered writes of one command cannot be told from the others'. So if a later command
    /// fails or [cannot be part of a run](super::Keyspace::continue_run), all are discarded, and
    /// those before it run again. No command runs more than twice.
    fn apply_run(
        &mut self,
        commands: &[Command<'_>],
        mut replies: Option<&mut Vec<Reply>>,
    ) -> Result<usize, T::Error> {
        let (mut count, mut is_interrupted, mut allowance) = (0, false, *self.allowance);
        let bytes_max = inline_bytes_max(self, &commands[0]).filter(|_| replies.is_some());
        let outcome = transact(self, &mut |keyspace| {
            let mut out =
                Output::new(replies.is_some()).limited(bytes_max.unwrap_or(OUTPUT_BYTES_MAX));
            let commands = look_ahead(keyspace, commands).unwrap_or(commands);
            for call in commands.iter().filter_map(as_call) {
                let done = call.run(keyspace, &mut out);
                let goes_on = done.is_ok() && keyspace.continue_run();
                is_interrupted = !goes_on && count > 0;
                done?;
                if is_interrupted {
                    return Err(Failure::fixed("ERR the command must run alone"));
                }
                count += 1;
                allowance.count_reply(out.bytes());
                let reply = out.finish();
                if let Some(replies) = &mut replies {
                    replies.push(reply);
                }
                if !goes_on || allowance.is_full() {
                    break;
                }
            }
            Ok(())
        })?;
        match (outcome, replies) {
            (Ok(writes), _) => {
                self.allowance.reply_room = allowance.reply_room;
                writes.apply(self)?;
            }
            (Err(_), _) if is_interrupted => self.apply_buffered(&commands[..count], None)?,
            (Err(Failure::Reply(ReplyError::AnswerTooLarge)), replies) if count == 0 => {
                let reply = execute_large(self, &commands[0])?;
                if let Some(replies) = replies {
                    replies.push(reply);
                }
            }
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

/// Searches for the keys of the leading commands if that pays, and returns those commands.
fn look_ahead<'c, 'a>(
    keyspace: &mut Keyspace<'_>,
    commands: &'c [Command<'a>],
) -> Option<&'c [Command<'a>]> {
    let first = as_call(commands.first()?).filter(|it| it.op().expect.is_some())?;
    let mut count = 0;
    let looked = keyspace.look_ahead(first.keys().first()?, |keyspace, collection, lookahead| {
        let (mut calls, mut words) = (Vec::with_capacity(commands.len()), 0);
        for call in commands.iter().filter_map(as_call) {
            // No argument after the key adds more than one search, except the count of a pop.
            words += call.args().len().saturating_sub(2);
            if words > KEYS_MAX && calls.len() >= 2 {
                break;
            }
            calls.push(call);
        }
        count = calls.len();
        for same in calls.chunk_by(|a, b| a.op() == b.op()) {
            if let Some(expect) = same[0].op().expect {
                let args: Vec<_> = same.iter().map(|it| it.args()).collect();
                expect(keyspace, collection, &args, lookahead);
            }
        }
    });
    looked.then_some(&commands[..count])
}

const fn as_call<'c, 'a>(command: &'c Command<'a>) -> Option<&'c Call<'a>> {
    match command {
        Command::Call(call) => Some(call),
        _ => None,
    }
}
