//! Frees expired keys while a region is unreachable.
//!
//! Contents that it cannot have received are *evicted*: replaced by tombstones with their own
//! stamps, which beat no other write. It may have persisted any other key. The expiry record stays
//! until it is back, because that also applies to what it adds to the key meanwhile.

use geo_core::{Change, Entry, Row, Space, Time, Vector, member};

use crate::hash::field_counter;
use crate::keyspace::{Keyspace, PART_MARK};
use crate::view::{Cell, View};

/// Evicts a key's contents if it expired before `time_ms`, and returns their size.
pub(crate) fn evict(
    keys: &mut Keyspace<'_>,
    key: &[u8],
    time_ms: i64,
    absent: &Vector,
) -> Option<usize> {
    if keys.is_full() {
        return None;
    }
    let view = View { now_ms: time_ms, ..keys.view() };
    view.is_expired(key).then_some(())?;
    let value = unshared(view, Space::Value, key, absent);
    let rows = elements(view, key, absent).into_iter().flatten().chain(value);
    let tombstone = |row: Row<'_>| {
        let entry = Entry { stamp: row.stamp, seen: row.stamp.time, value: None };
        (Change::new(row.to_key(), entry), row.bytes())
    };
    let (tombstones, mut freed) = (rows.map(tombstone).collect::<Vec<_>>(), 0);
    for (tombstone, bytes) in tombstones {
        if keys.is_full() {
            break;
        }
        keys.stage(tombstone);
        freed += bytes;
    }
    (freed > 0).then_some(freed)
}

/// A key's members, fields and running totals, unless an unreachable region may have any of them.
fn elements<'a>(view: View<'a>, key: &[u8], absent: &Vector) -> Option<Vec<Row<'a>>> {
    // Its actors would keep their own writes.
    if view.replica.has_old_peer() {
        return None;
    }
    // A total includes the earlier ones since the creation time in its name.
    let is_new = |total: &Row<'_>| {
        let name = total.name.strip_suffix(&[PART_MARK]);
        name.and_then(<[u8]>::last_chunk).is_some_and(|created| {
            total.seen == Time::ZERO
                || absent.iter().all(|(_, time)| time.millis() < u64::from_be_bytes(*created))
        })
    };
    let is_total = |cell: &Cell<'_>| cell.value.is_some_and(|it| it.len() == size_of::<i64>());
    let mut rows = Vec::new();
    for cell in view.members(key, None) {
        rows.push(unshared(view, Space::Member, &member(key, cell.name).name, absent)?);
    }
    for cell in view.elements(Space::Count, key, None).filter(is_total) {
        let total = unshared(view, Space::Count, &member(key, cell.name).name, absent);
        // A native part has only its writer's ID, and is never deleted.
        rows.push(total.filter(|it| cell.name.len() > size_of::<u64>() && is_new(it))?);
    }
    for (field, cell) in view.field_cells(key, None) {
        if cell.name.is_empty() || is_total(&cell) {
            let row =
                unshared(view, Space::Wish, &field_counter(key, field).name(cell.name), absent);
            rows.push(row.filter(|it| cell.name.is_empty() || is_new(it))?);
        }
    }
    Some(rows)
}

/// A live, durable register, unless an unreachable region may have it.
fn unshared<'a>(view: View<'a>, space: Space, name: &[u8], absent: &Vector) -> Option<Row<'a>> {
    let (time, row) = (view.get(space, name)?.time, view.replica.table().row(space, name)?);
    // Logging the tombstone adds its stamp to the version vector, so that must cover it already.
    (time == row.stamp.time && !absent.covers(row.stamp) && view.replica.knows(row.stamp))
        .then_some(row)
}
