//! State that a hub shares with its actors: immutable packed keys, so that a process holds each
//! key once, and what they need for expiry and sessions.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::change::{Change, Space};
use crate::family::{GENERATION_BYTES, collection_of};
use crate::redis_key::key_of;
use crate::stamp::{Incarnation, Stamp, Time};
use crate::table::{Row, Segments, Table};
use crate::text::split_text;
use crate::vector::Vector;

/// Accompanies a [`Down`](crate::Down) from [`Region::poll_update`](crate::Region::poll_update) to
/// [`Replica::update`](crate::Replica::update).
#[derive(Clone, Debug, Default)]
pub struct Share {
    /// Sent instead of changes to an actor that starts or is far behind.
    pub(crate) table: Option<Box<SharedTable>>,
    /// The hub's segments, if it has packed any since the previous message.
    pub(crate) segments: Option<Segments>,
    /// See [`Correction::base_ms`](crate::moment::Correction::base_ms).
    pub(crate) clock_base_ms: Option<i64>,
    /// What the actor may reclaim once it has merged the message.
    pub(crate) horizons: Box<[Option<Horizon>; 3]>,
}

impl Share {
    /// The changes that a shared table takes the place of.
    pub fn changes(&self) -> impl Iterator<Item = Change> {
        let rows = self.table.iter().flat_map(|it| it.table.feed(it.since.unwrap_or(0)));
        rows.map(|(_, row)| row.to_change())
    }
}

/// What a replica may reclaim.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Horizon {
    /// No present region can still extend an earlier deadline.
    pub time_ms: u64,
    /// It has their writes with earlier stamps. This exceeds `time_ms` while stamps are ahead.
    pub stamps_ms: u64,
    /// Set if regions are absent. The horizon then applies only to what they cannot have.
    pub absent: Option<Absence>,
    /// Set if regions lag. The horizon then applies only to the keys whose registers this covers.
    pub everywhere: Option<Vector>,
}

/// What absent regions may have.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Absence {
    /// The writes that existed when they became absent.
    pub shared: Vector,
    /// The other regions' incarnations. No absent region has their later writes.
    pub present: Vec<Incarnation>,
    /// What their later writes stored, if those are no longer in the table.
    pub overwritten: Vec<Overwritten>,
    /// Set if they only lag: a time by every clock up to which their writes have arrived, and the
    /// writes that all of them had then.
    pub delivered: Option<(u64, Vector)>,
}

/// By key, the encoded generations of replaced registers.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Overwritten {
    elements: Arc<BTreeMap<Box<[u8]>, BTreeSet<Generation>>>,
    /// `SET KEEPTTL` links a string to the one that it replaces. A region has only its latest.
    strings: Arc<BTreeMap<Box<[u8]>, Generation>>,
}

type Generation = [u8; GENERATION_BYTES];

impl Absence {
    /// Whether an absent region has made a write since it became absent.
    #[must_use]
    pub fn has_written(&self, stamp: Stamp) -> bool {
        !self.present.contains(&stamp.origin.life()) && !self.shared.covers(stamp)
    }
}

impl Overwritten {
    /// Records a register that is being replaced, if it is a live string, member or field.
    pub fn note(&mut self, row: &Row<'_>) {
        let Some((key, value)) = key_of(row.space, row.name).zip(row.value) else {
            return;
        };
        if row.space == Space::Value {
            let deadline_ms = split_text(value).1.unwrap_or(i64::MAX).cast_unsigned();
            let generation = u128::from(row.stamp.time.raw()) << 64 | u128::from(deadline_ms);
            Arc::make_mut(&mut self.strings).insert(key.into(), generation.to_be_bytes());
        } else if collection_of(row.space, row.name).is_some() {
            // Old data stores no generation, which zeros stand for.
            let generation = value.first_chunk().copied().unwrap_or_default();
            if !self.elements.get(key).is_some_and(|all| all.contains(&generation)) {
                Arc::make_mut(&mut self.elements).entry(key.into()).or_default().insert(generation);
            }
        }
    }

    /// Forgets the string of a key that has none any more.
    pub(crate) fn forget_string(&mut self, key: &[u8]) {
        if self.strings.contains_key(key) {
            Arc::make_mut(&mut self.strings).remove(key);
        }
    }

    /// The encoded generations of a key.
    pub fn of(&self, key: &[u8]) -> impl Iterator<Item = &[u8; GENERATION_BYTES]> + use<'_> {
        self.elements.get(key).into_iter().flatten().chain(self.strings.get(key))
    }
}

/// The limit on recorded writers with lost writes. Beyond it, losses are detected again.
pub(crate) const LOST_WRITERS_MAX: usize = 4_096;

/// Writes that sessions need not wait for.
#[derive(Clone, Debug, Default)]
pub struct LostWrites {
    /// The writes that sessions have seen.
    pub(crate) seen: Vector,
    /// The writes of the same writers that survived. A replica needs these first.
    pub(crate) survived: Vector,
}

/// A copy-on-write clone of the hub's table.
#[derive(Clone, Debug)]
pub(crate) struct SharedTable {
    pub(crate) table: Table,
    /// The position in the feed that the actor has reached, unless this is its first message.
    pub(crate) since: Option<u64>,
    /// The latest stamp of the data, including collected tombstones.
    pub(crate) latest: Time,
}

/// Copying more changes than this fraction of a table costs more than sharing the table.
pub(crate) const BACKLOG_DIVISOR: usize = 8;
