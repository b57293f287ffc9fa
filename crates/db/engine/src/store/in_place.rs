//! In-place updates of part of a record, used unless a checkpoint needs its old image.

use kv_core::{Meta, Patch, Record, Splice, Table};

use super::{Changed, Store};
use crate::entry::Entry;
use crate::error::EngineError;
use crate::slots::Located;

impl Store {
    /// See [`Table::patch`].
    pub(super) fn patch_string(
        &mut self,
        key: Located<'_>,
        meta: Meta,
        patch: Patch<'_>,
    ) -> Result<(), EngineError> {
        if self.patch_in_place(key, meta, patch)? {
            return Ok(());
        }
        let value = patch.applied_to(self.get(key)?.map_or(&[], |record| record.value));
        self.put(key, meta, &value)
    }

    /// See [`Table::retime`].
    pub(super) fn retime_record(
        &mut self,
        key: Located<'_>,
        meta: Meta,
    ) -> Result<(), EngineError> {
        let Some((old, length)) = self.get(key)?.map(|it| (it.meta, it.value.len())) else {
            return Ok(());
        };
        if !old.kind.is_hidden() && self.patch_in_place(key, meta, Patch { length, parts: &[] })? {
            self.account_deadline(key, old, meta);
            return Ok(());
        }
        let value = self.get(key)?.map_or_else(Vec::new, |record| record.value.to_vec());
        self.put(key, meta, &value)
    }

    /// Returns false if the record must be copied instead.
    fn patch_in_place(
        &mut self,
        key: Located<'_>,
        meta: Meta,
        patch: Patch<'_>,
    ) -> Result<bool, EngineError> {
        self.load(key)?;
        self.keep_for_snapshot(key);
        let (epoch, pending) = (self.epoch, self.pending());
        let Some(entry) = self.slots.find_mut(key).filter(|it| it.flags() & pending == 0) else {
            return Ok(false);
        };
        let (flags, old_len, old_bytes) = (entry.flags(), entry.len(), entry.memory_bytes());
        if !entry.patch(meta, patch) {
            return Ok(false);
        }
        entry.set_flags(flags | epoch);
        let (growth, new_len) = (entry.memory_bytes() - old_bytes, entry.len());
        self.resident_bytes += growth;
        if flags & epoch == 0 {
            self.dirty_bytes += (key.bytes.len() + patch.length) as u64;
            self.note_changed(Changed::new(key.slot, key.hash));
        } else {
            self.dirty_bytes += growth;
        }
        self.account_bytes(key.slot, new_len, old_len);
        Ok(true)
    }

    /// See [`Table::edit_page`].
    #[inline]
    pub(super) fn edit_in_place(
        &mut self,
        key: Located<'_>,
        edit: impl FnOnce(&mut [u8]),
    ) -> Result<(), EngineError> {
        self.keep_for_snapshot(key);
        let (epoch, entry) = (self.epoch, self.slots.find_mut(key));
        // The first write in an epoch copies the entry.
        if let Some(page) = (entry.filter(|it| it.flags() & epoch != 0)).and_then(Entry::page_mut) {
            edit(page);
        } else if let Some(Record { meta, value }) = self.get(key)? {
            let mut page = value.to_vec();
            edit(&mut page);
            self.put(key, meta, &page)?;
        }
        Ok(())
    }

    /// See [`Table::splice`].
    pub(super) fn splice_page(
        &mut self,
        key: Located<'_>,
        splice: &Splice<'_>,
    ) -> Result<(), EngineError> {
        self.load(key)?;
        self.keep_for_snapshot(key);
        let (epoch, pending) = (self.epoch, self.pending());
        let Some(entry) = self.slots.find_mut(key) else {
            return Ok(());
        };
        let (flags, old_bytes) = (entry.flags(), entry.memory_bytes());
        if flags & pending != 0 || !entry.splice(splice) {
            let copy = entry.value().map(|(meta, it)| (meta, splice.applied_to(it)));
            return copy.map_or(Ok(()), |(meta, page)| self.put(key, meta, &page));
        }
        self.resident_bytes = self.resident_bytes + entry.memory_bytes() - old_bytes;
        if flags & epoch == 0 {
            entry.set_flags(flags | epoch);
            self.dirty_bytes += entry.len() as u64;
            self.note_changed(Changed::new(key.slot, key.hash));
        }
        self.account_bytes(key.slot, splice.bytes.len(), splice.range.len());
        Ok(())
    }
}
