//! Sends this node's clock readings to its peers, and logs the clocks that are wrong.

use std::collections::{BTreeMap, BTreeSet};

use kv_core::timekeeper::{ASTRAY_MS, REPORT_PERIOD};
use stdx::NodeId;
use tokio::time::sleep;

use crate::api::Monitor;
use crate::node::full_disk;
use crate::node::handle::ReplicaHandle;
use crate::node::timekeeping::describe_error;

impl ReplicaHandle {
    /// Cluster time, which governs all expiry: see [`kv_core::time`]. It may be slightly ahead of
    /// the applied state, and behind the leader's by one message delay.
    pub(crate) fn now_ms(&self) -> u64 {
        self.replica.time.now_ms()
    }

    /// Each node's wall clock offset from the cluster's, in milliseconds. Only the home group
    /// publishes the time that this needs.
    pub(crate) fn clock_errors(&self) -> BTreeMap<NodeId, i64> {
        let membership = self.replica.published.snapshot().membership;
        self.replica.time.errors(&membership.voters)
    }
}

/// Periodically sends this node's clock readings to its peers, and logs the clocks that are wrong.
pub(crate) async fn tell_time(handle: ReplicaHandle) {
    let own = handle.replica.time.node;
    let (mut suspects, mut astray) = (BTreeSet::new(), BTreeSet::new());
    let home = handle.clone();
    let monitor = Monitor { home };
    loop {
        handle.transport.tell_clocks(&monitor.heartbeat_report());
        full_disk::watch_peers(&handle);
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
