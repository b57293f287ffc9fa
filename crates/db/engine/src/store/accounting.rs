//! Keeps a store's counts, sizes and deadlines in step with its records.

use kv_core::Meta;

use super::Store;
use crate::slots::Located;

impl Store {
    /// Records that a user key was created with a deadline, or else deleted.
    #[inline]
    pub(super) fn record_key(&mut self, key: Located<'_>, expires_ms: Option<u64>) {
        self.counts.record(key.slot, key.bytes, expires_ms.is_some());
        self.index.record(key.bytes, expires_ms);
    }

    #[inline]
    pub(super) fn account_bytes(&mut self, slot: u16, added: usize, removed: usize) {
        self.data_bytes = self.data_bytes + added as u64 - removed as u64;
        self.slot_bytes.change(slot, added as u64, removed as u64);
    }

    pub(super) fn account_new(&mut self, key: Located<'_>, meta: Meta, value: &[u8]) {
        self.slot_removal.forget(key.slot);
        if !meta.kind.is_hidden() {
            self.record_key(key, Some(meta.expires_ms));
        }
        self.keys += 1;
        self.account_bytes(key.slot, key.bytes.len() + value.len(), 0);
        self.answers.add(meta, key.bytes.len() + value.len());
        self.counts.expiring.record(key.bytes, meta, true);
        self.move_deadline(key.bytes, 0, meta.expires_ms);
    }

    /// Updates the indexes and counts of deadlines for a record that is replaced.
    #[inline]
    pub(super) fn account_deadline(&mut self, key: Located<'_>, old: Meta, meta: Meta) {
        self.counts.expiring.record(key.bytes, old, false);
        self.counts.expiring.record(key.bytes, meta, true);
        if old.expires_ms != meta.expires_ms {
            if !old.kind.is_hidden() && !meta.kind.is_hidden() {
                self.index.record(key.bytes, Some(meta.expires_ms));
            }
            self.move_deadline(key.bytes, old.expires_ms, meta.expires_ms);
        }
    }

    pub(super) fn move_deadline(&mut self, key: &[u8], old_ms: u64, new_ms: u64) {
        let before = self.deadlines.dirty_bytes();
        if old_ms != 0 {
            self.deadlines.remove(old_ms, key);
        }
        if new_ms != 0 {
            self.deadlines.insert(new_ms, key);
        }
        self.dirty_bytes = (self.dirty_bytes + self.deadlines.dirty_bytes()).saturating_sub(before);
    }
}
