//! Merges the region's whole table, for a replica that starts or has fallen far behind.
//!
//! The replica takes the table as it is and adds its own newer rows, so it copies no key.

use crate::change::{Change, Entry, Key, Space};
use crate::planted::planted;
use crate::replica::{Replica, is_idempotency_record};
use crate::share::{BACKLOG_DIVISOR, SharedTable};
use crate::table::{Row, Table};

/// The spaces whose changes matter to watchers only.
const PLAIN_SPACES: [Space; 2] = [Space::Value, Space::Member];

/// Up to this many changes are merged one by one, however small the table is.
const CHANGES_MAX: usize = 1 << 17;

/// Takes the table of the next update. Spaces whose changes need not be shown are replaced in
/// a time that does not depend on their size; the changes of the others join the update.
pub(super) fn take_table(
    replica: &mut Replica,
    shared: SharedTable,
    seen: &mut impl FnMut(&Key, &Entry),
) {
    let SharedTable { mut table, since, latest } = shared;
    if !planted!(replica.identity, WallClockOnly) {
        replica.clock.observe(latest);
    }
    let replaced: &[Space] = if replica.is_watched { &[] } else { &PLAIN_SPACES };
    let is_small = |since: &u64| {
        let merged = Space::ALL.into_iter().filter(|it| !replaced.contains(it));
        let count: usize = merged.map(|space| table.count_in(space, *since)).sum();
        count <= CHANGES_MAX.max(table.len() / BACKLOG_DIVISOR)
    };
    let since = since.filter(|_| replica.is_ready && replica.table.has_seed_of(&table));
    let Some(since) = since.filter(is_small) else {
        return load(replica, table, seen);
    };
    // Every other row has come from the hub, whose table has it or a later one.
    let is_own = |row: &Row<'_>| row.stamp.origin == replica.identity.origin || row.is_eviction();
    for space in replaced {
        replica.table.take_space(&mut table, *space, is_own);
    }
    let update = replica.coming.front_mut().expect("it had the table");
    let changes = table.feed(since).map(|(_, row)| row.to_change());
    let changes: Vec<Change> = changes.chain(update.changes.by_ref()).collect();
    update.changes = changes.into_iter();
}

/// Merges a table by comparing every row.
fn load(replica: &mut Replica, table: Table, seen: &mut impl FnMut(&Key, &Entry)) {
    let former = core::mem::replace(&mut replica.table, table);
    replica.table.succeed(&former);
    let (mut own, mut kept) = (former.all().peekable(), Vec::new());
    for row in replica.table.all() {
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
        let is_wish = row.space == Space::Wish && !is_idempotency_record(row.space, row.name);
        if replica.is_ready || is_wish {
            let change = row.to_change();
            if let Some(before) = before
                && replica.confirmed
                && replica.identity.owns(&change.key)
            {
                replica.overruled.note(&before.to_change(), &change);
            }
            seen(&change.key, &change.entry);
        }
    }
    kept.extend(own.map(|row| row.to_change()));
    for change in kept {
        replica.table.apply(change, 0);
    }
}

fn beats(row: &Row<'_>, other: &Row<'_>) -> bool {
    row.stamp > other.stamp || row.to_entry().beats(&other.to_entry())
}
