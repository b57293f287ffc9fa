//! Finds a node's [`Condition`]s.

use super::Monitor;
use crate::condition::{Condition, ConditionKind as Kind};
use crate::disk::origin;
use crate::replica::full_disk::Finder;
use crate::replica::publish::Snapshot;
use crate::replica::status::Role;
use crate::shards::handle::NodeHandle;
use crate::transport::enrolment::describe_lost_data;

impl Monitor {
    /// All conditions that local state shows, given a snapshot of the home group.
    pub(super) fn conditions(&self, snapshot: &Snapshot) -> Vec<Condition> {
        let node = &self.node;
        let witness = node.transport().witness_of_lost_data();
        let conditions = [
            Kind::DiskFull.with(disk_trouble(node, snapshot.role)),
            Kind::PeerDisksFull.with(peer_disk_trouble(node)),
            Kind::LostData.with(witness.map(|peer| describe_lost_data(self.node_id(), peer))),
            Kind::OutsideCluster
                .with(node.shared().enrolment.trouble().or_else(|| copy_trouble(node))),
            Kind::OutdatedMember
                .with(node.shared().features.outdated_member(&snapshot.membership.members())),
            Kind::ZonesMissing.with(self.missing_zones(snapshot)),
            Kind::LinkDown.with(self.link_trouble()),
            Kind::Diverged.with(divergence(node)),
            Kind::ArchiveFailing.with(self.archive.trouble().filter(|_| self.is_leading())),
            Kind::VotersInOneZone.with(self.voter_trouble()),
            Kind::CatchingUp.with(self.backlog()),
        ];
        conditions.into_iter().flatten().collect()
    }

    /// Names a group whose entries this node applies too slowly to serve its reads.
    pub(super) fn backlog(&self) -> Option<String> {
        let replicas = self.node.shared().replicas.all();
        let mut followers =
            replicas.iter().filter(|it| !it.is_retired() && !it.published.is_leading());
        followers.find_map(|replica| {
            let (own, group) = (self.node_id().get(), replica.group.get());
            let entries = replica.backlog.lock().entries()?;
            Some(format!(
                "node {own} has yet to apply {entries} entries of group {group}: check its disk, and \
                 stop no other node"
            ))
        })
    }

    /// Whether a group that this node leads cannot commit, because too few zones are available.
    #[must_use]
    pub fn lacks_zones(&self) -> bool {
        let home = self.node.home.replica.published.snapshot();
        self.missing_zones(&home).is_some()
    }

    /// Explains why a group that this node leads cannot commit, if too few zones are available.
    fn missing_zones(&self, home: &Snapshot) -> Option<Box<str>> {
        if home.membership.zones.commit <= 1 {
            return None;
        }
        let live = self.live_nodes();
        let replicas = self.node.shared().replicas.all();
        let mut led = replicas.iter().filter(|it| it.published.is_leading());
        led.find_map(|replica| {
            let members = replica.published.snapshot().membership;
            let found = members.zones.span(members.voters.intersection(&live).copied());
            let (commit, group) = (members.zones.commit, replica.group.get());
            let text = format!(
                "writes wait: a commit must span {commit} zones; reachable: {found} (group {group})"
            );
            (commit > 1 && found < usize::from(commit)).then(|| text.into())
        })
    }
}

/// Describes the consequences of a full disk, for `kontiki status`.
fn disk_trouble(node: &NodeHandle, role: Role) -> Option<Box<str>> {
    let full_disk = &node.shared().full_disk;
    if !full_disk.is_full() {
        return None;
    }
    let own = node.id().get();
    let dir = node.config().data_dir.display();
    let meaning = match role {
        Role::Leader if full_disk.is_alone() => {
            "it refuses writes, and no other node can take them"
        }
        Role::Leader => "it is transferring leadership",
        _ if full_disk.is_found_by(Finder::Log) => {
            "it can't write its log and falls behind; the leader answers its reads"
        }
        _ => "it avoids becoming the leader",
    };
    let text = format!("the disk of node {own} is full: {meaning}; free some space in {dir}");
    Some(text.into())
}

fn peer_disk_trouble(node: &NodeHandle) -> Option<Box<str>> {
    let replicas = node.shared().replicas.all();
    let mut led = replicas.iter().filter(|it| it.published.is_leading());
    let group = led.find(|it| it.needs_full_peer())?.group.get();
    let text = format!(
        "group {group} accepts only deletions: no majority of its nodes has free disk space"
    );
    Some(text.into())
}

fn copy_trouble(node: &NodeHandle) -> Option<Box<str>> {
    let text = || {
        format!(
            "node {} has started from a copy of its directory, so it does not vote until it has \
             caught up with a leader, or all other nodes run; if the copy has the node's latest \
             state, you can delete {} and restart the node",
            node.id().get(),
            node.config().data_dir.join(origin::FILE).display()
        )
    };
    node.shared().enrolment.is_copy().then(|| text().into())
}

/// Names a local replica that failed its last verification.
fn divergence(node: &NodeHandle) -> Option<Box<str>> {
    let (own, replicas) = (node.id().get(), node.shared().replicas.all());
    let group = replicas.iter().find(|it| it.verification.has_diverged())?.group.get();
    Some(format!("node {own} differs from the rest of group {group}: see `kontiki verify`").into())
}
