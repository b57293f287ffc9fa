//! The state of a group's staged part. See [`crate::staging`].

use bytes::{BufMut, BytesMut};

use super::lock_set::LockSet;
use crate::slot_set::SlotSet;
use crate::time::ClusterTime;
use crate::wire::{DecodeError, put_number, take_i64, take_number, take_u8, unknown};

/// The name of a saved reply that holds a chunk begins with this.
pub(super) const STAGED: &[u8] = b"\0staged ";

/// What a staged part has besides the fields of a prepared one.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(super) struct Stage {
    pub(super) id: Box<[u8]>,
    /// The slots of its keys, which cannot migrate.
    pub(super) slots: SlotSet,
    pub(super) locks: LockSet,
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
        let (locks, outcome) = (LockSet::default(), Outcome::Undecided);
        Self { id: id.into(), slots, locks, added: 0, done: 0, outcome }
    }

    pub(super) fn abort(&mut self) {
        (self.locks, self.outcome) = (LockSet::default(), Outcome::Aborted);
    }

    /// Appends the slots, both counts, the outcome and the locks.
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
        self.locks.encode(buf);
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
        Ok(Self { id: id.into(), slots, locks: LockSet::decode(input)?, added, done, outcome })
    }
}
