//! The saved replies of idempotent writes among a store's records.

use kv_core::Kind;
use kv_core::once::may_be_answer;

use super::Store;
use crate::entry::Entry;
use crate::error::EngineError;
use crate::slots::Located;

/// Reading a deadline from disk takes about as long as visiting this many entries in memory.
const INDEX_READ_COST: u64 = 16;

impl Store {
    /// Turns the recent replies into ordinary records.
    pub(crate) fn settle_answers(&mut self) {
        for (key, meta, value) in std::mem::take(&mut self.recent_replies).iter() {
            self.write(Located::new(key), value, |_| meta);
        }
    }

    /// Replicas differ in which replies are recent, and must expire records in the same order.
    #[inline]
    pub(super) fn settle_due_answers(&mut self, now_ms: u64) {
        if self.recent_replies.earliest_ms().is_some_and(|it| it <= now_ms) {
            self.settle_answers();
        }
    }

    /// Every saved reply has a deadline, so the records on disk need not be scanned.
    pub(super) fn saved_reply_keys(&self) -> Result<Vec<Box<[u8]>>, EngineError> {
        let mut keys: Vec<Box<[u8]>> = if self.answers.count == 0 {
            Vec::new()
        } else if self.complete && self.resident_keys < INDEX_READ_COST * self.deadlines.count() {
            let entries = self.slots.iter().flat_map(crate::slots::Slot::iter);
            entries.map(Entry::key).filter(|key| may_be_answer(key)).map(Box::from).collect()
        } else {
            let mut keys = Vec::new();
            self.deadlines.for_each(&self.disk, u64::MAX, |key| {
                let found = may_be_answer(key).then(|| self.find(Located::new(key))).transpose()?;
                keys.extend(
                    found.flatten().filter(|it| it.meta.kind == Kind::Answer).map(|_| key.into()),
                );
                Ok((keys.len() as u64) < self.answers.count)
            })?;
            keys
        };
        keys.extend(self.recent_replies.iter().map(|(key, ..)| Box::from(key)));
        Ok(keys)
    }
}
