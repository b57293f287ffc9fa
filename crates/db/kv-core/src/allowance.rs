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
//!
//! The replies of an entry are in memory together too, and that of a pop is the only copy of its
//! elements. So every replica counts what writes return. Once the entry is *full*, it refuses all
//! further commands on keys, as if those were locked, and their routers retry them in order.

use crate::batch::Rules;
use crate::limits::{
    ANSWER_BYTES_MAX, BATCH_REPLY_BYTES_MAX, CREATED_BYTES_MAX, LOGGED_REPLY_BYTES_MAX,
};
use crate::reply::{Reply, ReplyError};

/// The bytes of replies that one entry builds in memory, besides those that are saved.
const ENTRY_ROOM: usize = ANSWER_BYTES_MAX;

/// The size from which a reply is large in an entry that is scaled down.
const SCALED_REPLY_BYTES_MAX: usize = 16 << 10;

/// A reply counts this many times in such an entry.
const SCALED_REPLY_WEIGHT: usize = 1 << 10;

/// Shorter replies are not counted, so neither are those of direct insertions.
const COUNTED_REPLY_BYTES_MIN: usize = 8 << 10;

/// The bytes that the rest of the current entry may create.
#[derive(Clone, Copy, Debug, Eq)]
#[expect(clippy::struct_excessive_bools, reason = "they are independent facts")]
pub(crate) struct Allowance {
    /// The rules of the entry.
    pub(crate) rules: Rules,
    /// See [`crate::machine::Sweep::scaled_down`].
    pub(crate) is_scaled_down: bool,
    /// The entry names its swept keys, so the leader has records that are only on disk. Work on
    /// records that no command names is then left to later entries.
    pub(crate) is_cold: bool,
    /// Expired records may be stored that no command of the entry has freed.
    pub(crate) has_backlog: bool,
    /// The current command may come across such records.
    pub(crate) hides_expired: bool,
    /// See [`crate::StateMachine::moved_bytes`].
    pub(crate) moved_bytes: u64,
    pub(crate) reply: ReplyState,
    /// The bytes that writes may return before the entry is full.
    pub(crate) reply_room: usize,
    /// The bytes of replies that this replica may still build, before it pins them.
    pub(crate) inline_room: usize,
    pub(crate) chain: Chain,
    bytes: usize,
}

/// The rest of a [chain](crate::Command::Chain).
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub(crate) struct Chain {
    /// The commands that are yet to come.
    pub(crate) left: u64,
    /// An earlier one was refused.
    pub(crate) is_broken: bool,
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
    /// The limit of the current attempt: see [`crate::pinned`].
    pub(crate) inline_bytes_max: Option<usize>,
    /// It is saved, and so has this room instead of the entry's, the same on every replica.
    pub(crate) saved_room: Option<usize>,
    /// If it is large, every replica pins it under this id.
    pub(crate) shared_id: Option<u64>,
}

impl ReplyState {
    pub(crate) const fn new(has_client: bool) -> Self {
        Self {
            has_client,
            is_rerun: false,
            is_large: false,
            inline_bytes_max: None,
            saved_room: None,
            shared_id: None,
        }
    }

    /// What all replicas may save of the reply.
    pub(crate) fn saved(self, reply: &Reply) -> &Reply {
        static NOT_KEPT: Reply = Reply::Error(ReplyError::AnswerNotKept);
        if self.is_large { &NOT_KEPT } else { reply }
    }
}

impl Allowance {
    pub(crate) fn new(rules: Rules) -> Self {
        let bytes = match rules.bounds_growth() {
            true => CREATED_BYTES_MAX,
            false => usize::MAX,
        };
        let (reply, reply_room) = (ReplyState::default(), BATCH_REPLY_BYTES_MAX);
        Self {
            rules,
            is_scaled_down: false,
            is_cold: false,
            has_backlog: false,
            hides_expired: false,
            moved_bytes: 0,
            reply,
            reply_room,
            inline_room: ENTRY_ROOM,
            chain: Chain::default(),
            bytes,
        }
    }

    /// Counts the reply of a write. The size must not depend on whether this replica builds it.
    #[inline]
    pub(crate) fn count_reply(&mut self, bytes: usize) {
        if bytes >= COUNTED_REPLY_BYTES_MIN && self.rules.has_large_replies() {
            let weight = if self.is_scaled_down { SCALED_REPLY_WEIGHT } else { 1 };
            self.reply_room = self.reply_room.saturating_sub(bytes.saturating_mul(weight));
        }
    }

    /// Counts a reply that was built in memory, and that could have been pinned.
    #[inline]
    pub(crate) fn spend_room(&mut self, bytes: usize) {
        let room = self.reply.saved_room.as_mut().unwrap_or(&mut self.inline_room);
        *room = room.saturating_sub(bytes);
    }

    #[inline]
    pub(crate) const fn is_full(self) -> bool {
        self.reply_room == 0
    }

    /// The limit on a reply, given the usual one.
    #[inline]
    pub(crate) fn reply_bytes_max(self, usual: usize) -> usize {
        if self.reply.is_rerun {
            return LOGGED_REPLY_BYTES_MAX;
        }
        let is_scaled_down = self.is_scaled_down && self.rules.has_large_replies();
        let bytes_max = if is_scaled_down { SCALED_REPLY_BYTES_MAX } else { usual };
        bytes_max.min(self.reply.inline_bytes_max.unwrap_or(usize::MAX))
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

impl Default for Allowance {
    fn default() -> Self {
        Self::new(Rules::NEWEST)
    }
}

/// Every entry resets it, so it does not distinguish two states.
impl PartialEq for Allowance {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}
