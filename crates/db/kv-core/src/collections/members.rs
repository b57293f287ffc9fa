//! The members of a computed set or sorted set, in one buffer.

use core::cmp::Ordering;

use super::cursor::{hash_of, prefixed};
use super::dictionary::Dictionary;
use super::node::compare;
use super::sorted_set::SortedSet;
use super::{Done, Keyspace, sets};
use crate::limits::COMPACT_ELEMENTS_MAX;

/// A name with the hash by which large collections order it.
#[derive(Clone, Copy)]
pub(super) struct Name<'n> {
    hash: u32,
    pub(super) bytes: &'n [u8],
}

impl<'n> Name<'n> {
    pub(super) fn of(bytes: &'n [u8]) -> Self {
        Self { hash: u32::from_be_bytes(hash_of(bytes)), bytes }
    }

    /// The name in a key of a map in [hash order](super::cursor).
    pub(super) fn in_key(key: &'n [u8]) -> Self {
        let (hash, bytes) = key.split_first_chunk().unwrap_or((&[0; 4], key));
        Self { hash: u32::from_be_bytes(*hash), bytes }
    }
}

#[derive(Clone, Copy)]
pub(super) struct Member {
    hash: u32,
    /// Its name in the buffer, which a [`super::budget::Budget`] keeps far below 4 GiB.
    start: u32,
    end: u32,
    /// Whether the latest input has it too.
    pub(super) is_found: bool,
    pub(super) score: f64,
}

impl Member {
    fn name(self, bytes: &[u8]) -> &[u8] {
        &bytes[self.start as usize..self.end as usize]
    }

    #[inline]
    fn compare(self, bytes: &[u8], other: Name<'_>) -> Ordering {
        self.hash.cmp(&other.hash).then_with(|| compare(self.name(bytes), other.bytes))
    }
}

/// Names with scores. The members of a set have the score 1.
#[derive(Default)]
pub(super) struct Members {
    bytes: Vec<u8>,
    pub(super) list: Vec<Member>,
}

impl Members {
    pub(super) const fn len(&self) -> usize {
        self.list.len()
    }

    #[inline]
    pub(super) fn push(&mut self, name: Name<'_>, score: f64) {
        let offset = |bytes: &[u8]| u32::try_from(bytes.len()).unwrap_or(u32::MAX);
        let start = offset(&self.bytes);
        self.bytes.extend_from_slice(name.bytes);
        let end = offset(&self.bytes);
        self.list.push(Member { hash: name.hash, start, end, is_found: false, score });
    }

    pub(super) fn name(&self, at: usize) -> &[u8] {
        self.list[at].name(&self.bytes)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (&[u8], f64)> {
        self.list.iter().map(|it| (it.name(&self.bytes), it.score))
    }

    /// The same with the keys of a map in hash order.
    pub(super) fn hashed(&self) -> impl Iterator<Item = (impl AsRef<[u8]>, f64)> {
        self.list
            .iter()
            .map(|it| (prefixed(&it.hash.to_be_bytes(), it.name(&self.bytes)), it.score))
    }

    /// Keeps the order of equal names. It merges the runs that are in order already, such as large sets.
    pub(super) fn sort_by_hash(&mut self) {
        let bytes = &self.bytes;
        self.list.sort_by(|a, b| {
            a.hash.cmp(&b.hash).then_with(|| compare(a.name(bytes), b.name(bytes)))
        });
    }

    pub(super) fn sort_by_name(&mut self) {
        self.list.sort_unstable_by(|a, b| compare(a.name(&self.bytes), b.name(&self.bytes)));
    }

    pub(super) fn sort_by_score(&mut self) {
        self.list.sort_unstable_by(|a, b| {
            let by_score = a.score.partial_cmp(&b.score).unwrap_or(Ordering::Equal);
            by_score.then_with(|| compare(a.name(&self.bytes), b.name(&self.bytes)))
        });
    }

    /// Restores the order in which they were pushed.
    pub(super) fn sort_by_arrival(&mut self) {
        self.list.sort_unstable_by_key(|it| (it.start, it.end));
    }

    /// Sorts by hash, and joins the members that have the same name.
    pub(super) fn unite(&mut self, aggregate: fn(f64, f64) -> f64) {
        self.sort_by_hash();
        self.list.dedup_by(|next, kept| {
            let is_same =
                next.hash == kept.hash && next.name(&self.bytes) == kept.name(&self.bytes);
            if is_same {
                kept.score = aggregate(kept.score, next.score);
            }
            is_same
        });
    }

    /// Finds a name among members that are sorted by hash.
    pub(super) fn search(&mut self, name: Name<'_>) -> Option<&mut Member> {
        let at = self.list.binary_search_by(|it| it.compare(&self.bytes, name)).ok()?;
        self.list.get_mut(at)
    }

    /// The same for ascending names. `at` is where the previous search has ended.
    #[inline]
    pub(super) fn advance(&mut self, at: &mut usize, name: Name<'_>) -> Option<&mut Member> {
        loop {
            match self.list.get(*at)?.compare(&self.bytes, name) {
                Ordering::Less => *at += 1,
                Ordering::Equal => {
                    *at += 1;
                    return self.list.get_mut(*at - 1);
                }
                Ordering::Greater => return None,
            }
        }
    }

    /// Whether a collection of them is built from its leaves up, instead of one member at a time.
    pub(super) fn are_built_in_bulk(&self, keyspace: &Keyspace<'_>) -> bool {
        self.len() as u64 > COMPACT_ELEMENTS_MAX && keyspace.rules().builds_in_bulk()
    }

    /// Puts distinct members into an empty set.
    pub(super) fn fill_set(mut self, keyspace: &mut Keyspace<'_>, set: Dictionary) -> Done {
        if !self.are_built_in_bulk(keyspace) {
            return self.iter().try_for_each(|(name, _)| sets::add(keyspace, set, name).map(drop));
        }
        self.sort_by_hash();
        set.fill(keyspace, self.hashed().map(|(key, _)| (key, [])))
    }

    /// Puts distinct members into an empty sorted set.
    pub(super) fn fill_sorted_set(mut self, keyspace: &mut Keyspace<'_>, set: SortedSet) -> Done {
        if !self.are_built_in_bulk(keyspace) {
            return self
                .iter()
                .try_for_each(|(name, score)| set.replace(keyspace, name, None, score));
        }
        self.sort_by_hash();
        set.fill_index(keyspace, self.hashed())?;
        self.sort_by_score();
        set.fill_order(keyspace, self.iter())
    }
}
