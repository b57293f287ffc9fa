//! The part of `kontiki status` about degraded groups and members that lost their data.

use std::collections::BTreeMap;

use kv::client::StatusResponse;
use serde::Serialize;

use super::GROUPS_SHOWN_MAX;

#[derive(Clone, Debug, Default, Serialize)]
pub(super) struct Health {
    degraded_groups: Vec<DegradedGroup>,
    /// Members that came back with an empty data directory.
    lost_data: Vec<u64>,
}

#[derive(Clone, Copy, Debug, Serialize)]
struct DegradedGroup {
    id: u64,
    slots: u64,
    replicas_wanted: u64,
    replicas_live: u64,
    available: bool,
}

impl Health {
    pub(super) fn of(status: &StatusResponse) -> Self {
        let groups = status.degraded_groups.iter().map(|group| DegradedGroup {
            id: group.group,
            slots: group.slots,
            replicas_wanted: group.replicas_wanted,
            replicas_live: group.replicas_live,
            available: group.available,
        });
        let lost = status.members.iter().filter(|member| member.lost_data);
        Self {
            degraded_groups: groups.collect(),
            lost_data: lost.map(|member| member.node_id).collect(),
        }
    }

    /// The ids of the degraded groups.
    pub(super) fn groups(&self) -> impl Iterator<Item = u64> {
        self.degraded_groups.iter().map(|group| group.id)
    }

    pub(super) fn is_failure(&self) -> bool {
        !self.lost_data.is_empty() || self.degraded_groups.iter().any(|group| !group.available)
    }

    /// One line for all groups in the same state, the unavailable ones first.
    pub(super) fn lines(&self) -> String {
        let mut states = BTreeMap::<_, Vec<_>>::new();
        for group in &self.degraded_groups {
            let state = (group.available, group.replicas_live, group.replicas_wanted);
            states.entry(state).or_default().push(group);
        }
        let mut text = String::new();
        for ((available, live, wanted), groups) in states {
            let ids = groups.iter().take(GROUPS_SHOWN_MAX);
            let ids: Vec<_> = ids.map(|group| group.id.to_string()).collect();
            let names = match (ids.join(", "), groups.len()) {
                (id, 1) => format!("group {id}"),
                (ids, ..=GROUPS_SHOWN_MAX) => format!("groups {ids}"),
                (ids, count) => format!("groups {ids} and {} more", count - GROUPS_SHOWN_MAX),
            };
            let slots: u64 = groups.iter().map(|group| group.slots).sum();
            let state = if available { "under-replicated" } else { "unavailable" };
            text +=
                &format!("\n{state} ({live} of {wanted} replicas): {names} with {slots} slots\n");
        }
        for id in &self.lost_data {
            text += &format!("\nnode {id} has lost its data: run `kontiki member replace {id}`\n");
        }
        text
    }
}
