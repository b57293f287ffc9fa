//! Records in the store that every region can read the generations of keys.
//!
//! The answer is durable, so a region that restarts during a partition still knows it. It is also
//! final: a region of an earlier release would misread the data, and is refused until it is upgraded.

use bytes::Bytes;

use crate::meta::{generations_key, has_generations};
use crate::moment::Moment;
use crate::region::standing::Standing;
use crate::region::{Access, Region};

impl Region {
    /// Whether its feed may contain generations.
    pub(super) fn may_have_generations(&self) -> bool {
        has_generations(&self.table) || self.peers.values().any(|it| it.has_generations)
    }
}

/// Enables generations once every region has announced them.
pub(super) fn announce(hub: &mut Region, moment: Moment) {
    let is_unanimous =
        hub.peers.values().all(|it| it.is_reachable(moment.now) && it.reads_generations);
    let knows_all =
        hub.membership.standing != Standing::Joining && !hub.seeds.iter().any(|it| hub.awaits(it));
    if has_generations(&hub.table) || !is_unanimous || !knows_all {
        return;
    }
    let key = generations_key();
    let mut pending = hub.pending_records.iter().filter_map(|it| it.changes.first());
    if hub.access() != Access::NameTaken && !pending.any(|it| it.row().name == key.name) {
        let change = hub.write(moment, key, Some(Bytes::from_static(&[1])));
        hub.log_changes(vec![change], None);
    }
}
