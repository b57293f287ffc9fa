//! The kinds of registers that a table counts, so that reads can skip the kinds that it lacks.

use crate::change::Space;
use crate::family::{CLAIM_PREFIX, HASH_PREFIX};
use crate::meta::{EXPIRY_PREFIX, RENEWAL_PREFIX};
use crate::table::Row;
use crate::text::split_text;

/// A kind of register that shares its space with others.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Kind {
    /// A value that stores a deadline.
    Timed,
    /// A register of a hash's field.
    Field,
    /// A writer's claim to a deadline.
    Claim,
    /// A renewal or its marker.
    Renewal,
    /// An expiry record.
    Expiry,
}

impl Kind {
    pub(super) const COUNT: usize = 5;

    /// The kind of a row. A tombstone has none.
    #[inline]
    pub(crate) fn of(row: &Row<'_>) -> Option<Self> {
        let value = row.value?;
        match row.space {
            Space::Value => split_text(value).1.map(|_| Self::Timed),
            Space::Wish => match row.name.get(..HASH_PREFIX.len())? {
                HASH_PREFIX => Some(Self::Field),
                CLAIM_PREFIX => Some(Self::Claim),
                RENEWAL_PREFIX => Some(Self::Renewal),
                EXPIRY_PREFIX => Some(Self::Expiry),
                _ => None,
            },
            _ => None,
        }
    }

    pub(super) const fn space(self) -> Space {
        match self {
            Self::Timed => Space::Value,
            _ => Space::Wish,
        }
    }
}
