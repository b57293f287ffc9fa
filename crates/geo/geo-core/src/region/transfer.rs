//! Atomic transfers, in a store that has transactions.
//!
//! The feed holds each key once, so only its end is sure to lie between transactions. Earlier
//! packets are acknowledged but held in memory, and logged together with the last. A restart of
//! either side loses nothing: it restarts the feed, and no version vector covers what is held.
//!
//! The sender reads a snapshot, which fixes the end. Later writes go into the next transfer, so the
//! lag depends on the number of changed keys, not on the write rate.

use std::collections::BTreeMap;

use stdx::Instant;

use crate::change::{Change, Key};
use crate::message::Data;
use crate::stamp::{Incarnation, Stamp};

/// The incomplete transfers from other regions.
#[derive(Debug, Default)]
pub(super) struct Transfers {
    by_sender: BTreeMap<Box<str>, Transfer>,
    /// The last ticket of the latest transfer that took several records.
    torn_through: u64,
}

/// The changes that a peer has sent since its feed last ended. They outlast replication sessions.
#[derive(Debug)]
struct Transfer {
    sender: Incarnation,
    since: Instant,
    changes: BTreeMap<Key, Change>,
}

impl Transfers {
    /// When a region's incomplete transfer began.
    pub(super) fn held_since(&self, region: &str) -> Option<Instant> {
        self.by_sender.get(region).map(|it| it.since)
    }

    pub(super) fn discard(&mut self, region: &str) {
        self.by_sender.remove(region);
    }

    /// Drops the held changes that a collected tombstone has beaten.
    pub(super) fn on_collected(&mut self, key: &Key, stamp: Stamp) {
        for held in self.by_sender.values_mut().map(|it| &mut it.changes) {
            if held.get(key).is_some_and(|it| it.entry.stamp <= stamp) {
                held.remove(key);
            }
        }
    }

    /// Holds changes of a packet that does not end the feed.
    pub(super) fn hold(
        &mut self,
        now: Instant,
        (from, sender): (&str, Incarnation),
        data: &Data,
        changes: Vec<Change>,
    ) {
        let mut held = self.take(now, from, sender, data);
        held.changes.extend(changes.into_iter().map(|it| (it.key.clone(), it)));
        self.by_sender.insert(from.into(), held);
    }

    /// Removes the changes that were held for a packet that ends the feed, in the order of writing.
    pub(super) fn finish(
        &mut self,
        now: Instant,
        (from, sender): (&str, Incarnation),
        data: &Data,
    ) -> Vec<Change> {
        let mut changes: Vec<_> =
            self.take(now, from, sender, data).changes.into_values().collect();
        changes.sort_unstable_by_key(|it| it.row().stamp);
        changes
    }

    /// Notes that a transfer takes several log records, of which this is the last.
    pub(super) const fn on_split(&mut self, last_ticket: u64) {
        self.torn_through = last_ticket;
    }

    pub(super) const fn torn_through(&self) -> u64 {
        self.torn_through
    }

    /// Removes the transfer that a packet continues, or begins one.
    fn take(&mut self, now: Instant, from: &str, sender: Incarnation, data: &Data) -> Transfer {
        let starts_over = data.full && data.number == 1;
        let held = self.by_sender.remove(from).filter(|it| it.sender == sender && !starts_over);
        held.unwrap_or_else(|| Transfer { sender, since: now, changes: BTreeMap::new() })
    }
}
