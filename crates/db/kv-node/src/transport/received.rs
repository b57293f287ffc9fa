//! A frame of Raft messages from a peer.

use raft::{Message, NodeHeartbeat, ReadLeaseMessage};
use stdx::{GroupId, NodeId};

/// One frame from one node: Raft messages, read lease messages, or its heartbeat.
#[derive(Debug)]
pub(crate) struct Received {
    pub(crate) from: NodeId,
    pub(crate) messages: Vec<(GroupId, Message)>,
    pub(crate) read_leases: Vec<(GroupId, ReadLeaseMessage)>,
    pub(crate) heartbeat: Option<NodeHeartbeat>,
    /// Their size, which counts against the inbox's limit.
    pub(crate) bytes: usize,
}
