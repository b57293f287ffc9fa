//! Digests of snapshots, which show whether replicas hold the same bytes.

use std::io::Read;

use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};
use kv_core::layout::take_record;
use kv_core::{SLOT_COUNT, SlotSet, hash_slot};
use stdx::LogIndex;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use crate::error::EngineError;
use crate::snapshot::SnapshotReader;
use crate::yielder::Yielder;

/// A hash of each slot of a snapshot: 128 KiB, whatever the snapshot's size.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Digest {
    /// The snapshot's last entry.
    pub index: LogIndex,
    /// Its number of records, hidden ones included.
    pub records: u64,
    /// The hash of the state outside the slots, such as locks, users and prepared transactions.
    state: u64,
    /// Has [`SLOT_COUNT`] elements.
    slots: Vec<u64>,
}

/// Where no majority of the replicas agrees with one of them.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Divergence {
    /// The slots.
    pub slots: SlotSet,
    /// The state outside the slots.
    pub state: bool,
}

impl Digest {
    /// Hashes a snapshot stream. Returns `None` as soon as `is_wanted` returns false.
    ///
    /// # Errors
    ///
    /// When the stream is damaged or cannot be read.
    pub fn read(
        snapshot: &mut dyn Read,
        is_wanted: &dyn Fn() -> bool,
    ) -> Result<Option<Self>, EngineError> {
        let mut reader = SnapshotReader::open(snapshot)?;
        let (mut slots, mut yielder) = (vec![0; usize::from(SLOT_COUNT)], Yielder::default());
        while reader.advance()? {
            if !is_wanted() {
                return Ok(None);
            }
            let mut records = reader.records();
            while let Some((key, stored)) = take_record(&mut records) {
                let hash = &mut slots[usize::from(hash_slot(key))];
                *hash = xxh3_64_with_seed(stored, xxh3_64_with_seed(key, *hash));
            }
            yielder.yield_if_due();
        }
        let mut state = BytesMut::new();
        reader.machine().encode(&mut state);
        let (index, records) = (reader.index(), reader.count());
        Ok(Some(Self { index, records, state: xxh3_64(&state), slots }))
    }

    /// The fields in order, each number as u64 LE.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        let mut bytes = BytesMut::new();
        for number in [self.index.get(), self.records, self.state].iter().chain(&self.slots) {
            bytes.put_u64_le(*number);
        }
        bytes.freeze()
    }

    /// Reads what [`Self::encode`] wrote, all of it.
    #[must_use]
    pub fn decode(mut bytes: &[u8]) -> Option<Self> {
        let mut number = || bytes.try_get_u64_le().ok();
        let (index, records, state) = (LogIndex::new(number()?), number()?, number()?);
        let slots = (0..SLOT_COUNT).map(|_| number()).collect::<Option<_>>()?;
        bytes.is_empty().then_some(Self { index, records, state, slots })
    }

    /// Compares this digest with those of `all` replicas at its index, which include it.
    #[must_use]
    pub fn divergence(&self, all: &[&Self]) -> Divergence {
        let is_outvoted = |part: &dyn Fn(&Self) -> u64| {
            2 * all.iter().filter(|other| part(other) == part(self)).count() <= all.len()
        };
        let slots = (0..SLOT_COUNT).filter(|slot| is_outvoted(&|it| it.slots[usize::from(*slot)]));
        Divergence { slots: slots.collect(), state: is_outvoted(&|it| it.state) }
    }
}

impl Divergence {
    /// Whether a majority agrees with the replica on everything.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.slots.is_empty() && !self.state
    }
}

#[cfg(test)]
mod tests {
    use kv_core::{Kind, Meta, StateMachine};
    use stdx::Term;

    use super::*;
    use crate::snapshot::{Header, Writer};

    const META: Meta = Meta { kind: Kind::Answer, version: 1, expires_ms: 0 };

    fn digest(now_ms: u64, records: &[(&str, Meta, &str)]) -> Digest {
        let machine = StateMachine::new(now_ms);
        let mut writer =
            Writer::new(&Header { index: LogIndex::new(7), term: Term::new(1), machine });
        for (key, meta, value) in records {
            writer.record(key.as_bytes(), *meta, value.as_bytes());
        }
        let stream = writer.finish();
        assert_eq!(Digest::read(&mut &stream[..], &|| false).unwrap(), None);
        let digest = Digest::read(&mut &stream[..], &|| true).unwrap().unwrap();
        assert_eq!(Digest::decode(&digest.encode()).as_ref(), Some(&digest));
        digest
    }

    #[test]
    fn any_change_of_a_record_shows_in_its_slot_and_its_replica() {
        let (first, last) = (("{a}1", META, "v"), ("{a}3", META, "v"));
        let good = digest(0, &[first, last]);
        let expected = Divergence { slots: SlotSet::from_iter([hash_slot(b"a")]), state: false };
        for records in [
            &[last][..],
            &[("{a}2", META, "v"), last],
            &[("{a}1", META, "w"), last],
            &[("{a}1", Meta { version: 2, ..META }, "v"), last],
            &[("{a}1", Meta { expires_ms: 9, ..META }, "v"), last],
        ] {
            let bad = digest(0, records);
            assert_eq!(bad.divergence(&[&good, &bad, &good]), expected, "{records:?}");
            assert!(good.divergence(&[&good, &bad, &good]).is_empty());
            assert_eq!(good.divergence(&[&good, &bad]), expected, "one of two is no majority");
        }
        let late = digest(1, &[first, last]);
        let expected = Divergence { slots: SlotSet::default(), state: true };
        assert_eq!(late.divergence(&[&good, &late, &good]), expected);
    }
}
