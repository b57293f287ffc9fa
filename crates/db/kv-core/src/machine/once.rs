//! Deduplication of idempotent requests.

use bytes::{Bytes, BytesMut};

use crate::batch::Rules;
use crate::command::Command;
use crate::execution::Execution;
use crate::limits::{
    ANSWER_KEPT_BYTES_MAX, ANSWERS_BYTES_MAX, ANSWERS_MAX, POP_REPLY_KEPT_BYTES_MAX,
};
use crate::once::{Once, RequestName, answer_key, is_token};
use crate::pinned::{Handle, SAVED_ROOM};
use crate::planted::planted;
use crate::reply::{Reply, ReplyError};
use crate::slot::hash_slot;
use crate::table::Table;
use crate::value::{Kind, Meta};
use crate::wire::{put_number, take_number};

/// The usual size of a sequence number and the reply to a write.
const KEPT_BYTES_USUAL: usize = 32;

impl<T: Table> Execution<'_, T> {
    pub(super) fn once(mut self, once: &Once<'_>) -> Result<Reply, T::Error> {
        // A read can be repeated freely.
        if once.command.is_read() {
            return self.run(&once.command);
        }
        // The reply of a keyless command (`Clear`) is saved in slot 0.
        let slot = once.command.first_key().map_or(0, hash_slot);
        let Once { name, command } = once;
        let key = if planted!(self.locks.planted, AnswerOfAnother) {
            answer_key(slot, b"")
        } else {
            answer_key(slot, name.bytes)
        };
        let is_session = !name.is_token() && self.allowance.rules.saves_long_pops();
        // The reply of a pop is the only copy of its elements. If it is too long to be saved, every
        // replica pins it, so that it outlives the leader.
        let is_pop = is_session && matches!(command, Command::Call(_));
        let can_pin = self.allowance.rules.pins_replies() && self.table.reply_pins().is_some();
        let shared_id = (is_pop && can_pin).then(|| Handle::shared_id(name.bytes, name.sequence));
        if let Some(known) = self.answers().known(&key, name.sequence)? {
            let id = shared_id.filter(|_| known == Reply::Error(ReplyError::AnswerNotKept));
            return Ok(id.map_or(known, |id| Handle { node: None, id, is_write: true }.reply()));
        }
        // A few bytes replace the session's reply, which is how a full group gets room again.
        let releases = is_session
            && matches!(command, Command::DeleteIf { .. })
            && self.table.get(self.table.key(&key))?.is_some();
        if !self.answers().make_room(slot, *name)? && !releases {
            return Ok(Reply::Error(ReplyError::TooManyAnswers));
        }
        if releases && let Some(pins) = self.table.reply_pins() {
            pins.unpin(Handle::shared_id(name.bytes, name.sequence - 1));
        }
        // Every replica saves the reply, so each must compute it.
        let room = if is_pop { POP_REPLY_KEPT_BYTES_MAX } else { SAVED_ROOM };
        (self.allowance.reply.saved_room, self.allowance.reply.shared_id) = (Some(room), shared_id);
        let reply = self.run_part(command, true)?;
        let saved = self.allowance.reply.saved(&reply);
        // Under earlier rules, `Clear` has removed the other saved replies; its own is kept.
        if is_pop && saved.payload_bytes() <= POP_REPLY_KEPT_BYTES_MAX {
            self.answers()
                .keep_encoded(&key, name.sequence, name.keep_ms, |kept| saved.encode(kept))?;
        } else {
            self.answers().keep_answer(&key, name.sequence, saved, name.keep_ms)?;
        }
        Ok(reply)
    }

    pub(super) fn answers(&mut self) -> Answers<'_, T> {
        Answers { table: self.table, now_ms: self.time.now_ms(), rules: self.allowance.rules }
    }
}

/// The saved replies in a table.
pub(super) struct Answers<'t, T> {
    pub(super) table: &'t mut T,
    pub(super) now_ms: u64,
    pub(super) rules: Rules,
}

impl<T: Table> Answers<'_, T> {
    /// Drops the session's previous reply if it is in another slot. Returns false if the rules
    /// limit the saved replies, and that limit is reached.
    pub(super) fn make_room(&mut self, slot: u16, name: RequestName<'_>) -> Result<bool, T::Error> {
        if !self.rules.frees_saved_replies() {
            let (count, bytes) = self.table.answers();
            if count >= ANSWERS_MAX || bytes >= ANSWERS_BYTES_MAX {
                return Ok(false);
            }
        }
        if let Some(previous) = name.previous.filter(|previous| *previous != slot) {
            let key = answer_key(previous, name.bytes);
            self.forget(&key, name.sequence)?;
        }
        Ok(true)
    }

    /// Saves a reply under `key`.
    pub(super) fn keep_answer(
        &mut self,
        key: &[u8],
        sequence: u64,
        reply: &Reply,
        keep_ms: u64,
    ) -> Result<(), T::Error> {
        self.keep_encoded(key, sequence, keep_ms, |kept| {
            if reply.payload_bytes() <= ANSWER_KEPT_BYTES_MAX {
                reply.encode(kept);
            } else {
                Reply::Error(ReplyError::AnswerNotKept).encode(kept);
            }
        })
    }

    /// Saves the reply that `encode` writes.
    pub(super) fn keep_encoded(
        &mut self,
        key: &[u8],
        sequence: u64,
        keep_ms: u64,
        encode: impl FnOnce(&mut BytesMut),
    ) -> Result<(), T::Error> {
        let mut kept = BytesMut::with_capacity(KEPT_BYTES_USUAL);
        put_number(&mut kept, sequence);
        encode(&mut kept);
        let meta = Meta {
            kind: Kind::Answer,
            version: 0,
            expires_ms: self.now_ms.saturating_add(keep_ms.max(1)),
        };
        let key = self.table.key(key);
        self.table.put(key, meta, &kept)
    }

    /// Reduces a saved reply to the fact of its execution, which still stops late duplicates.
    pub(super) fn free_answer(&mut self, key: &[u8]) -> Result<(), T::Error> {
        let found = self.table.get(self.table.key(key))?.map(|it| it.meta);
        let now_ms = self.now_ms;
        let Some(meta) = found.filter(|it| it.kind == Kind::Answer && !it.is_due(now_ms)) else {
            return Ok(());
        };
        let left_ms = meta.expires_ms.saturating_sub(now_ms);
        self.keep_answer(key, 0, &Reply::Error(ReplyError::AnswerNotKept), left_ms)
    }

    /// The saved reply of a request that already ran, or an error if it is outdated.
    pub(super) fn known(&mut self, key: &[u8], sequence: u64) -> Result<Option<Reply>, T::Error> {
        let known = self.known_encoded(key, sequence)?;
        Ok(known.map(|mut it| Reply::decode(&mut it).expect("only replies are kept")))
    }

    /// As `known`, but still encoded.
    pub(super) fn known_encoded(
        &mut self,
        key: &[u8],
        sequence: u64,
    ) -> Result<Option<Bytes>, T::Error> {
        let key = self.table.key(key);
        let is_saved = |meta: Meta| meta.kind == Kind::Answer && !meta.is_due(self.now_ms);
        let Some(record) = self.table.get(key)?.filter(|it| is_saved(it.meta)) else {
            return Ok(None);
        };
        let mut rest = record.value;
        let latest = take_number(&mut rest, "a sequence number");
        let latest = latest.expect("answers are written by `once`");
        if is_token(latest) && is_token(sequence) {
            // A request without a fingerprint comes from a node below feature level 13.
            let is_other = latest != sequence && latest != 0 && sequence != 0;
            let refusal = is_other.then(|| Reply::Error(ReplyError::TokenReused).encoded());
            return Ok(Some(refusal.unwrap_or_else(|| Bytes::copy_from_slice(rest))));
        }
        let number = |sequence| if is_token(sequence) { 0 } else { sequence };
        Ok(match number(latest).cmp(&number(sequence)) {
            core::cmp::Ordering::Less => None,
            core::cmp::Ordering::Greater => {
                Some(Reply::Error(ReplyError::Outdated { latest }).encoded())
            }
            core::cmp::Ordering::Equal => Some(Bytes::copy_from_slice(rest)),
        })
    }

    /// Drops the saved reply of an earlier request.
    fn forget(&mut self, key: &[u8], sequence: u64) -> Result<(), T::Error> {
        let key = self.table.key(key);
        let is_earlier = self.table.get(key)?.is_some_and(|record| {
            let mut rest = record.value;
            record.meta.kind == Kind::Answer
                && take_number(&mut rest, "a sequence number").is_ok_and(|latest| latest < sequence)
        });
        if is_earlier {
            self.table.remove(key)?;
        }
        Ok(())
    }
}
