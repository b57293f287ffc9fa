//! The keys that an old leader's undecided entries may change. A new leader can serve all others.

use bytes::Bytes;
use kv_core::batch::take_payload_header;
use kv_core::{Changes, Command, DecodeError};
use raft::LimboIndex;

/// Notes what an entry may change; returns its time.
///
/// # Errors
///
/// When it is no entry of the database: it may change anything then.
pub fn index_entry(payload: &Bytes, limbo: &mut LimboIndex) -> Result<u64, DecodeError> {
    let mut rest: &[u8] = payload;
    let stamp = take_payload_header(&mut rest)?.stamp;
    if stamp.calendar_ahead_ms.is_some() {
        // Every deadline has another date then.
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
