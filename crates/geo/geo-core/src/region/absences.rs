//! What the regions that have long been absent may have.
//!
//! Each region notes what it had when it lost a peer, and writes that into the store. The others
//! can then bound what an absent region has, even if they lose contact with each other now and then.

use core::time::Duration;
use std::collections::BTreeMap;

use bytes::Bytes;
use stdx::Instant;

use crate::change::Space;
use crate::codec::{Malformed, Reader, Writer};
use crate::meta::Meta;
use crate::region::peer::Peer;
use crate::share::Absence;
use crate::stamp::Incarnation;
use crate::table::Table;
use crate::vector::Vector;

const RECORD_VERSION: u8 = 1;

/// A shorter absence is not recorded.
const LONG: Duration = Duration::from_secs(30);

type Peers = BTreeMap<Box<str>, Peer>;

/// For each absent peer, the writes that it may have received from one region.
type Exposures = BTreeMap<Box<str>, Vector>;

#[derive(Debug, Default)]
pub(super) struct Absences {
    /// Since when each peer has been absent, and the writes that existed then.
    by_peer: BTreeMap<Box<str>, (Instant, Vector)>,
    incarnations: Vec<Incarnation>,
    recorded: Exposures,
}

impl Absences {
    /// Notes which peers are absent. `held` covers every write that this region has. Returns the
    /// value of this region's record if that has changed.
    pub(super) fn observe(&mut self, now: Instant, peers: &Peers, held: &Vector) -> Option<Bytes> {
        let incarnations = Vec::from_iter(peers.values().filter_map(|it| it.incarnation));
        if incarnations != self.incarnations {
            // A process that has ended may have passed on writes without recording that.
            for (_, shared) in self.by_peer.values_mut() {
                shared.join(held);
            }
            self.incarnations = incarnations;
        }
        self.by_peer.retain(|name, _| peers.get(name).is_some_and(|it| !it.is_present(now)));
        for (name, _) in peers.iter().filter(|(_, it)| !it.is_present(now)) {
            self.by_peer.entry(name.clone()).or_insert_with(|| (now, held.clone()));
        }
        // With a single peer, the record would have no reader.
        let is_recorded = |since: Instant| peers.len() > 1 && now.since(since) >= LONG;
        let long = self.by_peer.iter().filter(|(_, (since, _))| is_recorded(*since));
        let long: Exposures = long.map(|(name, it)| (name.clone(), it.1.clone())).collect();
        (long != self.recorded).then(|| {
            self.recorded = long;
            encode(&self.recorded)
        })
    }

    /// The peers that have been absent for at least half as long as any. A peer that keeps
    /// returning drops out of them.
    pub(super) fn longest(&self, now: Instant) -> Vec<Box<str>> {
        let length = |name: &str| now.since(self.by_peer[name].0);
        let most = self.recorded.keys().map(|it| length(it)).max().unwrap_or_default();
        self.recorded.keys().filter(|it| length(it) >= most / 2).cloned().collect()
    }

    /// What the `absent` peers may have, by the records of all other regions. `None` unless there
    /// are both kinds of peers, and each of the others has lost each of these.
    pub(super) fn of(&self, absent: &[Box<str>], peers: &Peers, table: &Table) -> Option<Absence> {
        if absent.is_empty() || absent.len() == peers.len() {
            return None;
        }
        let mut absence = Absence::default();
        let mut records = vec![self.recorded.clone()];
        for (name, peer) in peers.iter().filter(|(name, _)| !absent.contains(name)) {
            let incarnation = peer.progress()?.incarnation;
            let row = table.row(Space::Region, &Meta::Absences.key(name).name)?;
            let value = row.value.filter(|_| row.stamp.origin.life() == incarnation)?;
            records.push(decode(value).ok()?);
            absence.present.push(incarnation);
        }
        for record in &records {
            for name in absent {
                absence.shared.join(record.get(name)?);
            }
        }
        Some(absence)
    }
}

fn encode(exposures: &Exposures) -> Bytes {
    let mut writer = Writer::framed(RECORD_VERSION);
    writer.number(exposures.len() as u64);
    for (name, shared) in exposures {
        writer.bytes(name.as_bytes());
        writer.vector(shared);
    }
    writer.finish()
}

fn decode(bytes: &[u8]) -> Result<Exposures, Malformed> {
    let mut reader = Reader::framed(bytes, RECORD_VERSION)?;
    let count = reader.count("absent regions")?;
    (0..count).map(|_| Ok((reader.text(bytes.len(), "a region")?, reader.vector()?))).collect()
}
