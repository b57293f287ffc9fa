//! Writes whose tombstone one region has collected while another still has them.
//!
//! Usually the key is then absent, which marks the write as obsolete. But an older, concurrent write
//! of the key may arrive after the collection, and the obsolete write would beat it and return. A
//! row that is older than a write which its region knows shows this case. The write is then evicted
//! again, which also removes the older one, as it would have in any other order.

use crate::change::{Change, Entry, Key, Space};
use crate::stamp::Stamp;
use crate::table::{Row, Table};
use crate::vector::Vector;

/// Replaces the incoming writes that this region knows and no longer has with their evictions.
/// An absent key counts too, because its older write may be waiting for the disk.
pub(super) fn evict_forgotten(table: &Table, known: &Vector, changes: &mut [Change]) {
    for change in changes {
        let row = change.row();
        if is_evictable(&row)
            && known.covers(row.stamp)
            && table.row(row.space, row.name).is_none_or(|own| own.stamp < row.stamp)
        {
            *change = eviction(row.to_key(), row.stamp);
        }
    }
}

/// The evictions of this region's rows that a sender knows, although it has sent older ones.
pub(super) fn forgotten_by_sender(
    table: &Table,
    sent: &[Change],
    announced: &Vector,
) -> Vec<Change> {
    let forgotten = |change: &Change| {
        let row = change.row();
        let own = table.row(row.space, row.name)?;
        (is_evictable(&own) && row.stamp < own.stamp && announced.covers(own.stamp))
            .then(|| eviction(own.to_key(), own.stamp))
    };
    sent.iter().filter_map(forgotten).collect()
}

/// The rows of members and accounts are never collected.
const fn is_evictable(row: &Row<'_>) -> bool {
    row.value.is_some() && !matches!(row.space, Space::Region | Space::Account)
}

fn eviction(key: Key, stamp: Stamp) -> Change {
    Change::new(key, Entry { stamp, seen: stamp.time, value: None })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::stamp::{Incarnation, Origin, Time};

    /// A write of one key, by a region of its own.
    fn write(ms: u64) -> Change {
        let origin = Origin::new(Incarnation::new(ms), 1);
        let stamp = Stamp { time: Time::of_millis(ms), origin };
        let key = Key { space: Space::Value, name: "k".into() };
        Change::new(key, Entry { stamp, seen: Time::ZERO, value: Some("v".into()) })
    }

    fn table_of(change: Change) -> Table {
        let mut table = Table::new(0);
        table.apply(change, 0);
        table
    }

    #[test]
    fn a_write_is_evicted_only_if_the_region_with_an_older_one_knows_it() {
        let (older, newer) = (write(1), write(2));
        let stamp = newer.entry.stamp;
        let evicted = eviction(newer.key.clone(), stamp);
        let knows = Vector::from_iter([(stamp.origin, stamp.time)]);
        for (own, known, expected) in [
            (&older, &knows, &evicted),
            (&older, &Vector::default(), &newer),
            (&newer, &knows, &newer),
        ] {
            let mut incoming = [newer.clone()];
            evict_forgotten(&table_of(own.clone()), known, &mut incoming);
            assert_eq!(&incoming[0], expected);
        }
        let (table, sent) = (table_of(newer.clone()), [older]);
        assert_eq!(forgotten_by_sender(&table, &sent, &knows), [evicted]);
        assert_eq!(forgotten_by_sender(&table, &sent, &Vector::default()), []);
        assert_eq!(forgotten_by_sender(&table, &[newer], &knows), []);
    }
}
