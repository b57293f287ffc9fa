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
use crate::region::standing::Standing;
use crate::region::{Region, packets};
use crate::stamp::{Incarnation, Stamp};

/// A larger transfer takes several log records.
const RECORD_BYTES_MAX: usize = 256 << 20;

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

    /// Removes the transfer that a packet continues, or begins one.
    fn take(&mut self, now: Instant, from: &str, sender: Incarnation, data: &Data) -> Transfer {
        let starts_over = data.full && data.number == 1;
        let held = self.by_sender.remove(from).filter(|it| it.sender == sender && !starts_over);
        held.unwrap_or_else(|| Transfer { sender, since: now, changes: BTreeMap::new() })
    }
}

impl Region {
    /// Whether only some records of a transfer may be durable, so that nothing must be passed on.
    pub(super) fn is_torn(&self) -> bool {
        self.log.awaits(self.transfers.torn_through)
    }
}

/// Takes the changes out of a packet, or if it ends the feed, adds those taken before.
pub(super) fn assemble(
    hub: &mut Region,
    now: Instant,
    from: &str,
    sender: Incarnation,
    data: &mut Data,
) {
    let mut held = hub.transfers.take(now, from, sender, data);
    if data.gives.is_some() {
        let mut changes: Vec<_> = held.changes.into_values().collect();
        changes.sort_unstable_by_key(|it| it.row().stamp);
        changes.append(&mut data.changes);
        let before = hub.log.last_ticket();
        data.changes = packets::log_all_but_last_part(hub, changes, RECORD_BYTES_MAX);
        if hub.log.last_ticket() > before {
            hub.transfers.torn_through = hub.log.last_ticket() + 1;
        }
        return;
    }
    // A joining region serves no Redis client until it has these, so they need no second copy.
    let is_loaded_first = |change: &Change| {
        let mut met = hub.peers.values().filter(|it| it.incarnation.is_some());
        hub.membership.standing == Standing::Joining
            && met.all(|it| it.knew.covers(change.entry.stamp))
    };
    for change in data.changes.extract_if(.., |it| !is_loaded_first(it)) {
        let row = change.row();
        if !hub.table.row(row.space, row.name).is_some_and(|it| it.has_entry_of(&row)) {
            held.changes.insert(change.key.clone(), change);
        }
    }
    // The next comparison finds those that the transfer does not bring.
    data.repairs.clear();
    hub.transfers.by_sender.insert(from.into(), held);
}
