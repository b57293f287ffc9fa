//! Which groups have lost their majority, and what a recovery would keep of each.

use std::collections::{BTreeMap, BTreeSet};

use kv_core::SlotSet;
use stdx::{GroupId, NodeId};

use super::LogEnd;
use crate::configuration::{Configuration, HOME};
use crate::error::ChangeError;

/// What a running replica says about itself.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct ReplicaReport {
    /// The end of its log.
    pub end: LogEnd,
    /// The sets of voters of which a leader needs a majority: two during a membership change.
    pub quorums: Vec<BTreeSet<NodeId>>,
    /// False if it may have forgotten its votes.
    pub may_vote: bool,
    /// The slots of which it has all records.
    pub slots: SlotSet,
    /// The date of its last write, in milliseconds since 1970.
    pub date_ms: u64,
    /// Whether it has a part of a backup that is being restored.
    pub is_restoring: bool,
}

/// The replicas of each node that has answered.
pub type ReplicaReports = BTreeMap<NodeId, BTreeMap<GroupId, ReplicaReport>>;

/// A group that needs a recovery.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Loss {
    /// The group.
    pub group: GroupId,
    /// The slots that it owns.
    pub slots: SlotSet,
    /// The survivor with the most advanced log, unless none has a running replica.
    pub best: Option<(NodeId, ReplicaReport)>,
    /// The slots whose keys that survivor lacks.
    pub missing: SlotSet,
    /// Whether an earlier command has abandoned the group.
    pub is_abandoned: bool,
}

impl Configuration {
    /// The other nodes of the groups that have a replica on a `lost` node.
    #[must_use]
    pub fn peers_of(&self, lost: &BTreeSet<NodeId>) -> BTreeSet<NodeId> {
        let hosts = self.affected(lost).flat_map(|id| self.groups[&id].hosts());
        hosts.filter(|node| !lost.contains(node)).collect()
    }

    fn affected(&self, lost: &BTreeSet<NodeId>) -> impl Iterator<Item = GroupId> {
        let others = self.groups.iter().filter(|(id, _)| **id != HOME);
        others.filter(|(_, group)| group.hosts().any(|it| lost.contains(&it))).map(|(id, _)| *id)
    }

    /// The groups that cannot elect a leader without the `lost` nodes, and those whose recovery is
    /// in progress. `reports` has the answers of [`Self::peers_of`].
    ///
    /// # Errors
    ///
    /// When a lost node is unknown, a survivor of such a group has not answered, or a backup is
    /// being restored.
    pub fn losses(
        &self,
        lost: &BTreeSet<NodeId>,
        reports: &ReplicaReports,
    ) -> Result<Vec<Loss>, ChangeError> {
        let is_known = |node: &NodeId| {
            self.members().contains(node)
                || self.recoveries.values().any(|it| it.survivors.contains_key(node))
                || self.banned.iter().any(|(banned, _)| banned == node)
        };
        if let Some(&node) = lost.iter().find(|it| !is_known(it)) {
            return Err(ChangeError::NoMember { node });
        }
        let mut losses = Vec::new();
        for (&group, recovery) in self.recoveries.iter().filter(|(_, it)| !it.is_done) {
            let slots = self.held_by(group);
            let has_survivor = recovery.survivors.keys().any(|it| !lost.contains(it));
            let missing = if has_survivor { SlotSet::default() } else { slots.clone() };
            losses.push(Loss { group, slots, best: None, missing, is_abandoned: true });
        }
        for group in self.affected(lost).filter(|it| !self.recoveries.contains_key(it)) {
            losses.extend(self.loss_of(group, lost, reports)?);
        }
        losses.sort_by_key(|it| it.group);
        Ok(losses)
    }

    fn loss_of(
        &self,
        group: GroupId,
        lost: &BTreeSet<NodeId>,
        reports: &ReplicaReports,
    ) -> Result<Option<Loss>, ChangeError> {
        let survivors = Vec::from_iter(self.groups[&group].hosts().filter(|it| !lost.contains(it)));
        let report_of = |node: &NodeId| reports.get(node)?.get(&group);
        let replicas = survivors.iter().filter_map(|node| Some((*node, report_of(node)?)));
        let best = replicas.max_by_key(|(node, report)| (report.end, *node));
        let has_majority = |voters: &BTreeSet<NodeId>| {
            let votes = survivors.iter().filter(|it| voters.contains(it)).filter_map(report_of);
            votes.filter(|it| it.may_vote).count() > voters.len() / 2
        };
        let can_lead = |it: &ReplicaReport| it.quorums.iter().all(has_majority);
        if best.is_some_and(|(_, it)| !it.quorums.is_empty() && can_lead(it)) {
            return Ok(None);
        }
        if let Some(&node) = survivors.iter().find(|it| !reports.contains_key(it)) {
            return Err(ChangeError::Silent { node, group });
        }
        if best.is_some_and(|(_, it)| it.is_restoring) {
            return Err(ChangeError::Restoring { group });
        }
        let slots = self.held_by(group);
        let mut missing = slots.clone();
        best.iter().for_each(|(_, report)| missing.remove(&report.slots));
        let best = best.map(|(node, report)| (node, report.clone()));
        Ok(Some(Loss { group, slots, best, missing, is_abandoned: false }))
    }
}
