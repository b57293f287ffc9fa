//! Replicated keys that describe the store itself.
//!
//! They live in [`Space::Region`] under names that are not UTF-8. No region has such a name.

use bytes::Bytes;

use crate::change::{Key, Space};
use crate::table::Table;

const PREFIX: u8 = 0xff;

/// The prefix of expiry records in [`Space::Wish`]. No request for coins has such a name.
pub const EXPIRY_PREFIX: &[u8] = &[0, 0xfe];

/// The prefix of renewals and their markers in [`Space::Wish`].
pub const RENEWAL_PREFIX: &[u8] = &[0, 0xfc];

/// A kind of metadata. The discriminants are stored. Old data also has `g` and `G`, which are
/// ignored.
#[derive(Clone, Copy, Debug)]
#[repr(u8)]
pub(crate) enum Meta {
    /// By region: its progress in joining or recovering.
    Standing = b's',
    /// By forgotten region: the region that takes over its coins.
    Heir = b'h',
    /// By address: a forgotten region was there, so `--join` need not wait for it.
    Vacated = b'v',
    /// By region: rewritten to start a barrier.
    Barrier = b'b',
    /// By region: its progress, for the regions that it reaches only through others.
    Report = b'r',
    /// By region: what the regions that it has long lost may have received from it.
    Absences = b'a',
    /// Without a subject: clients have used transactions, so updates must be seen whole.
    Transactions = b't',
}

impl Meta {
    pub(crate) fn key(self, subject: &str) -> Key {
        Key {
            space: Space::Region,
            name: [&[PREFIX, self as u8], subject.as_bytes()].concat().into(),
        }
    }

    pub(crate) fn get<'a>(self, table: &'a Table, subject: &str) -> Option<&'a Bytes> {
        let entry = table.get(Space::Region, &self.key(subject).name)?;
        entry.value.as_ref()
    }
}

/// The key that precedes a store's first transaction.
#[must_use]
pub fn transactions_key() -> Key {
    Meta::Transactions.key("")
}

/// Whether the store has transactions. Without them, no client need wait for a whole update.
pub(crate) fn has_transactions(table: &Table) -> bool {
    table.row(Space::Region, &[PREFIX, Meta::Transactions as u8]).is_some()
}

/// Every region that was ever a member, with its address unless it was forgotten.
pub(crate) fn regions(table: &Table) -> impl Iterator<Item = (&str, Option<&Bytes>)> {
    let entries = table.range(Space::Region, b"", None);
    entries.filter_map(|(name, entry)| Some((str::from_utf8(name).ok()?, entry.value.as_ref())))
}

/// Whether a region was removed with `forget` and has not returned.
pub(crate) fn is_forgotten_region(table: &Table, region: &[u8]) -> bool {
    let entry = table.get(Space::Region, region);
    entry.is_some_and(|entry| entry.value.is_none())
}
