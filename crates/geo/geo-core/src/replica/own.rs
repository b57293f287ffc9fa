//! Single-writer keys: this actor's parts of counters, and its region's parts of accounts.
//!
//! The owner's clock is monotonic, so its last write normally wins. The exception is a stale
//! copy of a part with a corrected timestamp (see `old_data`). The owner then rewrites its value.

use std::collections::BTreeMap;

use bytes::Bytes;

use crate::change::{Change, Key, Space};
use crate::codec::Reader;
use crate::replica::account::holder;
use crate::replica::{Identity, Replica};
use crate::stamp::Time;

/// Own parts that a stale copy has replaced in the table.
#[derive(Debug, Default)]
pub(super) struct Overruled(BTreeMap<Key, OwnValue>);

/// The key's true value.
#[derive(Clone, Debug)]
struct OwnValue {
    value: Option<Bytes>,
    /// It is being written to disk, with a new stamp.
    is_written: bool,
}

impl Overruled {
    /// Records that another region's change has replaced an own part.
    pub(super) fn note(&mut self, before: &Change, change: &Change) {
        if before.entry.value == change.entry.value {
            self.0.remove(&change.key);
        } else {
            let truth = || OwnValue { value: before.entry.value.clone(), is_written: false };
            self.0.entry(change.key.clone()).or_insert_with(truth);
        }
    }

    /// Records that the owner has written a key, and whether that write won.
    pub(super) fn settle(&mut self, key: &Key, counts: bool) {
        if counts {
            self.0.remove(key);
        } else if let Some(truth) = self.0.get_mut(key) {
            truth.is_written = false;
        }
    }

    /// Schedules the rewrites again after the log writes in flight have failed.
    pub(super) fn write_again(&mut self) {
        for truth in self.0.values_mut() {
            truth.is_written = false;
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// A key's true value, if it differs from the table's.
    pub(super) fn value(&self, space: Space, name: &Bytes) -> Option<&Bytes> {
        if self.0.is_empty() {
            return None;
        }
        let name = name.clone();
        self.0.get(&Key { space, name })?.value.as_ref()
    }
}

impl Identity {
    /// Whether this region is a key's only writer.
    pub(super) fn owns(&self, key: &Key) -> bool {
        let is_mine = key.space == Space::Count || self.has_accounts;
        is_mine && is_own(key, &self.region, &[self.writer])
    }
}

/// Whether a key is written only by one region, or by these writers of counter parts.
pub(crate) fn is_own(key: &Key, region: &str, writers: &[u64]) -> bool {
    match key.space {
        Space::Count => {
            let writer = key.name.last_chunk().map(|last| u64::from_be_bytes(*last));
            writer.is_some_and(|writer| writers.contains(&writer))
        }
        Space::Account => {
            let mut reader = Reader::plain(&key.name);
            let account = reader.bytes(usize::MAX, "an account");
            let is_holder = |writer: &u64| reader.rest() == holder(region, *writer).as_bytes();
            account.is_ok()
                && reader.rest().starts_with(region.as_bytes())
                && (reader.rest().len() == region.len() || writers.iter().any(is_holder))
        }
        _ => false,
    }
}

impl Replica {
    /// Restamps this region's parts that old copies have replaced, with their values after all
    /// writes in flight to disk.
    pub fn take_back(&mut self, wall_ms: u64) -> Vec<Change> {
        let mut lost = Vec::new();
        for (key, truth) in &mut self.overruled.0 {
            if !core::mem::replace(&mut truth.is_written, true) {
                lost.push((key.clone(), truth.value.clone()));
            }
        }
        let stamped = lost.into_iter().map(|(key, value)| {
            let latest = self.accounts.latest(&key.name).filter(|_| key.space == Space::Account);
            self.write(wall_ms, key, latest.or(value), Time::ZERO)
        });
        stamped.collect()
    }
}

#[cfg(test)]
mod tests {
    use crate::change::Entry;
    use crate::message::Down;
    use crate::stamp::{Incarnation, Origin, Stamp};

    use super::*;

    fn take(replica: &mut Replica, number: u64, changes: Vec<Change>) {
        replica.take(Down {
            number,
            changes,
            known: Some(std::sync::Arc::default()),
            confirmed: true,
            ..Down::default()
        });
        while replica.merge(10, |_, _| {}) {}
    }

    /// Another region's copy of a write, with a separately corrected timestamp.
    fn copied(change: &Change, ms: u64) -> Change {
        let stamp =
            Stamp { time: Time::of_millis(ms), origin: Origin::new(Incarnation::new(2), 1) };
        let entry = Entry { stamp, ..change.entry.clone() };
        Change::new(change.key.clone(), entry)
    }

    /// A write of the replica's own part of a counter.
    fn count_to(replica: &mut Replica, wall_ms: u64, total: i64) -> Change {
        let name = crate::replica::joined(b"visits", &replica.writer().to_be_bytes());
        let value = Bytes::copy_from_slice(&total.to_le_bytes());
        replica.write(wall_ms, Key { space: Space::Count, name }, Some(value), Time::ZERO)
    }

    #[test]
    fn a_stale_copy_does_not_replace_a_single_writers_key() {
        let origin = Origin::new(Incarnation::new(1), 1);
        let mut replica = Replica::new(Identity::new("eu", origin, 7, 0));
        take(&mut replica, 1, Vec::new());
        let old = count_to(&mut replica, 10, 5);
        replica.commit(old.clone());
        let new = count_to(&mut replica, 20, 8);
        replica.commit(new);
        let poor = replica.earn(30, b"ann", 50).unwrap();
        replica.commit(poor.clone());
        let rich = replica.earn(40, b"ann", 50).unwrap();
        replica.commit(rich);
        assert_eq!(replica.take_back(50), []);

        take(&mut replica, 2, vec![copied(&old, 1_000), copied(&poor, 1_000)]);
        assert_eq!(replica.count(b"visits"), 5);
        // The true value survives a failed write.
        replica.recount();
        assert_eq!(replica.balance(b"ann").here, 100);
        let back = replica.take_back(60);
        assert_eq!(back.len(), 2);
        for change in back {
            replica.commit(change);
        }
        assert_eq!(replica.count(b"visits"), 8);
        assert_eq!(replica.balance(b"ann").total, 100);
        assert_eq!(replica.take_back(80), []);
    }

    #[test]
    fn accounts_are_written_again_by_the_actor_that_has_them() {
        for has_accounts in [true, false] {
            let mut identity = Identity::new("eu", Origin::new(Incarnation::new(1), 1), 7, 0);
            identity.has_accounts = has_accounts;
            let mut replica = Replica::new(identity);
            take(&mut replica, 1, Vec::new());
            let counted = count_to(&mut replica, 10, 5);
            let earned = replica.earn(10, b"ann", 50).unwrap();
            let spaces = |changes: &[Change]| -> Vec<Space> {
                changes.iter().map(|change| change.key.space).collect()
            };
            let mut copies = Vec::new();
            for change in [counted, earned] {
                let entry = Entry { value: None, ..copied(&change, 1_000).entry.clone() };
                copies.push(Change::new(change.key.clone(), entry));
                replica.commit(change);
            }
            take(&mut replica, 2, copies);
            let back = replica.take_back(60);
            let part = back[0].entry.value.as_deref();
            assert_eq!(part, Some(&5_i64.to_le_bytes()[..]));
            let both = [Space::Count, Space::Account];
            assert_eq!(spaces(&back), both[..1 + usize::from(has_accounts)]);
        }
    }
}
