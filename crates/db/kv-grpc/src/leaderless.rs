//! Ends long calls at a node without a leader. It may be partitioned from a healthy majority, where
//! the client can continue.

use core::time::Duration;

use kv_node::node::Handle;
use kv_proto::reason::failed;
use tokio::time::sleep;
use tonic::{Code, Status};

const CHECK_PERIOD: Duration = Duration::from_secs(2);

/// Returns once this node has had no leader for longer than an election takes.
pub(super) async fn until_leaderless(handle: &Handle) -> Status {
    let has_none = || handle.monitor().leader().is_none();
    loop {
        sleep(CHECK_PERIOD).await;
        // The barrier waits for a leader.
        if has_none() && handle.database().read_barrier().await.is_err() && has_none() {
            let text = "this node has no leader: continue on another node";
            return failed(Code::Unavailable, text, "NO_LEADER");
        }
    }
}
