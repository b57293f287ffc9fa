//! Renewal: how releases up to `76200ece` start a new key over an expired one's registers.
//!
//! It concerns only generation zero. Redis commands renew a key only while some region cannot read
//! generations; native writes of values and counters, which have none, always do.
//!
//! Tombstones for those would get a fresh timestamp, and beat a concurrent `SET`, `EXPIRE` or
//! `SADD` in another region. The writer instead records the latest timestamps that it observed.
//! Registers up to those are hidden until they are reclaimed, and later ones are not affected.
//!
//! Every writer has its own record for a key, and the maximum counts. A shared *marker* with no
//! writer in its name lets reads of all other keys get by with one lookup.

use bytes::Bytes;
use geo_core::{Space, Time, prefixed_name, split_name};

use crate::hash::field_counter;
use crate::keyspace::Keyspace;
use crate::view::{Cell, Counter, View};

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

impl Keyspace<'_> {
    /// Hides what is left of a key's generation zero if that has expired, so that a write starts a
    /// new one. Returns true if it had expired.
    pub fn renew(&mut self, key: &[u8]) -> bool {
        let view = self.view();
        let head = view.head(key);
        let Some(expiry) = head.expiry.filter(|_| view.has_expired(key, head)) else {
            return false;
        };
        let members = zero_members(view, key, None).map(|cell| cell.time);
        let members = members.chain(zero_fields(view, key).map(|(_, time)| time));
        let observed = Renewal { head: expiry.time, members: members.max().unwrap_or(Time::ZERO) };
        let renewal = view.renewal(key).map_or(observed, |it| it.join(observed));
        self.reset_zero(key, &Counter::of(key));
        self.reset_zero_fields(key);
        self.has_renewals = true;
        let record = renewal_name(key, &self.replica.writer().to_be_bytes());
        self.write(Space::Wish, record, Some(renewal.encode()));
        self.write(Space::Wish, renewal_name(key, b""), Some(Bytes::new()));
        true
    }

    /// Prepares to write to generation zero of a key that does not exist, by dropping its expiry
    /// and whatever expired.
    pub fn vacate(&mut self, key: &[u8]) {
        if self.renew(key) {
            return;
        }
        // After a `DEL`, the expiry of a string that it has beaten may be yet to arrive.
        let view = self.view();
        if view.head(key).expiry.is_some() || view.is_deleted(key) {
            self.drop_expiry(key);
        }
    }

    /// Gives generation zero the key's deadline, before a native increment. Internal.
    #[doc(hidden)]
    pub fn share_deadline(&mut self, key: &[u8]) {
        let view = self.view();
        if let Some(deadline_ms) = view.deadline(key).filter(|_| view.has_deadline_beyond_zero(key))
        {
            self.expire_zero(key, deadline_ms);
        }
    }

    /// As [`vacate`](Self::vacate), for a command. The error is its reply.
    pub(crate) fn try_vacate(&mut self, key: &[u8]) -> Result<(), &'static str> {
        if self.is_catching_up() && self.view().is_expired(key) {
            return Err("LOADING this region is catching up after a restart: try again");
        }
        self.vacate(key);
        Ok(())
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

/// The members of generation zero that follow `after`, hidden or not.
pub(crate) fn zero_members<'a>(
    view: View<'a>,
    key: &[u8],
    after: Option<&[u8]>,
) -> impl Iterator<Item = Cell<'a>> + use<'a> {
    view.elements(Space::Member, key, after).filter(|it| it.member_generation().is_zero())
}

/// The names and times of the fields' own registers in generation zero, hidden or not.
pub(crate) fn zero_fields<'a, 'k>(
    view: View<'a>,
    key: &'k [u8],
) -> impl Iterator<Item = (Bytes, Time)> + use<'a, 'k> {
    view.field_cells(key, None).flat_map(move |(field, cells)| {
        let own = cells.into_iter().filter(|it| it.field_text().is_some_and(|it| it.0.is_zero()));
        own.map(move |cell| (field_counter(key, field).name(cell.name), cell.time))
    })
}
