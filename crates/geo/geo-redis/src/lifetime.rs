//! Concurrent changes of a key's time to live: the longest wins.
//!
//! The expiry record is a last-writer-wins register, so it may hold the shorter of two concurrent
//! deadlines. Each writer therefore also keeps its latest deadline in a *claim* of its own, which
//! lists the claims that it supersedes: together they are a multi-value register. They can only
//! extend the record's deadline, so reads look at them only once that has passed.
//!
//! That record belongs to generation zero. The other generations have claims alone.

pub(crate) use geo_core::CLAIM_PREFIX;
use geo_core::{Kind, Space, Time, split_name};

use crate::generation::Generation;
use crate::keyspace::Keyspace;
use crate::name::{Name, name_of};
use crate::view::{Cell, View, expiry_name};

/// The deadline in the claim of a writer that has removed the expiry.
pub(crate) const FOREVER: i64 = i64::MAX;

/// The deadline in a claim that only supersedes others.
pub(crate) const NO_CLAIM: i64 = i64::MIN;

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
    fn id(self) -> [u8; 16] {
        (u128::from(self.writer()) << 64 | u128::from(self.cell.time.raw())).to_be_bytes()
    }

    pub(crate) fn is_superseded(self, all: &[Self]) -> bool {
        let id = self.id();
        let mut seen = all.iter().flat_map(|it| it.superseded);
        seen.any(|it| it[..8] == id[..8] && *it >= id)
    }
}

impl<'a> View<'a> {
    /// The claims on generation zero.
    pub(crate) fn claims(self, key: &[u8]) -> Vec<Claim<'a>> {
        let mut claims = self.all_claims(key);
        claims.retain(|it| it.generation == Time::ZERO);
        claims
    }

    /// The live claims of a key, in the order of their names.
    pub(crate) fn all_claims(self, key: &[u8]) -> Vec<Claim<'a>> {
        if !self.has(Kind::Claim) {
            return Vec::new();
        }
        let cells = self.family(Space::Wish, &claim_name(key, b""));
        cells.iter().copied().filter_map(Claim::decode).collect()
    }

    /// The longest of a recorded deadline and those concurrent with it; `None` if one is unlimited.
    pub(crate) fn extend(self, key: &[u8], recorded_ms: i64) -> Option<i64> {
        let claims = self.claims(key);
        // A later `SET` has replaced the key together with its expiry.
        let replaced = self.plain_value(key).map_or(Time::ZERO, |it| it.time);
        let valid =
            claims.iter().filter(|it| it.cell.time > replaced && !it.is_superseded(&claims));
        match valid.map(|it| it.deadline_ms).max() {
            Some(FOREVER) if recorded_ms != FOREVER => None,
            longest => longest.max(Some(recorded_ms)),
        }
    }
}

impl Keyspace<'_> {
    /// Sets the deadline of generation zero.
    pub(crate) fn expire_zero(&mut self, key: &[u8], deadline_ms: i64) {
        self.claim(key, deadline_ms, false);
        self.record_expiry(key, Some(deadline_ms));
    }

    /// Removes the expiry of generation zero, also against concurrent ones.
    pub(crate) fn persist_zero(&mut self, key: &[u8]) {
        if self.view_without_values().get_expiry(key).is_some() {
            self.claim(key, FOREVER, false);
            self.record_expiry(key, None);
        }
    }

    /// Drops the expiry of a key that no longer exists.
    pub(crate) fn drop_expiry(&mut self, key: &[u8]) {
        if !self.view_without_values().claims(key).is_empty() {
            self.claim(key, NO_CLAIM, false);
        }
        self.record_expiry(key, None);
    }

    pub(crate) fn record_expiry(&mut self, key: &[u8], deadline_ms: Option<i64>) {
        let value = deadline_ms.map(i64::to_le_bytes);
        self.write(Space::Wish, &expiry_name(key), value.as_ref().map(|it| &it[..]));
    }

    /// Writes this writer's claim, which supersedes all that it has.
    pub(crate) fn claim(&mut self, key: &[u8], deadline_ms: i64, is_deletion: bool) {
        let writer = self.replica.writer().to_be_bytes();
        let mut value = [&[u8::from(is_deletion)][..], &deadline_ms.to_le_bytes()].concat();
        let claims = self.view_without_values().claims(key);
        value.extend(claims.iter().filter(|it| it.cell.name != writer).flat_map(|it| it.id()));
        self.write(Space::Wish, &claim_name(key, &writer), Some(&value));
    }
}

pub(crate) fn claim_name(key: &[u8], writer: &[u8]) -> Name {
    name_of(CLAIM_PREFIX, key, writer)
}

/// The key of a claim.
pub(crate) fn claimed_key(name: &[u8]) -> Option<&[u8]> {
    Some(split_name(name.strip_prefix(CLAIM_PREFIX)?)?.0)
}
