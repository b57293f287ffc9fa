//! Renewal: `INCR` or `SADD` on an expired key starts a new key over the old one's registers.
//!
//! Tombstones for those would get a fresh timestamp, and beat a concurrent `SET`, `EXPIRE` or
//! `SADD` in another region. The writer instead records the latest timestamps that it observed.
//! Registers up to those are hidden until they are reclaimed, and later ones are not affected.
//!
//! Every writer has its own record for a key, and the maximum counts. A shared *marker* with no
//! writer in its name lets reads of all other keys get by with one lookup.

use bytes::Bytes;
use geo_core::{Space, Time, prefixed_name, split_name};

use crate::view::{Cell, View};

/// The prefix of markers and records in [`Space::Wish`]. No request for coins has such a name.
pub(crate) const RENEWAL_PREFIX: &[u8] = &[0, 0xfc];

/// The timestamps up to which a key's registers are hidden.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Renewal {
    /// For the value and the expiry record.
    pub(crate) head: Time,
    pub(crate) members: Time,
}

impl Renewal {
    pub(crate) fn encode(self) -> Bytes {
        let words = [self.head, self.members].map(|time| time.raw().to_le_bytes());
        Bytes::copy_from_slice(words.as_flattened())
    }

    fn decode(cell: Cell<'_>) -> Option<Self> {
        let (head, members) = cell.value?.split_first_chunk()?;
        // A clock correction moves the record's timestamp back, but not those in its value.
        let time = |word| cell.time.min(Time::from_raw(u64::from_le_bytes(word)));
        Some(Self { head: time(*head), members: time(members.try_into().ok()?) })
    }

    pub(crate) fn join(self, other: Self) -> Self {
        Self { head: self.head.max(other.head), members: self.members.max(other.members) }
    }
}

impl<'a> View<'a> {
    /// The combined renewals of a key, if it has any.
    pub(crate) fn renewal(self, key: &[u8]) -> Option<Renewal> {
        let marker = (self.has_renewals && self.has_expiries()).then(|| renewal_name(key, b""))?;
        self.get(Space::Wish, &marker)?;
        let records = self.range(Space::Wish, marker, None);
        records.filter_map(Renewal::decode).reduce(Renewal::join)
    }

    /// The keys that have a marker.
    pub(crate) fn renewed_keys(self) -> impl Iterator<Item = &'a [u8]> {
        let cells = self.range(Space::Wish, RENEWAL_PREFIX.into(), None);
        cells.filter_map(|cell| cell.value.and_then(|_| marked_key(cell.name)))
    }
}

/// The name of a writer's record for a key. With an empty `writer`, that of the key's marker.
pub(crate) fn renewal_name(key: &[u8], writer: &[u8]) -> Bytes {
    prefixed_name(RENEWAL_PREFIX, key, writer)
}

/// The key that a register marks, if it is a marker.
pub(crate) fn marked_key(name: &[u8]) -> Option<&[u8]> {
    let (key, writer) = split_name(name.strip_prefix(RENEWAL_PREFIX)?)?;
    writer.is_empty().then_some(key)
}
