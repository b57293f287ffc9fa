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
    visit_entry(payload, |changes| {
        match changes {
            Changes::Keys(keys) => {
                for key in keys {
                    limbo.add_key(payload.slice_ref(key));
                }
            }
            Changes::Everything => limbo.add_everything(),
        }
        !limbo.holds_everything()
    })
}

/// Passes the changes of an entry to `visit` until it returns false. Returns the entry's timestamp.
pub(crate) fn visit_entry<'a>(
    mut payload: &'a [u8],
    mut visit: impl FnMut(Changes<'a>) -> bool,
) -> Result<u64, DecodeError> {
    let stamp = take_payload_header(&mut payload)?.stamp;
    // A calendar correction changes the date of every deadline.
    let mut continues = stamp.calendar_ahead_ms.is_none() || visit(Changes::Everything);
    while continues && !payload.is_empty() {
        continues = visit(Command::decode(&mut payload)?.changes());
    }
    Ok(stamp.now_ms)
}
