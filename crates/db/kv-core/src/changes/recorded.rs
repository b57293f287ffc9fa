//! The table wrapper that feeds a [`Recording`].

use super::{Change, Recording};
use crate::database::Counts;
use crate::effects::Effect;
use crate::listing::{ListPage, ListQuery};
use crate::reply_pins::ReplyPins;
use crate::slot::{SLOT_COUNT, hash_slot};
use crate::slot_set::SlotSet;
use crate::table::{KeyRange, Patch, Record, Splice, Table, Uncached};
use crate::value::{Kind, Meta};

/// A table whose changes are recorded.
#[derive(Debug)]
pub struct Recorded<'t, T> {
    /// The table.
    pub table: &'t mut T,
    /// The recording.
    pub changes: &'t mut Recording,
}

impl<T: Table> Recorded<'_, T> {
    /// Records the event `new` if a key is about to be created. A migrating key is not new.
    #[inline]
    fn notify_if_new(&mut self, key: T::Key<'_>) -> Result<(), T::Error> {
        if self.changes.events.passes(b'n')
            && self.changes.tells(T::slot(key))
            && self.table.get(key)?.is_none()
        {
            self.changes.notify(b'n', "new", T::bytes(key));
        }
        Ok(())
    }
}

impl<T: Table> Table for Recorded<'_, T> {
    type Key<'k> = T::Key<'k>;
    type Error = T::Error;

    #[inline]
    fn key<'k>(&self, key: &'k [u8]) -> Self::Key<'k> {
        self.table.key(key)
    }

    fn slot(key: Self::Key<'_>) -> u16 {
        T::slot(key)
    }

    fn bytes<'k>(key: Self::Key<'k>) -> &'k [u8] {
        T::bytes(key)
    }

    fn version_max(&self) -> Result<u64, Self::Error> {
        self.table.version_max()
    }

    fn get(&mut self, key: Self::Key<'_>) -> Result<Option<Record<'_>>, Self::Error> {
        self.table.get(key)
    }

    fn get_uncached(&mut self, key: Self::Key<'_>) -> Result<Uncached<'_>, Self::Error> {
        self.table.get_uncached(key)
    }

    fn peek_pages(&self, keys: &[Self::Key<'_>], visit: impl FnMut(Option<&[u8]>)) {
        self.table.peek_pages(keys, visit);
    }

    fn list(&mut self, query: &ListQuery<'_>) -> Result<ListPage, Self::Error> {
        self.table.list(query)
    }

    fn list_unexpired(
        &mut self,
        query: &ListQuery<'_>,
        now_ms: u64,
    ) -> Result<ListPage, Self::Error> {
        self.table.list_unexpired(query, now_ms)
    }

    fn count(&self) -> u64 {
        self.table.count()
    }

    fn records(&self) -> u64 {
        self.table.records()
    }

    fn answers(&self) -> (u64, u64) {
        self.table.answers()
    }

    fn count_slots(&mut self, slots: &SlotSet) -> Result<u64, Self::Error> {
        self.table.count_slots(slots)
    }

    fn first_keys(
        &mut self,
        range: &KeyRange<'_>,
        count_max: usize,
    ) -> Result<Vec<Box<[u8]>>, Self::Error> {
        self.table.first_keys(range, count_max)
    }

    fn count_databases(&mut self, excluded: &SlotSet) -> Result<Counts, Self::Error> {
        self.table.count_databases(excluded)
    }

    fn answer_keys(&mut self) -> Result<Vec<Box<[u8]>>, Self::Error> {
        self.table.answer_keys()
    }

    fn put(&mut self, key: Self::Key<'_>, meta: Meta, value: &[u8]) -> Result<(), Self::Error> {
        if !meta.kind.is_hidden() {
            self.notify_if_new(key)?;
        }
        self.table.put(key, meta, value)?;
        self.changes.touch(T::slot(key), T::bytes(key));
        self.changes.settle(T::bytes(key));
        if !meta.kind.is_hidden() && self.changes.tells(T::slot(key)) {
            self.changes.push(Change::Put {
                key: T::bytes(key),
                value: meta.kind.visible(value),
                kind: meta.kind,
                version: meta.version,
            });
        }
        Ok(())
    }

    fn postpone(&mut self, key: Self::Key<'_>, meta: Meta, value: &[u8]) -> Result<(), T::Error> {
        self.changes.touch(T::slot(key), T::bytes(key));
        self.changes.settle(T::bytes(key));
        self.table.postpone(key, meta, value)
    }

    fn patch(&mut self, key: Self::Key<'_>, meta: Meta, patch: Patch<'_>) -> Result<(), T::Error> {
        self.table.patch(key, meta, patch)?;
        self.changes.touch(T::slot(key), T::bytes(key));
        self.changes.settle(T::bytes(key));
        if self.changes.tells(T::slot(key)) {
            let record = self.table.get(key)?;
            let value = record.map_or(&[][..], |record| record.value);
            self.changes.push_patched(T::bytes(key), meta.version, patch, value);
        }
        Ok(())
    }

    fn retime(&mut self, key: Self::Key<'_>, meta: Meta) -> Result<(), T::Error> {
        self.table.retime(key, meta)?;
        self.changes.touch(T::slot(key), T::bytes(key));
        self.changes.settle(T::bytes(key));
        if meta.kind.is_hidden() || !self.changes.tells(T::slot(key)) {
            return Ok(());
        }
        let (Meta { kind, version, .. }, name) = (meta, T::bytes(key));
        let value = self.table.get(key)?.map_or(&[][..], |record| record.value);
        if kind == Kind::String {
            self.changes.push_patched(
                name,
                version,
                Patch { length: value.len(), parts: &[] },
                value,
            );
        } else {
            self.changes.push(Change::Put { key: name, value: kind.visible(value), kind, version });
        }
        Ok(())
    }

    #[inline]
    fn edit_page(
        &mut self,
        key: Self::Key<'_>,
        edit: impl FnOnce(&mut [u8]),
    ) -> Result<(), T::Error> {
        self.changes.touch(T::slot(key), T::bytes(key));
        self.table.edit_page(key, edit)
    }

    #[inline]
    fn splice(&mut self, key: Self::Key<'_>, splice: &Splice<'_>) -> Result<(), T::Error> {
        self.changes.touch(T::slot(key), T::bytes(key));
        self.table.splice(key, splice)
    }

    #[inline]
    fn overwrite(
        &mut self,
        key: Self::Key<'_>,
        value: &[u8],
        first: impl FnOnce() -> u64,
    ) -> Result<u64, Self::Error> {
        self.notify_if_new(key)?;
        let version = self.table.overwrite(key, value, first)?;
        self.changes.touch(T::slot(key), T::bytes(key));
        self.changes.settle(T::bytes(key));
        if self.changes.tells(T::slot(key)) {
            self.changes.push(Change::Put {
                key: T::bytes(key),
                value,
                kind: Kind::String,
                version,
            });
        }
        Ok(version)
    }

    fn remove(&mut self, key: Self::Key<'_>) -> Result<Option<u64>, Self::Error> {
        let removed = self.table.remove(key)?;
        self.changes.chains.forget(T::bytes(key));
        self.changes.touch(T::slot(key), T::bytes(key));
        self.changes.settle(T::bytes(key));
        // A hidden record has version 0.
        if let Some(version) = removed.filter(|&version| version > 0)
            && self.changes.tells(T::slot(key))
        {
            let key = T::bytes(key);
            self.changes.push(Change::Deleted { key, version });
        }
        Ok(removed)
    }

    fn prefetch(&self, keys: &[Self::Key<'_>]) {
        self.table.prefetch(keys);
    }

    /// Reports no per-key changes: the keys have migrated, or, if the slots are served, watches are
    /// reset.
    fn remove_slots(&mut self, slots: &SlotSet, count_max: usize) -> Result<usize, Self::Error> {
        self.changes.touch_all(slots);
        let served = self.changes.served.as_ref();
        self.changes.is_flushed |= served.is_none_or(|served| !served.is_disjoint(slots));
        let late = &mut self.changes.late;
        late.retain(|key, _| !slots.contains(hash_slot(key)));
        self.table.remove_slots(slots, count_max)
    }

    fn clear(&mut self) -> Result<(), Self::Error> {
        let has_keys = self.table.count() > 0 || !self.changes.late.is_empty();
        self.table.clear()?;
        self.changes.touch_all(&SlotSet::all());
        let served = self.changes.served.as_ref();
        if served.is_none_or(|served| served.len() == usize::from(SLOT_COUNT)) {
            self.changes.push(Change::Cleared);
        } else if has_keys {
            // Other groups still have their keys, so report a gap instead of a clear.
            self.changes.is_flushed = true;
        }
        Ok(())
    }

    #[inline]
    fn has_pages(&self) -> bool {
        self.table.has_pages()
    }

    fn first_due(&mut self, now_ms: u64) -> Result<Option<Box<[u8]>>, Self::Error> {
        self.table.first_due(now_ms)
    }

    fn due_keys(&mut self, now_ms: u64, count_max: usize) -> Result<Vec<Box<[u8]>>, Self::Error> {
        self.table.due_keys(now_ms, count_max)
    }

    fn expire_key(&mut self, key: Self::Key<'_>) -> Result<Option<u64>, Self::Error> {
        let removed = self.table.expire_key(key)?;
        if let Some(version) = removed {
            self.changes.expire(T::bytes(key), T::slot(key), version);
        }
        Ok(removed)
    }

    #[inline]
    fn reply_pins(&self) -> Option<&dyn ReplyPins> {
        self.table.reply_pins()
    }

    fn report_divergence(&self, key: &[u8], date_ms: u64) {
        self.table.report_divergence(key, date_ms);
    }

    fn id_salt(&self) -> u64 {
        self.table.id_salt()
    }

    fn expire(
        &mut self,
        now_ms: u64,
        count_max: usize,
        removed: &mut dyn FnMut(&[u8], u16, u64),
    ) -> Result<usize, Self::Error> {
        let changes = &mut *self.changes;
        self.table.expire(now_ms, count_max, &mut |key, slot, version| {
            changes.expire(key, slot, version);
            removed(key, slot, version);
        })
    }

    #[inline]
    fn emit(&mut self, effect: Effect<'_>) {
        match effect {
            // Every `SET` comes through here, so the filter is checked inline.
            Effect::Keyspace { class, name, key } => self.changes.notify(class, name, key),
            _ => self.changes.emit(effect),
        }
        self.table.emit(effect);
    }
}
