//! A hash index of numbered rows, with a fixed capacity.
//!
//! A lookup usually reads one cache line, whose address follows from the hash, so it can be
//! prefetched. `hashbrown` reads two, and exposes the address of neither.

use core::hash::BuildHasher as _;

use foldhash::fast::FixedState;

use crate::change::Space;
use crate::family::family_of;
use crate::table::prefetch::prefetch_item;

const GROUP_ENTRIES: usize = 8;

/// The average number of entries in a group of a full index. About 3 % of them overflow.
const GROUP_LOAD: usize = 5;

/// Maps hashes to row numbers below its capacity. Entries are never removed.
#[derive(Clone, Debug, Default)]
pub(super) struct Index {
    groups: Box<[Group]>,
    /// The low bits of an entry hold its number plus one, and the others the low bits of its hash.
    number_bits: u32,
}

/// Entries in the order of their insertion, then zeros. A full group overflows into the next.
#[derive(Clone, Copy, Debug, Default)]
#[repr(align(32))]
struct Group([u32; GROUP_ENTRIES]);

impl Index {
    pub(super) fn with_capacity(rows: usize) -> Self {
        let groups = rows.div_ceil(GROUP_LOAD);
        let capacity = i32::try_from(groups * GROUP_LOAD).expect("the rows fit in memory");
        Self {
            groups: vec![Group::default(); groups].into(),
            number_bits: i32::BITS - capacity.leading_zeros(),
        }
    }

    #[inline]
    pub(super) fn capacity(&self) -> usize {
        self.groups.len() * GROUP_LOAD
    }

    #[inline]
    pub(super) fn prefetch(&self, hash: u32) {
        prefetch_item(&self.groups, self.home(hash));
    }

    /// The first wanted number among those that may have this hash.
    #[inline(always)]
    pub(super) fn find(&self, hash: u32, is_wanted: impl Fn(usize) -> bool) -> Option<usize> {
        self.search(hash, is_wanted).map(|(number, _)| number)
    }

    /// Visits all numbers that may have this hash.
    #[inline]
    pub(super) fn visit(&self, hash: u32, mut visit: impl FnMut(usize)) {
        self.search(hash, |number| {
            visit(number);
            false
        });
    }

    /// Adds a number that it does not have yet.
    #[inline]
    pub(super) fn insert(&mut self, hash: u32, number: usize) {
        let (mut at, entry) = (self.home(hash), self.entry(hash, number));
        loop {
            let Group(group) = &mut self.groups[at];
            let count = bitmap(group, |entry| entry != 0).trailing_ones();
            if let Some(free) = group.get_mut(count as usize) {
                *free = entry;
                return;
            }
            at = self.next(at);
        }
    }

    /// Replaces a number with one that it does not have yet.
    #[inline]
    pub(super) fn renumber(&mut self, hash: u32, old: usize, new: usize) {
        let found = self.search(hash, |number| number == old);
        let (_, (at, lane)) = found.expect("the row is indexed");
        self.groups[at].0[lane] = self.entry(hash, new);
    }

    /// As [`find`](Self::find), with the group and the lane of its entry.
    #[inline(always)]
    fn search(
        &self,
        hash: u32,
        mut is_wanted: impl FnMut(usize) -> bool,
    ) -> Option<(usize, (usize, usize))> {
        let (tag, mask) = (hash << self.number_bits, !(u32::MAX << self.number_bits));
        // An empty entry, or one with another tag, gives at least `mask`.
        let number_of = |entry: u32| (entry ^ tag).wrapping_sub(1);
        let mut at = self.home(hash);
        loop {
            let Group(group) = self.groups.get(at)?;
            let mut matches = bitmap(group, |entry| number_of(entry) < mask);
            while matches != 0 {
                let lane = matches.trailing_zeros() as usize % GROUP_ENTRIES;
                let number = number_of(group[lane]) as usize;
                if is_wanted(number) {
                    return Some((number, (at, lane)));
                }
                matches &= matches - 1;
            }
            if group[GROUP_ENTRIES - 1] == 0 {
                return None;
            }
            at = self.next(at);
        }
    }

    #[inline]
    fn entry(&self, hash: u32, number: usize) -> u32 {
        assert!(number < self.capacity(), "the index has room");
        hash << self.number_bits | u32::try_from(number + 1).expect("it is within the capacity")
    }

    /// The first group of a hash, which its high bits select.
    #[inline]
    fn home(&self, hash: u32) -> usize {
        (u64::from(hash).wrapping_mul(self.groups.len() as u64) >> u32::BITS) as usize
    }

    #[inline]
    fn next(&self, at: usize) -> usize {
        (at + 1) % self.groups.len()
    }
}

/// The hash of a name's family.
#[inline]
pub(super) fn hash(hasher: &FixedState, space: Space, name: &[u8]) -> u32 {
    (hasher.hash_one(family_of(space, name)) >> u32::BITS) as u32
}

/// Tests all entries without branches.
#[inline(always)]
fn bitmap(group: &[u32; GROUP_ENTRIES], test: impl Fn(u32) -> bool) -> u8 {
    let mut bits = 0;
    for (lane, entry) in group.iter().enumerate() {
        bits |= u8::from(test(*entry)) << lane;
    }
    bits
}

#[cfg(test)]
mod tests {
    use stdx::Prng;

    use super::*;

    #[test]
    fn every_number_is_found_however_the_hashes_collide() {
        let mut prng = Prng::from_seed(1);
        for capacity in (0..70).chain([1_020, 1_025]) {
            // Equal hashes, also with an empty tag and in the last group, and random ones.
            for choices in [&[0][..], &[u32::MAX], &[0, 1 << 31, u32::MAX, 7], &[]] {
                let mut draw = |_| match prng.choose(choices) {
                    Some(hash) => *hash,
                    None => (prng.next_u64() >> 32) as u32,
                };
                let mut index = Index::with_capacity(capacity);
                let hashes: Vec<u32> = (0..index.capacity()).map(&mut draw).collect();
                assert!(hashes.len() >= capacity);
                for (number, hash) in hashes.iter().enumerate() {
                    assert_eq!(index.find(*hash, |it| it >= number), None);
                    index.insert(*hash, number);
                }
                for (number, hash) in hashes.iter().enumerate() {
                    assert_eq!(index.find(*hash, |it| it == number), Some(number));
                }
                assert_eq!(index.find(draw(0), |_| false), None);
            }
        }
    }

    #[test]
    fn renumbering_changes_one_entry() {
        let mut index = Index::with_capacity(20);
        (0..12).for_each(|number| index.insert(u32::MAX, number));
        index.renumber(u32::MAX, 10, 19);
        let has = |number: &usize| index.find(u32::MAX, |it| it == *number).is_some();
        assert!((0..20).filter(has).eq((0..10).chain([11, 19])));
    }
}
