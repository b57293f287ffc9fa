//! The invalidation table of client-side caching (`CLIENT TRACKING`).

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;

/// The memory charged for a key beyond its name, and for each of its readers.
const KEY_OVERHEAD_BYTES: usize = 160;
const READER_BYTES: usize = 16;

/// Redis's default for `tracking-table-max-keys`.
const KEYS_MAX: usize = 1_000_000;

/// Remembers which clients have read a key since it last changed, and which follow a prefix.
#[derive(Debug)]
pub struct Tracking {
    /// May name clients that have left; they are dropped with the key.
    readers: BTreeMap<Bytes, BTreeSet<u64>>,
    /// The memory charged for `readers`.
    bytes: usize,
    bytes_max: usize,
    /// The most keys; 0 for no limit.
    keys_max: usize,
    /// The sum of all keys' readers.
    items: usize,
    /// Eviction goes round the keys, so that none is always the first.
    last_evicted: Bytes,
    /// Broadcast mode. No set is empty.
    prefixes: BTreeMap<Bytes, BTreeSet<u64>>,
}

impl Tracking {
    /// An empty table that evicts keys beyond `bytes_max`.
    #[must_use]
    pub const fn new(bytes_max: usize) -> Self {
        Self {
            readers: BTreeMap::new(),
            bytes: 0,
            bytes_max,
            keys_max: KEYS_MAX,
            items: 0,
            last_evicted: Bytes::new(),
            prefixes: BTreeMap::new(),
        }
    }

    /// Records a read. Returns the keys evicted to make room, whose readers must invalidate them.
    pub fn read(&mut self, client: u64, key: &[u8]) -> Vec<(Bytes, BTreeSet<u64>)> {
        let evicted = self.make_room(usize::from(!self.readers.contains_key(key)));
        if let Some(readers) = self.readers.get_mut(key) {
            let added = usize::from(readers.insert(client));
            self.bytes += added * READER_BYTES;
            self.items += added;
        } else {
            let readers = BTreeSet::from([client]);
            self.bytes += cost(key, &readers);
            self.items += 1;
            self.readers.insert(Bytes::copy_from_slice(key), readers);
        }
        evicted
    }

    /// Sets the most keys, and returns those that are evicted.
    pub fn limit_keys(&mut self, keys_max: usize) -> Vec<(Bytes, BTreeSet<u64>)> {
        self.keys_max = keys_max;
        self.make_room(0)
    }

    /// The most keys, the sum of all keys' readers, and the number of prefixes.
    #[must_use]
    pub fn sizes(&self) -> [usize; 3] {
        [self.keys_max, self.items, self.prefixes.len()]
    }

    fn make_room(&mut self, new_keys: usize) -> Vec<(Bytes, BTreeSet<u64>)> {
        let mut evicted = Vec::new();
        while (self.bytes > self.bytes_max
            || (1..self.readers.len() + new_keys).contains(&self.keys_max))
            && let Some((key, readers)) = self.evict()
        {
            self.bytes -= cost(&key, &readers);
            self.items -= readers.len();
            evicted.push((key, readers));
        }
        evicted
    }

    fn evict(&mut self) -> Option<(Bytes, BTreeSet<u64>)> {
        let later = self.readers.range(self.last_evicted.clone()..);
        let later = later.filter(|(key, _)| **key != self.last_evicted);
        self.last_evicted = later.chain(&self.readers).next()?.0.clone();
        self.readers.remove_entry(&self.last_evicted)
    }

    /// Subscribes a client to invalidations of all keys with this prefix.
    pub fn follow(&mut self, client: u64, prefix: Bytes) {
        self.prefixes.entry(prefix).or_default().insert(client);
    }

    /// Removes a client's prefixes.
    pub fn unfollow(&mut self, client: u64) {
        self.prefixes.retain(|_, clients| {
            clients.remove(&client);
            !clients.is_empty()
        });
    }

    /// The clients that must invalidate a changed key. A reader is told once per read.
    pub fn changed(&mut self, key: &[u8]) -> BTreeSet<u64> {
        let readers = self.readers.remove(key);
        self.bytes -= readers.as_ref().map_or(0, |readers| cost(key, readers));
        let mut clients = readers.unwrap_or_default();
        self.items -= clients.len();
        let matching = self.prefixes.iter().filter(|it| key.starts_with(it.0));
        clients.extend(matching.flat_map(|(_, clients)| clients));
        clients
    }

    /// Forgets all reads, once every client has been told to drop its whole cache.
    pub fn clear(&mut self) {
        (self.readers, self.bytes, self.items) = (BTreeMap::new(), 0, 0);
    }

    /// The number of keys that have readers.
    #[must_use]
    pub fn key_count(&self) -> usize {
        self.readers.len()
    }
}

fn cost(key: &[u8], readers: &BTreeSet<u64>) -> usize {
    KEY_OVERHEAD_BYTES + key.len() + readers.len() * READER_BYTES
}
