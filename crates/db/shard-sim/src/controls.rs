//! The faults that a user has chosen. They apply to whole groups, as a replay draws them.

use std::collections::{BTreeMap, BTreeSet};

use sim::sandbox::Drops;
use stdx::{GroupId, NodeId};

/// A group's node in a replay.
pub(crate) const fn node(group: GroupId) -> NodeId {
    NodeId::new(group.get() + 1)
}

/// The inverse of [`node`].
pub(crate) const fn group_of(node: NodeId) -> GroupId {
    GroupId::new(node.get() - 1)
}

/// Empty in a randomized run.
#[derive(Default)]
pub(crate) struct Controls {
    /// A group without slots, which lets a coordinator fail apart from the participants.
    pub(crate) router: Option<GroupId>,
    pub(crate) cuts: BTreeSet<(NodeId, NodeId)>,
    pub(crate) drops: Drops,
    pub(crate) clocks_ahead_ms: BTreeMap<GroupId, u64>,
}

impl Controls {
    pub(crate) fn is_cut(&self, from: GroupId, to: GroupId) -> bool {
        self.cuts.contains(&(node(from), node(to)))
    }

    /// Counts a message, and returns whether it is dropped.
    pub(crate) fn drops(&mut self, from: GroupId, to: GroupId) -> bool {
        self.drops.take((node(from), node(to)))
    }
}
