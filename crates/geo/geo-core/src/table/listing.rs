//! Ordered reads of a table. A command starts several, so their state is a few words.

use core::ops::Bound;

use crate::change::Space;
use crate::family::collection_of;
use crate::table::cow::CowPartition;
use crate::table::partition::Rows;
use crate::table::{Row, TOGETHER, Table};

/// The rows that have a prefix, in order, including tombstones.
#[derive(Debug, Default)]
pub struct TableRows<'a> {
    /// `None` if no row is left.
    rows: Option<Rows<'a>>,
    later: &'a [CowPartition],
    /// It is borrowed from a name in the table, so that the caller's need not outlive the listing.
    prefix: &'a [u8],
}

impl Table {
    /// False only if the set or hash whose rows have a prefix has none.
    #[must_use]
    #[inline]
    pub fn may_have_collection(&self, space: Space, prefix: &[u8]) -> bool {
        let keys = &self.spaces[space.number()];
        let (first, later) = keys.partitions[keys.locate(prefix)..].split_at(1);
        first[0].may_have_collection(&self.hasher, prefix)
            || later.first().is_some_and(|it| it.segment.start.starts_with(prefix))
    }

    /// As [`fetch`](Self::fetch), for the first rows of the sets or hashes that have these prefixes.
    pub fn fetch_collections<'a>(&self, space: Space, prefixes: impl Iterator<Item = &'a [u8]>) {
        let (mut places, mut count) = ([None; TOGETHER], 0);
        for (place, prefix) in places.iter_mut().zip(prefixes) {
            let segment = &*self.spaces[space.number()].partition(prefix).segment;
            let hash = self.hash(space, prefix);
            segment.prefetch_collection(hash);
            (*place, count) = (Some((segment, hash)), count + 1);
        }
        let mut found = [None; TOGETHER];
        for (first, (segment, hash)) in found.iter_mut().zip(places[..count].iter().flatten()) {
            *first = segment.probe_collection(*hash).map(|ordinal| (segment, ordinal));
        }
        (found[..count].iter().flatten()).for_each(|(segment, first)| segment.prefetch(*first));
    }

    /// The rows of a space that have a prefix, from a bound on that does not precede it.
    pub(super) fn listing(
        &self,
        space: Space,
        prefix: &[u8],
        start: Bound<&[u8]>,
    ) -> TableRows<'_> {
        let keys = &self.spaces[space.number()];
        let at = match start {
            Bound::Included(name) | Bound::Excluded(name) => keys.locate(name),
            Bound::Unbounded => 0,
        };
        let (partition, later) = (&keys.partitions[at], &keys.partitions[at + 1..]);
        let is_whole = matches!(start, Bound::Included(name) if name.len() == prefix.len())
            && collection_of(space, prefix).is_some_and(|it| it.len() == prefix.len());
        let rows = if is_whole {
            partition.collection(&self.hasher, prefix)
        } else {
            partition.rows(&self.hasher, start)
        };
        let has_prefix = |name: &&[u8]| name.starts_with(prefix);
        let found = rows.first_name().filter(has_prefix);
        match found.or_else(|| Some(&*later.first()?.segment.start).filter(has_prefix)) {
            Some(name) => TableRows { rows: Some(rows), later, prefix: &name[..prefix.len()] },
            None => TableRows::default(),
        }
    }
}

impl<'a> Iterator for TableRows<'a> {
    type Item = Row<'a>;

    #[inline]
    fn next(&mut self) -> Option<Row<'a>> {
        loop {
            let rows = self.rows.as_mut()?;
            match (rows.next(), self.later) {
                (Some((row, _)), _) if row.name.starts_with(self.prefix) => return Some(row),
                (None, [next, later @ ..]) if next.segment.start.starts_with(self.prefix) => {
                    (*rows, self.later) = (next.rows(rows.hasher, Bound::Unbounded), later);
                }
                _ => self.rows = None,
            }
        }
    }
}
