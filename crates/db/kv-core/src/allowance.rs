//! The bound on the data that one log entry creates.
//!
//! A few bytes of `SETBIT` or `COPY` can create many megabytes, and nothing is checkpointed until
//! the whole entry is applied. An entry that exhausts the memory would do so on every replica, and
//! again after every restart.
//!
//! Only commands that can create much more than their own size are counted. The count must not
//! depend on how a replica forms [runs](crate::StateMachine::execute_run). Commands that lengthen a
//! string, or copy or compute a collection, always run alone, and count what they write. `RESTORE`
//! and the delivery of stream entries count an estimate for each element.

use crate::batch::Rules;
use crate::limits::{CREATED_BYTES_MAX, LOGGED_REPLY_BYTES_MAX};
use crate::reply::{Reply, ReplyError};

/// The size from which a reply is large in an entry that is scaled down.
const SCALED_REPLY_BYTES_MAX: usize = 16 << 10;

/// The bytes that the rest of the current entry may create.
#[derive(Clone, Copy, Debug, Eq)]
pub(crate) struct Allowance {
    /// The rules of the entry.
    pub(crate) rules: Rules,
    /// See [`crate::machine::Sweep::scaled_down`].
    pub(crate) is_scaled_down: bool,
    pub(crate) reply: ReplyState,
    bytes: usize,
}

/// What is known of the reply to the entry's current command: see [`crate::large_reply`].
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub(crate) struct ReplyState {
    /// This replica answers the client. The others build a reply only to save it.
    pub(crate) has_client: bool,
    /// The command, or one of its transaction, is running with the higher limit.
    pub(crate) is_rerun: bool,
    /// It has reached the lower limit, so it is complete only where it has a client.
    pub(crate) is_large: bool,
}

impl ReplyState {
    pub(crate) const fn new(has_client: bool) -> Self {
        Self { has_client, is_rerun: false, is_large: false }
    }

    /// What all replicas may save of the reply.
    pub(crate) fn saved(self, reply: &Reply) -> &Reply {
        static NOT_KEPT: Reply = Reply::Error(ReplyError::AnswerNotKept);
        if self.is_large { &NOT_KEPT } else { reply }
    }
}

impl Allowance {
    pub(crate) fn new(rules: Rules) -> Self {
        let bytes = match rules >= Rules::BoundedGrowth {
            true => CREATED_BYTES_MAX,
            false => usize::MAX,
        };
        Self { rules, is_scaled_down: false, reply: ReplyState::default(), bytes }
    }

    /// The limit on a reply, given the usual one.
    #[inline]
    pub(crate) fn reply_bytes_max(self, usual: usize) -> usize {
        if self.reply.is_rerun {
            LOGGED_REPLY_BYTES_MAX
        } else if self.is_scaled_down && self.rules >= Rules::RecentRemovals {
            SCALED_REPLY_BYTES_MAX
        } else {
            usual
        }
    }

    pub(crate) const fn bytes(self) -> usize {
        self.bytes
    }

    /// The bytes that a bounded entry has created so far.
    pub(crate) const fn spent(self) -> usize {
        CREATED_BYTES_MAX.saturating_sub(self.bytes)
    }

    pub(crate) const fn spend(&mut self, bytes: usize) {
        self.bytes = self.bytes.saturating_sub(bytes);
    }
}

/// No limit.
impl Default for Allowance {
    fn default() -> Self {
        Self::new(Rules::LATEST)
    }
}

/// Every entry resets it, so it does not distinguish two states.
impl PartialEq for Allowance {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}
