//! Concurrent changes of a key's time to live: the longest wins.
//!
//! Each writer keeps its latest deadline for a generation in a *claim* of its own, which lists the
//! claims that it supersedes: together they are a multi-value register.

pub(crate) use geo_core::CLAIM_PREFIX;
use geo_core::{Kind, Space, Time, split_name};

use crate::generation::Generation;
use crate::name::{Name, name_of};
use crate::view::{Cell, View};

/// The deadline in the claim of a writer that has removed the expiry.
pub(crate) const FOREVER: i64 = i64::MAX;

/// The first byte of a claim on a generation other than zero. Its ID precedes the deadline.
const OF_GENERATION: u8 = 2;

/// One writer's claim.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Claim<'a> {
    /// Its register. From a [`View`], that is named by what follows the key.
    pub(crate) cell: Cell<'a>,
    /// It was left by a `DEL`, for the increments and members that survive that.
    pub(crate) is_deletion: bool,
    /// The ID of its generation.
    pub(crate) generation: Time,
    pub(crate) deadline_ms: i64,
    /// The [`id`](Self::id)s of the claims that its writer had seen.
    superseded: &'a [[u8; 16]],
}

impl<'a> Claim<'a> {
    pub(crate) fn decode(cell: Cell<'a>) -> Option<Self> {
        let (&flag, rest) = cell.value?.split_first()?;
        let (generation, rest) = match flag {
            OF_GENERATION => rest.split_first_chunk()?,
            _ => (&[0; 8], rest),
        };
        let (deadline, rest) = rest.split_first_chunk()?;
        Some(Self {
            cell,
            is_deletion: flag == 1,
            generation: Time::from_raw(u64::from_le_bytes(*generation)),
            deadline_ms: i64::from_le_bytes(*deadline),
            superseded: rest.as_chunks().0,
        })
    }

    /// The value of a claim on a generation other than zero, which supersedes `others`.
    pub(crate) fn encode<'b>(
        generation: Generation,
        others: impl Iterator<Item = &'b Self>,
    ) -> Vec<u8>
    where
        'a: 'b,
    {
        let mut value = vec![OF_GENERATION];
        value.extend(generation.id.raw().to_le_bytes());
        value.extend(generation.deadline_ms.to_le_bytes());
        value.extend(others.flat_map(|it| it.id()));
        value
    }

    pub(crate) fn writer(self) -> u64 {
        self.cell.name.last_chunk().map_or(0, |it| u64::from_be_bytes(*it))
    }

    /// Its writer and its time.
    pub(crate) fn id(self) -> [u8; 16] {
        (u128::from(self.writer()) << 64 | u128::from(self.cell.time.raw())).to_be_bytes()
    }

    pub(crate) fn is_superseded(self, all: &[Self]) -> bool {
        let id = self.id();
        let mut seen = all.iter().flat_map(|it| it.superseded);
        seen.any(|it| it[..8] == id[..8] && *it >= id)
    }
}

impl<'a> View<'a> {
    /// The live claims of a key, in the order of their names.
    pub(crate) fn all_claims(self, key: &[u8]) -> Vec<Claim<'a>> {
        if !self.has(Kind::Claim) {
            return Vec::new();
        }
        let cells = self.family(Space::Wish, &claim_name(key, b""));
        cells.iter().copied().filter_map(Claim::decode).collect()
    }
}

pub(crate) fn claim_name(key: &[u8], writer: &[u8]) -> Name {
    name_of(CLAIM_PREFIX, key, writer)
}

/// The key of a claim.
pub(crate) fn claimed_key(name: &[u8]) -> Option<&[u8]> {
    Some(split_name(name.strip_prefix(CLAIM_PREFIX)?)?.0)
}
