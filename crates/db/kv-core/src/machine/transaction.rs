//! Execution of transactions.

use crate::command::Command;
use crate::execution::Execution;
use crate::limits::{ANSWER_BYTES_MAX, LOGGED_REPLY_BYTES_MAX};
use crate::listing::MATCHED_KEY_BYTES;
use crate::pinned::inline_bytes_max;
use crate::planted::planted;
use crate::reply::{Reply, ReplyError, TransactionReply};
use crate::table::Table;
use crate::transaction::Transaction;
use crate::types::databases::settle;
use crate::types::optimistic::edits_fit;

impl<T: Table> Execution<'_, T> {
    pub(super) fn transaction(mut self, transaction: &Transaction<'_>) -> Result<Reply, T::Error> {
        let succeeded = self.all_hold(transaction)?;
        let commands = transaction.branch(succeeded);
        let mut replies = Vec::with_capacity(if self.wanted { commands.len() } else { 0 });
        let usual_max = self.allowance.reply_bytes_max(ANSWER_BYTES_MAX);
        let may_be_large = self.allowance.rules.has_large_replies();
        let bytes_max = match may_be_large && self.allowance.reply.has_client {
            true => LOGGED_REPLY_BYTES_MAX,
            false => usual_max,
        };
        let mut bytes_left = bytes_max;
        for command in commands {
            let is_keys = may_be_large && matches!(command, Command::Keys { .. });
            // Skip a read that won't fit in the reply, because its values would take memory.
            let is_read = command.is_read()
                && (command.first_key().is_some()
                    || is_keys
                    || matches!(command, Command::List(_)));
            // Its reply takes little memory, or else it is pinned.
            let is_bounded =
                self.table.reply_pins().is_some() && inline_bytes_max(&self, command).is_some();
            let reply = if is_read && bytes_left == 0 && !is_bounded {
                // Not every replica skips it. On the others, a listing ends a remap.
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
            let matched = match &reply {
                Reply::Listing(page) if is_keys => page.items.len(),
                _ => 0,
            };
            let bytes = match is_bounded {
                true => 0,
                false => reply.payload_bytes() + matched * MATCHED_KEY_BYTES,
            };
            if bytes > bytes_left {
                bytes_left = 0;
                // A write that has run must not look refused.
                replies.push(Reply::Error(match may_be_large && !command.is_read() {
                    true => ReplyError::Undecided,
                    false => ReplyError::AnswerTooLarge,
                }));
            } else {
                bytes_left -= bytes;
                replies.push(reply);
            }
        }
        self.allowance.reply.is_large |= may_be_large && bytes_max - bytes_left >= usual_max;
        Ok(Reply::Transaction(Box::new(TransactionReply { succeeded, replies })))
    }

    /// A participant's vote in two-phase commit. Only the leader's counts, and all replicas then
    /// follow the logged decision. So unlike a branch, the vote may depend on the bytes of pages.
    pub(super) fn vote(&mut self, part: &Transaction<'_>) -> Result<bool, T::Error> {
        Ok(self.all_hold(part)? && edits_fit(self, &part.then)?)
    }

    /// Whether `then` is the branch to run.
    fn all_hold(&mut self, transaction: &Transaction<'_>) -> Result<bool, T::Error> {
        for compare in &transaction.compares {
            if !compare.holds_in(self)? {
                return Ok(false);
            }
        }
        Ok(true)
    }
}
