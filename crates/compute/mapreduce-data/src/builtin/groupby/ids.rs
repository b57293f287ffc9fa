//! Dense numbers for the distinct values of a key, in order of first appearance.

use std::hash::BuildHasher as _;

use hashbrown::HashTable;
use hashbrown::hash_table::Entry;

use crate::table::Value;

/// The longest text that is its own code.
const SHORT_MAX: usize = 15;
/// The last byte of a code: a tag times 16, plus the length of a short text.
const NULL: u64 = 0;
const INTEGER: u64 = 1;
const FLOAT: u64 = 2;
const FIELD: u64 = 3;
const TEXT: u64 = 4;
/// And the following, by the kind of the cell.
const CELL: u64 = 5;

/// Numbers values as their file stores them, so two spellings of one value (`1` and `1.0`) get two
/// numbers. Ordinary values are compared as two integers in the table's own slots.
#[derive(Default)]
pub(super) struct Ids {
    short: HashTable<([u64; 2], u32)>,
    /// Longer texts: the range in `texts` of each, which starts with its tag.
    long: HashTable<(usize, usize, u32)>,
    texts: Vec<u8>,
    hasher: foldhash::fast::RandomState,
    count: u32,
}

impl Ids {
    #[inline(always)]
    pub(super) fn of_value(&mut self, value: Value<'_>) -> u32 {
        let (tag, text) = match value {
            Value::Null | Value::Missing(..) => return self.of_code([0, NULL << 60]),
            Value::Integer(number) => return self.of_code([number.cast_unsigned(), INTEGER << 60]),
            Value::Float(number) => return self.of_code([number.to_bits(), FLOAT << 60]),
            Value::Field(text, _) => (FIELD, text),
            Value::Text(text) => (TEXT, text),
            Value::Stored(cell) | Value::Cell(cell) => (CELL + cell.kind() as u64, cell.text()),
        };
        if text.len() > SHORT_MAX {
            return self.of_long(tag, text);
        }
        let [low, high] = pack(text);
        self.of_code([low, high | (text.len() as u64) << 56 | tag << 60])
    }

    #[inline(always)]
    pub(super) fn of_pair(&mut self, first: u32, second: u32) -> u32 {
        self.of_code([first.into(), second.into()])
    }

    #[inline(always)]
    fn of_code(&mut self, code: [u64; 2]) -> u32 {
        match self
            .short
            .find(hash(&self.hasher, code), |(own, _)| *own == code)
        {
            Some((_, id)) => *id,
            None => self.insert(code),
        }
    }

    fn insert(&mut self, code: [u64; 2]) -> u32 {
        let rehash = |(code, _): &([u64; 2], u32)| hash(&self.hasher, *code);
        (self.short).insert_unique(hash(&self.hasher, code), (code, self.count), rehash);
        self.count += 1;
        self.count - 1
    }

    fn of_long(&mut self, tag: u64, text: &[u8]) -> u32 {
        let (tag, texts) = (tag.to_le_bytes()[0], &self.texts);
        let entry = self.long.entry(
            self.hasher.hash_one(text),
            |(start, end, _)| texts[*start] == tag && texts[start + 1..*end] == *text,
            |(start, end, _)| self.hasher.hash_one(&texts[start + 1..*end]),
        );
        match entry {
            Entry::Occupied(found) => found.get().2,
            Entry::Vacant(vacant) => {
                let start = self.texts.len();
                self.texts.push(tag);
                self.texts.extend_from_slice(text);
                vacant.insert((start, self.texts.len(), self.count));
                self.count += 1;
                self.count - 1
            }
        }
    }

    /// Forgets all values and keeps the memory.
    pub(super) fn clear(&mut self) {
        self.short.clear();
        self.long.clear();
        self.texts.clear();
        self.count = 0;
    }
}

#[inline(always)]
fn hash(hasher: &foldhash::fast::RandomState, [low, high]: [u64; 2]) -> u64 {
    hasher.hash_one(u128::from(high) << 64 | u128::from(low))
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
    [
        text.iter().fold(0, |all, byte| all << 8 | u64::from(*byte)),
        0,
    ]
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
        let texts = texts
            .iter()
            .flat_map(|text| [Value::Text(text), Value::Field(text, b',')]);
        let values: Vec<Value<'_>> = texts
            .chain([Value::Null, Value::Integer(0), Value::Float(0.0)])
            .collect();
        let mut ids = Ids::default();
        for _ in 0..2 {
            let found = values.iter().map(|value| ids.of_value(*value) as usize);
            assert!(found.eq(0..values.len()));
        }
    }
}
