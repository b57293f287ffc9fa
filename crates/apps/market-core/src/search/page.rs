//! Turns matches into a page: filters, counts, one result per product, and the cursor.

use std::collections::{BTreeMap, BinaryHeap};

use super::{Counts, Cursor, Facts, Found, Index, Order, Query, slot};
use crate::category::CategoryId;

impl Index {
    /// Updates the counts and the products for an item that is added or about to be removed.
    pub(super) fn recount(&mut self, item: u64, facts: Facts, is_added: bool) {
        if facts.is_hidden {
            return;
        }
        let (mut before, mut after) = ((!is_added).then_some(item), is_added.then_some(item));
        if facts.product != 0 {
            let variants = self.products.entry(facts.product).or_default();
            before = variants.last().copied();
            if is_added {
                variants.insert(item);
            } else {
                variants.remove(&item);
            }
            after = variants.last().copied();
            if after.is_none() {
                self.products.remove(&facts.product);
            }
        }
        if let Some(facts) = before.and_then(|item| self.facts[slot(item)]) {
            *self.counts.entry(facts.shop_category).or_default() -= 1;
        }
        if let Some(facts) = after.and_then(|item| self.facts[slot(item)]) {
            *self.counts.entry(facts.shop_category).or_default() += 1;
        }
    }

    /// Pages through all items, newest first. This is the front page, and needs no ranking.
    pub(super) fn newest(
        &self,
        query: &Query,
        is_wanted: &dyn Fn(CategoryId) -> bool,
    ) -> (Found, Counts) {
        let end = query.after.map_or(u64::MAX, |after| after.item);
        let older = self.all().rev().skip_while(|(item, _)| *item >= end);
        let fitting = older.filter(|(item, facts)| {
            let variants = self.products.get(&facts.product);
            !facts.is_hidden
                && variants.is_none_or(|variants| variants.last() == Some(item))
                && is_wanted(facts.shop_category)
        });
        let cursors = fitting.map(|(item, _)| Cursor { rank: 0, item });
        let mut counts = self.counts.clone();
        counts.retain(|_, count| *count > 0);
        (found(cursors, query.most), counts)
    }

    /// Pages through matches, given with their scores.
    pub(super) fn page(
        &self,
        query: &Query,
        is_wanted: &dyn Fn(CategoryId) -> bool,
        matches: impl Iterator<Item = (u64, u16)>,
    ) -> (Found, Counts) {
        let mut counts = Counts::new();
        // A max-heap of the best positions: one page, and one more to tell that there is a next.
        let mut best = BinaryHeap::with_capacity(query.most + 1);
        let after = query.after.map(|it| (it.rank, u64::MAX - it.item));
        let mut offer = |position: (u64, u64), category: CategoryId| {
            *counts.entry(category).or_default() += 1;
            if after.is_some_and(|after| position <= after) || !is_wanted(category) {
                return;
            }
            if best.len() <= query.most {
                best.push(position);
            } else if let Some(mut last) = best.peek_mut()
                && position < *last
            {
                *last = position;
            }
        };
        let mut products = BTreeMap::new();
        for (item, score) in matches {
            let facts = self.facts[slot(item)];
            let facts = facts.filter(|it| !it.is_hidden && query.price.contains(&it.price));
            let Some(facts) = facts else {
                continue;
            };
            // The smallest rank comes first, and of equal ones the newest item.
            let rank = match query.order {
                Order::Best => u64::from(u16::MAX - score),
                Order::Newest => 0,
                Order::Cheapest => facts.price.unsigned_abs(),
            };
            let result = ((rank, u64::MAX - item), facts.shop_category);
            if facts.product == 0 {
                offer(result.0, result.1);
            } else {
                let first = products.entry(facts.product).or_insert(result);
                *first = result.min(*first);
            }
        }
        for (position, category) in products.into_values() {
            offer(position, category);
        }
        let ranked = best.into_sorted_vec().into_iter();
        let cursors = ranked.map(|(rank, inverse)| Cursor { rank, item: u64::MAX - inverse });
        (found(cursors, query.most), counts)
    }
}

/// Takes up to `most` results.
fn found(mut results: impl Iterator<Item = Cursor>, most: usize) -> Found {
    let page: Vec<Cursor> = results.by_ref().take(most).collect();
    Found {
        items: page.iter().map(|cursor| cursor.item).collect(),
        next: results.next().and_then(|_| page.last().copied()),
        ..Found::default()
    }
}
