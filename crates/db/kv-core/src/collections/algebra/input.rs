//! An operand of a union, an intersection or a difference: a set or a sorted set.

use core::ops::Range;

use crate::collections::budget::Budget;
use crate::collections::dictionary::Dictionary;
use crate::collections::members::{Member, Members, Name};
use crate::collections::sorted_set::SortedSet;
use crate::collections::{Direction, Done, Failure, Keyspace, sets};
use crate::limits::COMPACT_ELEMENTS_MAX;
use crate::value::Kind;

/// A search for one member costs about as much as passing this many in a scan.
const SEARCH_MEMBERS: u64 = 16;

#[derive(Clone, Copy)]
pub(super) enum Input {
    Absent,
    Set(Dictionary),
    Sorted(SortedSet),
}

impl Input {
    pub(super) fn open_set(keyspace: &mut Keyspace<'_>, key: &[u8]) -> Result<Self, Failure> {
        Ok(sets::open(keyspace, key)?.map_or(Self::Absent, Self::Set))
    }

    pub(super) fn open_either(keyspace: &mut Keyspace<'_>, key: &[u8]) -> Result<Self, Failure> {
        match keyspace.kind(key)? {
            Some(Kind::Set) => Self::open_set(keyspace, key),
            _ => Ok(SortedSet::open(keyspace, key)?.map_or(Self::Absent, Self::Sorted)),
        }
    }

    pub(super) fn len(self, keyspace: &Keyspace<'_>) -> u64 {
        match self {
            Self::Absent => 0,
            Self::Set(set) => set.len(keyspace),
            Self::Sorted(set) => set.len(keyspace),
        }
    }

    /// The number of positions for [`Self::scan`]. Not each of them has a member.
    pub(super) fn positions(self, keyspace: &Keyspace<'_>) -> u64 {
        match self {
            Self::Sorted(set) => set.index_len(keyspace).unwrap_or_else(|| set.len(keyspace)),
            _ => self.len(keyspace),
        }
    }

    fn is_in_hash_order(self, keyspace: &Keyspace<'_>) -> bool {
        match self {
            Self::Absent => false,
            Self::Set(set) => !set.is_compact(keyspace),
            Self::Sorted(set) => set.index_len(keyspace).is_some(),
        }
    }

    fn score(self, keyspace: &mut Keyspace<'_>, member: &[u8]) -> Result<Option<f64>, Failure> {
        match self {
            Self::Absent => Ok(None),
            Self::Set(set) => Ok(set.contains(keyspace, member)?.then_some(1.0)),
            Self::Sorted(set) => set.score(keyspace, member),
        }
    }

    /// Visits the members at some positions, until `visit` returns false.
    pub(super) fn scan(
        self,
        keyspace: &mut Keyspace<'_>,
        positions: Range<u64>,
        mut visit: impl FnMut(Name<'_>, f64) -> bool,
    ) -> Done {
        match (self, self.is_in_hash_order(keyspace)) {
            (Self::Absent, _) => Ok(()),
            (Self::Set(set), true) => {
                let visit = |key: &[u8], _: &[u8]| visit(Name::in_key(key), 1.0);
                keyspace.scan(set.map(), positions, Direction::Forward, visit)
            }
            (Self::Set(set), false) => {
                set.scan(keyspace, positions, |it, _| visit(Name::of(it), 1.0))
            }
            (Self::Sorted(set), true) => {
                set.scan_index(keyspace, positions, |key, score| visit(Name::in_key(key), score))
            }
            (Self::Sorted(set), false) => {
                let visit = |member: &[u8], score| visit(Name::of(member), score);
                set.scan(keyspace, positions, Direction::Forward, visit)
            }
        }
    }

    /// Appends the members at some positions.
    pub(super) fn read(
        self,
        keyspace: &mut Keyspace<'_>,
        (positions, weight): (Range<u64>, f64),
        members: &mut Members,
        budget: &mut Budget,
    ) -> Done {
        self.scan(keyspace, positions, |name, score| {
            members.push(name, super::zero_if_nan(score * weight));
            budget.spend(0, name.bytes.len()).is_ok()
        })?;
        budget.check()
    }

    /// Passes those of `members` that it has to `found`, each with its own score. They must be
    /// sorted by hash. The smaller side is searched in the larger, unless a merge is cheaper.
    pub(super) fn find(
        self,
        keyspace: &mut Keyspace<'_>,
        members: &mut Members,
        found: impl Fn(&mut Member, f64),
    ) -> Done {
        let (len, count) = (self.len(keyspace), members.len() as u64);
        if len > COMPACT_ELEMENTS_MAX.max(count * SEARCH_MEMBERS) {
            for at in 0..members.len() {
                if let Some(score) = self.score(keyspace, members.name(at))? {
                    found(&mut members.list[at], score);
                }
            }
            return Ok(());
        }
        let (merges, mut at) = (self.is_in_hash_order(keyspace) && len * SEARCH_MEMBERS > count, 0);
        self.scan(keyspace, 0..u64::MAX, |name, score| {
            let member = if merges { members.advance(&mut at, name) } else { members.search(name) };
            if let Some(member) = member {
                found(member, score);
            }
            at < members.len()
        })
    }
}
