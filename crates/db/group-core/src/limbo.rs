//! The keys that an old leader's undecided entries may change. A new leader can serve all others.

use bytes::Bytes;
use kv_core::batch::take_payload_header;
use kv_core::{Changes, Command, DecodeError};
use raft::LimboIndex;

/// Indexes the keys that an entry may change, and returns its timestamp.
///
/// # Errors
///
/// When the payload cannot be decoded. It may then change any key.
pub fn index_entry(payload: &Bytes, limbo: &mut LimboIndex) -> Result<u64, DecodeError> {
    let mut rest: &[u8] = payload;
    let stamp = take_payload_header(&mut rest)?.stamp;
    if stamp.calendar_ahead_ms.is_some() {
        // A calendar correction changes the date of every deadline.
        limbo.add_everything();
    }
    while !rest.is_empty() && !limbo.holds_everything() {
        match Command::decode(&mut rest)?.changes() {
            Changes::Keys(keys) => {
                for key in keys {
                    limbo.add_key(payload.slice_ref(key));
                }
            }
            Changes::Everything => limbo.add_everything(),
        }
    }
    Ok(stamp.now_ms)
}
