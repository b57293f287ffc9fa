//! Searches for the keys of many commands at once.
//!
//! Before a [run](super::run) applies its commands, they name the keys that they are going to seek.
//! These are sorted and descend together. A node is scanned once for all its keys, and pages are read
//! in batches, so that their cache misses overlap. Each node leaves its keys a [`Hint`].
//!
//! A hint is the result of searching one node, so it holds until the node's entries move. A stored
//! page is unchanged while it has no frame, and a buffered node while it is
//! [marked](super::node::Node::mark). Hints only save time: without one, the node is searched.

use core::ops::Range;

use super::head::Head;
use super::keyspace::Map;
use super::node::{Child, EntryPosition, Node, NodeRef, Size, prefix_of};
use super::pages::{Id, Pages, page_key};
use crate::limits::PEEKED_PAGES_MAX;

/// The most keys that descend together. Their pages should fit the CPU cache.
pub(super) const KEYS_MAX: usize = 1 << NUMBER_BITS;
const NUMBER_BITS: u32 = u8::BITS;

/// The most bytes of all keys, which are copied.
const KEY_BYTES_MAX: usize = 256 << 10;

/// A tree with a lower root has a few dozen pages, which stay cached.
pub(super) const ROOT_LEVEL_MIN: u8 = 2;

/// A tree with more levels gets no hints.
const LEVELS_MAX: usize = 8;

/// A command may skip some keys that it named, so a seek looks at this many.
const CANDIDATES_MAX: usize = 4;

/// The keys that the next commands are expected to seek in one collection, in that order.
#[derive(Default)]
pub(super) struct Lookahead {
    id: Option<Id>,
    searches: Vec<Search>,
    /// The first search that no seek has passed.
    next: usize,
    keys: Vec<u8>,
    hints: Vec<Hint>,
    /// The searches of one map, by key: each is a key's prefix, with its number as the lowest byte.
    sorted: Vec<u64>,
    /// The pages to search, in breadth-first order.
    visits: Vec<Visit>,
}

struct Search {
    map: u8,
    key: Range<usize>,
    /// The numbers of its hints, by level. They end at the first that does not exist.
    route: [u16; LEVELS_MAX],
}

/// A page, and the part of the sorted searches that leads to it.
#[derive(Clone)]
struct Visit {
    page: u64,
    level: u8,
    searches: Range<usize>,
}

/// The place of some keys in one node.
pub(super) struct Hint {
    /// `None` for a stored page and for the root.
    pub(super) frame: Option<usize>,
    pub(super) size: Size,
    pub(super) spot: EntryPosition,
    /// Meaningless in a leaf.
    pub(super) child: Child,
}

/// The hints for one key.
#[derive(Clone, Copy, Default)]
pub(super) struct Route<'l> {
    numbers: &'l [u16],
    hints: &'l [Hint],
}

impl<'l> Route<'l> {
    #[inline]
    pub(super) fn at(self, level: u8) -> Option<&'l Hint> {
        let number = self.numbers.get(usize::from(level))?;
        self.hints.get(usize::from(*number))
    }
}

impl Lookahead {
    /// Returns true if a collection is large enough to gain from a lookahead.
    pub(super) fn pays_for(head: &Head) -> bool {
        let root = head.maps.first();
        root.is_some_and(|(_, root)| root.view().level() >= ROOT_LEVEL_MIN)
    }

    pub(super) const fn is_empty(&self) -> bool {
        self.searches.is_empty()
    }

    /// Adds the key that consists of `prefix` and `name`. Returns false if there is no room.
    #[inline]
    pub(super) fn expect(&mut self, map: Map, prefix: &[u8], name: &[u8]) -> bool {
        if self.searches.len() == KEYS_MAX || self.keys.len() + name.len() > KEY_BYTES_MAX {
            return false;
        }
        let start = self.keys.len();
        self.keys.extend_from_slice(prefix);
        self.keys.extend_from_slice(name);
        self.searches.push(Search {
            map: map.number(),
            key: start..self.keys.len(),
            route: [u16::MAX; LEVELS_MAX],
        });
        true
    }

    /// Searches for all keys. A search stops at a page that is not in memory or is damaged.
    pub(super) fn search(&mut self, pages: &mut Pages<'_>, head: &Head) {
        self.id = head.id;
        let Some(id) = self.id else {
            return;
        };
        // In a large tree, each key has its own pages at the two lowest levels.
        let count = self.searches.len();
        pages.buffer.reserve(5 * count / 2);
        self.visits.reserve(5 * count / 2);
        self.hints.reserve(4 * count);
        self.sorted.reserve(count);
        for (map, (_, root)) in (0..).zip(&head.maps) {
            if !(1..LEVELS_MAX).contains(&root.view().level().into()) {
                continue;
            }
            self.sort(map);
            self.visits.clear();
            self.search_node(root.mark(), None, 0..self.sorted.len());
            let mut done = 0;
            while done < self.visits.len() {
                let end = self.visits.len().min(done + PEEKED_PAGES_MAX);
                self.search_pages(pages, &id, done..end);
                done = end;
            }
        }
    }

    /// The hints for a key; none if it was not expected next.
    #[inline]
    pub(super) fn take(&mut self, id: Option<&Id>, map: usize, key: &[u8]) -> Route<'_> {
        let mut candidates = self.searches[self.next..].iter().take(CANDIDATES_MAX);
        let is_it = |it: &Search| usize::from(it.map) == map && self.keys[it.key.clone()] == *key;
        match candidates.position(is_it) {
            Some(skipped) if id == self.id.as_ref() => {
                self.next += skipped + 1;
                Route { numbers: &self.searches[self.next - 1].route, hints: &self.hints }
            }
            _ => Route::default(),
        }
    }

    fn sort(&mut self, map: u8) {
        let key = |search: &Search| &self.keys[search.key.clone()];
        self.sorted.clear();
        for (number, search) in self.searches.iter().enumerate() {
            if search.map == map {
                let prefix = prefix_of(key(search)) >> NUMBER_BITS;
                self.sorted.push(prefix << NUMBER_BITS | number as u64);
            }
        }
        self.sorted.sort_unstable();
        for ties in self.sorted.chunk_by_mut(|a, b| (a ^ b) >> NUMBER_BITS == 0) {
            ties.sort_unstable_by_key(|it| key(&self.searches[number_in(*it)]));
        }
    }

    fn search_pages(&mut self, pages: &mut Pages<'_>, id: &Id, mut visits: Range<usize>) {
        let mut page_keys = [page_key(id, 0); PEEKED_PAGES_MAX];
        let mut keys = [&[][..]; PEEKED_PAGES_MAX];
        let pairs = keys.iter_mut().zip(&mut page_keys);
        for ((key, page_key), visit) in pairs.zip(&self.visits[visits.clone()]) {
            page_key.set_page(visit.page);
            *key = page_key;
        }
        pages.records.peek_pages(&keys[..visits.len()], &mut |stored| {
            let Some(visit) = visits.next().map(|nth| self.visits[nth].clone()) else {
                return;
            };
            let stored = stored.map(NodeRef);
            let mut frame = pages.buffer.position(id, visit.page);
            // The first edit of a shared leaf would invalidate its other hints.
            if visit.level == 0 && visit.searches.len() > 1 {
                return;
            }
            // A stored page takes only one edit.
            if let (None, Some(node), 2..) = (frame, stored, visit.searches.len()) {
                frame = Some(pages.buffer.push(id, visit.page, Some(Node::copy_of(node))));
            }
            let inner = |at| pages.buffer.node(at).filter(|_| visit.level > 0);
            let node = frame.map_or(stored, |at| inner(at).map(Node::mark));
            if let Some(node) = node.filter(|it| it.level() == visit.level) {
                self.search_node(node, frame, visit.searches);
            }
        });
    }

    fn search_node(&mut self, node: NodeRef<'_>, frame: Option<usize>, mut searches: Range<usize>) {
        let (level, size, mut from) = (node.level(), node.size(), EntryPosition::FIRST);
        while let Some(first) = searches.next() {
            let key = |entry: u64| &self.keys[self.searches[number_in(entry)].key.clone()];
            let mut child = Child::default();
            if let Some(level) = level.checked_sub(1) {
                let Some(found) = node.find_child_from(from, key(self.sorted[first])) else {
                    continue;
                };
                (from, child) = found;
                if !searches.is_empty() {
                    let rest = &self.sorted[searches.clone()];
                    searches.start += node.key_after(from).map_or(rest.len(), |bound| {
                        let prefix = prefix_of(bound) >> NUMBER_BITS;
                        let order = |it: u64| (it >> NUMBER_BITS).cmp(&prefix);
                        let order = |it: u64| order(it).then_with(|| key(it).cmp(bound));
                        rest.iter().take_while(|it| order(**it).is_lt()).count()
                    });
                }
                self.visits.push(Visit {
                    page: child.page,
                    level,
                    searches: first..searches.start,
                });
            } else {
                from = node.find(key(self.sorted[first]));
            }
            let number = u16::try_from(self.hints.len()).unwrap_or(u16::MAX);
            for entry in &self.sorted[first..searches.start] {
                self.searches[number_in(*entry)].route[usize::from(level)] = number;
            }
            self.hints.push(Hint { frame, size, spot: from, child });
        }
    }
}

/// The number of the search in an entry of the sorted list.
#[inline]
fn number_in(entry: u64) -> usize {
    entry.to_le_bytes()[0].into()
}
