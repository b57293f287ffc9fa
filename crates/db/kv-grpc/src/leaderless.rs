//! Ends long calls at a node that cannot serve them. It may be partitioned from a healthy majority,
//! where the client can continue.

use kv_node::api::Handle;
use kv_node::api::push::{Awaited, Outages};
use kv_proto::reason::failed;
use tonic::{Code, Status};

/// Returns once this node has lacked a leader that the call needs for longer than an election takes.
pub(super) async fn until_leaderless(handle: &Handle, awaited: Awaited) -> Status {
    Outages(handle.database()).until(awaited).await;
    let text = "this node has no leader, or cannot follow it: continue on another node";
    failed(Code::Unavailable, text, "NO_LEADER")
}
