//! A sorted set of names, packed into blocks to minimize memory overhead.

use core::cmp::Ordering;
use core::ops::Bound;
use std::collections::BTreeMap;

/// The limits on a block's names and bytes. A single name may exceed the byte limit.
const NAMES_MAX: usize = 64;
const BYTES_MAX: usize = 4 << 10;

/// A block with fewer names is merged into the previous one, if they fit.
const NAMES_MIN: usize = NAMES_MAX / 4;

/// A set of names that are listed in order.
#[derive(Clone, Debug, Default)]
pub(crate) struct Names {
    /// A block's key is at most its first name, and greater than every name of the previous block.
    blocks: BTreeMap<Box<[u8]>, Block>,
}

/// Concatenated names, and the end offset of each.
#[derive(Clone, Debug, Default)]
struct Block {
    bytes: Vec<u8>,
    ends: Vec<u32>,
}

/// Names in order.
#[derive(Debug)]
pub(crate) struct Listed<'a> {
    names: &'a Names,
    /// The block of the next name, and its index there.
    block: Option<&'a Block>,
    at: usize,
}

impl Names {
    /// Adds a name, unless it is present.
    pub(crate) fn insert(&mut self, name: &[u8]) {
        let Some((_, block)) = self.blocks.range_mut::<[u8], _>(up_to(name)).next_back() else {
            self.blocks.insert(Box::default(), Block::of(name));
            return;
        };
        let Err(at) = block.find(name) else {
            return;
        };
        if block.has_room(name) {
            return block.insert(at, name);
        }
        if at == block.ends.len() {
            // Names often arrive in order: start a new block, so that the full one stays full.
            self.blocks.insert(name.into(), Block::of(name));
            return;
        }
        let middle = block.ends.len() / 2;
        let mut right = block.split_off(middle);
        if at <= middle {
            block.insert(at, name);
        } else {
            right.insert(at - middle, name);
        }
        self.blocks.insert(right.name(0).into(), right);
    }

    /// Removes a name, if it is present.
    pub(crate) fn remove(&mut self, name: &[u8]) {
        let Some((first, block)) = self.blocks.range_mut::<[u8], _>(up_to(name)).next_back() else {
            return;
        };
        let Ok(at) = block.find(name) else {
            return;
        };
        block.remove(at);
        if block.ends.len() < NAMES_MIN {
            let first = first.clone();
            self.join(first);
        }
    }

    /// Merges a block into the previous one, if they fit.
    fn join(&mut self, first: Box<[u8]>) {
        let Some(block) = self.blocks.remove(&first) else {
            return;
        };
        let before = self.blocks.range_mut::<[u8], _>(up_to(&first)).next_back();
        match before.filter(|(_, before)| before.has_room_for(&block)) {
            Some((_, before)) => before.append(&block),
            None if block.ends.is_empty() => {}
            None => {
                self.blocks.insert(first, block);
            }
        }
    }

    /// The names in order, starting at a bound.
    #[inline]
    pub(crate) fn listed(&self, start: Bound<&[u8]>) -> Listed<'_> {
        if self.blocks.is_empty() {
            return Listed { names: self, block: None, at: 0 };
        }
        let (name, is_behind) = match start {
            Bound::Included(name) => (name, false),
            Bound::Excluded(name) => (name, true),
            Bound::Unbounded => (&[][..], false),
        };
        let first = self.blocks.range::<[u8], _>(up_to(name)).next_back();
        let found = first.map(|(_, block)| match block.find(name) {
            Ok(at) => (block, at + usize::from(is_behind)),
            Err(at) => (block, at),
        });
        match found.filter(|(block, at)| *at < block.ends.len()) {
            Some((block, at)) => Listed { names: self, block: Some(block), at },
            None => self.blocks_after(name),
        }
    }

    /// The names of the blocks whose keys follow a name.
    fn blocks_after(&self, name: &[u8]) -> Listed<'_> {
        let later = self.blocks.range::<[u8], _>((Bound::Excluded(name), Bound::Unbounded));
        let block = later.map(|(_, block)| block).find(|block| !block.ends.is_empty());
        Listed { names: self, block, at: 0 }
    }
}

impl<'a> Listed<'a> {
    #[inline]
    pub(crate) fn peek(&self) -> Option<&'a [u8]> {
        self.block.map(|block| block.name(self.at))
    }
}

impl<'a> Iterator for Listed<'a> {
    type Item = &'a [u8];

    #[inline]
    fn next(&mut self) -> Option<&'a [u8]> {
        let (block, name) = self.block.zip(self.peek())?;
        self.at += 1;
        if self.at == block.ends.len() {
            *self = self.names.blocks_after(name);
        }
        Some(name)
    }
}

const fn up_to(name: &[u8]) -> (Bound<&[u8]>, Bound<&[u8]>) {
    (Bound::Unbounded, Bound::Included(name))
}

impl Block {
    fn of(name: &[u8]) -> Self {
        let mut block = Self::default();
        block.insert(0, name);
        block
    }

    fn has_room(&self, name: &[u8]) -> bool {
        self.ends.len() < NAMES_MAX && self.bytes.len() + name.len() <= BYTES_MAX
    }

    fn has_room_for(&self, other: &Self) -> bool {
        self.ends.len() + other.ends.len() <= NAMES_MAX
            && self.bytes.len() + other.bytes.len() <= BYTES_MAX
    }

    fn start(&self, at: usize) -> usize {
        at.checked_sub(1).map_or(0, |before| self.ends[before] as usize)
    }

    fn name(&self, at: usize) -> &[u8] {
        &self.bytes[self.start(at)..self.ends[at] as usize]
    }

    /// A name's index, or its insertion point.
    fn find(&self, name: &[u8]) -> Result<usize, usize> {
        let (mut low, mut high) = (0, self.ends.len());
        while low < high {
            let middle = usize::midpoint(low, high);
            match self.name(middle).cmp(name) {
                Ordering::Less => low = middle + 1,
                Ordering::Equal => return Ok(middle),
                Ordering::Greater => high = middle,
            }
        }
        Err(low)
    }

    fn insert(&mut self, at: usize, name: &[u8]) {
        let start = self.start(at);
        // Grow in small steps, because there are very many blocks.
        grow(&mut self.bytes, name.len(), 256);
        grow(&mut self.ends, 1, 16);
        self.bytes.splice(start..start, name.iter().copied());
        self.ends.insert(at, position(start));
        for end in &mut self.ends[at..] {
            *end += position(name.len());
        }
    }

    fn remove(&mut self, at: usize) {
        let (start, end) = (self.start(at), self.ends.remove(at) as usize);
        self.bytes.drain(start..end);
        for later in &mut self.ends[at..] {
            *later -= position(end - start);
        }
    }

    fn split_off(&mut self, at: usize) -> Self {
        let start = self.start(at);
        let bytes = self.bytes.split_off(start);
        let ends = self.ends.split_off(at);
        let ends = ends.into_iter().map(|end| end - position(start));
        Self { bytes, ends: ends.collect() }
    }

    fn append(&mut self, other: &Self) {
        let start = position(self.bytes.len());
        self.bytes.extend_from_slice(&other.bytes);
        self.ends.extend(other.ends.iter().map(|end| start + end));
    }
}

/// Reserves capacity for `more` items, plus some slack.
fn grow<T>(items: &mut Vec<T>, more: usize, step: usize) {
    if items.capacity() - items.len() < more {
        items.reserve_exact(more.max(step));
    }
}

fn position(at: usize) -> u32 {
    u32::try_from(at).expect("a name has less than a megabyte, and a block little more")
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use stdx::Prng;

    use super::*;

    /// Compares with a `BTreeSet`.
    fn compare(seed: u64, names: usize, mut name: impl FnMut(usize) -> Vec<u8>) {
        let mut random = Prng::from_seed(seed);
        let (mut packed, mut right) = (Names::default(), BTreeSet::new());
        for step in 0..20_000 {
            let name = name(random.index(names));
            // The set first grows, then shrinks.
            if random.below(10) < if step < 10_000 { 8 } else { 2 } {
                packed.insert(&name);
                right.insert(name);
            } else {
                packed.remove(&name);
                right.remove(&name);
            }
            if step % 500 == 0 {
                assert!(packed.listed(Bound::Unbounded).eq(right.iter()));
                let is_small = |block: &Block| {
                    let names = block.ends.len();
                    names <= NAMES_MAX && (names == 1 || block.bytes.len() <= BYTES_MAX)
                };
                assert!(packed.blocks.values().all(is_small));
            }
            if step % 50 == 0 {
                let from = right.iter().nth(random.index(200)).cloned();
                let from = from.unwrap_or_else(|| b"k7".to_vec());
                for start in [Bound::Included(&from[..]), Bound::Excluded(&from[..])] {
                    let listed = packed.listed(start).take(200);
                    let wanted = right.range::<[u8], _>((start, Bound::Unbounded)).take(200);
                    assert!(listed.eq(wanted), "from {start:?}");
                }
            }
        }
    }

    #[test]
    fn names_are_listed_as_a_set_lists_them() {
        compare(1, 3_000, |number| format!("k{number}").into_bytes());
        compare(2, 200, |number| vec![b'x'; number * 40]);
    }

    #[test]
    fn names_that_come_in_order_fill_their_blocks() {
        let mut names = Names::default();
        for number in 0..64_000 {
            names.insert(format!("key:{number:012}").as_bytes());
        }
        let blocks = names.blocks.values();
        let bytes: usize =
            blocks.map(|block| block.bytes.capacity() + 4 * block.ends.capacity()).sum();
        assert!(names.blocks.len() == 1_000 && bytes <= 64_000 * 20, "{bytes}");
    }

    #[test]
    fn blocks_are_joined_after_removals() {
        let mut names = Names::default();
        let name = |number: usize| format!("key:{number:012}").into_bytes();
        for number in 0..6_400 {
            names.insert(&name(number));
        }
        for number in (0..6_400).filter(|number| number % 16 != 0) {
            names.remove(&name(number));
        }
        let left = (0..400).map(|number| name(number * 16));
        assert!(names.listed(Bound::Unbounded).eq(left.clone()));
        // Without merging, a hundred blocks would remain, with four names each.
        assert!(names.blocks.len() <= 25, "{}", names.blocks.len());
        left.for_each(|name| names.remove(&name));
        assert!(names.blocks.is_empty());
    }
}
