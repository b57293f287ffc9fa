//! The generations that an absent region is known to have, after its writes were overwritten.
//!
//! A peer behind a slow link counts as absent, but its own writes still arrive. It may extend the
//! generations of those, so they must not be evicted without it. Its registers show which these
//! are, until a client replaces or removes them. From then on, this record does.

use std::collections::BTreeMap;

use stdx::Instant;

use crate::change::Space;
use crate::region::peer::Peer;
use crate::share::Overwritten;
use crate::stamp::Incarnation;
use crate::table::Row;
use crate::vector::Vector;

/// One record for each absent peer. It ends with the absence, as the partial horizons do.
#[derive(Debug, Default)]
pub(super) struct Overwrites(BTreeMap<Box<str>, Record>);

#[derive(Debug, Default)]
struct Record {
    incarnations: Vec<Incarnation>,
    /// The writes from before the absence. No partial horizon applies to them.
    earlier: Vector,
    elements: Overwritten,
}

impl Overwrites {
    /// Notes which peers are absent.
    pub(super) fn observe(
        &mut self,
        now: Instant,
        peers: &BTreeMap<Box<str>, Peer>,
        known: &Vector,
    ) {
        self.0.retain(|name, _| peers.get(name).is_some_and(|it| !it.is_present(now)));
        for (name, peer) in peers.iter().filter(|(_, it)| !it.is_present(now)) {
            let new = || Record { earlier: known.clone(), ..Record::default() };
            let incarnations = &mut self.0.entry(name.clone()).or_insert_with(new).incarnations;
            incarnations.extend(peer.incarnation.filter(|it| !incarnations.contains(it)));
        }
    }

    /// Notes that one row replaces another.
    #[inline]
    pub(super) fn on_replaced(&mut self, winner: &Row<'_>, replaced: &Row<'_>) {
        if winner.space == Space::Value && winner.value.is_none() {
            return self.0.values_mut().for_each(|it| it.elements.forget_string(winner.name));
        }
        let writer = replaced.stamp.origin.life();
        for record in self.0.values_mut().filter(|it| it.incarnations.contains(&writer)) {
            // The peer's own new value shows the generation that it has now.
            let is_shown = winner.value.is_some() && winner.stamp.origin.life() == writer;
            if !is_shown && !winner.is_eviction() && !record.earlier.covers(replaced.stamp) {
                record.elements.note(replaced);
            }
        }
    }

    pub(super) fn all(&self) -> Vec<Overwritten> {
        self.0.values().map(|it| it.elements.clone()).collect()
    }
}
