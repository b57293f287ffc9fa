//! The change feed: keys in the order of their last change.

use std::collections::VecDeque;

use crate::change::Change;
use crate::table::{Place, TOGETHER, Table};

/// Positions that may be out of date before they are looked through.
const SLACK: usize = 1_024;

/// Keys in the order of their last change. A key that changes again moves to the end, so nobody is ever sent
/// what is out of date, and the feed is no longer than about twice the table, however many writes there are.
#[derive(Clone, Debug, Default)]
pub(crate) struct Feed {
    /// Positions grow. One is out of date when the table has another mark beside the key.
    items: VecDeque<(u64, Place)>,
    last: u64,
}

impl Feed {
    /// The position for a key that is about to change.
    pub(crate) fn push(&mut self, key: Place) -> u64 {
        self.last += 1;
        self.items.push_back((self.last, key));
        self.last
    }

    /// The latest position.
    pub(crate) const fn last(&self) -> u64 {
        self.last
    }

    /// Every position after one, with what changed there, unless that is out of date.
    pub(crate) fn after<'a>(
        &self,
        position: u64,
        table: &'a Table,
    ) -> impl Iterator<Item = (u64, Option<&'a Change>)> {
        let start = self.items.partition_point(|&(at, _)| at <= position);
        let items = self.items.range(start..).enumerate();
        items.map(move |(count, &(at, place))| {
            if count.is_multiple_of(TOGETHER) {
                let next = self.items.range(start + count..);
                table.fetch(next.map(|&(_, place)| place));
            }
            (at, table.marked(place, at))
        })
    }

    /// How many positions there are after one: at least as many as keys that changed since.
    pub(crate) fn count_after(&self, position: u64) -> usize {
        self.items.len() - self.items.partition_point(|&(at, _)| at <= position)
    }

    /// Drops what is out of date, if that is worth while.
    pub(crate) fn tidy(&mut self, table: &Table) {
        if self.items.len() > table.len() * 2 + SLACK {
            self.items
                .retain(|&(at, place)| table.marked(place, at).is_some());
        }
    }
}
