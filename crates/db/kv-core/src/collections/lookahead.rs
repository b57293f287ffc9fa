//! Searches for the keys of many commands at once, so that their cache misses overlap.
//!
//! A search in a large tree waits for memory at each of its lowest levels. Before a
//! [run](super::run) applies its commands, they name the keys that they are going to seek.
//! These descend together, with one batched read per level, and leave a [`Hint`] for each node.
//!
//! A hint is the result of searching one node for one key, so it holds until the node's entries
//! move. A stored page is unchanged while it has no frame, and a buffered node while it is
//! [marked](super::node::Node::mark). Hints only save time: without one, the node is searched.

use core::ops::Range;

use super::head::Head;
use super::keyspace::Map;
use super::node::{Child, NodeRef, Size, Spot};
use super::pages::{Id, PageKey, Pages, page_key};
use crate::value::Kind;

/// The most keys that descend together. Their pages should fit the CPU cache.
pub(super) const KEYS_MAX: usize = 64;

/// A tree with a lower root has a few dozen pages, which stay cached.
const ROOT_LEVEL_MIN: u8 = 2;

/// A command may skip some keys that it named, so a seek looks at this many.
const CANDIDATES_MAX: usize = 4;

/// Stands for the root, which has no page number.
pub(super) const ROOT: u64 = u64::MAX;

/// The keys that the next commands are expected to seek in one collection, in that order.
pub(super) struct Lookahead {
    id: Option<Id>,
    searches: Vec<Search>,
    /// The first search that no seek has passed.
    next: usize,
    keys: Vec<u8>,
    hints: Vec<Option<Hint>>,
}

struct Search {
    map: u8,
    key: Range<usize>,
    /// Its hints, by level.
    hints: Range<usize>,
    /// The page to search next, and its level.
    pending: Option<(u64, u8)>,
}

/// The place of a key in one node.
#[derive(Clone, Copy)]
pub(super) struct Hint {
    pub(super) page: u64,
    pub(super) size: Size,
    pub(super) spot: Spot,
    /// Meaningless in a leaf.
    pub(super) child: Child,
}

impl Lookahead {
    pub(super) fn new() -> Box<Self> {
        Box::new(Self {
            id: None,
            searches: Vec::with_capacity(KEYS_MAX / 2),
            next: 0,
            keys: Vec::with_capacity(16 * KEYS_MAX),
            hints: Vec::new(),
        })
    }

    /// Returns true if a collection is large enough to gain from a lookahead.
    pub(super) fn pays_for(head: &Head) -> bool {
        let root = head.maps.first();
        root.is_some_and(|(_, root)| root.view().level() >= ROOT_LEVEL_MIN)
    }

    /// Adds the key that consists of `prefix` and `name`. Returns false if there is no room.
    #[inline]
    pub(super) fn expect(&mut self, map: Map, prefix: &[u8], name: &[u8]) -> bool {
        if self.searches.len() == KEYS_MAX {
            return false;
        }
        let start = self.keys.len();
        self.keys.extend_from_slice(prefix);
        self.keys.extend_from_slice(name);
        self.searches.push(Search {
            map: map.number(),
            key: start..self.keys.len(),
            hints: 0..0,
            pending: None,
        });
        true
    }

    /// Searches for all keys. A search stops at a page that is not in memory or is damaged.
    pub(super) fn search(&mut self, pages: &mut Pages<'_>, head: &Head) {
        self.id = head.id;
        let Some(id) = self.id else {
            return;
        };
        let levels = head.maps.iter().map(|(_, root)| root.view().level()).max();
        (self.hints).reserve(self.searches.len() * (usize::from(levels.unwrap_or(0)) + 1));
        for nth in 0..self.searches.len() {
            if let Some((_, root)) = head.maps.get(usize::from(self.searches[nth].map)) {
                let start = self.hints.len();
                let end = start + usize::from(root.view().level()) + 1;
                self.hints.resize(end, None);
                self.searches[nth].hints = start..end;
                self.step(nth, ROOT, root.mark());
            }
        }
        let mut waiting = Vec::<(usize, PageKey)>::with_capacity(self.searches.len());
        loop {
            for nth in 0..self.searches.len() {
                if let Some(page) = self.pass_buffered(nth, pages, &id) {
                    waiting.push((nth, page_key(&id, page)));
                }
            }
            if waiting.is_empty() {
                return;
            }
            let mut keys = [&[][..]; KEYS_MAX];
            for (key, (_, page_key)) in keys.iter_mut().zip(&waiting) {
                *key = page_key;
            }
            let (keys, mut searches) = (&keys[..waiting.len()], waiting.iter());
            pages.records.peek_all(keys, &mut |record| {
                if let Some(&(nth, _)) = searches.next()
                    && let Some((page, level)) = self.searches[nth].pending.take()
                    && let Some((_, bytes)) = record.filter(|(meta, _)| meta.kind == Kind::Page)
                    && NodeRef(&bytes).level() == level
                {
                    self.step(nth, page, NodeRef(&bytes));
                }
            });
            searches.for_each(|(nth, _)| self.searches[*nth].pending = None);
            waiting.clear();
        }
    }

    /// The hints for a key, by level; none if it was not expected next.
    #[inline]
    pub(super) fn take(&mut self, id: Option<&Id>, map: usize, key: &[u8]) -> &[Option<Hint>] {
        let mut candidates = self.searches[self.next..].iter().take(CANDIDATES_MAX);
        let is_it = |it: &Search| usize::from(it.map) == map && self.keys[it.key.clone()] == *key;
        match candidates.position(is_it) {
            Some(skipped) if id == self.id.as_ref() => {
                self.next += skipped + 1;
                &self.hints[self.searches[self.next - 1].hints.clone()]
            }
            _ => &[],
        }
    }

    /// Continues a search through buffered pages. Returns the stored page that it needs next.
    #[inline]
    fn pass_buffered(&mut self, nth: usize, pages: &mut Pages<'_>, id: &Id) -> Option<u64> {
        loop {
            let (page, level) = self.searches[nth].pending?;
            let Some(frame) = pages.buffer.position(id, page) else {
                return Some(page);
            };
            self.searches[nth].pending = None;
            // The command that needs a damaged page reports it.
            self.step(nth, page, pages.buffered(frame, level).ok()?.mark());
        }
    }

    fn step(&mut self, nth: usize, page: u64, node: NodeRef<'_>) {
        let search = &mut self.searches[nth];
        let key = &self.keys[search.key.clone()];
        let (spot, child) = match node.level().checked_sub(1) {
            None => (node.find(key), Child { page, len: 0 }),
            Some(below) => {
                let Some((spot, child)) = node.find_child(key) else {
                    return;
                };
                search.pending = Some((child.page, below));
                (spot, child)
            }
        };
        self.hints[search.hints.start + usize::from(node.level())] = Some(Hint {
            page,
            size: node.size(),
            spot,
            child,
        });
    }
}
