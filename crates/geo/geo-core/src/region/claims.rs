//! Protects single-writer keys from stale copies: see `replica::own`.
//!
//! A stale copy with a corrected timestamp is not merged, so a crash loses nothing. The actors are
//! told of it, and the owner restamps its value, which then wins everywhere.

use crate::change::{Change, Space};
use crate::region::Region;
use crate::replica::is_own;

/// Removes the changes that would replace this region's own parts.
pub(super) fn refuse(hub: &mut Region, changes: &mut Vec<Change>) {
    let claims = changes.extract_if(.., |change| {
        let key = &change.key;
        if !is_own(key, &hub.config.region, &hub.config.writers) {
            return false;
        }
        let present = hub.table.row(key.space, &key.name);
        let present = present.map(|row| row.to_entry());
        // Until then, peers may have newer parts of this region's accounts.
        (key.space == Space::Count || hub.confirmed)
            && present.is_some_and(|present| {
                present.value != change.entry.value && change.entry.beats(&present)
            })
    });
    for claim in claims.collect::<Vec<_>>() {
        hub.claims.insert(claim.key.clone(), claim);
        hub.ask_actors();
    }
}

/// The owner has written a key.
pub(super) fn settle(hub: &mut Region, change: &Change) {
    if !hub.claims.is_empty()
        && let Some(claim) = hub.claims.get(&change.key)
        && change.entry.beats(&claim.entry)
    {
        hub.claims.remove(&change.key);
    }
}
