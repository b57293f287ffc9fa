//! The fuzz target for this crate's decoders.

use crate::codec::Record;
use crate::message::{Packet, Session};

/// Decodes arbitrary bytes. Whatever is accepted must round-trip.
///
/// # Panics
///
/// If it does not.
pub fn fuzz_decode(bytes: &[u8]) {
    // A fuzzer does not guess checksums, so the frame's head is made valid.
    for version in [1, 0] {
        let mut framed = vec![version, 0, 0, 0, 0];
        framed.extend_from_slice(bytes);
        let checksum = crc32c::crc32c(bytes).to_le_bytes();
        framed[1..5].copy_from_slice(&checksum);
        if let Ok(packet) = Packet::decode(&framed) {
            let again = Packet::decode(&packet.encode());
            assert_eq!(again.as_ref(), Ok(&packet), "a packet comes back");
        }
        if let Ok(record) = Record::decode(&framed) {
            let again = Record::decode(&record.encode());
            assert_eq!(again.as_ref(), Ok(&record), "a record comes back");
        }
        if let Ok(session) = Session::decode(&framed) {
            assert_eq!(Session::decode(&session.encode()).as_ref(), Ok(&session));
        }
    }
}
