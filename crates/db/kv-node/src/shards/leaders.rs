//! Leader balancing: each group has a preferred leader, which leads it while all nodes are healthy.
//!
//! A node without a replica of a group does not see its elections. For such nodes the leader writes
//! its term and its id into a record of group 0, as text: `7 2`.

use core::time::Duration;

use kv_core::{SystemChange, SystemRecord};
use shard_core::CONTROLLER;
use stdx::{GroupId, LogIndex, NodeId, Term};
use tokio::time::Instant;

use super::ShardError;
use crate::error::ExecuteError;
use crate::ids::HOME_GROUP;
use crate::replica::handle::ReplicaHandle;
use crate::shards::controller::Controller;
use crate::shards::handle::NodeHandle;

/// How long the preferred leader must have been healthy. It may have just transferred leadership to
/// shut down, or just started.
const WELL_MIN: Duration = Duration::from_secs(3);

/// The limits on a successor's lag in entries, and on how much longer than others it has been
/// silent.
const LAG_MAX: u64 = 1_000;
const SILENCE_MAX: Duration = Duration::from_millis(500);

/// The name prefix of those records; the group's number follows.
const PREFIX: &[u8] = b"shards/leader/";

/// The intended successor, when the leader first saw it as such, and the log's last index then.
#[derive(Debug, Default)]
pub(super) struct Succession(Option<(NodeId, Instant, LogIndex)>);

impl Succession {
    /// Transfers a data group's leadership when that is due. Returns whether a successor exists.
    pub(super) async fn tick(&mut self, node: &NodeHandle, handle: &ReplicaHandle) -> bool {
        self.pass_on(handle, successor(node, handle), WELL_MIN).await
    }

    /// Transfers leadership to a node that has been the successor for long enough. Returns whether
    /// a successor exists.
    pub(super) async fn pass_on(
        &mut self,
        handle: &ReplicaHandle,
        next: Option<NodeId>,
        duration: Duration,
    ) -> bool {
        self.0.take_if(|(node, ..)| Some(*node) != next);
        let Some(next) = next else { return false };
        let snapshot = handle.replica.published.snapshot();
        let (_, since, last) =
            *self.0.get_or_insert_with(|| (next, Instant::now(), snapshot.last_index));
        // A lag of a few entries may be a gigabyte, or a snapshot, and a transfer blocks writes
        // while the target catches up.
        let mut peers = snapshot.progress.iter();
        let keeps_up = peers.any(|peer| peer.id == next && peer.matched >= last);
        if since.elapsed() < duration {
            return true;
        }
        self.0 = None;
        if keeps_up {
            // If the transfer fails, this node remains the leader.
            if let Err(error) = handle.transfer(Some(next)).await {
                tracing::info!(
                    "could not make {next} the leader of {}: {error}",
                    handle.replica.group
                );
            }
        }
        true
    }
}

/// The preferred leader, if it is another node and healthy.
fn successor(node: &NodeHandle, handle: &ReplicaHandle) -> Option<NodeId> {
    let group = handle.replica.group;
    let known = node.shards.known();
    let known = known.filter(|_| group != HOME_GROUP && node.is_sharded())?;
    let snapshot = handle.replica.published.snapshot();
    let nodes = known.configuration.groups.get(&group);
    let nodes = nodes.filter(|group| group.before.is_empty());
    let mut nodes = nodes.map_or_else(Vec::new, |group| group.nodes.clone());
    let rank = |node: &_| snapshot.membership.zones.rank(*node);
    let best = nodes.iter().map(rank).min();
    nodes.retain(|node| Some(rank(node)) == best);
    let nth = usize::try_from(group.get() - 1).unwrap_or(0);
    let planned = known.leaders().get(&group).filter(|it| nodes.contains(it));
    let next = planned.or_else(|| nodes.get(nth % nodes.len().max(1)))?;
    // Relative to the latest contact, because a quiesced group hears no peer.
    let latest = snapshot.progress.iter().map(|peer| peer.last_heard).max();
    let is_well = snapshot.progress.iter().any(|peer| {
        let is_responsive = latest.is_some_and(|it| it.since(peer.last_heard) < SILENCE_MAX);
        peer.id == *next && peer.lag < LAG_MAX && !peer.unfit && is_responsive
    });
    is_well.then_some(*next)
}

fn record_of(group: GroupId) -> Vec<u8> {
    [PREFIX, group.get().to_string().as_bytes()].concat()
}

fn read(record: &SystemRecord) -> Option<(Term, NodeId)> {
    let (term, node) = str::from_utf8(&record.value).ok()?.split_once(' ')?;
    Some((Term::new(term.parse().ok()?), NodeId::new(node.parse().ok()?)))
}

/// Records in group 0 that this node leads its group, if some nodes have no replica. Returns
/// whether to check again.
pub(super) async fn announce(
    node: &NodeHandle,
    handle: &ReplicaHandle,
) -> Result<bool, ShardError> {
    let (group, own) = (handle.replica.group, handle.node().identity.node);
    let known = node.shards.known().filter(|_| group != HOME_GROUP);
    let is_on_few = known.is_some_and(|known| {
        let (members, it) = (known.configuration.members(), known.configuration.groups.get(&group));
        it.is_some_and(|it| it.nodes != members)
    });
    let role = handle.replica.published.leadership();
    if !is_on_few || !role.serves {
        return Ok(false);
    }
    let name = record_of(group);
    let before = node.controller_records().get(&name).cloned();
    let recorded = before.as_ref().and_then(read);
    if recorded.is_some_and(|(term, _)| term >= role.term) {
        return Ok(false);
    }
    let value = format!("{} {}", role.term.get(), own.get());
    let change = SystemChange {
        expected: vec![(&name, before.map_or(0, |it| it.version))],
        writes: vec![(&name, Some(value.as_bytes()))],
    };
    let controller = Controller::new(node);
    let is_written = match controller.groups.change_records(CONTROLLER, change).await {
        // Group 0 may have lost its leader together with this group, and other nodes are waiting.
        Err(ShardError::Execute(ExecuteError::Unknown)) => false,
        written => written?,
    };
    // After this, the node has the latest record, whichever node wrote it.
    controller.certain_records().await?;
    Ok(!is_written)
}

impl NodeHandle {
    /// A group's leader, as far as this node knows.
    pub(crate) fn leader_of(&self, group: GroupId) -> Option<NodeId> {
        if let Some(replica) = self.shared().replicas.get(group) {
            return replica.published.leadership().leader;
        }
        let (_, leader) = read(self.controller_records().get(&record_of(group))?)?;
        let known = self.shards.known()?;
        let mut hosts = known.configuration.groups.get(&group)?.hosts();
        (leader != self.id() && hosts.any(|it| it == leader)).then_some(leader)
    }

    /// The groups with data that this node leads.
    pub(crate) fn led_groups(&self) -> Vec<GroupId> {
        let replicas = self.shared().replicas.all();
        let led = replicas.iter().filter(|it| it.published.is_leading());
        let led = led.map(|it| it.group);
        led.filter(|group| *group != CONTROLLER).collect()
    }
}
