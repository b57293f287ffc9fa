//! Errors reported to administrators.

use stdx::{GroupId, NodeId};

use crate::configuration::GROUPS_KNOWN_MAX;
use crate::sizing::Sizing;

/// Why a configuration can't be changed like this.
#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
pub enum ChangeError {
    /// Groups are numbered from 1.
    #[error("groups are numbered from 1 to {}; 0 is the controller", u32::MAX)]
    NoNumber,
    /// Group 0 was named.
    #[error("group 0 is the controller: it has no slots, and is on all nodes")]
    Controller,
    /// A configuration has to fit into a record.
    #[error(
        "a cluster has {GROUPS_KNOWN_MAX} groups at most, with those that left and may come back"
    )]
    TooMany,
    /// A group needs nodes.
    #[error("a group needs at least one node")]
    NoNodes,
    /// A group comes back as it was.
    #[error("group {} has the nodes {}: it can come back only with them", group.get(), list(nodes))]
    OtherNodes {
        /// The group.
        group: GroupId,
        /// Its nodes.
        nodes: Vec<NodeId>,
    },
    /// There is nothing to change.
    #[error("group {} is on the nodes {} already", group.get(), list(nodes))]
    SameNodes {
        /// The group.
        group: GroupId,
        /// Its nodes.
        nodes: Vec<NodeId>,
    },
    /// The first group has the cluster's members.
    #[error("group 1 is on all nodes: `kontiki member` adds and removes them")]
    Everywhere,
    /// A node that is gone had a replica.
    #[error("group {} has ended, because one of its nodes is gone: choose another number", group.get())]
    Ended {
        /// The group.
        group: GroupId,
    },
    /// A node can't go.
    #[error("node {} has a replica of group {}: first `kontiki shard drain {}`, or `kontiki shard leave {}`; if it has lost its data, `kontiki member replace {}`", node.get(), group.get(), node.get(), group.get(), node.get())]
    Needed {
        /// The node.
        node: NodeId,
        /// The group.
        group: GroupId,
    },
    /// Each replica of a group is on a node of its own.
    #[error("group {} can't have {replicas} replicas: there are {nodes} nodes for them{}", group.get(), beside(drained))]
    FewNodes {
        /// The group.
        group: GroupId,
        /// How many replicas it is to have.
        replicas: usize,
        /// The nodes that there are.
        nodes: usize,
        /// Those that don't count.
        drained: Vec<NodeId>,
    },
    /// Only members have replicas.
    #[error("node {} is no member of the cluster", node.get())]
    NoMember {
        /// The node.
        node: NodeId,
    },
    /// The group takes part already.
    #[error("group {} takes part already", group.get())]
    Joined {
        /// The group.
        group: GroupId,
    },
    /// There is no such group, or it has left.
    #[error("group {} takes no part: see `kontiki shard query`", group.get())]
    Unknown {
        /// The group.
        group: GroupId,
    },
    /// There can't be so many groups.
    #[error(
        "from {least} to {most} groups: choose from 1 to {}, the smaller number first",
        Sizing::GROUPS_MAX
    )]
    Range {
        /// The fewest.
        least: u32,
        /// The most.
        most: u32,
    },
    /// A group would be full with next to nothing.
    #[error(
        "a group full at {requests} requests a second or {bytes} bytes: choose {} and {} at least",
        Sizing::REQUESTS_MIN,
        Sizing::BYTES_MIN
    )]
    Full {
        /// Requests a second.
        requests: u64,
        /// Bytes of data.
        bytes: u64,
    },
    /// Somebody must have the slots.
    #[error("group {} is the last one: nobody else could have its slots", group.get())]
    Last {
        /// The group.
        group: GroupId,
    },
}

fn beside(drained: &[NodeId]) -> String {
    match drained {
        [] => String::new(),
        nodes => format!(
            " (drained: {}, until `kontiki shard balance --nodes`)",
            list(nodes)
        ),
    }
}

fn list(nodes: &[NodeId]) -> String {
    let names: Vec<_> = nodes.iter().map(|node| node.get().to_string()).collect();
    names.join(", ")
}
