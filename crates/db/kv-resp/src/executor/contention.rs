//! Detects the cross-shard transactions of this node that contend for a key.
//!
//! The router shares a two-phase commit only among unconditional transactions. Others would hold a hot
//! key for several commits each, so the executor runs them in rounds instead.

use std::collections::hash_map::Entry;

use foldhash::HashMap;
use kv_core::Batch;
use kv_node::api::Database;
use kv_node::api::shards::is_shareable;
use parking_lot::Mutex;
use script_core::hash_key;

/// A larger transaction fills a round by itself.
const TRANSACTION_BYTES_MAX: usize = 64 << 10;

/// How often the transactions in flight name each key, by its hash.
#[derive(Default)]
pub(crate) struct Contention(Mutex<HashMap<u64, usize>>);

/// A transaction in flight.
pub(crate) struct Contender<'a> {
    contention: &'a Contention,
    keys: Vec<u64>,
    /// An earlier one has one of its keys.
    pub(crate) is_contended: bool,
}

impl Contention {
    /// Registers a transaction, if it needs a two-phase commit of its own and the executor can run it.
    pub(crate) fn enter<'k>(
        &self,
        database: &Database,
        commands: &'k Batch,
        watched: impl Iterator<Item = &'k [u8]>,
    ) -> Option<Contender<'_>> {
        if !database.is_sharded() || commands.bytes().len() > TRANSACTION_BYTES_MAX {
            return None;
        }
        let mut keys: Vec<_> = watched.collect();
        let mut is_shared = keys.is_empty();
        for (command, _) in commands.each() {
            command.first_key()?;
            is_shared &= is_shareable(&command);
            command.for_each_key(&mut |key| keys.push(key));
        }
        let group = database.group_of(keys.first()?);
        if is_shared || keys.iter().all(|key| database.group_of(key) == group) {
            return None;
        }
        let keys: Vec<_> = keys.into_iter().map(hash_key).collect();
        let mut counts = self.0.lock();
        let is_contended = keys.iter().any(|key| counts.contains_key(key));
        keys.iter().for_each(|key| *counts.entry(*key).or_default() += 1);
        Some(Contender { contention: self, keys, is_contended })
    }
}

impl Drop for Contender<'_> {
    fn drop(&mut self) {
        let mut counts = self.contention.0.lock();
        for key in &self.keys {
            if let Entry::Occupied(count) = counts.entry(*key).and_modify(|it| *it -= 1)
                && *count.get() == 0
            {
                count.remove();
            }
        }
    }
}
