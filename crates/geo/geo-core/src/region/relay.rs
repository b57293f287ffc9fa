//! Progress reports between regions that reach each other only through others.
//!
//! Such a region writes its version vector and its clock into the store, where they replicate like
//! any key. A reader that has all the writes in that vector can treat it as an acknowledgement.

use core::time::Duration;
use std::collections::BTreeMap;

use bytes::Bytes;
use stdx::Instant;

use crate::change::Space;
use crate::codec::{Malformed, Reader, Writer};
use crate::meta::Meta;
use crate::moment::Moment;
use crate::region::Region;
use crate::region::link::Lasting;
use crate::region::peer::Peer;
use crate::stamp::{Incarnation, Stamp};
use crate::vector::Vector;

const REPORT_VERSION: u8 = 1;

/// Without a new report for this long, a region counts as absent again.
const REPORT_LASTS: Duration = Duration::from_secs(30);

/// What a region had, and what its clock showed.
#[derive(Clone, Copy, Debug)]
pub(super) struct Progress<'a> {
    pub(super) incarnation: Incarnation,
    pub(super) known: &'a Vector,
    pub(super) wall_ms: u64,
}

/// A peer's [`Progress`], read from the store.
#[derive(Debug)]
pub(super) struct Report {
    stamp: Stamp,
    received_at: Instant,
    known: Vector,
    wall_ms: u64,
}

impl Peer {
    /// Its latest progress, by whichever way that has arrived.
    pub(super) fn progress(&self) -> Option<Progress<'_>> {
        Some(match &self.report {
            Some(Report { stamp, known, wall_ms, .. }) => {
                Progress { incarnation: stamp.origin.life(), known, wall_ms: *wall_ms }
            }
            None => Progress {
                incarnation: self.incarnation?,
                known: &self.known,
                wall_ms: self.echo?.0,
            },
        })
    }

    /// Whether it takes part in replication through other regions.
    pub(super) fn is_relayed(&self, now: Instant) -> bool {
        self.report.as_ref().is_some_and(|it| now.since(it.received_at) < REPORT_LASTS)
    }
}

/// The incarnations of the present peers, unless one of them hears a further region. That region
/// would get writes without this one knowing.
pub(super) fn closed_group(
    peers: &BTreeMap<Box<str>, Peer>,
    now: Instant,
) -> Option<Vec<Incarnation>> {
    let present = || peers.values().filter(|peer| peer.is_present(now));
    let group: Vec<_> = present().filter_map(|peer| peer.incarnation).collect();
    present().flat_map(|peer| &peer.hears).all(|it| group.contains(it)).then_some(group)
}

/// Reads the reports of the peers without a connection, and writes this region's if it is due.
pub(super) fn exchange(hub: &mut Region, moment: Moment) {
    for (name, peer) in &mut hub.peers {
        let row = hub.table.row(Space::Region, &Meta::Report.key(name).name);
        // What a silent peer has said itself may be newer than its last report.
        let is_newer = |stamp| peer.is_reachable(moment.now) || !peer.known.covers(stamp);
        let is_needed = |stamp| !peer.is_connected(moment.now) && is_newer(stamp);
        let Some(row) = row.filter(|it| is_needed(it.stamp)) else {
            peer.report = None;
            continue;
        };
        if peer.report.as_ref().is_none_or(|it| it.stamp != row.stamp)
            && let Some(Ok((known, wall_ms))) = row.value.map(decode)
            && hub.known.dominates(&known)
        {
            peer.report =
                Some(Report { stamp: row.stamp, received_at: moment.now, known, wall_ms });
        }
    }
    hub.unreported.observe(moment.now, closed_group(&hub.peers, moment.now).is_none());
    if hub.unreported.has_settled(moment.now) && hub.confirmed && hub.log.is_idle() {
        hub.unreported = Lasting::default();
        let report = encode(&hub.known, moment.wall_ms);
        let change = hub.write(moment, Meta::Report.key(&hub.config.region), Some(report));
        hub.log_changes(vec![change], None);
    }
}

fn encode(known: &Vector, wall_ms: u64) -> Bytes {
    let mut writer = Writer::framed(REPORT_VERSION);
    writer.vector(known);
    writer.number(wall_ms);
    writer.finish()
}

fn decode(bytes: &[u8]) -> Result<(Vector, u64), Malformed> {
    let mut reader = Reader::framed(bytes, REPORT_VERSION)?;
    Ok((reader.vector()?, reader.number("a clock")?))
}
