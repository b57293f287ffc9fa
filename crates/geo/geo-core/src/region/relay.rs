//! Progress reports between regions that reach each other only through others.
//!
//! Such a region writes its version vector and its clock into the store, where they replicate like
//! any key. A reader that has all the writes in that vector can treat it as an acknowledgement.

use bytes::Bytes;

use crate::change::Space;
use crate::codec::{Malformed, Reader, Writer};
use crate::meta::Meta;
use crate::moment::Moment;
use crate::region::Region;
use crate::region::link::{Lasting, Report, closed_group};
use crate::vector::Vector;

const REPORT_VERSION: u8 = 1;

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
