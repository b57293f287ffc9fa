//! The keys that a staged part has locked, as hashes. A collision only makes another key wait.

use std::sync::Arc;

use bytes::BytesMut;
use hashbrown::HashTable;
use xxhash_rust::xxh3::xxh3_64;

use crate::wire::{DecodeError, put_number, take_number};

/// The first byte of a hash selects its table. One table of millions would stall the group
/// whenever it grows.
const TABLE_COUNT: usize = 256;

/// A set of key hashes. Clones share their tables until those change.
#[derive(Clone, Debug, Default)]
pub(super) struct LockSet(Arc<Vec<Arc<HashTable<u64>>>>);

impl LockSet {
    pub(super) fn hash(key: &[u8]) -> u64 {
        xxh3_64(key)
    }

    pub(super) fn len(&self) -> usize {
        self.0.iter().map(|table| table.len()).sum()
    }

    pub(super) fn memory_bytes(&self) -> usize {
        self.0.iter().map(|table| table.allocation_size()).sum()
    }

    pub(super) fn contains(&self, key: &[u8]) -> bool {
        let hash = Self::hash(key);
        let table = self.0.get(table_of(hash));
        table.is_some_and(|table| table.find(spread(hash), |it| *it == hash).is_some())
    }

    /// Adds many hashes in a tight loop, so that their cache misses overlap.
    pub(super) fn extend(&mut self, mut hashes: Vec<u64>) {
        hashes.sort_unstable();
        let tables = Arc::make_mut(&mut self.0);
        tables.resize(TABLE_COUNT, Arc::default());
        for run in hashes.chunk_by(|a, b| table_of(*a) == table_of(*b)) {
            let table = Arc::make_mut(&mut tables[table_of(run[0])]);
            for &hash in run {
                table.entry(spread(hash), |it| *it == hash, |it| spread(*it)).or_insert(hash);
            }
        }
    }

    /// Appends the number of hashes, and the differences between successive ones.
    pub(super) fn encode(&self, buf: &mut BytesMut) {
        put_number(buf, self.len() as u64);
        let mut last = 0;
        for hash in self.sorted() {
            put_number(buf, hash - last);
            last = hash;
        }
    }

    pub(super) fn decode(input: &mut &[u8]) -> Result<Self, DecodeError> {
        let (mut locks, mut hashes, mut hash) = (Self::default(), Vec::new(), 0_u64);
        for _ in 0..take_number(input, "locks")? {
            hash = hash.wrapping_add(take_number(input, "a lock")?);
            hashes.push(hash);
        }
        locks.extend(hashes);
        Ok(locks)
    }

    fn sorted(&self) -> impl Iterator<Item = u64> {
        self.0.iter().flat_map(|table| {
            let mut hashes: Vec<_> = table.iter().copied().collect();
            hashes.sort_unstable();
            hashes
        })
    }
}

impl PartialEq for LockSet {
    fn eq(&self, other: &Self) -> bool {
        self.sorted().eq(other.sorted())
    }
}

impl Eq for LockSet {}

fn table_of(hash: u64) -> usize {
    usize::from(hash.to_be_bytes()[0])
}

/// A table takes its tags from the high bits, in which all of its hashes agree.
const fn spread(hash: u64) -> u64 {
    hash.wrapping_mul(0x9e37_79b9_7f4a_7c15)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use stdx::Prng;

    use super::*;

    #[test]
    fn it_is_a_set_whose_clones_and_encoding_keep_their_content() {
        let (mut random, mut locks) = (Prng::from_seed(1), LockSet::default());
        let mut model = BTreeSet::new();
        for _ in 0..10 {
            let (before, mut encoded) = (locks.clone(), BytesMut::new());
            before.encode(&mut encoded);
            let keys: Vec<_> = (0..500).map(|_| random.below(5_000).to_le_bytes()).collect();
            locks.extend(keys.iter().map(|key| LockSet::hash(key)).collect());
            model.extend(keys);
            assert_eq!(LockSet::decode(&mut &encoded[..]).unwrap(), before);
            assert_ne!(locks, before);
            assert_eq!(locks.len(), model.len());
            for key in (0..5_000).map(u64::to_le_bytes) {
                assert_eq!(locks.contains(&key), model.contains(&key));
            }
        }
    }
}
