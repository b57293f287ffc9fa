//! The state of a group's staged part. See [`crate::staging`].

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::{BufMut, BytesMut};
use xxhash_rust::xxh3::xxh3_64;

use crate::slot_set::SlotSet;
use crate::time::ClusterTime;
use crate::wire::{DecodeError, put_number, take_i64, take_number, take_u8, unknown};

/// The name of a saved reply that holds a chunk begins with this.
pub(super) const STAGED: &[u8] = b"\0staged ";

/// The low bits of a hash, which do not select its bucket.
const BUCKET_SHIFT: u32 = 50;

/// What a staged part has besides the fields of a prepared one.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(super) struct Stage {
    pub(super) id: Box<[u8]>,
    /// The slots of its keys, which cannot migrate.
    pub(super) slots: SlotSet,
    /// The hashes of the locked keys. A collision only makes another key wait. They are in sorted
    /// buckets, because copying one set of millions after a checkpoint would stall the group.
    locks: Arc<BTreeMap<u64, Arc<Vec<u64>>>>,
    lock_count: usize,
    /// The number of chunks that were stored.
    pub(super) added: u64,
    /// The number of those that have run, or were dropped.
    pub(super) done: u64,
    pub(super) outcome: Outcome,
}

/// The decision, as far as the group knows it.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Outcome {
    Undecided,
    /// All chunks run at this time, as the commands of one entry do.
    Committed(ClusterTime),
    Aborted,
}

impl Stage {
    pub(super) fn new(id: &[u8], slots: SlotSet) -> Self {
        let (locks, outcome) = (Arc::default(), Outcome::Undecided);
        Self { id: id.into(), slots, locks, lock_count: 0, added: 0, done: 0, outcome }
    }

    pub(super) fn is_locked(&self, key: &[u8]) -> bool {
        let hash = xxh3_64(key);
        self.locks.get(&(hash >> BUCKET_SHIFT)).is_some_and(|it| it.binary_search(&hash).is_ok())
    }

    pub(super) fn lock(&mut self, key: &[u8]) {
        self.insert(xxh3_64(key));
    }

    fn insert(&mut self, hash: u64) {
        let bucket = Arc::make_mut(&mut self.locks).entry(hash >> BUCKET_SHIFT).or_default();
        if let Err(at) = bucket.binary_search(&hash) {
            Arc::make_mut(bucket).insert(at, hash);
            self.lock_count += 1;
        }
    }

    pub(super) fn lock_count(&self) -> usize {
        self.lock_count
    }

    pub(super) fn abort(&mut self) {
        (self.locks, self.lock_count, self.outcome) = (Arc::default(), 0, Outcome::Aborted);
    }

    /// Appends the slots, both counts, the outcome, and the differences between successive hashes.
    pub(super) fn encode(&self, buf: &mut BytesMut) {
        self.slots.encode(buf);
        put_number(buf, self.added);
        put_number(buf, self.done);
        match self.outcome {
            Outcome::Undecided => buf.put_u8(0),
            Outcome::Aborted => buf.put_u8(1),
            Outcome::Committed(time) => {
                buf.put_u8(2);
                put_number(buf, time.now_ms());
                buf.put_i64_le(time.calendar_ahead_ms());
            }
        }
        put_number(buf, self.lock_count as u64);
        let mut last = 0;
        for &hash in self.locks.values().flat_map(|it| it.iter()) {
            put_number(buf, hash - last);
            last = hash;
        }
    }

    pub(super) fn decode(id: &[u8], input: &mut &[u8]) -> Result<Self, DecodeError> {
        let slots = SlotSet::decode(input)?;
        let (added, done) = (take_number(input, "chunks")?, take_number(input, "chunks")?);
        let outcome = match take_u8(input, "an outcome")? {
            0 => Outcome::Undecided,
            1 => Outcome::Aborted,
            2 => Outcome::Committed(ClusterTime::new(
                take_number(input, "a time")?,
                take_i64(input, "a calendar")?,
            )),
            value => return Err(unknown("outcome", value)),
        };
        let (mut stage, mut hash) = (Self { added, done, outcome, ..Self::new(id, slots) }, 0_u64);
        for _ in 0..take_number(input, "locks")? {
            hash = hash.wrapping_add(take_number(input, "a lock")?);
            stage.insert(hash);
        }
        Ok(stage)
    }
}
