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

use crate::change::Change;
use crate::message::Data;
use crate::region::standing::Standing;
use crate::region::{Region, Transfer, packets};
use crate::stamp::Incarnation;

/// A larger transfer takes several log records.
const RECORD_BYTES_MAX: usize = 256 << 20;

impl Region {
    /// Whether only some records of a transfer may be durable, so that nothing must be passed on.
    pub(super) fn is_torn(&self) -> bool {
        self.pending_records.front().is_some_and(|it| it.ticket <= self.torn_through)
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
    let starts_over = data.full && data.number == 1;
    let held = hub.transfers.remove(from).filter(|it| it.sender == sender && !starts_over);
    if data.gives.is_some() {
        let mut changes: Vec<_> =
            held.into_iter().flat_map(|it| it.changes.into_values()).collect();
        changes.sort_unstable_by_key(|it| it.row().stamp);
        changes.append(&mut data.changes);
        let before = hub.tickets;
        data.changes = packets::log_all_but_last_part(hub, changes, RECORD_BYTES_MAX);
        if hub.tickets > before {
            hub.torn_through = hub.tickets + 1;
        }
        return;
    }
    let mut held =
        held.unwrap_or_else(|| Transfer { sender, since: now, changes: BTreeMap::new() });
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
    hub.transfers.insert(from.into(), held);
}
