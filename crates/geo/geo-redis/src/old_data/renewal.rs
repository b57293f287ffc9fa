//! Renewal: how generation zero started a new key over an expired one's registers.
//!
//! Tombstones for the old registers would get a fresh timestamp, and beat a concurrent `SET`,
//! `EXPIRE` or `SADD` in another region. The writer instead records the latest timestamps that it
//! observed. Registers up to those are hidden until they are reclaimed, and later ones are not
//! affected.
//!
//! Every writer has its own record for a key, and the maximum counts. A shared *marker* with no
//! writer in its name lets reads of all other keys get by with one lookup.

use geo_core::{Kind, RENEWAL_PREFIX, Space, Time, split_name};

use crate::hash::field_counter;
use crate::name::{Name, name_of};
use crate::view::{Cell, View};

/// The timestamps up to which a key's registers are hidden.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Renewal {
    /// For the value and the expiry record.
    pub(crate) head: Time,
    pub(crate) members: Time,
}

impl Renewal {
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
