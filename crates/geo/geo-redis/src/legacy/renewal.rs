//! Renewal: how releases up to `76200ece` start a new key over an expired one's registers.
//!
//! Tombstones for the old registers would get a fresh timestamp, and beat a concurrent `SET`, `EXPIRE` or
//! `SADD` in another region. The writer instead records the latest timestamps that it observed.
//! Registers up to those are hidden until they are reclaimed, and later ones are not affected.
//!
//! Every writer has its own record for a key, and the maximum counts. A shared *marker* with no
//! writer in its name lets reads of all other keys get by with one lookup.

use geo_core::{Kind, RENEWAL_PREFIX, Space, Time, split_name, text_suffix};

use crate::hash::field_counter;
use crate::keyspace::{BatchFull, Keyspace};
use crate::legacy::NO_CLAIM;
use crate::lifetime::FOREVER;
use crate::name::{Name, name_of};
use crate::view::{Cell, Counter, View};

/// The timestamps up to which a key's registers are hidden.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Renewal {
    /// For the value and the expiry record.
    pub(crate) head: Time,
    pub(crate) members: Time,
}

impl Renewal {
    pub(crate) fn encode(self) -> Name {
        let words = [self.head, self.members].map(|time| time.raw().to_le_bytes());
        Name::from_slice(words.as_flattened())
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
    #[inline]
    pub(crate) fn renewal(self, key: &[u8]) -> Option<Renewal> {
        self.has(Kind::Renewal).then(|| self.read_renewal(key))?
    }

    fn read_renewal(self, key: &[u8]) -> Option<Renewal> {
        let marker = renewal_name(key, b"");
        self.get(Space::Wish, &marker)?;
        let records = self.range(Space::Wish, &marker, None);
        records.filter_map(Renewal::decode).reduce(Renewal::join)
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
        let record = renewal_name(key, &self.replica.writer().to_be_bytes());
        self.write(Space::Wish, &record, Some(&renewal.encode()));
        self.write(Space::Wish, &renewal_name(key, b""), Some(b""));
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

    /// As [`set`](Self::set), with the deadline in the expiry record.
    pub(crate) fn set_zero(
        &mut self,
        key: &[u8],
        value: &[u8],
        deadline_ms: Option<i64>,
    ) -> Result<(), BatchFull> {
        let had_expiry = self.view_without_values().get_expiry(key).is_some();
        // No other region can be changing the expiry of a new key, which saves most claims.
        // Replacing one expiry with another always writes a claim, so that skips the lookups.
        let is_old = had_expiry != deadline_ms.is_some() && self.view().exists(key);
        self.clear_collections(key)?;
        // Before the value: a concurrent `SET .. EX` that beats the value then keeps its expiry.
        if had_expiry && deadline_ms.is_none() {
            self.record_expiry(key, None);
        }
        // A text that must be escaped does not follow the expiry record.
        self.put(key, value, text_suffix(value, None).and(deadline_ms));
        if is_old || had_expiry {
            self.claim(key, deadline_ms.unwrap_or(if is_old { FOREVER } else { NO_CLAIM }), false);
        }
        if deadline_ms.is_some() {
            self.record_expiry(key, deadline_ms);
        }
        Ok(())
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
pub(crate) fn renewal_name(key: &[u8], writer: &[u8]) -> Name {
    name_of(RENEWAL_PREFIX, key, writer)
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
) -> impl Iterator<Item = (Name, Time)> + use<'a, 'k> {
    view.field_cells(key, None).flat_map(move |(field, cells)| {
        let own = cells.into_iter().filter(|it| it.field_text().is_some_and(|it| it.0.is_zero()));
        own.map(move |cell| (field_counter(key, field).name(cell.name), cell.time))
    })
}
