//! Enables the newest feature level once every member supports it.

use core::sync::atomic::Ordering;

use kv_core::timekeeper::REPORT_PERIOD;
use tokio::time::sleep;

use crate::replica::handle::ReplicaHandle;

/// Raises the feature level whenever this node leads the home group, until the newest is enabled.
pub(crate) async fn finish_upgrade(home: ReplicaHandle) {
    let (features, published) = (&home.node().features, &home.replica.published);
    while features.enabled.load(Ordering::Acquire) < home.node().config.feature_level_max {
        if published.leadership().serves {
            features.advance(&published.snapshot().membership.members());
        }
        sleep(REPORT_PERIOD).await;
    }
}
