//! The combiner's hash table of keys and merged values.
//!
//! If a combiner table fills up before it has merged a quarter of its input, the task stops using
//! it. Pairs are then sorted and combined as they are written. A table that merges next to nothing
//! is given up much sooner.

use hashbrown::HashTable;
use xxhash_rust::xxh3::xxh3_64;

use crate::error::UserError;
use crate::function::Combiner;
use crate::map::buffer::{entry, partition_of, place_of, sort_entries};
use crate::run::prefix;

/// The overhead per key: its slot, its hash table entry, and its sort entry.
const SLOT_BYTES: usize = size_of::<Slot>() + 8 + 16;

/// A table of this size is given up if it has merged less than one in so many pairs. Random keys
/// then need 32 times as much, which is a task's default memory.
const TRIAL_BYTES: usize = 8 << 20;
const TRIAL_PAIRS_PER_MERGE: u64 = 64;

#[derive(Clone, Copy, Debug)]
struct Slot {
    hash: u64,
    partition: u32,
    key: u32,
    key_len: u32,
    value: u32,
    value_len: u32,
    /// The capacity up to which the value can grow in place.
    room: u32,
}

/// Whether a pair was accepted.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Taken {
    Yes,
    /// Drain the table first.
    Full,
    /// Keys hardly repeat: move the pairs to a sort buffer.
    Futile,
}

/// Combines values by key as they are emitted.
#[derive(Debug)]
pub(crate) struct CombineTable {
    table: HashTable<u32>,
    slots: Vec<Slot>,
    arena: Vec<u8>,
    scratch: Vec<u8>,
    order: Vec<u128>,
    limit: usize,
    taken: u64,
}

impl CombineTable {
    pub(crate) fn new(limit: usize) -> Self {
        Self {
            table: HashTable::new(),
            slots: Vec::new(),
            arena: Vec::new(),
            scratch: Vec::new(),
            order: Vec::new(),
            limit: limit.min(u32::MAX as usize),
            taken: 0,
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.slots.is_empty()
    }

    pub(crate) fn len(&self) -> usize {
        self.slots.len()
    }

    /// Whether combining was profitable; false if most pairs had distinct keys.
    pub(crate) fn pays(&self) -> bool {
        (self.slots.len() as u64) < self.taken / 4 * 3
    }

    const fn used(&self) -> usize {
        self.arena.len() + self.slots.len() * SLOT_BYTES
    }

    const fn room(&self, more: usize) -> bool {
        self.slots.is_empty() || self.used() + more + SLOT_BYTES <= self.limit
    }

    /// A small limit has no room for the pairs twice while they are moved.
    const fn is_futile(&self) -> bool {
        self.used() >= TRIAL_BYTES
            && self.used() <= self.limit / 4
            && (self.taken - self.slots.len() as u64) < self.taken / TRIAL_PAIRS_PER_MERGE
    }

    /// The keys and values, in any order.
    pub(crate) fn pairs(&self) -> impl Iterator<Item = (&[u8], &[u8])> {
        let of = |at, len| part(&self.arena, at, len);
        self.slots.iter().map(move |it| (of(it.key, it.key_len), of(it.value, it.value_len)))
    }

    /// Adds a pair. `partition` is called only for new keys.
    pub(crate) fn push(
        &mut self,
        key: &[u8],
        value: &[u8],
        combiner: &mut dyn Combiner,
        partition: impl FnOnce() -> u32,
    ) -> Result<Taken, UserError> {
        let hash = xxh3_64(key);
        let (slots, arena) = (&self.slots, &self.arena);
        let found = self.table.find(hash, |index| {
            let slot = &slots[*index as usize];
            slot.hash == hash && part(arena, slot.key, slot.key_len) == key
        });
        if let Some(index) = found {
            return self.merge(*index as usize, value, combiner);
        }
        if !self.room(key.len() + value.len() + 8) {
            return Ok(Taken::Full);
        }
        if self.is_futile() {
            return Ok(Taken::Futile);
        }
        let index = number(self.slots.len());
        let slot = Slot {
            hash,
            partition: partition(),
            key: number(self.arena.len()),
            key_len: number(key.len()),
            value: number(self.arena.len() + key.len()),
            value_len: number(value.len()),
            room: number(value.len()),
        };
        self.arena.extend_from_slice(key);
        self.arena.extend_from_slice(value);
        self.slots.push(slot);
        let slots = &self.slots;
        self.table.insert_unique(hash, index, |index| slots[*index as usize].hash);
        self.taken += 1;
        Ok(Taken::Yes)
    }

    fn merge(
        &mut self,
        index: usize,
        value: &[u8],
        combiner: &mut dyn Combiner,
    ) -> Result<Taken, UserError> {
        let Slot { key, key_len, value: at, value_len, room, .. } = self.slots[index];
        self.scratch.clear();
        self.scratch.extend_from_slice(part(&self.arena, at, value_len));
        combiner.merge(part(&self.arena, key, key_len), &mut self.scratch, value)?;
        let len = self.scratch.len();
        if len <= room as usize {
            self.arena[at as usize..at as usize + len].copy_from_slice(&self.scratch);
        } else {
            let room = len.next_power_of_two().max(8);
            if !self.room(room) {
                return Ok(Taken::Full);
            }
            self.slots[index].value = number(self.arena.len());
            self.slots[index].room = number(room);
            self.arena.extend_from_slice(&self.scratch);
            self.arena.resize(self.arena.len() + room - len, 0);
        }
        self.slots[index].value_len = number(len);
        self.taken += 1;
        Ok(Taken::Yes)
    }

    /// Sorts the keys, for [`CombineTable::pair`].
    pub(crate) fn sort(&mut self) {
        self.order.clear();
        for (index, slot) in self.slots.iter().enumerate() {
            let head = prefix(part(&self.arena, slot.key, slot.key_len));
            self.order.push(entry(slot.partition, head, number(index)));
        }
        let (slots, arena) = (&self.slots, &self.arena);
        sort_entries(&mut self.order, |index| part(arena, slots[index].key, slots[index].key_len));
    }

    /// The partition, key and value at this index in sort order.
    pub(crate) fn pair(&self, index: usize) -> (u32, &[u8], &[u8]) {
        let entry = self.order[index];
        let slot = &self.slots[place_of(entry)];
        (
            partition_of(entry),
            part(&self.arena, slot.key, slot.key_len),
            part(&self.arena, slot.value, slot.value_len),
        )
    }

    pub(crate) fn clear(&mut self) {
        self.table.clear();
        self.slots.clear();
        self.arena.clear();
        self.order.clear();
        self.taken = 0;
    }
}

fn part(arena: &[u8], at: u32, len: u32) -> &[u8] {
    &arena[at as usize..at as usize + len as usize]
}

fn number(value: usize) -> u32 {
    u32::try_from(value).expect("the table's limit is at most 4 GiB, and records are shorter")
}
