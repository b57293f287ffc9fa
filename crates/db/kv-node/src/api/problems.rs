//! The facts of a cluster's health that one node knows.

use super::Monitor;
use crate::health::{Facts, GroupFacts, NodeFacts, Presence, Problem, Replication, problems};

impl Monitor {
    /// The problems that this node sees. It asks no other node.
    #[must_use]
    pub fn problems(&self) -> Vec<Problem> {
        let (status, live, full_disks) = (self.status(), self.live_nodes(), self.full_disks());
        let nodes = status.members.iter().map(|member| {
            let (id, is_own) = (member.node_id, member.node_id == status.node_id);
            NodeFacts {
                id: id.get(),
                presence: if live.contains(&id) { Presence::Live } else { Presence::Silent },
                has_lost_data: !is_own && self.has_lost_data(id),
                is_disk_full: full_disks.contains(&id),
                voting_zone: member.zone.as_ref().filter(|_| member.voter).map(ToString::to_string),
                clock_ahead_ms: member.clock_ahead_ms,
                trouble: None,
            }
        });
        let mut nodes = Vec::from_iter(nodes);
        let (own, trouble) = (status.node_id.get(), status.trouble().map(String::from));
        match nodes.iter_mut().find(|it| it.id == own) {
            Some(node) => node.trouble = trouble,
            None => nodes.push(NodeFacts {
                id: own,
                presence: Presence::NotMember,
                trouble,
                ..NodeFacts::default()
            }),
        }
        let commit_zones = status.commit_zones.into();
        problems(&Facts { nodes, commit_zones, ..self.availability(status.leader.is_some()) })
    }

    /// The facts that decide whether this node can serve.
    pub(super) fn availability(&self, has_leader: bool) -> Facts {
        let degraded = self.health().degraded.into_iter().map(|group| GroupFacts {
            id: group.group.get(),
            slots: group.slots as u64,
            replication: Replication {
                is_available: group.is_available,
                live: group.replicas_live as u64,
                wanted: group.replicas_wanted as u64,
            },
        });
        Facts { has_leader, degraded: degraded.collect(), ..Facts::default() }
    }
}
