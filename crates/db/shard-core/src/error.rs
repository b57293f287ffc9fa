//! Errors reported to administrators.

use stdx::{GroupId, NodeId};

use crate::configuration::GROUPS_KNOWN_MAX;
use crate::sizing::Sizing;

/// An invalid configuration change.
#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
pub enum ChangeError {
    /// Groups are numbered from 1.
    #[error("groups are numbered from 1 to {}; 0 is the controller", u32::MAX)]
    NoNumber,
    /// The change names group 0.
    #[error("group 0 is the controller: it has no slots, and is on all nodes")]
    Controller,
    /// Too many groups: a configuration must fit into one record.
    #[error(
        "a cluster has {GROUPS_KNOWN_MAX} groups at most, including those that left and may rejoin"
    )]
    TooMany,
    /// A group needs nodes.
    #[error("a group needs at least one node")]
    NoNodes,
    /// A group that rejoins must do so on its former nodes.
    #[error("group {} has the nodes {}: it can rejoin only on them", group.get(), list(nodes))]
    OtherNodes {
        /// The group.
        group: GroupId,
        /// Its nodes.
        nodes: Vec<NodeId>,
    },
    /// The group already has this placement.
    #[error("group {} is on the nodes {} already", group.get(), list(nodes))]
    SameNodes {
        /// The group.
        group: GroupId,
        /// Its nodes.
        nodes: Vec<NodeId>,
    },
    /// The first group's nodes are the cluster's members. So it cannot be placed, and cannot join a
    /// cluster of more than 16 nodes.
    #[error(
        "group 1 is on all nodes: `kontiki member` adds and removes them, and with more than 16 it has no slots"
    )]
    Everywhere,
    /// The group ended when one of its nodes was removed, or by a recovery.
    #[error("group {} was dissolved when one of its nodes was removed or lost: choose another number", group.get())]
    Ended {
        /// The group.
        group: GroupId,
    },
    /// The node cannot be removed, because a group needs its replica.
    #[error("node {} has a replica of group {}: first `kontiki shard drain {}`, or `kontiki shard leave {}`; if it has lost its data, `kontiki member replace {}`", node.get(), group.get(), node.get(), group.get(), node.get())]
    Needed {
        /// The node.
        node: NodeId,
        /// The group.
        group: GroupId,
    },
    /// There are fewer nodes than replicas.
    #[error("group {} can't have {replicas} replicas: there are {nodes} nodes for them{}; add a node, or lower --replicas", group.get(), beside(drained))]
    FewNodes {
        /// The group.
        group: GroupId,
        /// The requested replica count.
        replicas: usize,
        /// The number of available nodes.
        nodes: usize,
        /// Nodes that are unavailable because they are drained.
        drained: Vec<NodeId>,
    },
    /// The node is not a member of the cluster.
    #[error("node {} is not a member of the cluster", node.get())]
    NoMember {
        /// The node.
        node: NodeId,
    },
    /// The group is already active.
    #[error("group {} is already active", group.get())]
    Joined {
        /// The group.
        group: GroupId,
    },
    /// There is no such group, or it has left.
    #[error("group {} does not exist, or has left: see `kontiki shard query`", group.get())]
    Unknown {
        /// The group.
        group: GroupId,
    },
    /// The autoscaling range is invalid.
    #[error(
        "from {least} to {most} groups: choose from 1 to {}, the smaller number first",
        Sizing::GROUPS_MAX
    )]
    Range {
        /// The minimum number of groups.
        least: u32,
        /// The maximum number of groups.
        most: u32,
    },
    /// An autoscaling threshold is too low.
    #[error(
        "a limit of {requests} requests a second or {bytes} bytes per group is too low: choose at \
         least {} and {}",
        Sizing::REQUESTS_MIN,
        Sizing::BYTES_MIN
    )]
    Full {
        /// Requests per second.
        requests: u64,
        /// Bytes of data.
        bytes: u64,
    },
    /// A replica of a group without a majority is neither reachable nor declared lost.
    #[error(
        "node {0} has a replica of group {1}, and does not answer: start it, because it may hold \
         writes that the others lack, or add it to --lost",
        node.get(),
        group.get()
    )]
    Silent {
        /// The node.
        node: NodeId,
        /// The group.
        group: GroupId,
    },
    /// A group without a majority has only a part of a backup.
    #[error("group {} was lost while a backup was being restored: restore it again, into a new cluster", group.get())]
    Restoring {
        /// The group.
        group: GroupId,
    },
    /// The last active group cannot leave.
    #[error("group {} is the last one: no other group can take its slots", group.get())]
    Last {
        /// The group.
        group: GroupId,
    },
}

fn beside(drained: &[NodeId]) -> String {
    match drained {
        [] => String::new(),
        nodes => format!(" (drained: {}, until `kontiki shard balance --nodes`)", list(nodes)),
    }
}

fn list(nodes: &[NodeId]) -> String {
    let names: Vec<_> = nodes.iter().map(|node| node.get().to_string()).collect();
    names.join(", ")
}
