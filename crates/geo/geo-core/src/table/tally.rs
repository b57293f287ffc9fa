//! Tallies: the number of elements of a large set or hash, by class, kept current by every merge.
//!
//! A table keeps one only after a command has asked for it, and only while the collection is large.

use std::collections::BTreeMap;

use crate::change::Space;
use crate::family::{collection_of, family_of};
use crate::stamp::Stamp;
use crate::table::{Row, Table};

/// A collection with fewer rows, including tombstones, is counted again each time.
const ROWS_MIN: usize = 32;

/// The class of the element whose rows have a prefix; empty if the element does not count.
pub type Classify = fn(&Table, Space, &[u8]) -> Vec<u8>;

/// The number of elements in each class that has any.
pub type Classes = BTreeMap<Vec<u8>, usize>;

#[derive(Clone, Debug)]
pub(super) struct Tally {
    classify: Classify,
    rows: usize,
    classes: Classes,
}

/// The tallies of a space, by the prefix of their collection.
pub(super) type Tallies = BTreeMap<Box<[u8]>, Tally>;

impl Table {
    /// Counts the elements of the set or hash whose rows have a prefix.
    pub(crate) fn tally(&mut self, space: Space, prefix: &[u8], classify: Classify) -> Classes {
        if let Some(tally) = self.spaces[space.number()].tallies.get(prefix) {
            return tally.classes.clone();
        }
        let (mut tally, mut last) = (Tally { classify, rows: 0, classes: Classes::new() }, None);
        for row in self.rows(space, prefix, None) {
            tally.rows += 1;
            let element = family_of(space, row.name);
            if row.value.is_some() && last.replace(element) != Some(element) {
                reclassify(&mut tally.classes, &[], classify(self, space, element));
            }
        }
        if tally.rows >= ROWS_MIN {
            self.spaces[space.number()].tallies.insert(prefix.into(), tally.clone());
        }
        tally.classes
    }

    /// Whether it keeps the tally of the set or hash whose rows have a prefix.
    #[must_use]
    pub fn has_tally(&self, space: Space, prefix: &[u8]) -> bool {
        self.spaces[space.number()].tallies.contains_key(prefix)
    }

    /// As [`merge`](Self::merge), in a space that has tallies.
    pub(super) fn merge_tallied<T>(
        &mut self,
        row: &Row<'_>,
        mark: u64,
        inspect: impl FnOnce(Option<Row<'_>>) -> T,
    ) -> Result<T, Stamp> {
        let (space, element) = (row.space, family_of(row.space, row.name));
        let Some(classify) = self.tally_of(space, row.name).map(|it| it.classify) else {
            return self.store(row, mark, inspect);
        };
        let before = classify(self, space, element);
        let (is_new, result) = self.store(row, mark, |it| (it.is_none(), inspect(it)))?;
        let after = classify(self, space, element);
        let tally = self.tally_of(space, row.name).expect("it was found above");
        tally.rows += usize::from(is_new);
        reclassify(&mut tally.classes, &before, after);
        Ok(result)
    }

    /// Notes that a tombstone has left the table.
    pub(super) fn untally(&mut self, space: Space, name: &[u8]) {
        let tallies = &mut self.spaces[space.number()].tallies;
        if let Some(prefix) = collection_of(space, name)
            && let Some(tally) = tallies.get_mut(prefix)
        {
            tally.rows -= 1;
            if tally.rows < ROWS_MIN / 2 {
                tallies.remove(prefix);
            }
        }
    }

    fn tally_of(&mut self, space: Space, name: &[u8]) -> Option<&mut Tally> {
        self.spaces[space.number()].tallies.get_mut(collection_of(space, name)?)
    }
}

/// Moves an element from one class to another.
pub fn reclassify(classes: &mut Classes, before: &[u8], after: Vec<u8>) {
    if before == after {
        return;
    }
    if let Some(count) = classes.get_mut(before) {
        *count -= 1;
        if *count == 0 {
            classes.remove(before);
        }
    }
    if !after.is_empty() {
        *classes.entry(after).or_default() += 1;
    }
}
