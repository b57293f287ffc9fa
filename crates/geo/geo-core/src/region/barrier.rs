//! One full round of replication with every member.
//!
//! The region makes a write. The barrier is passed once every peer has reported that write, and
//! this region holds everything that the peer held at that point. Whatever any member knew before
//! the barrier began is then known here.

use std::collections::BTreeMap;

use bytes::Bytes;

use crate::meta::Meta;
use crate::moment::Moment;
use crate::region::Region;
use crate::region::peer::Peer;
use crate::stamp::{Incarnation, Stamp};
use crate::vector::Vector;

#[derive(Debug)]
pub(super) struct Barrier {
    write: Stamp,
    /// Each peer's version vector when it first covered the write. A restart voids it.
    acks: BTreeMap<Box<str>, (Incarnation, Vector)>,
}

impl Barrier {
    pub(super) fn is_passed(&mut self, peers: &BTreeMap<Box<str>, Peer>, known: &Vector) -> bool {
        let mut is_passed = known.covers(self.write);
        for (name, peer) in peers {
            self.acks.retain(|acker, (incarnation, _)| {
                acker != name || peer.incarnation == Some(*incarnation)
            });
            if let Some(incarnation) = peer.incarnation
                && peer.known.covers(self.write)
                && !self.acks.contains_key(name)
            {
                self.acks.insert(name.clone(), (incarnation, peer.known.clone()));
            }
            let ack = self.acks.get(name);
            is_passed &= ack.is_some_and(|(_, theirs)| known.dominates(theirs));
        }
        is_passed
    }
}

pub(super) fn begin(hub: &mut Region, moment: Moment) -> Barrier {
    let key = Meta::Barrier.key(&hub.config.region);
    let change = hub.write(moment, key, Some(Bytes::new()));
    let write = change.entry.stamp;
    hub.log_changes(vec![change], None);
    let acks = BTreeMap::new();
    Barrier { write, acks }
}
