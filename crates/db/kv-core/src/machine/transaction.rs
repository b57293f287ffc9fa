//! Execution of transactions.

use crate::command::Command;
use crate::execution::Execution;
use crate::limits::ANSWER_BYTES_MAX;
use crate::planted::planted;
use crate::reply::{Reply, ReplyError, TransactionReply};
use crate::table::Table;
use crate::transaction::{Compare, Transaction};
use crate::types::databases::settle;

impl<T: Table> Execution<'_, T> {
    pub(super) fn transaction(mut self, transaction: &Transaction<'_>) -> Result<Reply, T::Error> {
        let succeeded = self.all_hold(&transaction.compares)?;
        let commands = transaction.branch(succeeded);
        let mut replies = Vec::with_capacity(if self.wanted { commands.len() } else { 0 });
        let mut bytes_left = ANSWER_BYTES_MAX;
        for command in commands {
            // Skip a read that won't fit in the reply, because its values would take memory.
            let is_read = command.is_read()
                && (command.first_key().is_some() || matches!(command, Command::List(_)));
            let reply = if is_read && bytes_left == 0 {
                // Only the replica that replies skips it. On the others, a listing ends a remap.
                settle::before(&mut self, command)?;
                Reply::Error(ReplyError::AnswerTooLarge)
            } else {
                self.run_part(command, self.wanted)?
            };
            if matches!(reply, Reply::Error(_)) && planted!(self.locks.planted, HalfTransaction) {
                break;
            }
            if !self.wanted {
                continue;
            }
            let bytes = reply.payload_bytes();
            if bytes > bytes_left {
                bytes_left = 0;
                replies.push(Reply::Error(ReplyError::AnswerTooLarge));
            } else {
                bytes_left -= bytes;
                replies.push(reply);
            }
        }
        Ok(Reply::Transaction(Box::new(TransactionReply { succeeded, replies })))
    }

    pub(super) fn all_hold(&mut self, compares: &[Compare<'_>]) -> Result<bool, T::Error> {
        for compare in compares {
            if !compare.holds_in(self)? {
                return Ok(false);
            }
        }
        Ok(true)
    }
}
