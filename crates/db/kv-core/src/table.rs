//! The storage interface of the state machine.
//!
//! The state machine implements all command semantics; a table only looks up, stores and deletes
//! records. An expired record remains until the state machine removes it, which it does before
//! any command can see it.

use std::borrow::Cow;

use crate::database::{self, Counts};
pub use crate::edits::{Patch, Splice};
use crate::effects::Effect;
use crate::listing::{ListPage, ListQuery};
use crate::reply_pins::ReplyPins;
use crate::slot::hash_slot;
use crate::slot_set::SlotSet;
use crate::value::Meta;

/// A record that may be a copy.
pub type Uncached<'a> = Option<(Meta, Cow<'a, [u8]>)>;

/// A record borrowed from the table.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Record<'a> {
    /// Version, type, deadline.
    pub meta: Meta,
    /// The value.
    pub value: &'a [u8],
}

/// The keys of some databases in some slots, ordered by slot and name.
#[derive(Clone, Copy, Debug)]
pub struct KeyRange<'a> {
    /// The slots, ascending.
    pub slots: &'a [u16],
    /// The databases.
    pub databases: &'a [u8],
    /// Only the keys that follow this one.
    pub after: Option<&'a [u8]>,
}

impl KeyRange<'_> {
    /// Returns true if it includes a key of one of its slots.
    #[must_use]
    pub fn includes(&self, slot: u16, key: &[u8]) -> bool {
        self.databases.contains(&database::split(key).0)
            && self.after.is_none_or(|after| key > after || slot != hash_slot(after))
    }
}

/// A single-writer store of records.
///
/// An error means that the storage failed: the current entry may be partly applied, and the replica
/// must stop.
pub trait Table {
    /// A key with any data that the table precomputes, such as its slot and hash.
    type Key<'k>: Copy;

    /// Why the storage failed.
    type Error;

    /// Locates a key once, for the operations that follow.
    fn key<'k>(&self, key: &'k [u8]) -> Self::Key<'k>;

    /// The hash slot of a key.
    fn slot(key: Self::Key<'_>) -> u16;

    /// The key itself.
    fn bytes<'k>(key: Self::Key<'k>) -> &'k [u8];

    /// The highest version of any record. Called once for a table that is older than
    /// [`crate::batch::Rules::Versions`], so it may take long.
    ///
    /// # Errors
    ///
    /// When the storage can't be read.
    fn version_max(&self) -> Result<u64, Self::Error>;

    /// The record of a key.
    ///
    /// # Errors
    ///
    /// When the storage can't be read.
    fn get(&mut self, key: Self::Key<'_>) -> Result<Option<Record<'_>>, Self::Error>;

    /// Passes up to [`crate::limits::PEEKED_PAGES_MAX`] pages to `visit`, in order, faster than one
    /// lookup after the other. It is only a shortcut: a table may pass `None`, or stop early.
    fn peek_pages(&self, _keys: &[Self::Key<'_>], _visit: impl FnMut(Option<&[u8]>)) {}

    /// The first records of a listing.
    ///
    /// # Errors
    ///
    /// When the storage can't be read.
    fn list(&mut self, query: &ListQuery<'_>) -> Result<ListPage, Self::Error>;

    /// As [`Self::list`], without the keys whose deadline is at or before `now_ms`.
    ///
    /// # Errors
    ///
    /// When the storage can't be read.
    fn list_unexpired(
        &mut self,
        query: &ListQuery<'_>,
        now_ms: u64,
    ) -> Result<ListPage, Self::Error> {
        ListPage::filtered(query, |it| !it.meta.is_due(now_ms), |query| self.list(query))
    }

    /// The number of keys, hidden records not counted.
    fn count(&self) -> u64;

    /// The number of saved replies ([`crate::value::Kind::Answer`]), and their bytes.
    fn answers(&self) -> (u64, u64);

    /// The number of all records, hidden ones included; the maximum if it is unknown.
    fn records(&self) -> u64 {
        u64::MAX
    }

    /// The number of keys in some slots, excluding saved replies.
    ///
    /// # Errors
    ///
    /// When the storage can't be read.
    fn count_slots(&mut self, slots: &SlotSet) -> Result<u64, Self::Error> {
        let all = ListQuery { keys_only: true, ..ListQuery::new(b"", None, usize::MAX) };
        let items = self.list(&all)?.items.into_iter();
        Ok(items.filter(|it| slots.contains(hash_slot(&it.key))).count() as u64)
    }

    /// The number of keys in each database, outside some slots.
    ///
    /// # Errors
    ///
    /// When the storage can't be read.
    fn count_databases(&mut self, excluded: &SlotSet) -> Result<Counts, Self::Error> {
        let page =
            self.list(&ListQuery { keys_only: true, ..ListQuery::new(b"", None, usize::MAX) })?;
        let keys = page.items.iter().map(|item| &item.key[..]);
        Ok(database::count(keys.filter(|key| !excluded.contains(hash_slot(key)))))
    }

    /// Whether [`Self::clear`] takes constant time.
    fn clears_at_once(&self) -> bool {
        true
    }

    /// The slots that [`Self::count_databases`] covers.
    fn scope(&self) -> SlotSet {
        SlotSet::all()
    }

    /// Up to `count_max` of the first users' keys in a range.
    ///
    /// # Errors
    ///
    /// When the storage can't be read.
    fn first_keys(
        &mut self,
        range: &KeyRange<'_>,
        count_max: usize,
    ) -> Result<Vec<Box<[u8]>>, Self::Error> {
        let all = ListQuery { keys_only: true, ..ListQuery::new(b"", None, usize::MAX) };
        let keys = self.list(&all)?.items.into_iter().map(|it| (hash_slot(&it.key), it.key));
        let keys = keys.filter(|(slot, _)| range.slots.binary_search(slot).is_ok());
        let mut keys: Vec<_> = keys.filter(|(slot, key)| range.includes(*slot, key)).collect();
        keys.sort_unstable();
        Ok(keys.into_iter().take(count_max).map(|(_, key)| key[..].into()).collect())
    }

    /// The keys of all saved replies, and perhaps other keys. A table that returns none loses the
    /// decisions of cross-shard transactions when a sharded keyspace is cleared.
    ///
    /// # Errors
    ///
    /// When the storage can't be read.
    fn answer_keys(&mut self) -> Result<Vec<Box<[u8]>>, Self::Error> {
        Ok(Vec::new())
    }

    /// Writes a record.
    ///
    /// # Errors
    ///
    /// When the storage can't be written.
    fn put(&mut self, key: Self::Key<'_>, meta: Meta, value: &[u8]) -> Result<(), Self::Error>;

    /// Moves the deadline of a record that is due. Its version stays, so watches are not told.
    ///
    /// # Errors
    ///
    /// When the storage can't be written.
    fn postpone(
        &mut self,
        key: Self::Key<'_>,
        meta: Meta,
        value: &[u8],
    ) -> Result<(), Self::Error> {
        self.put(key, meta, value)
    }

    /// Changes some bytes of an existing string, in place if the table can. `meta` differs from the
    /// record's only in its version.
    ///
    /// # Errors
    ///
    /// When the storage can't be read or written.
    fn patch(
        &mut self,
        key: Self::Key<'_>,
        meta: Meta,
        patch: Patch<'_>,
    ) -> Result<(), Self::Error> {
        let value = patch.applied_to(self.get(key)?.map_or(&[], |record| record.value));
        self.put(key, meta, &value)
    }

    /// Changes the version and the deadline of an existing record, in place if the table can.
    ///
    /// # Errors
    ///
    /// When the storage can't be read or written.
    fn retime(&mut self, key: Self::Key<'_>, meta: Meta) -> Result<(), Self::Error> {
        let value = self.get(key)?.map_or_else(Vec::new, |record| record.value.to_vec());
        self.put(key, meta, &value)
    }

    /// Edits an existing page, in place if the table can.
    ///
    /// # Errors
    ///
    /// When the storage can't be read or written.
    fn splice(&mut self, key: Self::Key<'_>, splice: &Splice<'_>) -> Result<(), Self::Error> {
        let Some(Record { meta, value }) = self.get(key)? else {
            return Ok(());
        };
        let page = splice.applied_to(value);
        self.put(key, meta, &page)
    }

    /// Changes some bytes of an existing page, in place if the table can.
    ///
    /// # Errors
    ///
    /// When the storage can't be read or written.
    fn edit_page(
        &mut self,
        key: Self::Key<'_>,
        edit: impl FnOnce(&mut [u8]),
    ) -> Result<(), Self::Error> {
        let Some(Record { meta, value }) = self.get(key)? else {
            return Ok(());
        };
        let mut page = value.to_vec();
        edit(&mut page);
        self.put(key, meta, &page)
    }

    /// Unconditionally writes a string without a deadline, in one look-up: the most common write.
    /// Returns its version, which follows the current one, or is `first` for a new key.
    ///
    /// # Errors
    ///
    /// When the storage can't be written.
    fn overwrite(
        &mut self,
        key: Self::Key<'_>,
        value: &[u8],
        first: impl FnOnce() -> u64,
    ) -> Result<u64, Self::Error>;

    /// Removes a record, and returns its version if it existed.
    ///
    /// # Errors
    ///
    /// When the storage can't be read or written.
    fn remove(&mut self, key: Self::Key<'_>) -> Result<Option<u64>, Self::Error>;

    /// Announces that these keys are about to be used, so that their cache misses can overlap.
    fn prefetch(&self, _keys: &[Self::Key<'_>]) {}

    /// Removes up to `count_max` records of some slots, including saved replies, and returns their
    /// number. Less than `count_max` means that none is left. The choice must depend on the keys
    /// alone.
    ///
    /// # Errors
    ///
    /// When the storage can't be read or written.
    fn remove_slots(&mut self, slots: &SlotSet, count_max: usize) -> Result<usize, Self::Error>;

    /// Removes all records.
    ///
    /// # Errors
    ///
    /// When the storage can't be written.
    fn clear(&mut self) -> Result<(), Self::Error>;

    /// Removes up to `count_max` records whose deadline is at or before `now_ms`, and returns their
    /// number. Less than `count_max` means that none is left. `removed` is called with the key,
    /// slot and version of each. The order must be the same on every replica.
    ///
    /// # Errors
    ///
    /// When the storage can't be written.
    fn expire(
        &mut self,
        now_ms: u64,
        count_max: usize,
        removed: &mut dyn FnMut(&[u8], u16, u64),
    ) -> Result<usize, Self::Error>;

    /// Returns false if it is known that no record is a [`crate::Kind::Page`]. Writes then skip the
    /// lookup that frees the pages of the value that they replace.
    #[inline]
    fn has_pages(&self) -> bool {
        true
    }

    /// The key that [`Self::expire`] would remove first. A table that returns none never frees the
    /// pages of collections.
    ///
    /// # Errors
    ///
    /// When the storage can't be read.
    fn first_due(&mut self, _now_ms: u64) -> Result<Option<Box<[u8]>>, Self::Error> {
        Ok(None)
    }

    /// The first `count_max` keys that [`Self::expire`] would remove.
    ///
    /// # Errors
    ///
    /// When the storage can't be read.
    fn due_keys(&mut self, _now_ms: u64, _count_max: usize) -> Result<Vec<Box<[u8]>>, Self::Error> {
        Ok(Vec::new())
    }

    /// Removes one record that is due, and returns its version if it existed.
    ///
    /// # Errors
    ///
    /// When the storage can't be read or written.
    fn expire_key(&mut self, key: Self::Key<'_>) -> Result<Option<u64>, Self::Error> {
        self.remove(key)
    }

    /// As [`Self::get`], but a record that is only on disk stays there.
    ///
    /// # Errors
    ///
    /// When the storage can't be read.
    fn get_uncached(&mut self, key: Self::Key<'_>) -> Result<Uncached<'_>, Self::Error> {
        Ok(self.get(key)?.map(|it| (it.meta, it.value.into())))
    }

    /// The largest reply of one command.
    fn output_bytes_max(&self) -> usize {
        crate::limits::OUTPUT_BYTES_MAX
    }

    /// `None` if large replies must be built in memory.
    fn reply_pins(&self) -> Option<&dyn ReplyPins> {
        None
    }

    /// Mixed into the ids of new collections. Only a table that does not know the version floors,
    /// and whose writes are stored elsewhere, needs a random one.
    fn id_salt(&self) -> u64 {
        0
    }

    /// Learns that a key's records here differ from those that a script has read on another replica
    /// at the same version, in an entry of this date. A table that wraps another must forward it.
    fn report_divergence(&self, _key: &[u8], _date_ms: u64) {}

    /// Receives an effect that no other method implies. Storage ignores it; [`crate::Recorded`]
    /// collects it, and a table that wraps another must forward it.
    fn emit(&mut self, _effect: Effect<'_>) {}
}
