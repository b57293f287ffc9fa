//! The replicated state machine of the simulation: the database, and a hash of all that was applied.

use std::sync::Arc;

use bytes::{BufMut, Bytes, BytesMut};
use kv_core::{Planted, Reply};
use raft::LogBase;
use stdx::{Fingerprint, LogIndex, Term};

use crate::database::{self, Database};
use crate::storage::{decode_membership, put_membership};

/// The keys, and the log position that they reflect.
#[derive(Clone, Debug)]
pub struct Machine {
    /// The applied index, with its term and membership.
    pub base: LogBase,
    /// Hash of everything applied, in order.
    pub chain: u64,
    database: Database,
}

impl Machine {
    /// The state before anything was applied.
    #[must_use]
    pub fn new(base: LogBase) -> Self {
        Self { database: Database::new(base.index), base, chain: 0 }
    }

    /// Plants a bug in the database.
    pub fn plant(&mut self, planted: Planted) {
        self.database.plant(planted);
    }

    /// Applies an entry. Replies are collected if wanted.
    pub fn apply(&mut self, entry: &raft::Entry, replies: Option<&mut Vec<Reply>>) {
        self.base.index = entry.index;
        self.base.term = entry.term;
        self.chain = mix(self.chain, entry.term.get());
        let mut payload = &[][..];
        match &entry.payload {
            raft::Payload::Noop => {}
            raft::Payload::Membership(membership) => self.base.membership = Arc::clone(membership),
            raft::Payload::Data(data) => {
                self.chain = mix(self.chain, hash(data));
                if database::commands(data).is_some() {
                    payload = data;
                }
            }
        }
        self.database.apply(entry.index, payload, replies);
    }

    /// A key's value.
    #[must_use]
    pub fn read(&self, key: u8) -> Option<Bytes> {
        let (_, value) = self.database.table().0.get(&[key][..])?;
        Some(Bytes::copy_from_slice(value))
    }

    /// The database.
    #[must_use]
    pub const fn database(&self) -> &Database {
        &self.database
    }

    /// The state as bytes, with a checksum at the end.
    ///
    /// # Panics
    ///
    /// When a group exceeds 255 members.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        let mut bytes = BytesMut::new();
        bytes.put_u64_le(self.base.index.get());
        bytes.put_u64_le(self.base.term.get());
        bytes.put_u64_le(self.chain);
        put_membership(&mut bytes, &self.base.membership);
        self.database.encode(&mut bytes);
        bytes.put_u32_le(crc32c::crc32c(&bytes));
        bytes.freeze()
    }

    /// Decodes a state; `None` if the bytes are corrupt.
    #[must_use]
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let (body, crc) = bytes.split_last_chunk::<4>()?;
        if crc32c::crc32c(body) != u32::from_le_bytes(*crc) {
            return None;
        }
        let mut cursor = Cursor(body);
        let index = LogIndex::new(cursor.word()?);
        let term = Term::new(cursor.word()?);
        let chain = cursor.word()?;
        let membership = decode_membership(&mut cursor)?;
        let database = Database::decode(cursor.0, index)?;
        let membership = Arc::new(membership);
        let base = LogBase { index, term, membership };
        Some(Self { base, chain, database })
    }
}

/// Reads fields from the front of bytes.
pub(crate) struct Cursor<'a>(pub(crate) &'a [u8]);

impl<'a> Cursor<'a> {
    pub(crate) fn take(&mut self, count: usize) -> Option<&'a [u8]> {
        let (taken, rest) = self.0.split_at_checked(count)?;
        self.0 = rest;
        Some(taken)
    }

    pub(crate) fn byte(&mut self) -> Option<u8> {
        Some(self.take(1)?[0])
    }

    pub(crate) fn word(&mut self) -> Option<u64> {
        Some(u64::from_le_bytes(self.take(8)?.try_into().ok()?))
    }
}

pub(crate) fn hash(bytes: &[u8]) -> u64 {
    Fingerprint::of(bytes).get()
}

/// Folds a word into a hash.
pub(crate) const fn mix(hash: u64, word: u64) -> u64 {
    let hash = (hash ^ word).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    hash ^ (hash >> 32)
}

/// A payload's hash: kind and bytes.
pub(crate) fn payload_hash(payload: &raft::Payload) -> u64 {
    match payload {
        raft::Payload::Noop => 1,
        raft::Payload::Membership(membership) if !membership.zones.is_empty() => {
            mix(6, hash(&raft::wire::payload_bytes(payload)))
        }
        raft::Payload::Membership(membership) => {
            let sets = [&membership.voters, &membership.outgoing, &membership.learners];
            let lease = membership.lease.lease();
            let length = lease.map_or(0, |lease| u64::from(lease.duration.subsec_nanos()));
            let seed =
                if membership.lease == raft::LeasePolicy::Promised { 2 } else { mix(5, length) };
            sets.iter().fold(seed, |outer, set| {
                set.iter().fold(mix(outer, 3), |inner, id| mix(inner, id.get()))
            })
        }
        raft::Payload::Data(data) => mix(4, hash(data)),
    }
}

#[cfg(test)]
mod tests {
    use sim::linear::{Operation, Outcome};
    use stdx::NodeId;

    use super::*;
    use crate::command::{Command, numbers, outcome};

    #[test]
    fn commands_and_states_survive_their_encoding() {
        let mut machine = Machine::new(LogBase::bootstrap([NodeId::new(1), NodeId::new(2)]));
        let operations = [
            Operation::Put(Bytes::from_static(b"a")),
            Operation::Append(Bytes::from_static(b"b")),
            Operation::CompareAndSet {
                expected: Some(Bytes::from_static(b"ab")),
                value: Bytes::from_static(b"c"),
            },
        ];
        for (number, operation) in (1..).zip(operations) {
            let command = Command { number, key: 7, operation };
            let payload = command.encode();
            assert_eq!(Command::number_of(&payload), Some(number));
            assert!(numbers(&payload).eq([number]));
            let entry = raft::Entry {
                index: LogIndex::new(number),
                term: Term::new(1),
                payload: raft::Payload::Data(payload),
            };
            let mut replies = Vec::new();
            machine.apply(&entry, Some(&mut replies));
            assert_eq!(outcome(&command.operation, &replies), Some(Outcome::Done));
        }
        assert_eq!(machine.read(7).as_deref(), Some(&b"c"[..]));
        let encoded = machine.encode();
        let decoded = Machine::decode(&encoded).unwrap();
        assert_eq!(decoded.encode(), encoded);
        assert_eq!(decoded.base, machine.base);
        let mut damaged = encoded.to_vec();
        damaged[9] ^= 1;
        assert!(Machine::decode(&damaged).is_none());
    }
}
