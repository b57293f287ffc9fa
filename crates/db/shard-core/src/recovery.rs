//! Online recovery of a group that has lost its majority for good.
//!
//! 1. One configuration change *abandons* the group, bans the lost data directories, and reserves a
//!    number for the group's *successor* ([`Configuration::abandon`]).
//! 2. Every survivor durably stops its replica, and then records where its log ends
//!    ([`Configuration::stopped`]). So no survivor can commit an entry that the best one lacks.
//! 3. The survivor with the most advanced log is the *heir*. It replays its log into a copy, and
//!    aligns the copy with the configuration ([`succeed`]).
//! 4. One more change ends the group, and gives its slots to the successor. That group's only
//!    replica is the copy, and it regains the others as any under-replicated group does.
//!
//! The group does not continue under its own number, because it would reuse log indexes that the
//! archive and the watches have seen, and its lost members could take part in it again.

mod heir;
mod losses;

use std::collections::{BTreeMap, BTreeSet};

use kv_core::SlotSet;
use stdx::{GroupId, LogIndex, NodeId, Term};

pub use self::heir::{Heir, succeed};
pub use self::losses::{Loss, ReplicaReport, ReplicaReports};
use crate::configuration::{Configuration, GROUPS_KNOWN_MAX, Group, needs_nodes, successor};
use crate::error::ChangeError;

/// The end of a replica's log. The greater one is the more advanced, as in an election.
#[derive(Clone, Copy, Debug, Default, Eq, Ord, PartialEq, PartialOrd)]
pub struct LogEnd {
    /// The term of the last entry.
    pub term: Term,
    /// Its index.
    pub index: LogIndex,
}

/// The recovery of one abandoned group.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Recovery {
    /// The group that takes over its slots.
    pub successor: GroupId,
    /// The nodes that may have a replica, each with the end of its log once it has stopped.
    pub survivors: BTreeMap<NodeId, Option<LogEnd>>,
    /// The slots that the heir's copy lacked, and that were opened without keys.
    pub emptied: SlotSet,
    /// Whether the successor owns the slots.
    pub is_done: bool,
    /// The migration id under which the copy drops and opens slots.
    pub(crate) migration: u64,
    /// The replica count that the successor should reach.
    pub(crate) replicas: usize,
}

impl Recovery {
    /// Whether it is in progress, and this node has a part in it.
    #[must_use]
    pub fn awaits(&self, node: NodeId) -> bool {
        !self.is_done && self.survivors.contains_key(&node)
    }

    /// The survivor with the most advanced log, once all have stopped.
    #[must_use]
    pub fn heir(&self) -> Option<(NodeId, LogEnd)> {
        let ends = self.survivors.iter().map(|(node, end)| Some((*node, (*end)?)));
        ends.collect::<Option<Vec<_>>>()?.into_iter().max_by_key(|(node, end)| (*end, *node))
    }
}

impl Configuration {
    /// Whether a group is abandoned, and its successor does not own the slots yet.
    #[must_use]
    pub fn is_recovering(&self, group: GroupId) -> bool {
        self.recoveries.get(&group).is_some_and(|it| !it.is_done)
    }

    /// Abandons `groups`, and bans the `directories` of the `lost` nodes. Recoveries in progress no
    /// longer wait for those nodes. A group without a survivor starts empty on the node `spare`.
    ///
    /// # Errors
    ///
    /// When the configuration has no room for the successors.
    pub fn abandon(
        &self,
        groups: &[GroupId],
        lost: &BTreeSet<NodeId>,
        directories: &BTreeSet<(NodeId, u64)>,
        spare: NodeId,
    ) -> Result<Self, ChangeError> {
        let mut next = successor(self);
        next.banned.extend(directories);
        for &id in groups.iter().filter(|id| !self.recoveries.contains_key(id)) {
            let group = self.groups.get(&id).ok_or(ChangeError::Unknown { group: id })?;
            if needs_nodes(self, id) {
                let recovery = next.begin_recovery(id, group)?;
                next.recoveries.insert(id, recovery);
            } else {
                next.groups.insert(id, Group::ended());
            }
        }
        for recovery in next.recoveries.values_mut().filter(|it| !it.is_done) {
            recovery.survivors.retain(|node, _| !lost.contains(node));
            if recovery.survivors.is_empty() {
                recovery.survivors.insert(spare, None);
            }
        }
        Ok(next)
    }

    fn begin_recovery(&mut self, id: GroupId, group: &Group) -> Result<Recovery, ChangeError> {
        let mut free = (2..).map(GroupId::new).filter(|it| !self.groups.contains_key(it));
        let successor = free.next().filter(|_| self.groups.len() < GROUPS_KNOWN_MAX);
        let successor = successor.ok_or(ChangeError::TooMany)?;
        self.groups.insert(successor, Group::ended());
        // The heir decides the passing ones.
        self.handovers.retain(|it| it.passes || it.from != id && it.to != id);
        self.last_handover += 1;
        Ok(Recovery {
            successor,
            survivors: group.hosts().map(|node| (node, None)).collect(),
            emptied: SlotSet::default(),
            is_done: false,
            migration: self.last_handover,
            replicas: self.replicas_wanted(id),
        })
    }

    /// Records that a survivor has durably stopped its replica. `None` if that is recorded already,
    /// or the node is no survivor.
    #[must_use]
    pub fn stopped(&self, group: GroupId, node: NodeId, end: LogEnd) -> Option<Self> {
        let mut next = self.clone();
        let recorded = next.recoveries.get_mut(&group)?.survivors.get_mut(&node)?;
        recorded.replace(end).is_none().then_some(next)
    }

    /// The recovery in progress whose heir is this node.
    fn inherited_by(&mut self, group: GroupId, node: NodeId) -> Option<&mut Recovery> {
        let recovery = self.recoveries.get_mut(&group).filter(|it| !it.is_done)?;
        (recovery.heir()?.0 == node).then_some(recovery)
    }

    /// Records that the heir is about to open these slots without keys.
    fn emptying(&self, group: GroupId, heir: NodeId, slots: &SlotSet) -> Option<Self> {
        let mut next = self.clone();
        next.inherited_by(group, heir)?.emptied.add(slots);
        Some(next)
    }

    /// Ends an abandoned group, and gives its slots to its successor, on the heir.
    fn succeeded(&self, group: GroupId, heir: NodeId) -> Option<Self> {
        let mut next = successor(self);
        let recovery = next.inherited_by(group, heir)?;
        recovery.is_done = true;
        let (id, replicas) = (recovery.successor, recovery.replicas);
        let takes_part = next.groups.insert(group, Group::ended())?.takes_part;
        next.groups.insert(id, Group { nodes: vec![heir], takes_part, ..Group::ended() });
        next.replica_targets.remove(&group);
        next.replica_targets.extend((replicas > 1).then_some((id, replicas)));
        for owners in [&mut next.wanted, &mut next.held] {
            let slots = owners.slots_of(group);
            owners.set(slots.iter().map(|slot| (slot, id)));
        }
        Some(next)
    }
}
