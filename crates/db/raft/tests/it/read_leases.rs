//! The encoding of read lease messages. `raft-sim` tests the protocol.

use core::time::Duration;

use bytes::{Bytes, BytesMut};
use raft::ReadLeaseMessage;
use raft::wire::{DecodeError, decode_read_lease, encode_read_lease};
use stdx::{LogIndex, Term};

fn encode(message: ReadLeaseMessage) -> Bytes {
    let mut buffer = BytesMut::new();
    encode_read_lease(message, &mut buffer);
    buffer.freeze()
}

const fn grant(duration: Duration) -> ReadLeaseMessage {
    ReadLeaseMessage::Grant {
        term: Term::new(2),
        serial: 3,
        grant: 6,
        duration,
        floor: LogIndex::new(5),
    }
}

#[test]
fn messages_keep_their_bytes_and_nothing_shorter_or_longer_is_one() {
    let (term, serial, has_reads) = (Term::new(2), 3, true);
    let request = ReadLeaseMessage::Request { term, serial, has_reads };
    let word = u64::to_le_bytes;
    for (message, kind, fields) in [
        (request, 1, vec![1]),
        (grant(Duration::from_nanos(4)), 2, [word(6), word(4), word(5)].concat()),
        (ReadLeaseMessage::Revoke { term, grant: 3 }, 3, Vec::new()),
        (ReadLeaseMessage::Revoked { term, grant: 3 }, 4, Vec::new()),
    ] {
        let bytes = encode(message);
        assert_eq!(bytes, [&[1, kind][..], &word(2), &word(3), &fields].concat());
        assert_eq!(decode_read_lease(&mut bytes.clone()), Ok(message));
        for length in 0..bytes.len() {
            let decoded = decode_read_lease(&mut bytes.slice(..length));
            assert_eq!(decoded, Err(DecodeError::Truncated));
        }
        let decoded = decode_read_lease(&mut [&bytes[..], &[0]].concat().into());
        assert_eq!(decoded, Err(DecodeError::Trailing { count: 1 }));
    }
}

#[test]
fn a_grant_beyond_the_longest_lease_is_refused() {
    let decoded = decode_read_lease(&mut encode(grant(Duration::from_secs(61))));
    assert!(matches!(decoded, Err(DecodeError::TooLarge { .. })));
}
