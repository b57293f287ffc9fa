//! Dense numbers for the distinct values of a key, in order of first appearance.

use std::hash::BuildHasher as _;

use hashbrown::HashTable;
use hashbrown::hash_table::Entry;

use crate::prefetch::prefetch;
use crate::table::{Kind, Value};

/// The longest text that is its own code.
const SHORT_MAX: usize = 15;
/// The last byte of a code: a tag times 16, plus the length of a short text.
const NULL: u64 = 0;
const INTEGER: u64 = 1;
const FLOAT: u64 = 2;
const FIELD: u64 = 3;
const TEXT: u64 = 4;
/// A longer text, by its offset in [`Ids::texts`].
const LONG: u64 = 5;
/// The first of the tags for cells, one per kind.
const CELL: u64 = 6;
const BOOLEAN: u64 = 11;
const MOMENT: u64 = 12;
/// A table with more slots than this does not stay in the CPU's cache.
const CACHED_SLOTS_MAX: usize = 1 << 16;
const SLOTS_MIN: usize = 64;
/// Integers are dense, and looked up in an array, while all are below this multiple of the number
/// of ids.
const DENSE_FACTOR: usize = 8;
/// In [`Ids::by_index`], an index that has no id yet.
const UNSEEN: u32 = u32::MAX;

/// A value, or a pair of ids, as two integers.
pub(super) type Code = [u64; 2];

/// Numbers values as their file stores them, so two spellings of one value (`1` and `1.0`) get two
/// numbers.
///
/// The table uses linear probing instead of `hashbrown`, which cannot prefetch: with a million
/// keys, a lookup is mostly cache misses, and those of a batch can overlap.
#[derive(Default)]
pub(super) struct Ids {
    /// Zero, or a 32-bit hash above an id plus one. At most half are used, and their number is a
    /// power of two.
    slots: Vec<u64>,
    /// By id.
    codes: Vec<Code>,
    /// Longer texts: the range in `texts` of each, which starts with its tag.
    long: HashTable<(usize, usize)>,
    texts: Vec<u8>,
    hasher: foldhash::quality::RandomState,
    hashes: Vec<u64>,
    /// A cache in front of the table, for values that the caller knows by small indexes.
    by_index: Vec<u32>,
    /// The same for dense integers, by their value.
    by_integer: Vec<u32>,
}

impl Ids {
    #[inline(always)]
    pub(super) fn code(&mut self, value: Value<'_>) -> Code {
        let (tag, text) = match value {
            Value::Null | Value::Missing(..) => return [0, NULL << 60],
            Value::Integer(number) => return [number.cast_unsigned(), INTEGER << 60],
            Value::Float(number) => return [number.to_bits(), FLOAT << 60],
            Value::Decimal(number, scale) => {
                return [number.cast_unsigned(), INTEGER << 60 | u64::from(scale)];
            }
            Value::Field(text, _) => (FIELD, text),
            Value::Text(text) => (TEXT, text),
            Value::Single(number) => return [f64::from(number).to_bits(), FLOAT << 60],
            Value::Boolean(is_true) => return [is_true.into(), BOOLEAN << 60],
            Value::Moment(count, _) => return [count.cast_unsigned(), MOMENT << 60],
            Value::Cell(cell) => (CELL + cell.kind() as u64, cell.text()),
            Value::Array(..) => {
                let cell = value.cell(Kind::Text);
                return self.code_of_text(CELL + cell.kind() as u64, cell.text());
            }
        };
        self.code_of_text(tag, text)
    }

    #[inline(always)]
    fn code_of_text(&mut self, tag: u64, text: &[u8]) -> Code {
        if text.len() > SHORT_MAX {
            return [self.intern(tag, text) as u64, LONG << 60];
        }
        let [low, high] = pack(text);
        [low, high | (text.len() as u64) << 56 | tag << 60]
    }

    /// The number of ids.
    pub(super) const fn len(&self) -> usize {
        self.codes.len()
    }

    /// Reserves address space for `factor` times as many more values.
    pub(super) fn reserve_factor(&mut self, factor: usize) {
        self.codes.reserve_exact(self.codes.len() * factor);
    }

    /// Gives the indexes of [`Self::of_indexes`] a new meaning. They are below `len` from now on.
    pub(super) fn reset_indexes(&mut self, len: usize) {
        self.by_index.clear();
        self.by_index.resize(len, UNSEEN);
    }

    /// Replaces `ids` with the id of each index. `code` is called with the position of an index
    /// that was not seen before.
    pub(super) fn of_indexes(
        &mut self,
        indexes: impl Iterator<Item = u32> + Clone,
        mut code: impl FnMut(&mut Self, usize) -> Code,
        ids: &mut Vec<u32>,
    ) {
        let by_index = &self.by_index[..];
        ids.clear();
        ids.extend(indexes.clone().map(|index| by_index[index as usize]));
        if !ids.contains(&UNSEEN) {
            return;
        }
        let unseen = indexes.enumerate().filter(|(at, _)| ids[*at] == UNSEEN);
        let unseen: Vec<(usize, u32)> = unseen.collect();
        let codes: Vec<Code> = unseen.iter().map(|(at, _)| code(self, *at)).collect();
        let mut found = Vec::new();
        self.of_codes(&codes, &mut found);
        for ((at, index), id) in unseen.into_iter().zip(found) {
            (ids[at], self.by_index[index as usize]) = (id, id);
        }
    }

    /// Replaces `ids` with the id of each value and returns true, if the values are dense, as
    /// surrogate keys are. A lookup is then one load instead of a hash and two cache misses.
    pub(super) fn of_dense_integers(&mut self, values: &[i64], ids: &mut Vec<u32>) -> bool {
        let bound = u32::try_from(values.iter().fold(0_i64, |all, value| all | value));
        let len = bound.map_or(usize::MAX, |bound| bound as usize + 1);
        if len > DENSE_FACTOR * self.len() {
            return false;
        }
        self.by_integer.resize(len.max(self.by_integer.len()), UNSEEN);
        let indexes = values.iter().map(|value| (value.cast_unsigned() & 0xffff_ffff) as u32);
        core::mem::swap(&mut self.by_index, &mut self.by_integer);
        self.of_indexes(indexes, |own: &mut Self, at| own.code(Value::Integer(values[at])), ids);
        core::mem::swap(&mut self.by_index, &mut self.by_integer);
        true
    }

    /// Replaces `ids` with the id of each code.
    pub(super) fn of_codes(&mut self, codes: &[Code], ids: &mut Vec<u32>) {
        self.reserve(codes.len());
        let mut hashes = core::mem::take(&mut self.hashes);
        hashes.clear();
        hashes.extend(codes.iter().map(|code| hash(&self.hasher, *code)));
        if self.slots.len() > CACHED_SLOTS_MAX {
            for hash in &hashes {
                prefetch(&self.slots, self.first_slot(*hash));
            }
            for hash in &hashes {
                let slot = self.slots[self.first_slot(*hash)];
                // Branch-free, because the branch would be unpredictable.
                let id = id_of(slot) as usize * usize::from(slot >> 32 == *hash);
                prefetch(&self.codes, id);
            }
        }
        ids.clear();
        let pairs = codes.iter().zip(&hashes);
        ids.extend(pairs.map(|(code, hash)| self.find_or_insert(*code, *hash)));
        self.hashes = hashes;
    }

    /// The first slot to probe: the top bits of the hash, so that growing keeps the slots' order.
    #[inline(always)]
    fn first_slot(&self, hash: u64) -> usize {
        (hash.wrapping_mul(self.slots.len() as u64) >> 32) as usize
    }

    #[inline(always)]
    fn find_or_insert(&mut self, code: Code, hash: u64) -> u32 {
        let mut at = self.first_slot(hash);
        loop {
            let slot = self.slots[at];
            if slot == 0 {
                self.codes.push(code);
                self.slots[at] = hash << 32 | self.codes.len() as u64;
                return id_of(self.slots[at]);
            }
            if slot >> 32 == hash && self.codes[id_of(slot) as usize] == code {
                return id_of(slot);
            }
            at = (at + 1) & (self.slots.len() - 1);
        }
    }

    #[inline]
    fn reserve(&mut self, more: usize) {
        let wanted = 2 * (self.codes.len() + more);
        if wanted > self.slots.len() {
            self.grow(wanted.next_power_of_two().max(SLOTS_MIN));
        }
    }

    fn grow(&mut self, len: usize) {
        let mut old = core::mem::replace(&mut self.slots, vec![0; len]);
        // Compacting first avoids a mispredicted branch for every other slot.
        let mut used = 0;
        for at in 0..old.len() {
            old[used] = old[at];
            used += usize::from(old[at] != 0);
        }
        for slot in &old[..used] {
            let mut at = self.first_slot(slot >> 32);
            while self.slots[at] != 0 {
                at = (at + 1) & (len - 1);
            }
            self.slots[at] = *slot;
        }
    }

    /// The offset of a text in `texts`.
    fn intern(&mut self, tag: u64, text: &[u8]) -> usize {
        let (tag, texts) = (tag.to_le_bytes()[0], &self.texts);
        let entry = self.long.entry(
            self.hasher.hash_one(text),
            |(start, end)| texts[*start] == tag && texts[start + 1..*end] == *text,
            |(start, end)| self.hasher.hash_one(&texts[start + 1..*end]),
        );
        match entry {
            Entry::Occupied(found) => found.get().0,
            Entry::Vacant(vacant) => {
                let start = self.texts.len();
                self.texts.push(tag);
                self.texts.extend_from_slice(text);
                vacant.insert((start, self.texts.len()));
                start
            }
        }
    }

    /// The memory in use, with the tables at their emptiest. It does not depend on the hashes.
    pub(super) fn bytes(&self) -> usize {
        self.codes.len() * (size_of::<Code>() + 4 * size_of::<u64>())
            + self.long.len() * 2 * size_of::<(usize, usize)>()
            + self.texts.len()
            + size_of_val(&self.by_integer[..])
    }

    /// Removes all values and keeps the allocations.
    pub(super) fn clear(&mut self) {
        self.slots.fill(0);
        self.by_index.fill(UNSEEN);
        self.by_integer.clear();
        self.codes.clear();
        self.long.clear();
        self.texts.clear();
    }
}

#[inline(always)]
const fn id_of(slot: u64) -> u32 {
    ((slot & 0xffff_ffff) as u32).wrapping_sub(1)
}

/// A 32-bit hash.
#[inline(always)]
fn hash(hasher: &foldhash::quality::RandomState, [low, high]: Code) -> u64 {
    hasher.hash_one(u128::from(high) << 64 | u128::from(low)) >> 32
}

/// Up to 15 bytes in 120 bits, by overlapping loads. Texts of one length give different results.
#[inline(always)]
fn pack(text: &[u8]) -> [u64; 2] {
    if let (Some(first), Some(last)) = (text.first_chunk(), text.last_chunk()) {
        return [u64::from_le_bytes(*first), u64::from_le_bytes(*last) >> 8];
    }
    if let (Some(first), Some(last)) = (text.first_chunk(), text.last_chunk()) {
        return [*first, *last].map(|half| u32::from_le_bytes(half).into());
    }
    [text.iter().fold(0, |all, byte| all << 8 | u64::from(*byte)), 0]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_that_differ_anywhere_get_their_own_numbers() {
        let mut texts = Vec::new();
        for len in 0..20 {
            texts.push(vec![0; len]);
            texts.extend((0..len).map(|one| (0..len).map(|at| u8::from(at == one)).collect()));
        }
        let texts = texts.iter().flat_map(|text| [Value::Text(text), Value::Field(text, b',')]);
        let values: Vec<Value<'_>> =
            texts.chain([Value::Null, Value::Integer(0), Value::Float(0.0)]).collect();
        let mut ids = Ids::default();
        for _ in 0..2 {
            let codes: Vec<Code> = values.iter().map(|value| ids.code(*value)).collect();
            let mut found = Vec::new();
            ids.of_codes(&codes, &mut found);
            assert!(found.iter().map(|id| *id as usize).eq(0..values.len()));
        }
    }

    #[test]
    fn dense_integers_get_the_ids_that_hashing_gives() {
        let mut prng = stdx::Prng::from_seed(3);
        let (mut direct, mut hashed, mut dense) = (Ids::default(), Ids::default(), 0);
        for round in 0..400 {
            let base = [0, 0, 0, -5, 1 << 32][prng.index(5)];
            let value = |_| base + i64::try_from(prng.index(900)).unwrap();
            let values: Vec<i64> = (0..30).map(value).collect();
            let codes: Vec<Code> =
                values.iter().map(|it| hashed.code(Value::Integer(*it))).collect();
            let (mut found, mut expected) = (Vec::new(), Vec::new());
            hashed.of_codes(&codes, &mut expected);
            if direct.of_dense_integers(&values, &mut found) {
                dense += 1;
            } else {
                direct.of_codes(&codes, &mut found);
            }
            assert_eq!(found, expected);
            if round % 100 == 99 {
                direct.clear();
                hashed.clear();
            }
        }
        assert!(dense > 100, "{dense}");
    }

    #[test]
    fn batches_are_numbered_in_order_of_first_appearance() {
        let (mut prng, mut ids, mut found) = (stdx::Prng::from_seed(7), Ids::default(), Vec::new());
        for _ in 0..2 {
            let mut model = std::collections::BTreeMap::new();
            while model.len() < CACHED_SLOTS_MAX {
                let codes: Vec<Code> = (0..prng.index(2_000))
                    .map(|_| [prng.index(50_000) as u64, prng.index(3) as u64])
                    .collect();
                ids.of_codes(&codes, &mut found);
                let expected = codes.iter().map(|code| {
                    let next = u32::try_from(model.len()).unwrap();
                    *model.entry(*code).or_insert(next)
                });
                assert!(expected.eq(found.iter().copied()));
            }
            ids.clear();
        }
    }
}
