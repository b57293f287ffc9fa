//! A minimal table backed by a map, for tests and simulations.

use std::collections::BTreeMap;
use std::convert::Infallible;

use crate::layout::{put_record, split_value, take_record};
use crate::listing::{ListPage, ListQuery};
use crate::planted::{Planted, planted};
use crate::slot::hash_slot;
use crate::slot_set::SlotSet;
use crate::table::{Record, Table};
use crate::value::{Kind, Meta};

/// Records by key.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct MapTable(pub BTreeMap<Vec<u8>, (Meta, Vec<u8>)>);

impl MapTable {
    /// All records as snapshots hold them, for [`take_record`].
    #[must_use]
    pub fn encode(&self, planted: Planted) -> Vec<u8> {
        let mut records = Vec::new();
        for (key, (meta, value)) in &self.0 {
            if meta.kind == Kind::Answer && planted!(planted, SessionsNotInSnapshots) {
                continue;
            }
            put_record(&mut records, key, *meta, value);
        }
        records
    }

    /// Reads what [`Self::encode`] wrote; `None` if it is anything else.
    #[must_use]
    pub fn decode(mut records: &[u8]) -> Option<Self> {
        let mut table = Self::default();
        while !records.is_empty() {
            let (key, stored) = take_record(&mut records)?;
            let (meta, value) = split_value(stored)?;
            table.0.insert(key.to_vec(), (meta, value.to_vec()));
        }
        Some(table)
    }
}

impl Table for MapTable {
    type Key<'k> = &'k [u8];
    type Error = Infallible;

    fn key<'k>(&self, key: &'k [u8]) -> &'k [u8] {
        key
    }

    fn get(&mut self, key: &[u8]) -> Result<Option<Record<'_>>, Infallible> {
        Ok(self.0.get(key).map(|(meta, value)| Record { meta: *meta, value }))
    }

    fn peek_pages(&self, keys: &[&[u8]], mut visit: impl FnMut(Option<&[u8]>)) {
        for key in keys {
            let found = self.0.get(*key).filter(|(meta, _)| meta.kind == Kind::Page);
            visit(found.map(|(_, value)| &value[..]));
        }
    }

    fn slot(key: &[u8]) -> u16 {
        hash_slot(key)
    }

    fn bytes<'k>(key: Self::Key<'k>) -> &'k [u8] {
        key
    }

    fn version_max(&self) -> Result<u64, Infallible> {
        let versions = self.0.values().map(|(meta, _)| meta.version);
        Ok(versions.max().unwrap_or(0))
    }

    fn list(&mut self, query: &ListQuery<'_>) -> Result<ListPage, Infallible> {
        let records = self.0.iter();
        let records = records.filter(|(_, (meta, _))| !meta.kind.is_hidden());
        Ok(ListPage::new(query, records.map(|(key, (meta, value))| (&**key, *meta, &**value))))
    }

    fn count(&self) -> u64 {
        self.0.values().filter(|it| !it.0.kind.is_hidden()).count() as u64
    }

    fn records(&self) -> u64 {
        self.0.len() as u64
    }

    fn answers(&self) -> (u64, u64) {
        let records = self.0.iter();
        let answers = records.filter(|(_, (meta, _))| meta.kind == Kind::Answer);
        answers.fold((0, 0), |(count, bytes), (key, (_, value))| {
            (count + 1, bytes + (key.len() + value.len()) as u64)
        })
    }

    fn answer_keys(&mut self) -> Result<Vec<Box<[u8]>>, Infallible> {
        let answers = self.0.iter().filter(|(_, it)| it.0.kind == Kind::Answer);
        Ok(answers.map(|(key, _)| key[..].into()).collect())
    }

    fn put(&mut self, key: &[u8], meta: Meta, value: &[u8]) -> Result<(), Infallible> {
        self.0.insert(key.to_vec(), (meta, value.to_vec()));
        Ok(())
    }

    fn overwrite(
        &mut self,
        key: &[u8],
        value: &[u8],
        first: impl FnOnce() -> u64,
    ) -> Result<u64, Infallible> {
        let version = match self.0.get(key) {
            Some((meta, _)) => meta.version + 1,
            None => first(),
        };
        let meta = Meta { kind: Kind::String, version, expires_ms: 0 };
        self.put(key, meta, value)?;
        Ok(version)
    }

    fn remove(&mut self, key: &[u8]) -> Result<Option<u64>, Infallible> {
        Ok(self.0.remove(key).map(|(meta, _)| meta.version))
    }

    fn remove_slots(&mut self, slots: &SlotSet, count_max: usize) -> Result<usize, Infallible> {
        let keys = self.0.keys().filter(|key| slots.contains(hash_slot(key)));
        let keys: Vec<_> = keys.take(count_max).cloned().collect();
        for key in &keys {
            self.0.remove(key);
        }
        Ok(keys.len())
    }

    fn clear(&mut self) -> Result<(), Infallible> {
        self.0.clear();
        Ok(())
    }

    fn first_due(&mut self, now_ms: u64) -> Result<Option<Box<[u8]>>, Infallible> {
        let due = self.0.iter().filter(|(_, (meta, _))| meta.is_due(now_ms));
        let first = due.min_by_key(|(_, (meta, _))| meta.expires_ms);
        Ok(first.map(|(key, _)| key[..].into()))
    }

    fn due_keys(&mut self, now_ms: u64, count_max: usize) -> Result<Vec<Box<[u8]>>, Self::Error> {
        let due = self.0.iter().filter(|(_, (meta, _))| meta.is_due(now_ms));
        let mut due: Vec<_> = due.map(|(key, (meta, _))| (meta.expires_ms, &key[..])).collect();
        due.sort_unstable();
        Ok(due.into_iter().take(count_max).map(|(_, key)| key.into()).collect())
    }

    fn expire(
        &mut self,
        now_ms: u64,
        count_max: usize,
        removed: &mut dyn FnMut(&[u8], u16, u64),
    ) -> Result<usize, Infallible> {
        let due = self.0.iter().filter(|(_, (meta, _))| meta.is_due(now_ms));
        let keys: Vec<_> = due.map(|(key, _)| key.clone()).take(count_max).collect();
        for key in &keys {
            if let Some((meta, _)) = self.0.remove(key) {
                removed(key, hash_slot(key), meta.version);
            }
        }
        Ok(keys.len())
    }
}
