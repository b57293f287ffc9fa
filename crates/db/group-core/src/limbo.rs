//! The keys that an old leader's undecided entries may change. A new leader can serve all others.

use bytes::Bytes;
use kv_core::batch::take_payload_header;
use kv_core::{Changes, Command, DecodeError};
use raft::{Inherited, LimboIndex, Raft};
use stdx::Instant;

/// An inherited lease, with an index of what the undecided entries (the *limbo*) may change.
#[derive(Debug)]
pub struct Inheritance {
    lease: Inherited,
    limbo: LimboIndex,
    /// The latest cluster time in limbo.
    latest_ms: u64,
    /// The earliest deadline in the applied state, which does not change during this lease.
    next_deadline: Option<u64>,
}

impl Inheritance {
    pub(crate) fn new(raft: &Raft, lease: Inherited, next_deadline: Option<u64>) -> Self {
        // After a restart, any deadline may have passed while the node was down.
        let mut latest_ms = if raft.withholds_reads() { u64::MAX } else { 0 };
        let limbo = raft.limbo_index(lease, |payload, limbo| match index_entry(payload, limbo) {
            Ok(time) => latest_ms = latest_ms.max(time),
            // Applying this entry will fail and stop the node; until then, every key is in limbo.
            Err(_) => limbo.add_everything(),
        });
        Self { lease, limbo, latest_ms, next_deadline }
    }

    /// Whether it was made for this lease.
    #[must_use]
    pub fn is_of(&self, lease: Inherited) -> bool {
        self.lease == lease
    }

    /// Whether the lease is valid at `now`.
    #[must_use]
    pub fn is_valid(&self, now: Instant) -> bool {
        now < self.lease.until
    }

    pub(crate) const fn latest_ms(&self) -> u64 {
        self.latest_ms
    }

    pub(crate) fn touches_key(&self, key: &[u8]) -> bool {
        self.limbo.holds_key(key)
    }

    /// Whether a key with this prefix may change or expire.
    pub(crate) fn affects_prefix(&self, prefix: &[u8]) -> bool {
        self.next_deadline.is_some_and(|it| it <= self.latest_ms)
            || self.limbo.holds_range(prefix, end_of_prefix(prefix).as_deref())
    }
}

/// Indexes the keys that an entry may change, and returns its timestamp.
///
/// # Errors
///
/// When the payload cannot be decoded. It may then change any key.
pub(crate) fn index_entry(payload: &Bytes, limbo: &mut LimboIndex) -> Result<u64, DecodeError> {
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

/// The first key after all that begin with `prefix`; `None` if there is none.
fn end_of_prefix(prefix: &[u8]) -> Option<Vec<u8>> {
    let last = prefix.iter().rposition(|&byte| byte != u8::MAX)?;
    let mut end = prefix[..=last].to_vec();
    end[last] += 1;
    Some(end)
}

#[cfg(test)]
mod tests {
    use stdx::LogIndex;

    use super::*;

    impl Inheritance {
        pub(crate) fn of_entries(entries: &[Bytes], next_deadline: Option<u64>) -> Self {
            let mut limbo = LimboIndex::default();
            let times = entries.iter().map(|payload| index_entry(payload, &mut limbo).unwrap());
            let (latest_ms, zero) = (times.max().unwrap_or(0), LogIndex::ZERO);
            let lease = Inherited { until: Instant::EPOCH, committed: zero, through: zero };
            Self { lease, limbo, latest_ms, next_deadline }
        }
    }

    #[test]
    fn a_prefix_ends_at_its_last_byte_that_can_grow() {
        assert_eq!(end_of_prefix(b"a\xff\xff"), Some(b"b".to_vec()));
        assert_eq!(end_of_prefix(b"\xff"), None);
    }
}
