//! The status of a node and its cluster.

use core::sync::atomic::{AtomicBool, Ordering};
use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use engine::{EngineError, EngineStats};
use group_core::Leadership;
use kv_core::SlotSet;
use kv_core::database::Counts;
use shard_core::{CONTROLLER, Known};
use stdx::{GroupId, LogIndex, NodeId};
use tokio::sync::watch;

use crate::api::clients::Clients;
use crate::api::database::Database;
use crate::api::large_keys::LargeKeys;
use crate::archive::state::ArchiveState;
use crate::clock;
use crate::condition::{Condition, ConditionKind};
use crate::diagnosis::state::Recorder;
use crate::error::ReadError;
use crate::health::{Problem, problems};
use crate::levels::FeatureLevels;
use crate::replica::status::{DataStatus, DiskStatus, MemberStatus, NodeStatus};
use crate::reports::{GroupStatus, NodeReport, Reports};
use crate::shards::handle::NodeHandle;

/// How long a readiness probe waits for the node to catch up.
const CATCH_UP_WAIT: Duration = Duration::from_millis(500);

/// The read-only status API of a node. Its methods answer from local state unless they are `async`.
#[derive(Clone, Debug)]
pub struct Monitor {
    pub(crate) reports: Arc<Reports>,
    pub(super) large_keys: Arc<tokio::sync::Mutex<LargeKeys>>,
    /// See [`Self::check_caught_up`].
    pub(super) has_caught_up: Arc<AtomicBool>,
    pub(super) started: stdx::Instant,
    pub(super) recorder: Arc<Recorder>,
    pub(super) archive: Arc<ArchiveState>,
    pub(super) clients: Arc<Clients>,
    pub(super) database: Database,
    pub(crate) node: NodeHandle,
}

impl Monitor {
    /// The reports of this node and its peers. Peers report only while this is being called, so
    /// the first calls lack them, for up to two seconds.
    #[must_use]
    pub fn reports(&self) -> BTreeMap<NodeId, NodeReport> {
        if self.database.bus.hub.is_large() {
            self.fetch_reports();
        }
        self.reports_at_hand()
    }

    /// As [`Self::reports`], for a caller that samples all the time. In a large cluster it asks no
    /// peer, so it has their reports only while another caller does.
    #[must_use]
    pub fn reports_at_hand(&self) -> BTreeMap<NodeId, NodeReport> {
        let now = clock::now();
        if !self.database.bus.hub.is_large() {
            self.reports.want(now);
        }
        let mut reports = self.reports.read(now);
        reports.insert(self.node_id(), self.own_report());
        reports
    }

    /// Samples the request rate, and returns the report section of this node's next heartbeat.
    pub(crate) fn heartbeat_report(&self) -> Bytes {
        let (node, now) = (&self.node, clock::now());
        let traffic = self.clients.activity.traffic();
        let requests =
            traffic.resp_commands + traffic.grpc_operations + self.clients.line.lock().requests;
        self.reports.sample(now, requests);
        self.reports.encode(now, node.shared().full_disk.is_full(), || self.own_report())
    }

    pub(crate) fn own_report(&self) -> NodeReport {
        let (status, mut led_groups) = (self.status(), self.groups());
        led_groups.retain(|it| self.leader_of(it.group) == Some(status.node_id));
        NodeReport {
            requests_per_second: self.reports.requests_per_second(),
            memory_bytes: status.data.memory_bytes,
            disk_bytes: status.disk.wal_bytes + status.disk.engine_bytes,
            led_groups,
        }
    }

    /// The status of each replica on this node.
    #[must_use]
    pub fn groups(&self) -> Vec<GroupStatus> {
        let replicas = self.node.shared().replicas.all().into_iter();
        let groups = replicas.filter(|it| !it.is_retired()).map(|replica| {
            let snapshot = replica.published.snapshot();
            let peers = snapshot.progress.iter();
            GroupStatus {
                group: replica.group,
                term: snapshot.term,
                applied: replica.engine.applied(),
                keys: replica.engine.stats().keys,
                has_lease: replica.published.has_lease(),
                lags: peers.map(|peer| (peer.id, peer.lag)).collect(),
            }
        });
        groups.collect()
    }

    /// This node, and the peers that it, or else a voter, has heard from recently.
    #[must_use]
    pub fn live_nodes(&self) -> BTreeSet<NodeId> {
        self.node.transport().live_nodes()
    }

    /// The learners that host groups, and replace a voter that fails.
    #[must_use]
    pub fn standbys(&self) -> BTreeSet<NodeId> {
        self.node.members.standbys()
    }

    /// The peers that this node has a link to.
    #[must_use]
    pub fn linked_nodes(&self) -> BTreeSet<NodeId> {
        self.node.transport().linked()
    }

    /// The peers that have recently reported a full disk.
    #[must_use]
    pub fn full_disks(&self) -> BTreeSet<NodeId> {
        self.reports.full_disks(clock::now())
    }

    /// A snapshot of this node's status.
    #[must_use]
    pub fn status(&self) -> NodeStatus {
        let shared = &*self.node.home.replica;
        let snapshot = shared.published.snapshot();
        let leader = shared.published.leadership().leader;
        let stats = all_stats(&self.node);
        let own = shared.node.identity.node;
        let clocks = self.node.home.clock_errors();
        // The snapshot may be 20 ms older than this. An applied entry is committed and in the log.
        let applied = shared.engine.applied();
        let peers: BTreeMap<_, _> = snapshot.progress.iter().map(|it| (it.id, it)).collect();
        let members = snapshot.membership.members().into_iter().map(|node_id| {
            let progress = peers.get(&node_id);
            MemberStatus {
                node_id,
                address: self.node.transport().address(node_id),
                voter: snapshot.membership.is_voter(node_id),
                matched: progress.map_or_else(
                    || {
                        if node_id == own { snapshot.durable } else { LogIndex::ZERO }
                    },
                    |peer| peer.matched,
                ),
                lag: progress.map_or(0, |peer| peer.lag),
                state: match progress.map(|peer| peer.state) {
                    Some(raft::ProgressState::Probe) => "probing",
                    Some(raft::ProgressState::Replicate) => "replicating",
                    Some(raft::ProgressState::Snapshot) => "receiving a snapshot",
                    None if leader == Some(node_id) => "leading",
                    None => "",
                },
                zone: snapshot.membership.zones.home(node_id).cloned(),
                clock_ahead_ms: clocks.get(&node_id).copied(),
            }
        });
        NodeStatus {
            node_id: own,
            cluster_id: format!("{:016x}", self.cluster_id()).into_boxed_str(),
            role: snapshot.role,
            term: snapshot.term,
            leader,
            leader_address: leader.and_then(|leader| self.node.transport().address(leader)),
            last_index: snapshot.last_index.max(applied),
            durable: snapshot.durable,
            committed: snapshot.committed.max(applied),
            applied,
            first_index: snapshot.first_index,
            members: members.collect(),
            disk: DiskStatus {
                engine_bytes: stats.disk_bytes,
                saves: stats.checkpoints,
                full: shared.node.full_disk.is_full(),
                ..*shared.node.disk.lock()
            },
            data: DataStatus::of(&stats),
            watches: shared.waiters.watch_count() as u64,
            uptime: clock::now().since(self.started),
            has_lease: shared.published.has_lease()
                || shared.published.read_lease.begin_read().is_some(),
            lease_policy: snapshot.membership.lease,
            preferred_zones: snapshot.membership.zones.preferred.clone(),
            commit_zones: snapshot.membership.zones.commit,
            conditions: self.conditions(&snapshot),
            line: *self.clients.line.lock(),
            connections: self.clients.connections.counts(),
        }
    }

    /// Under the lease policy `everywhere`, the zones whose nodes hold read leases; empty for all
    /// nodes. [`NodeStatus::lease_policy`] then has the leaders' part of that policy.
    #[must_use]
    pub fn read_lease_zones(&self) -> Option<Vec<raft::Zone>> {
        self.node.members.roster()
    }

    /// The name of the lease policy, as commands and metrics have it.
    #[must_use]
    pub fn lease_policy_name(&self) -> &'static str {
        let members = self.node.home.replica.published.snapshot().membership;
        let leaders = crate::node::lease_policy_name(members.lease);
        self.node.members.roster().map_or(leaders, |_| "everywhere")
    }

    /// For each database, the number of keys in this node's replicas, and of those that expire.
    ///
    /// # Errors
    ///
    /// When the storage cannot be read.
    pub fn database_sizes(&self) -> Result<[Counts; 2], EngineError> {
        let mut sums = [Counts::default(); 2];
        let replicas = self.node.shared().replicas.all();
        for replica in replicas.iter().filter(|it| !it.is_retired()) {
            let sizes = replica.data.database_sizes()?;
            let pairs = sums.iter_mut().flatten().zip(sizes.into_iter().flatten());
            pairs.for_each(|(sum, count)| *sum += count);
        }
        Ok(sums)
    }

    /// The slots of the groups that this node leads, as far as it knows.
    #[must_use]
    pub(crate) fn led_slots(&self) -> SlotSet {
        let mut slots = SlotSet::default();
        if let Some(known) = self.node.shards.known() {
            for group in self.node.led_groups() {
                slots.add(&known.configuration.held_by(group));
            }
        }
        slots
    }

    /// The slots that a `SCAN` starting at this node covers when clients scan every node: those
    /// of the groups that it leads or that have no leader, including slots that are moving there.
    #[must_use]
    pub fn scanned_slots(&self) -> SlotSet {
        let Some(known) = self.node.shards.known().filter(|_| self.node.is_sharded()) else {
            return SlotSet::all();
        };
        let (configuration, own) = (&known.configuration, self.node.id());
        let groups = configuration.groups.keys().copied();
        let groups =
            groups.filter(|it| self.node.leader_of(*it).is_none_or(|leader| leader == own));
        let groups: BTreeSet<_> = groups.collect();
        let is_covered = |slot: &u16| {
            groups.contains(&configuration.holder(*slot))
                || groups.contains(&configuration.wanted(*slot))
        };
        (0..kv_core::SLOT_COUNT).filter(is_covered).collect()
    }

    /// This node's id.
    #[must_use]
    pub fn node_id(&self) -> NodeId {
        self.node.id()
    }

    /// The cluster's id. It is the hash of the cluster's name until the cluster  has drawn one.
    #[must_use]
    pub fn cluster_id(&self) -> u64 {
        let node = &self.node;
        node.shared().enrolment.id.get().unwrap_or_else(|| node.shared().identity.cluster)
    }

    /// Whether this node leads the home group.
    #[must_use]
    pub fn is_leading(&self) -> bool {
        self.node.home.replica.published.is_leading()
    }

    /// The home group's leader and its gRPC address, if known.
    #[must_use]
    pub fn leader(&self) -> Option<(NodeId, Option<Arc<str>>)> {
        self.node.home.leader()
    }

    /// A group's leader, if known.
    #[must_use]
    pub fn leader_of(&self, group: GroupId) -> Option<NodeId> {
        self.node.leader_of(group)
    }

    /// Subscribes to changes of the home group's leadership.
    #[must_use]
    pub fn watch_leadership(&self) -> watch::Receiver<Leadership> {
        self.node.home.replica.published.watch_leadership()
    }

    /// Waits until a leader is known and, if it is this node, serves.
    pub async fn wait_ready(&self) {
        self.node.home.wait_ready().await;
    }

    /// Checks that a leader is known and serves, and that every slot is available. A group that is
    /// merely under-replicated still serves.
    ///
    /// # Errors
    ///
    /// The reason why the node is not ready.
    pub fn check_ready(&self) -> Result<(), String> {
        self.check_slots(0)
    }

    /// As [`Self::check_ready`], but one available slot is enough.
    ///
    /// # Errors
    ///
    /// The reason why the node serves nothing.
    pub fn check_partly_ready(&self) -> Result<(), String> {
        self.check_slots(u64::from(kv_core::SLOT_COUNT) - 1)
    }

    /// Checks that this node has caught up once since it started, in every available group.
    /// Until then, stopping another node would stall writes. A later lag is one of its conditions.
    ///
    /// # Errors
    ///
    /// The group that is still behind.
    pub async fn check_caught_up(&self) -> Result<(), Condition> {
        let node = &self.node;
        if self.has_caught_up.load(Ordering::Acquire) {
            return Ok(());
        }
        let (deadline, mut is_whole) = (tokio::time::Instant::now() + CATCH_UP_WAIT, true);
        let lost = self.health().degraded.into_iter();
        let lost: BTreeSet<_> = lost.filter(|it| !it.is_available).map(|it| it.group).collect();
        for replica in node.shared().replicas.all() {
            is_whole &= !lost.contains(&replica.group);
            let is_needed = replica.group != CONTROLLER && !lost.contains(&replica.group);
            let is_open = is_needed && replica.staleness.proof().is_none();
            let Some(handle) = self.node.of_group(replica.group).filter(|_| is_open) else {
                continue;
            };
            // A node that cannot write its log never catches up, but forwards requests.
            let barrier = tokio::time::timeout_at(deadline, handle.read_barrier()).await;
            if !matches!(barrier, Ok(Ok(()) | Err(ReadError::Behind))) {
                let (own, group) = (node.id().get(), replica.group.get());
                let text =
                    format!("node {own} is catching up with group {group}: stop no other node yet");
                return Err(Condition { kind: ConditionKind::CatchingUp, text: text.into() });
            }
        }
        self.has_caught_up.fetch_or(is_whole, Ordering::AcqRel);
        Ok(())
    }

    fn check_slots(&self, unavailable_max: u64) -> Result<(), String> {
        if self.node.shared().enrolment.is_removed() {
            return Err("this node was removed from the cluster".to_owned());
        }
        let leadership = self.node.home.replica.published.leadership();
        let serves = |leader| leader != self.node_id() || leadership.serves;
        let problems = problems(&self.availability(leadership.leader.is_some_and(serves)));
        if problems.contains(&Problem::NoLeader) {
            return Err("no leader is known".to_owned());
        }
        if self.node.permissions.are_unheard_of() && self.node.home.is_left_behind() {
            return Err("its disk is full or stalled, so it cannot confirm its ACLs".to_owned());
        }
        // A node with a full disk never catches up, but forwards its requests.
        if let Some(text) = self.backlog().filter(|_| !self.node.shared().full_disk.is_full()) {
            return Err(text);
        }
        match problems.iter().map(Problem::unavailable_slots).sum::<u64>() {
            slots if slots <= unavailable_max => Ok(()),
            slots => Err(format!("{slots} slots are unavailable: see `kontiki status`")),
        }
    }

    /// The feature level in use, and the newest that this node supports.
    #[must_use]
    pub fn feature_levels(&self) -> FeatureLevels {
        self.node.shared().features.levels()
    }

    /// The latest shard configuration that this node has applied.
    #[must_use]
    pub fn known_shards(&self) -> Option<Arc<Known>> {
        self.node.shards.known()
    }

    /// The data groups that this node leads.
    #[must_use]
    pub fn led_groups(&self) -> Vec<GroupId> {
        self.node.led_groups()
    }

    /// The random ids of the members' data directories.
    #[must_use]
    pub fn data_directory_ids(&self) -> Vec<u64> {
        self.node.transport().stores().into_iter().collect()
    }

    /// Whether a member has returned with a different data directory.
    #[must_use]
    pub fn has_lost_data(&self, node: NodeId) -> bool {
        self.node.transport().has_lost_data(node)
    }

    /// Bytes of log entries that the groups with data have applied here since the node started.
    #[must_use]
    pub fn applied_bytes(&self) -> u64 {
        self.node.shared().applied_bytes.load(Ordering::Relaxed)
    }
}

/// The sizes and counters of all engines on this node.
fn all_stats(node: &NodeHandle) -> EngineStats {
    let mut stats = node.home.replica.engine.stats();
    let replicas = node.shared().replicas.all();
    let others = replicas.iter().filter(|it| it.group != node.home.replica.group);
    for other in others.map(|other| other.engine.stats()) {
        stats.keys += other.keys;
        stats.expiring_keys += other.expiring_keys;
        stats.expired_keys += other.expired_keys;
        stats.data_bytes += other.data_bytes;
        stats.resident_bytes += other.resident_bytes;
        stats.disk_bytes += other.disk_bytes;
    }
    stats
}
