//! `kontiki status`: every node at a glance.

mod health;

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Write as _};
use std::process::ExitCode;

use anyhow::{Result, anyhow, bail};
use clap::Args;
use kv::client::{Failed, StatusResponse};
use kv::node::{ASTRAY_MS, Feature, describe_error};
use kv_proto::admin::v1::{Door, Member, Role};
use serde::Serialize;
use stdx::ByteSize;
use tokio::task::{JoinSet, LocalSet};

use crate::client::{ClientArgs, committed, unanswered};
use crate::cluster;
use crate::error::Hint;
use crate::shard;

/// More groups than these are only counted.
const GROUPS_SHOWN_MAX: usize = 8;

/// Show every node: role, term, indexes, lag, disk.
///
/// Exit code 1: the cluster has no leader, a group is unavailable, or a node does not answer or has
/// lost its data.
#[derive(Args, Clone, Debug)]
pub(crate) struct StatusArgs {
    /// Print JSON, for programs
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    client: ClientArgs,
}

/// What is known about a cluster.
#[derive(Clone, Debug, Default, Serialize)]
struct Cluster {
    cluster_id: String,
    /// 0: there is none.
    leader: u64,
    term: u64,
    /// How leaders serve reads by themselves.
    lease: String,
    /// The feature level that the cluster uses.
    feature_level: u32,
    /// Where leaders should be, the best first.
    preferred_zones: Vec<String>,
    /// In how many zones an entry must be before it is committed.
    commit_zones: u32,
    /// Why writes wait, as the leader sees it; empty if it knows of nothing.
    trouble: String,
    nodes: Vec<Node>,
    /// Group 0, if there is one.
    controller: Option<shard::ShownController>,
    /// The hash slots of each group; empty if no node could report them.
    groups: Vec<shard::ShownGroup>,
    /// What slots are spread by, if not by their number.
    #[serde(skip)]
    spread: Option<String>,
    by_load: bool,
    /// How the number of groups follows the load; null if it doesn't.
    sizing: Option<shard::ShownSizing>,
    /// What leaves groups, or has left them since that was last changed.
    leaving: Vec<shard::Leaving>,
    /// Nodes that get or give up replicas, are new or drained.
    #[serde(skip)]
    about_nodes: Vec<String>,
    /// Members that did not answer, and why.
    unreachable: BTreeMap<u64, String>,
    /// Members that answer, and don't hear the leader.
    cut_off: Vec<u64>,
    #[serde(flatten)]
    health: health::Health,
}

/// What is known about a node.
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
    term: u64,
    first_index: u64,
    last_index: u64,
    committed: u64,
    applied: u64,
    /// Entries that it lacks, as the leader sees it.
    lag: u64,
    has_lease: bool,
    keys: u64,
    memory_bytes: u64,
    disk: Disk,
    /// What is wrong with it, as far as it knows; empty if nothing is.
    trouble: String,
    uptime_ms: u64,
    /// By how much its time of day is ahead of the cluster's, if that is known.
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
    /// Gone since the node started.
    dropped: u64,
}

/// Clients that send lines.
#[derive(Clone, Debug, Serialize)]
struct Line {
    address: String,
    active: u64,
    /// Gone since the node started.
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
    let cluster = LocalSet::new().run_until(collect(&args.client)).await?;
    let mut out = io::stdout().lock();
    if args.json {
        serde_json::to_writer_pretty(&mut out, &cluster)?;
        writeln!(out)?;
    } else {
        out.write_all(cluster.table().as_bytes())?;
    }
    let healthy =
        cluster.leader != 0 && cluster.unreachable.is_empty() && !cluster.health.is_failure();
    Ok(if healthy {
        ExitCode::SUCCESS
    } else {
        ExitCode::from(1)
    })
}

/// Asks the named nodes, then the members that they know.
async fn collect(args: &ClientArgs) -> Result<Cluster> {
    let mut statuses: BTreeMap<u64, (String, StatusResponse)> = BTreeMap::new();
    let mut failures: BTreeMap<String, Failed> = BTreeMap::new();
    let mut asked = BTreeSet::new();
    let mut waiting: BTreeSet<String> = args.endpoint.iter().cloned().collect();
    while !waiting.is_empty() {
        // Side by side, on this thread: a node that is gone costs its timeout once.
        let mut calls = JoinSet::new();
        for address in std::mem::take(&mut waiting) {
            asked.insert(address.clone());
            let client = ClientArgs {
                endpoint: vec![address],
                ..args.clone()
            }
            .connect()?;
            calls.spawn_local(async move { client.status_of_all().await });
        }
        while let Some(answers) = calls.join_next().await {
            for (address, answer) in answers? {
                match answer {
                    Ok(status) => {
                        let members = status.members.iter().map(|member| member.address.clone());
                        waiting.extend(members.filter(|address| !address.is_empty()));
                        statuses.insert(status.node_id, (address, status));
                    }
                    Err(failed) => {
                        failures.insert(address, failed);
                    }
                }
            }
        }
        waiting.retain(|address| !asked.contains(address));
    }
    if statuses.is_empty() {
        let error = failures.values().next().map_or_else(
            || anyhow!(Hint::new("no node was named", "say --endpoint host:port")),
            unanswered,
        );
        return Err(error.context("no node answers"));
    }
    let ids: BTreeSet<_> = statuses
        .values()
        .map(|(_, status)| status.cluster_id.clone())
        .collect();
    if ids.len() > 1 {
        bail!(Hint::new(
            "the endpoints belong to different clusters",
            "name nodes of one cluster"
        ));
    }
    let mut cluster = summarise(&statuses, &failures);
    if cluster.leader != 0 {
        // The leader may have gone since, or be older than groups: the rest is worth showing all the same.
        let groups = committed(args.connect()?.shards(None).await);
        if let Ok(groups) = groups {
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
    }
    Ok(cluster)
}

fn summarise(
    statuses: &BTreeMap<u64, (String, StatusResponse)>,
    failures: &BTreeMap<String, Failed>,
) -> Cluster {
    // Two nodes may believe that they lead, but not in the same term.
    let leader = statuses
        .values()
        .map(|(_, status)| status)
        .filter(|status| status.role == i32::from(Role::Leader))
        .max_by_key(|status| status.term);
    let newest = statuses
        .values()
        .map(|(_, status)| status)
        .max_by_key(|status| status.term);
    let source = leader.or(newest);
    let members = source
        .map(|status| status.members.as_slice())
        .unwrap_or_default();
    let mut cluster = Cluster {
        cluster_id: source
            .map(|status| status.cluster_id.clone())
            .unwrap_or_default(),
        leader: leader.map_or(0, |status| status.node_id),
        term: source.map_or(0, |status| status.term),
        lease: source
            .and_then(|status| status.lease_policy)
            .map_or_else(|| "unknown".to_owned(), |policy| cluster::describe(&policy)),
        feature_level: statuses
            .values()
            .map(|(_, status)| status.feature_level)
            .fold(Feature::LEVEL_MIN, u32::max),
        preferred_zones: source
            .map(|status| status.preferred_zones.clone())
            .unwrap_or_default(),
        commit_zones: source.map_or(0, |status| status.commit_zones),
        trouble: leader
            .map(|status| status.trouble.clone())
            .unwrap_or_default(),
        health: source.map(health::Health::of).unwrap_or_default(),
        ..Cluster::default()
    };
    for (id, (address, status)) in statuses {
        let member = members.iter().find(|member| member.node_id == *id);
        cluster.nodes.push(Node::new(
            address,
            status,
            &member.cloned().unwrap_or_default(),
        ));
        // Who has just started or voted is a follower, and about to hear.
        let has_data = member.is_some_and(|member| !member.lost_data);
        if leader.is_some() && has_data && status.role() == Role::PreCandidate {
            cluster.cut_off.push(*id);
        }
    }
    for member in members
        .iter()
        .filter(|member| !statuses.contains_key(&member.node_id))
    {
        let reason = failures.get(&member.address).map_or_else(
            || "its address is not known".to_owned(),
            ToString::to_string,
        );
        cluster.unreachable.insert(member.node_id, reason);
    }
    cluster
}

impl Node {
    /// What the node says, and what the leader says of it.
    fn new(address: &str, status: &StatusResponse, member: &Member) -> Self {
        let (disk, data) = (
            status.disk.unwrap_or_default(),
            status.data.unwrap_or_default(),
        );
        Self {
            id: status.node_id,
            address: address.to_owned(),
            zone: member.zone.clone(),
            version: status.version.clone(),
            feature_level_supported: status.feature_level_supported.max(Feature::LEVEL_MIN),
            role: role_name(status.role()),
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
    fn of(door: &Door) -> (String, Self) {
        let (active, dropped) = (door.active, door.dropped);
        (door.name.clone(), Self { active, dropped })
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

impl Cluster {
    fn table(&self) -> String {
        let mut rows = vec![
            [
                "node",
                "address",
                "role",
                "term",
                "last",
                "committed",
                "applied",
                "lag",
                "keys",
                "memory",
                "log",
                "engine",
                "up",
            ]
            .map(str::to_owned),
        ];
        for node in &self.nodes {
            let role = if node.has_lease {
                format!("{}*", node.role)
            } else {
                node.role.to_owned()
            };
            rows.push([
                node.id.to_string(),
                node.address.clone(),
                role,
                node.term.to_string(),
                node.last_index.to_string(),
                node.committed.to_string(),
                node.applied.to_string(),
                node.lag.to_string(),
                node.keys.to_string(),
                size(node.memory_bytes),
                size(node.disk.wal_bytes),
                size(node.disk.engine_bytes),
                format!("{} s", node.uptime_ms / 1000),
            ]);
        }
        let leader = match self.leader {
            0 => "no leader".to_owned(),
            leader => format!("node {leader} leads"),
        };
        let mut text = format!(
            "cluster {}, term {}, {leader}, lease {}\n\n",
            self.cluster_id, self.term, self.lease
        );
        text.push_str(&aligned(&rows));
        if self.nodes.iter().any(|node| node.has_lease) {
            text.push_str("\n* serves linearizable reads by itself\n");
        }
        text.push_str(&self.features());
        text.push_str(&self.groups());
        text.push_str(&self.clients());
        text.push_str(&self.lines());
        text.push_str(&self.zones());
        text + &self.problems()
    }

    /// Everything that needs an operator's attention.
    fn problems(&self) -> String {
        let mut text = String::new();
        for node in self.nodes.iter().filter(|node| !node.trouble.is_empty()) {
            text.push_str(&format!("\n{}\n", node.trouble));
        }
        text.push_str(&self.clocks());
        text.push_str(&self.health.lines());
        for id in &self.cut_off {
            let leader = self.leader;
            text.push_str(&format!(
                "\nnode {id} is partitioned from the leader: check the network between it and node {leader}\n"
            ));
        }
        for (id, reason) in &self.unreachable {
            text.push_str(&format!("\nnode {id} does not answer: {reason}\n"));
        }
        text
    }
}

impl Cluster {
    /// The feature level, and the nodes that an upgrade waits for.
    fn features(&self) -> String {
        let level = self.feature_level;
        let supported = self.nodes.iter().map(|node| node.feature_level_supported);
        let Some(newest) = supported.max().filter(|newest| *newest > level) else {
            return format!("\nfeatures  level {level}\n");
        };
        let older = self
            .nodes
            .iter()
            .filter(|node| node.feature_level_supported < newest);
        let waited_for = older.map(|node| &node.id).chain(self.unreachable.keys());
        let nodes: Vec<_> = waited_for.map(|id| format!("node {id}")).collect();
        let progress = match nodes.is_empty() {
            true => "is being enabled".to_owned(),
            false => format!("waits for the upgrade of {}", nodes.join(", ")),
        };
        format!("\nfeatures  level {level}; level {newest} {progress}\n")
    }

    /// Whose clock is wrong.
    fn clocks(&self) -> String {
        let errors = self.nodes.iter().filter_map(|node| {
            let ahead_ms = node.clock_ahead_ms?;
            (ahead_ms.unsigned_abs() > ASTRAY_MS).then(|| (node.id, describe_error(ahead_ms)))
        });
        let lines = errors.map(|(id, error)| {
            format!("\nthe clock of node {id} is {error}: the cluster goes by the majority's\n")
        });
        lines.collect()
    }

    /// Who leads which share of the data; nothing while one group has it all.
    fn groups(&self) -> String {
        if self.groups.len() < 2 && self.sizing.is_none() {
            return String::new();
        }
        let name = |leader: Option<u64>| {
            leader.map_or_else(|| "nobody".to_owned(), |it| format!("node {it}"))
        };
        let controller = self.controller.iter();
        let controller = controller.map(|it| format!("0: controller, led by {}", name(it.leader)));
        let mut groups: Vec<_> = controller.collect();
        if self.groups.len() <= GROUPS_SHOWN_MAX {
            groups.extend(
                self.groups
                    .iter()
                    .map(|it| format!("{}: {} slots, led by {}", it.id, it.count, name(it.leader))),
            );
        } else {
            let mut leaders: Vec<_> = self.groups.iter().map(|it| it.leader).collect();
            leaders.sort_unstable();
            let led = leaders.chunk_by(|one, next| one == next);
            groups.extend(led.map(|it| format!("{} led by {}", it.len(), name(it[0]))));
            groups.push("`kontiki shard query` shows each".to_owned());
        }
        groups.extend(self.spread.clone());
        let groups = groups.join("; ");
        let mut text = format!("\ngroups  {groups}\n");
        for line in self.leaving.iter().filter_map(shard::Leaving::line) {
            text += &format!("moving  {line}\n");
        }
        for line in &self.about_nodes {
            text += &format!("nodes   {line}\n");
        }
        text
    }

    /// How many clients each node has; those who send lines are told apart.
    fn clients(&self) -> String {
        let of_node = |node: &Node| {
            let doors = node
                .clients
                .iter()
                .filter(|(name, clients)| clients.active + clients.dropped > 0 && *name != "line");
            let doors: Vec<String> = doors
                .map(|(name, Clients { active, dropped })| {
                    format!("{active} {name} ({dropped} dropped)")
                })
                .collect();
            (!doors.is_empty()).then(|| format!("node {}: {}", node.id, doors.join(", ")))
        };
        match self
            .nodes
            .iter()
            .filter_map(of_node)
            .collect::<Vec<_>>()
            .as_slice()
        {
            [] => String::new(),
            nodes => format!("\nclients  {}\n", nodes.join("; ")),
        }
    }

    /// The line protocol's clients; empty if that frontend is disabled.
    fn lines(&self) -> String {
        let doors = self.nodes.iter().filter_map(|node| {
            let line = node.line.as_ref()?;
            let (id, active, dropped) = (node.id, line.active, line.dropped);
            let unread = match line.answers_dropped {
                0 => String::new(),
                answers => format!(", {answers} answers unread"),
            };
            Some(format!(
                "node {id}: {active} active, {dropped} dropped{unread}"
            ))
        });
        match doors.collect::<Vec<_>>().as_slice() {
            [] => String::new(),
            doors => format!("\nline clients  {}\n", doors.join("; ")),
        }
    }

    /// Who is where, and what the cluster makes of it; nothing for a cluster without zones.
    fn zones(&self) -> String {
        let mut homes: BTreeMap<&str, Vec<String>> = BTreeMap::new();
        for node in self.nodes.iter().filter(|node| !node.zone.is_empty()) {
            let home = homes.entry(&node.zone).or_default();
            home.push(node.id.to_string());
        }
        if homes.is_empty() {
            return String::new();
        }
        let homes = homes
            .iter()
            .map(|(zone, nodes)| format!("{zone}: {}", nodes.join(", ")));
        let mut text = format!("\nzones  {}", homes.collect::<Vec<_>>().join("; "));
        if !self.preferred_zones.is_empty() {
            text.push_str(&format!(
                "; leaders in {}",
                self.preferred_zones.join(", then ")
            ));
        }
        if self.commit_zones > 1 {
            text.push_str(&format!("; a commit spans {}", self.commit_zones));
        }
        text + "\n"
    }
}

/// Columns as wide as they need: words to the left, numbers to the right.
fn aligned<const N: usize>(rows: &[[String; N]]) -> String {
    let mut text = String::new();
    for row in rows {
        let cells = row.iter().enumerate().map(|(at, cell)| {
            let width = rows.iter().map(|row| row[at].len()).max().unwrap_or(0);
            // Address and role are words.
            if matches!(at, 1 | 2) {
                format!("{cell:<width$}")
            } else {
                format!("{cell:>width$}")
            }
        });
        text.push_str(cells.collect::<Vec<_>>().join("  ").trim_end());
        text.push('\n');
    }
    text
}

/// A size in the largest unit that leaves at least one digit before the point.
fn size(bytes: u64) -> String {
    const UNITS: [(&str, u64); 3] = [
        ("GiB", ByteSize::mib(1024).get()),
        ("MiB", ByteSize::mib(1).get()),
        ("KiB", ByteSize::kib(1).get()),
    ];
    for (name, unit) in UNITS {
        if bytes >= unit {
            let tenths = bytes.saturating_mul(10) / unit;
            return format!("{}.{} {name}", tenths / 10, tenths % 10);
        }
    }
    format!("{bytes} B")
}

#[cfg(test)]
mod tests {
    use kv_proto::admin::v1::LineDoor;

    use super::*;

    fn status(id: u64, role: Role, term: u64) -> (u64, (String, StatusResponse)) {
        let member = |id: u64| Member {
            node_id: id,
            address: format!("h:{id}"),
            voter: true,
            lag: id * 10,
            ..Member::default()
        };
        let status = StatusResponse {
            node_id: id,
            cluster_id: "00000000000000aa".to_owned(),
            role: role.into(),
            term,
            members: vec![member(1), member(2), member(3)],
            ..StatusResponse::default()
        };
        (id, (format!("h:{id}"), status))
    }

    #[test]
    fn a_leader_of_an_older_term_does_not_count() {
        let statuses = BTreeMap::from([status(1, Role::Leader, 3), status(2, Role::Leader, 4)]);
        let cluster = summarise(&statuses, &BTreeMap::new());
        assert_eq!((cluster.leader, cluster.term), (2, 4));
        assert_eq!(cluster.nodes[0].lag, 10);
        assert_eq!(cluster.unreachable.keys().collect::<Vec<_>>(), [&3]);
        assert!(
            cluster.table().contains("node 3 does not answer"),
            "{}",
            cluster.table()
        );
    }

    #[test]
    fn who_answers_and_hears_no_leader_is_cut_off() {
        let mut statuses = BTreeMap::from([status(1, Role::PreCandidate, 3)]);
        assert_eq!(summarise(&statuses, &BTreeMap::new()).cut_off, [0_u64; 0]);
        statuses.extend([status(2, Role::Leader, 3), status(3, Role::Follower, 3)]);
        let cluster = summarise(&statuses, &BTreeMap::new());
        assert_eq!(cluster.cut_off, [1]);
        assert!(
            cluster
                .table()
                .contains("node 1 is partitioned from the leader")
        );
    }

    #[test]
    fn zones_and_what_waits_for_them_are_told() {
        let (id, (address, mut leader)) = status(1, Role::Leader, 3);
        leader.members[0].zone = "a".to_owned();
        leader.preferred_zones = vec!["a".to_owned(), "b".to_owned()];
        leader.commit_zones = 2;
        leader.trouble = "writes wait".to_owned();
        let statuses = BTreeMap::from([(id, (address, leader))]);
        let text = summarise(&statuses, &BTreeMap::new()).table();
        let told = "\nzones  a: 1; leaders in a, then b; a commit spans 2\n\nwrites wait\n";
        assert!(text.contains(told), "{text}");
    }

    #[test]
    fn clients_that_send_lines_are_counted() {
        let door = |active, answers_dropped| LineDoor {
            address: "h:5555".to_owned(),
            active,
            dropped: 7,
            answers_dropped,
        };
        let (mut first, mut second) = (status(1, Role::Leader, 3), status(2, Role::Follower, 3));
        first.1.1.line = Some(door(2, 0));
        second.1.1.line = Some(door(0, 9));
        let text = summarise(&BTreeMap::from([first, second]), &BTreeMap::new()).table();
        let told = "\nline clients  node 1: 2 active, 7 dropped; \
                    node 2: 0 active, 7 dropped, 9 answers unread\n";
        assert!(text.contains(told), "{text}");
    }

    #[test]
    fn the_clients_of_each_door_are_counted() {
        let door = |name: &str, active, dropped| Door {
            name: name.to_owned(),
            active,
            dropped,
        };
        let (mut first, second) = (status(1, Role::Leader, 3), status(2, Role::Follower, 3));
        first.1.1.doors = vec![door("redis", 2, 7), door("grpc", 1, 0), door("http", 0, 0)];
        let text = summarise(&BTreeMap::from([first, second]), &BTreeMap::new()).table();
        let told = "\nclients  node 1: 1 grpc (0 dropped), 2 redis (7 dropped)\n";
        assert!(text.contains(told), "{text}");
    }

    #[test]
    fn an_upgrade_names_the_nodes_that_it_waits_for() {
        let mut new = status(1, Role::Leader, 3);
        (new.1.1.feature_level, new.1.1.feature_level_supported) = (1, 2);
        let statuses = BTreeMap::from([new, status(2, Role::Follower, 3)]);
        let text = summarise(&statuses, &BTreeMap::new()).table();
        let line = "\nfeatures  level 1; level 2 waits for the upgrade of node 2, node 3\n";
        assert!(text.contains(line), "{text}");
    }

    #[test]
    fn a_wrong_clock_is_named() {
        let (id, (address, mut leader)) = status(1, Role::Leader, 3);
        leader.members[0].clock_ahead_ms = Some(-3_700_000);
        let statuses = BTreeMap::from([(id, (address, leader)), status(2, Role::Follower, 3)]);
        let text = summarise(&statuses, &BTreeMap::new()).table();
        let told =
            "\nthe clock of node 1 is 1 h 1 min behind: the cluster goes by the majority's\n";
        assert!(text.contains(told), "{text}");
    }

    #[test]
    fn a_cluster_without_a_leader_says_so() {
        let cluster = summarise(
            &BTreeMap::from([status(1, Role::Follower, 3)]),
            &BTreeMap::new(),
        );
        assert_eq!(cluster.leader, 0);
        assert!(
            cluster
                .table()
                .starts_with("cluster 00000000000000aa, term 3, no leader, lease unknown\n")
        );
    }

    #[test]
    fn sizes_and_columns_are_readable() {
        assert_eq!(size(999), "999 B");
        assert_eq!(size(1536), "1.5 KiB");
        assert_eq!(size(3 << 30), "3.0 GiB");
        let rows =
            [["1", "ab", "x", "10"], ["20", "b", "yy", "1"]].map(|row| row.map(str::to_owned));
        assert_eq!(aligned(&rows), " 1  ab  x   10\n20  b   yy   1\n");
    }
}
