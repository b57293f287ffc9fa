//! The problems that `kontiki status` finds in the nodes' answers, and their text.

use kv::client::StatusResponse;
use kv_node::api::health::{
    Facts, GroupFacts, NodeFacts, Presence, Problem, Replication, problems,
};
use kv_node::node::describe_error;
use serde::Serialize;

use super::Cluster;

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
}

impl Cluster {
    pub(super) fn find_problems(&self) -> Vec<Problem> {
        let answering = self.nodes.iter().map(|node| NodeFacts {
            id: node.id,
            presence: match node.id {
                id if self.not_members.contains(&id) => Presence::NotMember,
                id if self.cut_off.contains(&id) => Presence::Partitioned,
                _ => Presence::Live,
            },
            clock_ahead_ms: node.clock_ahead_ms,
            trouble: Some(node.trouble.clone()).filter(|it| !it.is_empty()),
            ..NodeFacts::default()
        });
        let silent = self.unreachable.keys().map(|id| NodeFacts {
            id: *id,
            presence: Presence::Silent,
            ..NodeFacts::default()
        });
        let lost = |node: NodeFacts| NodeFacts {
            has_lost_data: self.health.lost_data.contains(&node.id),
            ..node
        };
        let mut nodes = Vec::from_iter(answering.chain(silent).map(lost));
        nodes.sort_by_key(|it| it.id);
        let degraded = self.health.degraded_groups.iter().map(|group| GroupFacts {
            id: group.id,
            slots: group.slots,
            replication: Replication {
                is_available: group.available,
                live: group.replicas_live,
                wanted: group.replicas_wanted,
            },
        });
        // Every node is asked, and reports its own disk, and a leader the zones that it misses.
        problems(&Facts {
            has_leader: self.leader != 0,
            nodes,
            degraded: degraded.collect(),
            is_expiry_held: self.is_expiry_held,
            ..Facts::default()
        })
    }

    /// Describes a large cluster's problems in a few lines, the most severe first.
    pub(super) fn describe_briefly(&self, problems: &[Problem]) -> Vec<String> {
        let condensed = Problem::condense(&Vec::from_iter(problems)).into_iter();
        let lines = condensed.flat_map(|(nodes, first)| match nodes {
            Some(nodes) => vec![nodes, format!("  for example, {}", self.describe(first))],
            None => vec![self.describe(first)],
        });
        lines.collect()
    }

    pub(super) fn describe(&self, problem: &Problem) -> String {
        match problem {
            Problem::NoLeader => "the cluster has no leader".to_owned(),
            Problem::Trouble(_, text) => text.clone(),
            Problem::ZonesMissing { needed, live } => {
                format!("writes wait: a commit must span {needed} zones; reachable: {live}")
            }
            Problem::DiskFull(id) => format!("the disk of node {id} is full"),
            Problem::ClockWrong(id, ahead_ms) => {
                let error = describe_error(*ahead_ms);
                format!("the clock of node {id} is {error}: the cluster uses the majority's time")
            }
            Problem::Degraded { replication, groups, slots } => {
                let Replication { is_available, live, wanted } = replication;
                let state = if *is_available { "under-replicated" } else { "unavailable" };
                format!(
                    "{state} ({live} of {wanted} replicas): {} with {slots} slots",
                    names(groups)
                )
            }
            Problem::LostData(id) => {
                format!("node {id} has lost its data: run `kontiki member replace {id}`")
            }
            Problem::ExpiryHeld => {
                "keys may not expire until `kontiki import` has enabled expiry. If it \
                was killed, run it again with --flush, or keep the data: `kontiki import \
                --enable-expiry`"
                    .to_owned()
            }
            Problem::Partitioned(id) => format!(
                "node {id} is partitioned from the leader: check the network between it and node {}",
                self.leader
            ),
            Problem::NotMember(id) => {
                format!("node {id} is not a member of the cluster: stop it if it was removed")
            }
            Problem::Silent(id) => format!("node {id} does not answer: {}", self.unreachable[id]),
        }
    }
}

fn names(groups: &[u64]) -> String {
    let plural = if groups.len() == 1 { "" } else { "s" };
    format!("group{plural} {}", Facts::abridge(groups))
}
