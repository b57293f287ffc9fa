//! Sends this node's clock readings to its peers, and logs the clocks that are wrong.

use std::collections::BTreeSet;

use kv_core::timekeeper::{ASTRAY_MS, REPORT_PERIOD};
use tokio::time::sleep;

use crate::api::Monitor;
use crate::clock;
use crate::replica::full_disk;
use crate::replica::timekeeping::describe_error;

/// Periodically sends this node's clock readings to its peers, and logs the clocks that are wrong.
pub(crate) async fn tell_time(monitor: Monitor) {
    let handle = &monitor.node.home;
    let own = handle.replica.time.node;
    let (mut suspects, mut astray) = (BTreeSet::new(), BTreeSet::new());
    loop {
        handle.transport.tell_clocks(&monitor.heartbeat_report());
        full_disk::watch_peers(handle, &monitor.reports.full_disks(clock::now()));
        for (node, ahead_ms) in handle.clock_errors() {
            let is_astray = ahead_ms.unsigned_abs() > ASTRAY_MS;
            let whose = if node == own { " (this node)" } else { "" };
            if !is_astray {
                suspects.remove(&node);
            } else if suspects.insert(node) {
                // Wait for a second check: reports queued during this node's startup make the
                // peers' clocks look slow.
                continue;
            }
            if is_astray && astray.insert(node) {
                tracing::warn!(
                    "the wall clock of {node}{whose} is {}: set its clock, or check its chrony or \
                     ntpd; the cluster uses the majority's time",
                    describe_error(ahead_ms)
                );
            } else if !is_astray && astray.remove(&node) {
                tracing::info!("the wall clock of {node}{whose} is correct again");
            }
        }
        sleep(REPORT_PERIOD).await;
    }
}
