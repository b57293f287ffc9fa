//! Reading an element and then changing it, with one descent for both.

use core::ops::Range;

use super::{Collection, Direction, Keyspace, Map, Value};
use crate::collections::failure::{Done, Failure};
use crate::collections::lookahead::Lookahead;
use crate::collections::tree::Path;

/// A [`Path`] is valid until its map is next used.
impl Keyspace<'_> {
    /// If a key holds a large collection, searches for the keys that `expect` names in it, and
    /// returns true. It never fails: the command that needs a damaged record reports it.
    pub(in crate::collections) fn look_ahead(
        &mut self,
        key: &[u8],
        expect: impl FnOnce(&mut Self, Collection, &mut Lookahead),
    ) -> bool {
        let collection = self.load(key).ok().map(Collection);
        let is_large = |it: &Collection| self.entries.head(*it).is_some_and(Lookahead::pays_for);
        let Some(collection) = collection.filter(is_large) else {
            return false;
        };
        let mut lookahead = Box::<Lookahead>::default();
        expect(self, collection, &mut lookahead);
        if lookahead.is_empty() {
            return false;
        }
        if let Value::Collection(head) = &self.entries.list[collection.0].value {
            lookahead.search(&mut self.pages, head);
        }
        self.lookahead = Some(lookahead);
        true
    }

    /// Visits a range of ranks as [`Self::scan`] does, and removes all of it. Returns the number
    /// of elements.
    pub(in crate::collections) fn drain(
        &mut self,
        map: Map,
        ranks: Range<u64>,
        direction: Direction,
        visit: impl FnMut(&[u8], &[u8]) -> bool,
    ) -> Result<u64, Failure> {
        if ranks.end.min(self.len(map)).saturating_sub(ranks.start) != 1 {
            self.scan(map, ranks.clone(), direction, visit)?;
            return self.remove_range(map, ranks);
        }
        self.remove_with(map, ranks.start, visit, |_, _| Ok(()))?;
        Ok(1)
    }

    /// Removes the element at an existing rank. Before that, `read` gets its key and value, and
    /// `between` gets the result and may change other maps.
    pub(in crate::collections) fn remove_with<T>(
        &mut self,
        map: Map,
        rank: u64,
        read: impl FnOnce(&[u8], &[u8]) -> T,
        between: impl FnOnce(&mut Self, T) -> Done,
    ) -> Done {
        let (mut path, mut tree) = (Path::default(), self.tree(map)?);
        tree.seek_rank(rank, false, &mut path)?;
        let found = tree.element(&path, read)?;
        between(self, found)?;
        self.entries.list[map.0.0].is_dirty = true;
        match path.leaves_siblings() {
            true => self.tree(map)?.edit(&path, None),
            false => self.tree(map)?.splice_range(rank..rank + 1, None),
        }
    }

    /// Passes the value of a key to `found` if there is one. Returns true if `path` now leads to
    /// the key or its gap, for [`Self::put_at`].
    pub(in crate::collections) fn seek(
        &mut self,
        map: Map,
        key: &[u8],
        path: &mut Path,
        found: &mut dyn FnMut(&[u8]),
    ) -> Result<bool, Failure> {
        let mut tree = self.tree(map)?;
        if !tree.seek(key, path)? {
            return tree.get(key, found).map(|_| false);
        }
        if path.exists() {
            tree.element(path, |_, value| found(value))?;
        }
        Ok(true)
    }

    /// [`Self::put`] for the key that a path leads to.
    pub(in crate::collections) fn put_at(
        &mut self,
        map: Map,
        path: &Path,
        key: &[u8],
        value: &[u8],
    ) -> Done {
        self.check_size(key, value)?;
        self.entries.list[map.0.0].is_dirty = true;
        self.tree(map)?.edit(path, Some((key, value)))
    }
}
