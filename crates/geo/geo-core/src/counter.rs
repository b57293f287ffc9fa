//! Counters with observed reset.
//!
//! A counter is the sum of its parts. Each part is the running total of one writer. A reset does
//! not touch the parts: it records the total that it observed of each, which is subtracted from
//! then on, so concurrent increments survive it. Every writer has its own reset record for a part,
//! and the one that observed the latest total counts.

use bytes::Bytes;

use crate::codec::Reader;
use crate::family::GENERATION_BYTES;
use crate::stamp::Time;

/// A reset record is named by its part, the resetting writer and a zero byte. The last byte keeps
/// it from being taken for one of that writer's own parts.
const RESETTER_BYTES: usize = 9;

/// A part's running total, and the time of the write that it comes from.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub struct Total {
    /// When it was written.
    pub time: Time,
    /// The sum of the writer's increments, modulo 2^64.
    pub sum: i64,
}

/// One writer's part of a counter.
#[derive(Clone, Copy, Debug)]
pub struct CounterPart<'a> {
    /// The part of its key that follows the counter's name.
    pub id: &'a [u8],
    /// Absent if only a reset record is here.
    pub total: Option<Total>,
    /// The latest total that a reset has observed.
    pub reset: Option<Total>,
}

impl<'a> CounterPart<'a> {
    /// Groups a counter's live keys, given as name suffix, time and value.
    pub fn collect(keys: impl Iterator<Item = (&'a [u8], Time, &'a [u8])>) -> Vec<Self> {
        let mut parts: Vec<Self> = Vec::new();
        for part in keys.filter_map(|(suffix, time, value)| Self::decode(suffix, time, value)) {
            match parts.iter_mut().rfind(|known| known.id == part.id) {
                Some(known) => known.join(&part),
                None => parts.push(part),
            }
        }
        parts
    }

    /// Adds the fields of another of its keys.
    #[inline]
    pub fn join(&mut self, other: &Self) {
        self.total = self.total.or(other.total);
        self.reset = self.reset.max(other.reset);
    }

    /// Decodes one key into the fields of the part that it holds.
    #[must_use]
    #[inline]
    pub fn decode(suffix: &'a [u8], time: Time, value: &[u8]) -> Option<Self> {
        let (sum, rest) = value.split_first_chunk()?;
        let sum = i64::from_le_bytes(*sum);
        if matches!(rest.len(), 0 | GENERATION_BYTES) {
            return Some(Self { id: suffix, total: Some(Total { time, sum }), reset: None });
        }
        // A clock correction moves the record's timestamp back, but not the one in its value.
        let time = time.min(Time::from_raw(u64::from_le_bytes(rest.try_into().ok()?)));
        Some(Self {
            id: &suffix[..suffix.len().checked_sub(RESETTER_BYTES)?],
            total: None,
            reset: Some(Total { time, sum }),
        })
    }

    /// The sum of the increments that no reset has observed, if there are any.
    #[must_use]
    pub fn amount(&self) -> Option<i64> {
        let total = self.total?;
        match self.reset {
            None => Some(total.sum),
            Some(reset) => (total > reset).then(|| total.sum.wrapping_sub(reset.sum)),
        }
    }

    /// The name suffix and the value of a writer's record that resets this part to a total.
    #[must_use]
    pub fn reset_record(&self, writer: u64, observed: Total) -> (Vec<u8>, Bytes) {
        let suffix = [self.id, &writer.to_be_bytes(), &[0]].concat();
        let value = [observed.sum.to_le_bytes(), observed.time.raw().to_le_bytes()];
        (suffix, Bytes::copy_from_slice(value.as_flattened()))
    }
}

/// Splits the key of a counter part or set member into the collection's name and the rest.
#[must_use]
pub fn split_name(name: &[u8]) -> Option<(&[u8], &[u8])> {
    let mut reader = Reader::plain(name);
    let length = reader.count("a name").ok()?;
    Some(reader.rest().split_at(length))
}
