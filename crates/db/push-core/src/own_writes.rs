//! `CLIENT TRACKING NOLOOP`: withholds the invalidations that a client's own writes cause.
//!
//! A change does not name its writer, so changes are counted. A write whose reply proves that it
//! changed a key cancels one change of that key. The cancelled one may be another client's, but
//! then the client's own comes later and is delivered in its place. So the last change by another
//! client is always followed by an invalidation.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use kv_core::pinned::Handle;
use kv_core::{Batch, Command, Deadline, Expiry, Reply};

/// The bytes of keys whose changes are awaited. Further writes cancel nothing.
const AWAITED_BYTES_MAX: usize = 1 << 20;

/// The `NOLOOP` state of one client: its writes whose change events have not all arrived.
#[derive(Debug, Default)]
pub struct OwnWrites {
    /// The keys of the batch in flight.
    writing: BTreeMap<Bytes, Withheld>,
    /// The changes that answered writes have yet to cause. No count is 0.
    awaited: BTreeMap<Bytes, usize>,
    awaited_bytes: usize,
}

/// The changes of a key that have arrived before the reply to a write.
#[derive(Debug, Default)]
struct Withheld {
    changes: usize,
    /// One of them would have been sent to the client.
    is_wanted: bool,
}

impl OwnWrites {
    /// Records the keys that a batch may write. Call it before the batch is submitted.
    pub fn begin(&mut self, batch: &Batch) {
        for (command, _) in batch.each().filter(|it| !it.0.is_read_only()) {
            command.for_each_key(&mut |key| self.begin_key(Bytes::copy_from_slice(key)));
        }
    }

    /// As [`Self::begin`] for one key.
    pub fn begin_key(&mut self, key: Bytes) {
        self.writing.entry(key).or_default();
    }

    /// Records a change of `key`, and returns true to withhold its invalidation. `is_wanted` is
    /// true if the client would otherwise receive that invalidation.
    pub fn withholds(&mut self, key: &[u8], is_wanted: bool) -> bool {
        if let Some(count) = self.awaited.get_mut(key) {
            *count -= 1;
            if *count == 0 {
                self.awaited.remove(key);
                self.awaited_bytes -= key.len();
            }
            return true;
        }
        let Some(withheld) = self.writing.get_mut(key) else {
            return false;
        };
        withheld.changes += 1;
        withheld.is_wanted |= is_wanted;
        true
    }

    /// Completes a batch; `replies` is empty if it failed. Returns the keys whose withheld
    /// invalidations must be sent, because the replies do not account for all their changes.
    pub fn end(&mut self, batch: &Batch, replies: &[Reply]) -> Vec<Bytes> {
        let mut own = BTreeMap::<&[u8], usize>::new();
        for ((command, _), reply) in batch.each().zip(replies) {
            for_each_changed(&command, reply, &mut |key| {
                *own.entry(key).or_default() += 1;
            });
        }
        let mut keys: Vec<_> = self.writing.keys().cloned().collect();
        keys.retain(|key| self.end_key(key, own.get(&key[..]).copied().unwrap_or(0)));
        keys
    }

    /// As [`Self::end`] for one key, which the client has certainly changed `own` times. Returns
    /// true if its invalidation must be sent.
    pub fn end_key(&mut self, key: &[u8], own: usize) -> bool {
        let Some((key, withheld)) = self.writing.remove_entry(key) else {
            return false;
        };
        if own > withheld.changes && self.awaited_bytes < AWAITED_BYTES_MAX {
            let bytes = key.len();
            let count = self.awaited.entry(key).or_default();
            self.awaited_bytes += if *count == 0 { bytes } else { 0 };
            *count += own - withheld.changes;
        }
        own < withheld.changes && withheld.is_wanted
    }

    /// Returns true if no change would be withheld.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.writing.is_empty() && self.awaited.is_empty()
    }
}

/// Visits the keys that a command has certainly changed. Missing one costs an invalidation, but
/// naming one too many would lose another client's. A reply under an idempotency key proves
/// nothing: it may be a saved one.
fn for_each_changed<'a>(command: &Command<'a>, reply: &Reply, visit: &mut dyn FnMut(&'a [u8])) {
    let mut keys = BTreeSet::new();
    command.for_each_key(&mut |key| {
        keys.insert(key);
    });
    let has_changed = match (command, reply) {
        (Command::Transaction(transaction), Reply::Transaction(done)) => {
            for (command, reply) in transaction.branch(done.succeeded).iter().zip(&done.replies) {
                for_each_changed(command, reply, visit);
            }
            false
        }
        // A date in the past changes nothing if the key is absent.
        (Command::Put(put), Reply::Ok) => !matches!(put.expiry, Expiry::Set(Deadline::At(_))),
        (Command::MultiPut { .. }, Reply::Ok)
        | (Command::Increment { .. }, Reply::Integer(_))
        | (Command::IncrementFloat { .. }, Reply::Float(_))
        | (Command::GetDelete { .. }, Reply::Value(Some(_))) => true,
        (Command::GetDelete { .. }, reply) => Handle::of(reply).is_some(),
        (Command::Append { value, .. }, Reply::Integer(_)) => !value.is_empty(),
        (Command::Delete { .. }, Reply::Integer(count)) => {
            usize::try_from(*count) == Ok(keys.len())
        }
        (Command::Call(call), Reply::Integer(count)) => (call.op().proves_change)(*count),
        _ => false,
    };
    if has_changed {
        keys.into_iter().for_each(visit);
    }
}
