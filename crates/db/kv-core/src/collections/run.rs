//! Runs: consecutive writes to one collection that share a [keyspace](super::Keyspace).
//!
//! Pipelines and the clients of one queue fill a log entry with such writes. A run decodes the head
//! once, and stores it and each changed page once. Its records, replies and effects are those of
//! its commands applied one by one, so replicas need not agree on where runs begin and end.

use smallvec::SmallVec;

use super::call::transact;
use super::failure::Failure;
use super::output::{Output, refusal};
use super::{Call, Keyspace, is_reserved};
use crate::command::Command;
use crate::execution::Execution;
use crate::opcode::Effect;
use crate::reply::Reply;
use crate::table::Table;

/// The most commands of a run with a [lookahead](super::lookahead). Each reads other pages, which
/// must still be in the CPU cache when they are stored: with 128, `ZADD` takes an eighth longer.
const LOOKAHEAD_COMMANDS: usize = 16;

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

/// Searches for the keys of the leading commands if that pays, and returns those commands.
fn look_ahead<'c, 'a>(
    keyspace: &mut Keyspace<'_>,
    commands: &'c [Command<'a>],
) -> Option<&'c [Command<'a>]> {
    let first = as_call(commands.first()?).filter(|it| it.op().expect.is_some())?;
    let commands = &commands[..commands.len().min(LOOKAHEAD_COMMANDS)];
    let looked = keyspace.look_ahead(first.keys().first()?, |keyspace, collection, lookahead| {
        let calls = commands.iter().filter_map(as_call);
        let calls: SmallVec<[_; LOOKAHEAD_COMMANDS]> = calls.collect();
        for same in calls.chunk_by(|a, b| a.op() == b.op()) {
            if let Some(expect) = same[0].op().expect {
                let args = same.iter().map(|it| it.args());
                let args: SmallVec<[_; LOOKAHEAD_COMMANDS]> = args.collect();
                expect(keyspace, collection, &args, lookahead);
            }
        }
    });
    looked.then_some(commands)
}

const fn as_call<'c, 'a>(command: &'c Command<'a>) -> Option<&'c Call<'a>> {
    match command {
        Command::Call(call) => Some(call),
        _ => None,
    }
}
