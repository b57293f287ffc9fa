//! `kontiki status`: every node at a glance.

mod foreign;
mod health;
mod overview;
mod survey;
mod table;
pub(crate) mod top;
mod wait;

use std::collections::BTreeMap;
use std::io::Write as _;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::Result;
use clap::Args;
use kv::client::{Consistency, Failed, StatusResponse};
use kv_node::api::health::{Facts, Severity};
use kv_proto::admin::v1::{Door, Member, Role};
use serde::Serialize;
use tokio::task::LocalSet;
use tokio::time::timeout;
use tonic::Code;

use self::survey::{Answers, Survey};
use crate::client::{ClientArgs, committed};
use crate::span::Span;
use crate::{cluster, shard};

/// Beyond this many, groups are counted instead of listed.
const GROUPS_SHOWN_MAX: usize = 8;

/// The longest wait for the groups, in the summary of a cluster that has a failure.
const GROUPS_WAIT_MAX: Duration = Duration::from_millis(750);

/// Show every node: role, term, indexes, lag, disk.
///
/// A cluster of more than 16 nodes is shown as a summary that begins with its problems.
///
/// Exit code 1: the cluster has no leader, a group is unavailable, or a node does not answer or has
/// lost its data.
#[derive(Args, Clone, Debug)]
pub(crate) struct StatusArgs {
    /// Print JSON, for programs
    #[arg(long)]
    json: bool,
    /// List every node and every problem, also in a cluster of more than 16 nodes
    #[arg(long)]
    all: bool,
    /// Also exit with 1 on a warning, such as a node that is catching up or an archive that fails
    #[arg(long)]
    strict: bool,
    /// Wait for up to this time, such as 10m, until it is safe to stop a node: there is no warning,
    /// and every replica of every group has caught up. Exit with 1 otherwise
    #[arg(long, value_name = "DURATION")]
    wait: Option<Span>,
    #[command(flatten)]
    client: ClientArgs,
}

/// A cluster's status.
#[derive(Clone, Debug, Default, Serialize)]
struct Cluster {
    cluster_id: String,
    /// 0 if there is no leader.
    leader: u64,
    term: u64,
    /// The lease policy for local reads.
    lease: String,
    /// The feature level that the cluster uses.
    feature_level: u32,
    /// The preferred zones for leaders, best first.
    preferred_zones: Vec<String>,
    /// The number of zones that an entry must reach to commit.
    commit_zones: u32,
    /// The leader's reason for stalled writes; empty if there is none.
    trouble: String,
    nodes: Vec<Node>,
    /// Group 0, if there is one.
    controller: Option<shard::ShownController>,
    /// The hash slots of each group; empty if no node could report them.
    groups: Vec<shard::ShownGroup>,
    /// The measure by which slots are balanced, unless it is the slot count.
    #[serde(skip)]
    spread: Option<String>,
    by_load: bool,
    /// The settings that scale the number of groups with load; null if that is off.
    sizing: Option<shard::ShownSizing>,
    /// The outgoing migrations since the last configuration change.
    leaving: Vec<shard::Leaving>,
    /// Nodes that gain or lose replicas, or are new or drained.
    #[serde(skip)]
    about_nodes: Vec<String>,
    /// Members that did not answer, and why.
    unreachable: BTreeMap<u64, String>,
    /// Members that answer but are partitioned from the leader.
    cut_off: Vec<u64>,
    /// Nodes that answer but were removed, or have not joined yet.
    not_members: Vec<u64>,
    /// The members in each zone, also those that do not answer.
    #[serde(skip)]
    zones: BTreeMap<String, Vec<u64>>,
    /// The members that vote in group 1.
    #[serde(skip)]
    voters: Vec<u64>,
    /// An import has postponed all expiry times.
    is_expiry_held: bool,
    /// How far the replicas have come.
    #[serde(skip)]
    progress: wait::Progress,
    #[serde(flatten)]
    health: health::Health,
}

/// A node's status.
#[derive(Clone, Debug, Serialize)]
struct Node {
    id: u64,
    address: String,
    /// Empty if it has none.
    zone: String,
    version: String,
    /// The newest feature level that it supports.
    feature_level_supported: u32,
    role: &'static str,
    /// It is a learner that hosts groups, and replaces a voter that fails.
    standby: bool,
    term: u64,
    first_index: u64,
    last_index: u64,
    committed: u64,
    applied: u64,
    /// The entries that it lacks in all groups, as reported by their leaders.
    lag: u64,
    has_lease: bool,
    keys: u64,
    memory_bytes: u64,
    disk: Disk,
    /// The problem that it reports; empty if there is none.
    trouble: String,
    uptime_ms: u64,
    /// How far its wall clock is ahead of the cluster's, if known.
    clock_ahead_ms: Option<i64>,
    /// The connection counts of each frontend.
    clients: BTreeMap<String, Clients>,
    /// The line frontend, if it is enabled.
    line: Option<Line>,
}

/// The connection counts of a frontend.
#[derive(Clone, Copy, Debug, Serialize)]
struct Clients {
    active: u64,
    /// Connections closed since the node started.
    dropped: u64,
}

/// The line frontend's address and counters.
#[derive(Clone, Debug, Serialize)]
struct Line {
    address: String,
    active: u64,
    /// Connections closed since the node started.
    dropped: u64,
    answers_dropped: u64,
}

#[derive(Clone, Copy, Debug, Serialize)]
struct Disk {
    wal_bytes: u64,
    wal_segments: u64,
    engine_bytes: u64,
}

pub(crate) async fn run(args: StatusArgs) -> Result<ExitCode> {
    let tasks = LocalSet::new();
    let (cluster, is_good) = if let Some(Span(timeout)) = args.wait {
        tasks.run_until(wait::until_safe(&args.client, timeout)).await?
    } else {
        let cluster = tasks.run_until(collect(&args.client, args.json || args.all)).await?;
        let is_good = if args.strict { cluster.is_flawless() } else { cluster.is_healthy() };
        (cluster, is_good)
    };
    let mut out = cli_base::output::Report;
    if args.json {
        serde_json::to_writer_pretty(&mut out, &cluster)?;
        writeln!(out)?;
    } else if cluster.is_large() && !args.all {
        out.write_all(cluster.overview().as_bytes())?;
    } else {
        out.write_all(cluster.table().as_bytes())?;
    }
    Ok(ExitCode::from(u8::from(!is_good)))
}

/// The id of a cluster whose answering nodes have no keys; otherwise `None`.
pub(crate) async fn id_if_empty(args: &ClientArgs) -> Option<String> {
    let cluster = LocalSet::new().run_until(collect(args, true)).await.ok()?;
    let is_empty = cluster.nodes.iter().all(|it| it.keys == 0);
    is_empty.then_some(cluster.cluster_id)
}

/// The nodes' answers, and the groups if there is a leader to ask. Unless the report `is_full`,
/// a large cluster's failure is shown without waiting for an election in group 0.
async fn collect(args: &ClientArgs, is_full: bool) -> Result<Cluster> {
    let Answers { statuses, failures } = Survey::new(args.clone()).ask().await?;
    let mut cluster = summarise(&statuses, &failures);
    if let Some((leader, _)) = statuses.get(&cluster.leader) {
        // The leader may have failed since, or run a release without sharding. The rest is still
        // worth showing.
        let client = args.connect_to(leader)?;
        let groups = match is_full || !cluster.is_large() || cluster.is_healthy() {
            true => Some(client.shards(None).await),
            false => timeout(GROUPS_WAIT_MAX, client.shards(None)).await.ok(),
        };
        if let Some(Ok(groups)) = groups.map(committed) {
            let shown = shard::Shown::new(&groups);
            cluster = Cluster {
                spread: shard::spread(&groups),
                about_nodes: shard::about_nodes(&groups),
                by_load: shown.by_load,
                sizing: shown.sizing,
                controller: shown.controller,
                groups: shown.groups,
                leaving: shown.leaving,
                ..cluster
            };
        }
        if cluster.is_healthy() {
            // The user may not be allowed to read the key.
            for database in 0..kv_core::database::DATABASES {
                let key = kv_core::database::qualify(database, kv_import::HOLD_KEY.as_bytes());
                let note = client.get(key.to_vec(), Consistency::Stale).await;
                cluster.is_expiry_held |= note.as_ref().is_ok_and(Option::is_some);
                if note.is_err() {
                    break;
                }
            }
        }
    }
    Ok(cluster)
}

fn summarise(
    statuses: &BTreeMap<u64, (String, StatusResponse)>,
    failures: &BTreeMap<String, Failed>,
) -> Cluster {
    // Two nodes may both claim leadership, but not in the same term.
    let leader = statuses
        .values()
        .map(|(_, status)| status)
        .filter(|status| status.role == i32::from(Role::Leader))
        .max_by_key(|status| status.term);
    // A removed node that still runs has an outdated membership, and may have the same term.
    let newest = statuses
        .values()
        .map(|(_, status)| status)
        .max_by_key(|status| (status.committed, status.term));
    let source = leader.or(newest);
    let members = source.map(|status| status.members.as_slice()).unwrap_or_default();
    let mut cluster = Cluster {
        cluster_id: source.map(|status| status.cluster_id.clone()).unwrap_or_default(),
        leader: leader.map_or(0, |status| status.node_id),
        term: source.map_or(0, |status| status.term),
        lease: source.map_or_else(|| "unknown".to_owned(), cluster::lease_of),
        feature_level: statuses.values().map(|(_, status)| status.feature_level).fold(1, u32::max),
        preferred_zones: source.map(|status| status.preferred_zones.clone()).unwrap_or_default(),
        commit_zones: source.map_or(0, |status| status.commit_zones),
        trouble: leader.map(|status| status.trouble.clone()).unwrap_or_default(),
        health: source.map(health::Health::of).unwrap_or_default(),
        progress: wait::Progress::of(statuses.values().map(|(_, status)| status)),
        voters: members.iter().filter(|it| it.voter).map(|it| it.node_id).collect(),
        ..Cluster::default()
    };
    let by_id: BTreeMap<_, _> = members.iter().map(|it| (it.node_id, it)).collect();
    for (id, (address, status)) in statuses {
        let member = by_id.get(id).copied();
        let node = Node::new(address, status, &member.cloned().unwrap_or_default());
        cluster.nodes.push(Node { lag: node.lag.max(cluster.progress.lag_of(*id)), ..node });
        if member.is_none() && !members.is_empty() {
            cluster.not_members.push(*id);
        }
        // Only a pre-candidate counts as partitioned. A node that has just started or voted is a
        // follower, and will soon hear from the leader.
        let has_data = member.is_some_and(|member| !member.lost_data);
        if leader.is_some() && has_data && status.role() == Role::PreCandidate {
            cluster.cut_off.push(*id);
        }
    }
    for member in members {
        cluster.add_member(member, statuses.contains_key(&member.node_id), failures);
    }
    if let (None, Some(follower)) = (leader, newest) {
        cluster.add_silent_leader(follower, failures);
    }
    cluster
}

impl Node {
    /// Combines the node's own status with the leader's view of it.
    fn new(address: &str, status: &StatusResponse, member: &Member) -> Self {
        let (disk, data) = (status.disk.unwrap_or_default(), status.data.unwrap_or_default());
        Self {
            id: status.node_id,
            address: address.to_owned(),
            zone: member.zone.clone(),
            version: status.version.clone(),
            feature_level_supported: status.feature_level_supported.max(1),
            role: role_name(status.role()),
            standby: is_standby(status),
            term: status.term,
            first_index: status.first_index,
            last_index: status.last_index,
            committed: status.committed,
            applied: status.applied,
            lag: member.lag,
            has_lease: status.has_lease,
            keys: data.keys,
            memory_bytes: data.memory_bytes,
            disk: Disk {
                wal_bytes: disk.wal_bytes,
                wal_segments: disk.wal_segments,
                engine_bytes: disk.engine_bytes,
            },
            trouble: status.trouble.clone(),
            uptime_ms: status.uptime_ms,
            clock_ahead_ms: member.clock_ahead_ms,
            clients: status.doors.iter().map(Clients::of).collect(),
            line: status.line.as_ref().map(|line| Line {
                address: line.address.clone(),
                active: line.active,
                dropped: line.dropped,
                answers_dropped: line.answers_dropped,
            }),
        }
    }
}

impl Clients {
    fn of(listener: &Door) -> (String, Self) {
        let (active, dropped) = (listener.active, listener.dropped);
        (listener.name.clone(), Self { active, dropped })
    }
}

fn role_name(role: Role) -> &'static str {
    match role {
        Role::Unspecified => "?",
        Role::Follower => "follower",
        Role::PreCandidate => "pre-candidate",
        Role::Candidate => "candidate",
        Role::Leader => "leader",
        Role::Learner => "learner",
    }
}

fn is_standby(status: &StatusResponse) -> bool {
    let is_own_entry = |it: &Member| it.node_id == status.node_id && it.state.ends_with("standby");
    status.role() == Role::Learner && status.members.iter().any(is_own_entry)
}

/// Whether a node runs, but does not admit this client.
fn is_refusal(failed: &Failed) -> bool {
    failed.code == Code::Unauthenticated
}

impl Cluster {
    /// A follower's leader gave no status. If it only refused this client, it still leads.
    fn add_silent_leader(
        &mut self,
        follower: &StatusResponse,
        failures: &BTreeMap<String, Failed>,
    ) {
        if failures.get(&follower.leader_address).is_some_and(is_refusal) {
            self.leader = follower.leader;
        } else if let Some(reason) = self.unreachable.get_mut(&follower.leader) {
            let id = follower.node_id;
            *reason += &format!(
                " (node {id} follows it; if that lasts, only this machine cannot reach it)"
            );
        }
    }

    fn add_member(&mut self, member: &Member, answers: bool, failures: &BTreeMap<String, Failed>) {
        if !member.zone.is_empty() {
            let zone = self.zones.entry(member.zone.clone()).or_default();
            zone.push(member.node_id);
        }
        if !answers {
            let other = self.nodes.iter().find(|it| it.address == member.address);
            let reason = failures.get(&member.address).map_or_else(
                || match other {
                    Some(other) => format!("node {} answers at its address", other.id),
                    None => "its address is not known".to_owned(),
                },
                |failed| match &*failed.reason {
                    "BEHIND" => format!("{failed} (it runs, but does not follow a leader)"),
                    _ if is_refusal(failed) => format!(
                        "{failed} (it runs, but a client on another machine must be a user: see \
                         `kontiki user add`)"
                    ),
                    _ => failed.to_string(),
                },
            );
            self.unreachable.insert(member.node_id, reason);
        }
    }

    fn is_large(&self) -> bool {
        self.nodes.len() + self.unreachable.len() > Facts::DETAILED_NODES_MAX
    }

    fn is_healthy(&self) -> bool {
        self.find_problems().iter().all(|it| it.severity() == Severity::Warning)
    }

    /// Whether there is not even a warning.
    fn is_flawless(&self) -> bool {
        self.find_problems().is_empty()
    }
}

#[cfg(test)]
mod identity_tests;
#[cfg(test)]
mod overview_tests;
#[cfg(test)]
mod tests;
