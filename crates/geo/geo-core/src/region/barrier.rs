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
    /// The writes that every peer must report.
    writes: Vector,
    /// Each peer's version vector when it first covered them. A restart voids it.
    acks: BTreeMap<Box<str>, (Incarnation, Vector)>,
}

impl Barrier {
    /// Makes the peers report further writes.
    pub(super) fn after(mut self, writes: &Vector) -> Self {
        self.writes.join(writes);
        self
    }

    pub(super) fn is_passed(&mut self, peers: &BTreeMap<Box<str>, Peer>, known: &Vector) -> bool {
        let vectors = peers.iter().map(|(name, it)| (name, it.incarnation.zip(Some(&it.known))));
        self.update(vectors.map(|(name, it)| (&**name, it)), known)
    }

    /// As [`is_passed`](Self::is_passed), counting the reports that other regions have relayed.
    pub(super) fn is_passed_by_any_route<'a>(
        &mut self,
        peers: impl Iterator<Item = (&'a str, &'a Peer)>,
        known: &Vector,
    ) -> bool {
        let progress = peers.map(|(name, peer)| (name, peer.progress()));
        self.update(
            progress.map(|(name, it)| (name, it.map(|it| (it.incarnation, it.known)))),
            known,
        )
    }

    fn update<'a>(
        &mut self,
        peers: impl Iterator<Item = (&'a str, Option<(Incarnation, &'a Vector)>)>,
        known: &Vector,
    ) -> bool {
        let mut is_passed = known.dominates(&self.writes);
        for (name, reported) in peers {
            if self.acks.get(name).map(|it| it.0) != reported.map(|it| it.0) {
                self.acks.remove(name);
            }
            if let Some((incarnation, theirs)) = reported
                && theirs.dominates(&self.writes)
                && !self.acks.contains_key(name)
            {
                self.acks.insert(name.into(), (incarnation, theirs.clone()));
            }
            is_passed &= self.acks.get(name).is_some_and(|(_, theirs)| known.dominates(theirs));
        }
        is_passed
    }
}

pub(super) fn begin(hub: &mut Region, moment: Moment) -> Barrier {
    let Stamp { origin, time } = write(hub, moment);
    Barrier { writes: Vector::from_iter([(origin, time)]), acks: BTreeMap::new() }
}

/// Makes the write with which a barrier begins.
pub(super) fn write(hub: &mut Region, moment: Moment) -> Stamp {
    let key = Meta::Barrier.key(&hub.config.region);
    let change = hub.write(moment, key, Some(Bytes::new()));
    let stamp = change.entry.stamp;
    hub.log_changes(vec![change], None);
    stamp
}
