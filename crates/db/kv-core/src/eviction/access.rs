//! The recency and frequency of accesses, in a set-associative table of key fingerprints.
//!
//! ```text
//! cell   fingerprint 16 bits | count 12 bits | time of the last access in ms, 36 bits
//! ```
//!
//! It is apart from the records, so that a read writes nothing to the engine, and also covers keys
//! that are on disk or on other nodes. A key that has lost its cell counts as never used.

use core::sync::atomic::{AtomicU64, Ordering};

use xxhash_rust::xxh3::xxh3_64;

const WAYS: usize = 8;
const TIME_BITS: u32 = 36;
const TIME_MASK: u64 = (1 << TIME_BITS) - 1;
const COUNT_MAX: u64 = (1 << 12) - 1;
const FINGERPRINT_MASK: u64 = u64::MAX << 48;

/// Counts halve every 2^18 ms, about four minutes, so that a key that was once popular can go.
const HALF_LIFE_BITS: u32 = 18;

/// One set of 64 bytes serves this much data, within a table of 256 KiB to 64 MiB.
const DATA_BYTES_PER_SET: u64 = 512;
const SETS_MIN: usize = 1 << 12;
const SETS_MAX: usize = 1 << 20;

/// One node's accesses. Concurrent updates may lose each other, which only blurs the estimate.
#[derive(Debug)]
pub struct AccessTable(Box<[[AtomicU64; WAYS]]>);

/// How a key has been used.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Usage {
    /// The time since the last access.
    pub idle_ms: u64,
    /// The number of accesses, with exponential decay.
    pub count: u64,
}

/// The name of a key in every node's table.
#[must_use]
pub fn hash_key(key: &[u8]) -> u64 {
    xxh3_64(key)
}

impl Usage {
    /// No access is known.
    pub const NEVER: Self = Self { idle_ms: u64::MAX, count: 0 };

    /// Adds the accesses at another node.
    pub fn add(&mut self, other: Self) {
        self.idle_ms = self.idle_ms.min(other.idle_ms);
        self.count = self.count.saturating_add(other.count);
    }

    fn of(cell: u64, now_ms: u64) -> Self {
        if cell == 0 {
            return Self::NEVER;
        }
        // Another thread may have stored a slightly later time.
        let idle_ms = Some(now_ms.wrapping_sub(cell) & TIME_MASK);
        let idle_ms = idle_ms.filter(|it| *it < TIME_MASK / 2).unwrap_or(0);
        let halvings =
            (now_ms >> HALF_LIFE_BITS) - (now_ms.saturating_sub(idle_ms) >> HALF_LIFE_BITS);
        Self { idle_ms, count: ((cell >> TIME_BITS) & COUNT_MAX) >> halvings.min(63) }
    }
}

impl AccessTable {
    /// An empty table for this much data.
    #[must_use]
    pub fn new(data_bytes: u64) -> Self {
        Self((0..sets_for(data_bytes)).map(|_| Default::default()).collect())
    }

    /// Whether it is large enough for this much data.
    #[must_use]
    pub fn covers(&self, data_bytes: u64) -> bool {
        self.0.len() >= sets_for(data_bytes)
    }

    /// Records an access. A new key takes the least recently used cell of its set.
    pub fn touch(&self, hash: u64, now_ms: u64) {
        let (set, found) = (self.set(hash), self.find(hash));
        let usage = |cell: &AtomicU64| Usage::of(cell.load(Ordering::Relaxed), now_ms);
        let count = COUNT_MAX.min(found.map_or(0, |it| usage(it).count) + 1);
        if let Some(cell) = found.or_else(|| set.iter().max_by_key(|it| usage(it).idle_ms)) {
            let new = (hash & FINGERPRINT_MASK) | (count << TIME_BITS) | (now_ms & TIME_MASK);
            cell.store(new, Ordering::Relaxed);
        }
    }

    /// What is known of a key.
    #[must_use]
    pub fn usage(&self, hash: u64, now_ms: u64) -> Usage {
        Usage::of(self.find(hash).map_or(0, |it| it.load(Ordering::Relaxed)), now_ms)
    }

    /// A lower bound on the time since a key's last access; the maximum if it had none.
    #[must_use]
    pub fn idle_ms_min(&self, hash: u64, now_ms: u64) -> u64 {
        let idle_ms = |cell: &AtomicU64| Usage::of(cell.load(Ordering::Relaxed), now_ms).idle_ms;
        // A key that has lost its cell was the least recently used of its set.
        self.find(hash)
            .map_or_else(|| self.set(hash).iter().map(idle_ms).fold(0, u64::max), idle_ms)
    }

    fn set(&self, hash: u64) -> &[AtomicU64; WAYS] {
        &self.0[usize::try_from(hash & (self.0.len() as u64 - 1)).unwrap_or(0)]
    }

    fn find(&self, hash: u64) -> Option<&AtomicU64> {
        self.set(hash).iter().find(|it| (it.load(Ordering::Relaxed) ^ hash) & FINGERPRINT_MASK == 0)
    }
}

fn sets_for(data_bytes: u64) -> usize {
    let sets = usize::try_from(data_bytes / DATA_BYTES_PER_SET).unwrap_or(SETS_MAX);
    sets.clamp(SETS_MIN, SETS_MAX).next_power_of_two()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_set_forgets_its_least_recently_used_key() {
        let (table, key) = (AccessTable::new(0), |number: u64| number << 48);
        for (now_ms, number) in (0..).zip([1, 2, 3, 4, 5, 6, 7, 8, 1, 9]) {
            table.touch(key(number), now_ms);
        }
        assert_eq!(table.usage(key(1), 10), Usage { idle_ms: 2, count: 2 });
        assert_eq!(table.usage(key(2), 10), Usage::NEVER);
        assert_eq!(
            [key(1), key(2), key(2) + 1].map(|it| table.idle_ms_min(it, 10)),
            [2, 8, u64::MAX]
        );
        assert_eq!(table.usage(key(9), 8), Usage { idle_ms: 0, count: 1 });
    }

    #[test]
    fn counts_saturate_and_halve_also_when_the_time_wraps() {
        let (table, key) = (AccessTable::new(0), hash_key(b"key"));
        (0..5_000).for_each(|_| table.touch(key, TIME_MASK));
        assert_eq!(table.usage(key, TIME_MASK).count, COUNT_MAX);
        assert_eq!(table.usage(key, TIME_MASK + 1), Usage { idle_ms: 1, count: COUNT_MAX / 2 });
        assert_eq!(table.usage(key, TIME_MASK + (100 << HALF_LIFE_BITS)).count, 0);
    }
}
