//! Merges the region's whole table, for a replica that starts or has fallen far behind.
//!
//! The replica takes the table as it is and adds its own newer rows, so it copies no key.

use crate::change::{Entry, Key, Space};
use crate::planted::planted;
use crate::replica::{Replica, is_idempotency_record};
use crate::table::{Row, Table};

impl Replica {
    pub(super) fn load(&mut self, table: Table, seen: &mut impl FnMut(&Key, &Entry)) {
        let former = core::mem::replace(&mut self.table, table);
        let (mut own, mut kept) = (former.all().peekable(), Vec::new());
        for row in self.table.all() {
            let key = (row.space, row.name);
            while let Some(absent) = own.next_if(|it| (it.space, it.name) < key) {
                kept.push(absent.to_change());
            }
            let before = own.next_if(|it| (it.space, it.name) == key);
            if let Some(before) = before {
                if before.has_entry_of(&row) {
                    continue;
                }
                if !beats(&row, &before) {
                    kept.push(before.to_change());
                    continue;
                }
            }
            if !planted!(self.identity, WallClockOnly) {
                self.clock.observe(row.stamp.time);
            }
            let is_wish = row.space == Space::Wish && !is_idempotency_record(row.space, row.name);
            if self.is_ready || is_wish {
                let change = row.to_change();
                if let Some(before) = before
                    && self.confirmed
                    && self.identity.owns(&change.key)
                {
                    self.overruled.note(&before.to_change(), &change);
                }
                seen(&change.key, &change.entry);
            }
        }
        kept.extend(own.map(|row| row.to_change()));
        for change in kept {
            self.table.apply(change, 0);
        }
    }
}

fn beats(row: &Row<'_>, other: &Row<'_>) -> bool {
    row.stamp > other.stamp || row.to_entry().beats(&other.to_entry())
}
