//! Raft entries as the write-ahead log stores them.

use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use raft::{Entry, LogBase, Payload};
use wal::{Base, LogEntry};

/// Kinds of log entries on disk. Zero is reserved; retired numbers are never used again.
pub(crate) const KIND_NOOP: u8 = 1;
pub(crate) const KIND_MEMBERSHIP: u8 = 2;
pub(crate) const KIND_DATA: u8 = 3;

pub(crate) fn encode_base(base: &LogBase) -> Base {
    let mut data = BytesMut::new();
    raft::wire::encode_membership(&base.membership, &mut data);
    Base { index: base.index, term: base.term, data: data.freeze() }
}

pub(crate) fn encode_entry(entry: &Entry) -> LogEntry {
    let (kind, payload) = match &entry.payload {
        Payload::Noop => (KIND_NOOP, Bytes::new()),
        Payload::Membership(membership) => {
            let mut data = BytesMut::new();
            raft::wire::encode_membership(membership, &mut data);
            (KIND_MEMBERSHIP, data.freeze())
        }
        Payload::Data(data) => (KIND_DATA, data.clone()),
    };
    LogEntry { index: entry.index, term: entry.term, kind, payload }
}

/// Decodes a stored entry; `None` if its format is unknown or invalid.
pub(crate) fn decode_entry(entry: LogEntry) -> Option<Entry> {
    let LogEntry { index, term, kind, mut payload } = entry;
    let payload = match kind {
        KIND_NOOP => Payload::Noop,
        KIND_MEMBERSHIP => {
            Payload::Membership(Arc::new(raft::wire::decode_membership(&mut payload).ok()?))
        }
        KIND_DATA => Payload::Data(payload),
        _ => return None,
    };
    Some(Entry { index, term, payload })
}

#[cfg(test)]
mod tests {
    use raft::Membership;
    use stdx::{LogIndex, NodeId, Term};

    use super::*;

    #[test]
    fn entries_survive_the_log() {
        let membership = Membership::of_voters([NodeId::new(1), NodeId::new(2)]);
        let payloads = [
            Payload::Noop,
            Payload::Membership(Arc::new(membership)),
            Payload::Data(Bytes::from_static(b"data")),
        ];
        for payload in payloads {
            let entry = Entry { index: LogIndex::new(4), term: Term::new(2), payload };
            assert_eq!(decode_entry(encode_entry(&entry)), Some(entry));
        }
        let unknown = LogEntry {
            index: LogIndex::new(1),
            term: Term::new(1),
            kind: 99,
            payload: Bytes::new(),
        };
        assert_eq!(decode_entry(unknown), None);
    }
}
