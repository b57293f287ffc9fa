//! Reads the records that a checkpoint must write, in key order and with bounded copies.
//!
//! The pages of a collection share a slot, so one slot may have all changed bytes. Beyond the first
//! MiB, only the keys of its long records are sorted, and their values are fetched as they are due.

use std::collections::BTreeMap;

use parking_lot::{RwLock, RwLockWriteGuard};

use crate::copies::Copies;
use crate::entry::Entry;
use crate::error::EngineError;
use crate::slots::Located;
use crate::state::State;
use crate::store::{Changed, Checkpoint};

/// Entries visited per lock acquisition: some tens of microseconds.
pub(crate) const CHUNK: usize = 256;

/// The bytes of a slot that are copied before long records are deferred.
const COPIED_BYTES_MAX: usize = 1 << 20;

/// To defer a value of this size would save little memory, and cost a second look-up.
const SHORT_BYTES_MAX: usize = 128;

/// The bytes of deferred records that are fetched per lock acquisition.
const FETCHED_BYTES_AIM: usize = 256 << 10;

/// A key and its stored value; `None` for a tombstone.
type Stored<'a> = (&'a [u8], Option<&'a [u8]>);

/// The reader of a cut's records, one slot after the other.
pub(crate) struct PendingRecords<'a> {
    state: &'a RwLock<State>,
    copies: Copies,
    /// Those of one lock acquisition: `copies` must not grow under the lock.
    taken: Copies,
    /// The other keys of the slot. Each is still pending, or has an old image.
    deferred: Vec<Box<[u8]>>,
    images: BTreeMap<Box<[u8]>, Entry>,
    /// Collects the tombstones that were taken from the tables.
    tombstones: &'a mut Vec<Changed>,
}

impl<'a> PendingRecords<'a> {
    pub(crate) fn new(state: &'a RwLock<State>, tombstones: &'a mut Vec<Changed>) -> Self {
        let (copies, taken) = (Copies::default(), Copies::default());
        Self { state, copies, taken, deferred: Vec::new(), images: BTreeMap::new(), tombstones }
    }

    /// Visits the records of all changes of one slot, each with the bytes that have changed since
    /// the cut. Returns false if a `Clear` has made the checkpoint obsolete.
    pub(crate) fn visit_slot(
        &mut self,
        changed: &[Changed],
        mut visit: impl FnMut(Stored<'_>, u64) -> Result<(), EngineError>,
    ) -> Result<bool, EngineError> {
        let Some(mut dirty_bytes) = self.collect(changed) else { return Ok(false) };
        let (mut copies, mut deferred) = (self.copies.iter().peekable(), &self.deferred[..]);
        while !deferred.is_empty() {
            let Some(mut live) = lock(self.state) else { return Ok(false) };
            self.images.extend(live.store.take_images(changed[0].slot()).into_iter().map(keyed));
            self.taken.clear();
            while self.taken.len() < CHUNK
                && self.taken.bytes() < FETCHED_BYTES_AIM
                && let Some(key) = deferred.split_off_first()
            {
                match self.images.remove(key) {
                    Some(image) => self.taken.push(&image),
                    None => self.taken.push(live.store.take_deferred(Located::new(key))),
                }
            }
            dirty_bytes = live.store.dirty_bytes;
            drop(live);
            for record in self.taken.iter() {
                while let Some(earlier) = copies.next_if(|it| it.0 < record.0) {
                    visit(earlier, dirty_bytes)?;
                }
                visit(record, dirty_bytes)?;
            }
        }
        assert!(self.images.is_empty(), "only a deferred record gets an image");
        copies.try_for_each(|record| visit(record, dirty_bytes)).map(|()| true)
    }

    /// Copies or defers every record of a slot, and returns the dirty bytes.
    fn collect(&mut self, changed: &[Changed]) -> Option<u64> {
        self.copies.clear();
        self.deferred.clear();
        for chunk in changed.chunks(CHUNK) {
            self.taken.clear();
            self.deferred.reserve(chunk.len());
            lock(self.state)?.store.take_pending(chunk, |at, entry| {
                let bytes = entry.stored_value().len();
                // The copies only grow, so an entry that comes up again is deferred again.
                let total = self.copies.bytes() + self.taken.bytes() + bytes;
                if bytes > SHORT_BYTES_MAX && total > COPIED_BYTES_MAX {
                    self.deferred.push(entry.key().into());
                    return false;
                }
                self.tombstones.extend(entry.is_tombstone().then_some(at));
                self.taken.push(entry);
                true
            });
            self.copies.append(&self.taken);
        }
        let mut live = lock(self.state)?;
        let (images, dirty_bytes) =
            (live.store.take_images(changed[0].slot()), live.store.dirty_bytes);
        drop(live);
        self.images = images.into_iter().map(keyed).collect();
        self.deferred.extend(self.images.keys().cloned());
        self.deferred.sort_unstable();
        self.deferred.dedup();
        self.copies.sort();
        Some(dirty_bytes)
    }
}

/// `None` if the checkpoint is obsolete.
fn lock(state: &RwLock<State>) -> Option<RwLockWriteGuard<'_, State>> {
    let live = state.write();
    (live.store.checkpoint != Checkpoint::Overtaken).then_some(live)
}

fn keyed(image: Entry) -> (Box<[u8]>, Entry) {
    (image.key().into(), image)
}

#[cfg(test)]
mod tests {
    use kv_core::layout::split_value;
    use kv_core::{Kind, Meta, Table as _};
    use stdx::Prng;

    use super::*;
    use crate::fjall_engine::FjallEngine;
    use crate::options::Options;

    #[test]
    fn a_large_slot_is_read_as_of_its_cut_while_it_changes_and_is_never_copied_whole() {
        let (dir, mut prng) = (tempfile::tempdir().unwrap(), Prng::from_seed(1));
        let engine = FjallEngine::open(dir.path(), Options::default()).unwrap();
        let mut change = |model: &mut BTreeMap<Vec<u8>, Vec<u8>>| {
            let key = format!("{{tag}}{}", prng.below(3_000)).into_bytes();
            let store = &mut engine.state.write().store;
            if prng.chance(1, 5) {
                store.remove(Located::new(&key)).unwrap();
                model.remove(&key);
            } else {
                let value = prng.below(1 << 40).to_le_bytes().repeat([2, 1_000][prng.index(2)]);
                let meta = Meta { kind: Kind::String, version: 1, expires_ms: 0 };
                store.put(Located::new(&key), meta, &value).unwrap();
                model.insert(key, value);
            }
        };
        let (mut model, mut written) = (BTreeMap::new(), BTreeMap::new());
        for _ in 0..3 {
            (0..5_000).for_each(|_| change(&mut model));
            let (changed, expected) = (engine.state.write().store.cut().concat(), model.clone());
            (0..200).for_each(|_| change(&mut model));
            let (mut tombstones, mut keys) = (Vec::new(), Vec::new());
            let mut records = PendingRecords::new(&engine.state, &mut tombstones);
            let visited = records.visit_slot(&changed, |(key, stored), _| {
                keys.push(key.to_vec());
                written.remove(key);
                written
                    .extend(stored.map(|it| (key.to_vec(), split_value(it).unwrap().1.to_vec())));
                change(&mut model);
                Ok(())
            });
            assert!(visited.unwrap() && keys.is_sorted_by(|a, b| a < b) && written == expected);
            assert!(records.copies.bytes() < 2 * COPIED_BYTES_MAX);
            engine.state.write().store.end_checkpoint();
        }
    }
}
