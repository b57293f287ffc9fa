//! Records in the store whether every region can read the generations of keys.
//!
//! The answer is durable, so a region that restarts during a partition still knows it.

use bytes::Bytes;

use crate::meta::{generations_key, has_generations};
use crate::moment::Moment;
use crate::region::standing::Standing;
use crate::region::{Access, Region};

/// Enables generations once every region has announced them, and disables them if one does not.
pub(super) fn announce(hub: &mut Region, moment: Moment) {
    let mut reachable = hub.peers.values().filter(|it| it.is_reachable(moment.now));
    let value: &[u8] = if has_generations(&hub.table) {
        if reachable.all(|it| it.reads_generations) {
            return;
        }
        &[0]
    } else {
        let is_unanimous = reachable.filter(|it| it.reads_generations).count() == hub.peers.len();
        let knows_all = hub.membership.standing != Standing::Joining
            && !hub.seeds.iter().any(|it| hub.awaits(it));
        if !is_unanimous || !knows_all {
            return;
        }
        &[1]
    };
    let key = generations_key();
    let mut pending = hub.pending_records.iter().filter_map(|it| it.changes.first());
    if hub.access() != Access::NameTaken && !pending.any(|it| it.row().name == key.name) {
        let change = hub.write(moment, key, Some(Bytes::from_static(value)));
        hub.log_changes(vec![change], None);
    }
}
