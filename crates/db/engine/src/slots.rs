//! The hash tables, one per slot.
//!
//! If every key has the same hash tag, one slot holds the whole database. A single table would
//! stall the engine while it resizes, and each `SCAN` step would examine all of it. So a growing
//! slot is split into parts by the bits that order `SCAN` (extendible hashing): a resize moves at
//! most one part's entries, and the parts are ranges of the order.

use hashbrown::HashTable;
use kv_core::hash_slot;
use kv_core::limits::PEEKED_PAGES_MAX;

use crate::cursor::{ORDER_BITS, hash_key, order_of};
use crate::entry::{Entry, prefetch_lines};
use crate::per_slot::PerSlot;

/// A part is split when it has more entries than this.
const PART_ENTRIES_MAX: usize = 4_096;

/// Keys that are prefetched together: about as many cache misses as a CPU has in flight.
pub(crate) const WARM_COUNT: usize = 32;

/// A key with its slot and hash.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Located<'k> {
    pub(crate) bytes: &'k [u8],
    pub(crate) slot: u16,
    pub(crate) hash: u64,
}

impl<'k> Located<'k> {
    #[inline]
    pub(crate) fn new(bytes: &'k [u8]) -> Self {
        Self { bytes, slot: hash_slot(bytes), hash: hash_key(bytes) }
    }

    /// The input of [`Slots::warm`].
    #[inline]
    pub(crate) const fn place(&self) -> (u16, u64) {
        (self.slot, self.hash)
    }
}

/// The hashes by which a key is found, for [`crate::ReadView::prefetch`].
#[derive(Clone, Copy, Debug)]
pub struct KeyHash(pub(crate) (u16, u64));

impl KeyHash {
    /// Hashes a key.
    #[inline]
    #[must_use]
    pub fn of(key: &[u8]) -> Self {
        Self(Located::new(key).place())
    }

    /// The key's hash slot.
    #[must_use]
    pub const fn slot(self) -> u16 {
        self.0.0
    }
}

/// All slots.
#[derive(Debug, Default)]
pub(crate) struct Slots {
    slots: PerSlot<Slot>,
}

/// The entries of one slot.
#[derive(Debug)]
pub(crate) enum Slot {
    /// A small slot: one table.
    One(HashTable<Entry>),
    /// A large slot: several parts.
    Many(Box<Parts>),
}

/// Parts of a slot by the first bits of the order.
#[derive(Debug, Default)]
pub(crate) struct Parts {
    /// The number of bits of the order that index `index`.
    depth: u32,
    /// The part for each value of those bits; consecutive elements may share one.
    index: Vec<u32>,
    parts: Vec<Part>,
}

#[derive(Debug, Default)]
struct Part {
    /// The number of bits of the order that all its entries share.
    depth: u32,
    table: HashTable<Entry>,
}

impl Slots {
    #[inline]
    pub(crate) fn slot(&self, slot: u16) -> &Slot {
        static EMPTY: Slot = Slot::One(HashTable::new());
        self.slots.get(slot).unwrap_or(&EMPTY)
    }

    #[inline]
    pub(crate) fn slot_mut(&mut self, slot: u16) -> &mut Slot {
        self.slots.get_mut(slot)
    }

    #[expect(clippy::inline_always, reason = "every read comes through here")]
    #[inline(always)]
    pub(crate) fn find(&self, key: Located<'_>) -> Option<&Entry> {
        self.slot(key.slot).table(key.hash).find(key.hash, |entry| entry.key() == key.bytes)
    }

    /// [`Self::find`] for a page, which its reader is going to search. Its lines are requested
    /// before its key is compared, so that all arrive together.
    #[inline]
    pub(crate) fn find_page(&self, key: Located<'_>) -> Option<&Entry> {
        self.slot(key.slot).table(key.hash).find(key.hash, |entry| {
            entry.prefetch_page();
            entry.key() == key.bytes
        })
    }

    /// [`Self::find_page`] for many keys. The next page is prefetched while one is visited.
    pub(crate) fn find_pages(&self, keys: &[Located<'_>], mut visit: impl FnMut(Option<&[u8]>)) {
        if let [key] = keys {
            return visit(self.find_page(*key).and_then(Entry::page));
        }
        let mut entries = [None; PEEKED_PAGES_MAX];
        for (entry, key) in entries.iter_mut().zip(keys) {
            let Located { slot, hash, .. } = *key;
            *entry = self.slot(slot).table(hash).find(hash, |_| true);
        }
        // The buckets are read first, and together.
        let found = entries[..keys.len().min(PEEKED_PAGES_MAX)].iter().flatten();
        std::hint::black_box(found.clone().fold(0, |sum, entry| sum ^ entry.len()));
        found.for_each(|entry| entry.prefetch_front());
        let mut pages = [None; PEEKED_PAGES_MAX];
        for ((page, entry), key) in pages.iter_mut().zip(entries).zip(keys) {
            let entry = entry.filter(|entry| entry.key() == key.bytes);
            let entry = entry.or_else(|| self.find_page(*key));
            *page = entry.and_then(Entry::page);
        }
        let mut ahead = pages.iter().map(|page| page.unwrap_or_default());
        ahead.next().into_iter().for_each(prefetch_lines);
        for (page, _) in pages.iter().zip(keys) {
            ahead.next().into_iter().for_each(prefetch_lines);
            visit(*page);
        }
    }

    #[inline]
    pub(crate) fn find_mut(&mut self, key: Located<'_>) -> Option<&mut Entry> {
        self.slot_mut(key.slot)
            .table_mut(key.hash)
            .find_mut(key.hash, |entry| entry.key() == key.bytes)
    }

    /// An iterator that includes all non-empty slots.
    pub(crate) fn iter(&self) -> impl Iterator<Item = &Slot> {
        self.slots.iter().map(|(_, slot)| slot)
    }

    /// Brings the memory around some keys, by slot and hash, into the CPU cache.
    ///
    /// A look-up is a chain of cache misses: the table, its control bytes, the bucket, the record.
    /// Each loop takes one step for all keys. It is short and has no branch that depends on what it
    /// loads, so the CPU overlaps the misses.
    pub(crate) fn warm(&self, mut places: impl Iterator<Item = (u16, u64)>) {
        static NO_TABLE: HashTable<Entry> = HashTable::new();
        loop {
            let (mut tables, mut count) = ([(&NO_TABLE, 0); WARM_COUNT], 0);
            for (table, (slot, hash)) in tables.iter_mut().zip(places.by_ref()) {
                *table = (self.slot(slot).table(hash), hash);
                count += 1;
            }
            let tables = &tables[..count];
            let mut sum = 0_usize;
            for (table, hash) in tables {
                sum ^= usize::from(first_bucket(table, *hash).is_some());
            }
            let (mut entries, mut found) = ([None; WARM_COUNT], 0);
            for (table, hash) in tables {
                entries[found % WARM_COUNT] = table.find(*hash, |_| true);
                found += usize::from(entries[found % WARM_COUNT].is_some());
            }
            let entries = entries[..found].iter().flatten();
            sum ^= entries.clone().fold(0, |sum, entry| sum ^ entry.len());
            sum ^= usize::from(entries.fold(0, |sum, entry| sum ^ entry.touch()));
            std::hint::black_box(sum);
            if count < WARM_COUNT {
                return;
            }
        }
    }
}

impl Default for Slot {
    fn default() -> Self {
        Self::One(HashTable::new())
    }
}

impl Slot {
    /// A slot with these entries, whose keys must be distinct.
    pub(crate) fn from_entries(entries: Vec<Entry>) -> Self {
        if entries.len() <= PART_ENTRIES_MAX {
            let mut table = HashTable::with_capacity(entries.len());
            for entry in entries {
                table.insert_unique(hash_key(entry.key()), entry, rehash);
            }
            return Self::One(table);
        }
        let mut slot = Self::default();
        for entry in entries {
            slot.insert(hash_key(entry.key()), entry);
        }
        slot
    }

    #[inline]
    pub(crate) fn table(&self, hash: u64) -> &HashTable<Entry> {
        match self {
            Self::One(table) => table,
            Self::Many(parts) => &parts.parts[parts.part_of(order_of(hash))].table,
        }
    }

    #[inline]
    pub(crate) fn table_mut(&mut self, hash: u64) -> &mut HashTable<Entry> {
        self.range_mut(order_of(hash))
    }

    /// The table that covers an order.
    #[inline]
    pub(crate) fn range_mut(&mut self, order: u64) -> &mut HashTable<Entry> {
        match self {
            Self::One(table) => table,
            Self::Many(parts) => {
                let part = parts.part_of(order);
                &mut parts.parts[part].table
            }
        }
    }

    /// Reserves capacity for `count` entries in total, if they fit one table.
    pub(crate) fn grow_to(&mut self, count: u64) {
        if let (Self::One(table), Ok(count @ ..=PART_ENTRIES_MAX)) = (self, usize::try_from(count))
        {
            table.reserve(count.saturating_sub(table.len()), rehash);
        }
    }

    /// Adds an entry whose key is absent.
    #[inline]
    pub(crate) fn insert(&mut self, hash: u64, entry: Entry) {
        let table = self.table_mut(hash);
        if table.len() >= PART_ENTRIES_MAX {
            return self.insert_splitting(hash, entry);
        }
        table.insert_unique(hash, entry, rehash);
    }

    fn insert_splitting(&mut self, hash: u64, entry: Entry) {
        if let Self::One(table) = self {
            let table = std::mem::take(table);
            let parts = vec![Part { depth: 0, table }];
            *self = Self::Many(Box::new(Parts { depth: 0, index: vec![0], parts }));
        }
        let Self::Many(parts) = self else { unreachable!("it was just made so") };
        parts.split(parts.part_of(order_of(hash)));
        // One split is enough for the average: a part may exceed its size for a while.
        self.table_mut(hash).insert_unique(hash, entry, rehash);
    }

    /// Removes the entry of a key.
    pub(crate) fn remove(&mut self, hash: u64, key: &[u8]) -> Option<Entry> {
        let found = self.table_mut(hash).find_entry(hash, |entry| entry.key() == key);
        found.ok().map(|occupied| occupied.remove().0)
    }

    /// Prefetches the entries of a small slot. They are scattered in memory, and a tight loop
    /// overlaps the cache misses.
    pub(crate) fn warm(&self) {
        if let Self::One(table) = self {
            std::hint::black_box(table.iter().map(Entry::touch).fold(0, u8::wrapping_add));
        }
    }

    /// Whether it is cheap to copy.
    pub(crate) fn is_small(&self) -> bool {
        matches!(self, Self::One(_))
    }

    #[cfg(test)]
    fn len(&self) -> usize {
        match self {
            Self::One(table) => table.len(),
            Self::Many(parts) => parts.parts.iter().map(|part| part.table.len()).sum(),
        }
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &Entry> {
        let (one, many) = match self {
            Self::One(table) => (Some(table), &[][..]),
            Self::Many(parts) => (None, &parts.parts[..]),
        };
        one.into_iter().chain(many.iter().map(|part| &part.table)).flatten()
    }

    /// The table that covers an order, and the order at which the next table begins.
    pub(crate) fn range(&self, order: u64) -> (&HashTable<Entry>, Option<u64>) {
        match self {
            Self::One(table) => (table, None),
            Self::Many(parts) => {
                let part = &parts.parts[parts.part_of(order)];
                let width = ORDER_BITS - part.depth;
                let next = ((order >> width) + 1) << width;
                (&part.table, (next < 1 << ORDER_BITS).then_some(next))
            }
        }
    }
}

impl Parts {
    #[inline]
    fn part_of(&self, order: u64) -> usize {
        let position = usize::try_from(order >> (ORDER_BITS - self.depth));
        self.index[position.expect("the index has an element for all its bits")] as usize
    }

    /// Splits a part in two by one more bit of the order.
    fn split(&mut self, part: usize) {
        let depth = self.parts[part].depth + 1;
        if depth > ORDER_BITS / 2 {
            // 2^24 parts, or as many equal hashes: let it grow instead.
            return;
        }
        if depth > self.depth {
            self.index = self.index.iter().flat_map(|&part| [part, part]).collect();
            self.depth = depth;
        }
        let table = std::mem::take(&mut self.parts[part].table);
        let bit = ORDER_BITS - depth;
        let [mut zeros, mut ones] = [table.len() / 2; 2].map(HashTable::with_capacity);
        for entry in table {
            let hash = hash_key(entry.key());
            let half = if order_of(hash) >> bit & 1 == 0 { &mut zeros } else { &mut ones };
            half.insert_unique(hash, entry, rehash);
        }
        let added = u32::try_from(self.parts.len()).expect("at most 2^24 parts");
        self.parts[part] = Part { depth, table: zeros };
        self.parts.push(Part { depth, table: ones });
        let shift = self.depth - depth;
        for (position, target) in self.index.iter_mut().enumerate() {
            if *target as usize == part && position >> shift & 1 == 1 {
                *target = added;
            }
        }
    }
}

/// The bucket at which hashbrown begins to probe. Only speed depends on that.
#[inline]
#[expect(clippy::cast_possible_truncation, reason = "the low bits choose it")]
fn first_bucket(table: &HashTable<Entry>, hash: u64) -> Option<&Entry> {
    table.get_bucket(hash as usize & table.num_buckets().wrapping_sub(1))
}

fn rehash(entry: &Entry) -> u64 {
    hash_key(entry.key())
}

#[cfg(test)]
mod tests {
    use kv_core::{Kind, Meta};

    use super::*;

    fn entry(number: u32) -> Entry {
        let meta = Meta { kind: Kind::String, version: 1, expires_ms: 0 };
        Entry::record(0, format!("{{tag}}{number}").as_bytes(), meta, b"value")
    }

    #[test]
    fn a_slot_that_splits_keeps_every_entry_and_its_order() {
        let mut slot = Slot::default();
        let count = 10 * u32::try_from(PART_ENTRIES_MAX).unwrap();
        for number in 0..count {
            let entry = entry(number);
            slot.insert(hash_key(entry.key()), entry);
        }
        assert!(matches!(slot, Slot::Many(_)));
        assert_eq!(slot.len(), count as usize);
        assert_eq!(slot.iter().count(), count as usize);
        for number in 0..count {
            let key = entry(number).key().to_vec();
            let hash = hash_key(&key);
            assert!(slot.table(hash).find(hash, |entry| entry.key() == key).is_some());
        }
        // The ranges partition the order.
        let (mut order, mut seen) = (0, 0);
        loop {
            let (table, next) = slot.range(order);
            for entry in table {
                let at = order_of(hash_key(entry.key()));
                assert!(at >= order);
                assert!(next.is_none_or(|next| at < next));
            }
            seen += table.len();
            match next {
                Some(next) => order = next,
                None => break,
            }
        }
        assert_eq!(seen, count as usize);
        assert!(slot.remove(hash_key(entry(7).key()), entry(7).key()).is_some());
        assert!(slot.remove(hash_key(entry(7).key()), entry(7).key()).is_none());
    }
}
