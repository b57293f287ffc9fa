//! The frontends' counters and the node's state in Prometheus's text format. The node's own
//! counters come from the process's recorder.

use std::collections::BTreeMap;

use kv_node::api::exposition::Exposition;
use kv_node::api::health::Problem;
use kv_node::api::shards::Health;
use kv_node::api::visitors::{ConnectionCounts, CountsByFrontend, Frontend};
use kv_node::api::{GroupStatus, Handle, LineStatus, NodeStatus, Role};
use listen::Tls;

use crate::databases::Load;
use crate::page::Sources;

/// Renders the metrics that are not in the recorder.
pub(super) fn render(sources: &Sources) -> Exposition {
    let mut text = Exposition::default();
    for frontend in &sources.frontends {
        frontend.collect(&mut text);
    }
    let status = sources.handle.monitor().status();
    frontends(&status.connections, &mut text);
    if status.line.address.is_some() {
        line(&status.line, &mut text);
    }
    let policy = sources.handle.monitor().lease_policy_name();
    node(&status, policy, &mut text);
    groups(&sources.handle.monitor().groups(), &mut text);
    databases(&sources.handle, &mut text);
    sources.handle.monitor().collect_resources(&mut text);
    sources.handle.monitor().collect_verdicts(&mut text);
    sources.handle.monitor().collect_archive(&mut text);
    health(&sources.handle.monitor().health(), &mut text);
    problems(&sources.handle.monitor().problems(), &mut text);
    let help = "1 while a group that this node leads cannot commit in enough zones.";
    let lacks_zones = u8::from(sources.handle.monitor().lacks_zones());
    text.one("kontiki_zones_missing", "gauge", help, lacks_zones);
    let levels = sources.handle.monitor().feature_levels();
    let help = "The feature level that the cluster uses.";
    text.one("kontiki_feature_level", "gauge", help, levels.enabled);
    let help = "The newest feature level that this node supports.";
    text.one("kontiki_feature_level_supported", "gauge", help, levels.supported);
    let tls = sources.handle.admission().tls();
    if let Some(ends_at) = tls.and_then(Tls::ends_at) {
        text.one(
            "kontiki_certificate_ends_seconds",
            "gauge",
            "Expiry of this node's certificate, as Unix time.",
            ends_at,
        );
    }
    text
}

fn groups(groups: &[GroupStatus], text: &mut Exposition) {
    let label = |group: &GroupStatus| format!("group=\"{}\"", group.group.get());
    let name = "kontiki_group_term";
    text.head(name, "gauge", "The current term of a group with a replica here.");
    groups.iter().for_each(|group| text.sample(name, &label(group), group.term.get()));
    let name = "kontiki_group_applied_index";
    text.head(name, "gauge", "The last index of a group that is applied here.");
    groups.iter().for_each(|group| text.sample(name, &label(group), group.applied.get()));
    let name = "kontiki_group_peer_lag_entries";
    text.head(name, "gauge", "Entries of a group that a member still lacks; known to the leader.");
    for group in groups {
        for (peer, lag) in &group.lags {
            text.sample(name, &format!("{},peer=\"{}\"", label(group), peer.get()), lag);
        }
    }
}

fn databases(handle: &Handle, text: &mut Exposition) {
    let loads = crate::databases::loads(handle);
    let label = |load: &Load| format!("db=\"{}\"", load.database);
    let name = "kontiki_db_keys";
    text.head(name, "gauge", "Keys of a database in this node's replicas.");
    loads.iter().for_each(|load| text.sample(name, &label(load), load.keys));
    let name = "kontiki_db_commands_total";
    text.head(name, "counter", "Commands of the Redis clients that have selected a database.");
    loads.iter().for_each(|load| text.sample(name, &label(load), load.commands));
    let name = "kontiki_db_errors_total";
    text.head(name, "counter", "Those of these commands that were answered with an error.");
    loads.iter().for_each(|load| text.sample(name, &label(load), load.errors));
}

fn problems(problems: &[Problem], text: &mut Exposition) {
    let (name, mut counts) = ("kontiki_problems", BTreeMap::<_, u64>::new());
    for problem in problems {
        *counts.entry((problem.kind(), problem.severity())).or_default() += 1;
    }
    text.head(name, "gauge", "The problems that this node sees, as the console lists them.");
    for ((kind, severity), count) in counts {
        let severity = format!("{severity:?}").to_lowercase();
        text.sample(name, &format!("kind=\"{kind}\",severity=\"{severity}\""), count);
    }
}

fn health(health: &Health, text: &mut Exposition) {
    for (name, help, value) in [
        (
            "kontiki_groups_under_replicated",
            "Groups that serve with fewer live replicas than they should have.",
            health.groups_under_replicated(),
        ),
        (
            "kontiki_groups_unavailable",
            "Groups without a leader or a live majority.",
            health.groups_unavailable(),
        ),
        ("kontiki_slots_unavailable", "Slots of unavailable groups.", health.slots_unavailable()),
    ] {
        text.one(name, "gauge", help, value);
    }
}

fn frontends(frontends: &CountsByFrontend, text: &mut Exposition) {
    type Count = fn(&ConnectionCounts) -> u64;
    let counts: [(&str, &str, &str, Count); 2] = [
        ("kontiki_clients", "gauge", "Clients connected.", |frontend| frontend.active),
        (
            "kontiki_clients_dropped_total",
            "counter",
            "Clients whose connection ended.",
            |frontend| frontend.dropped,
        ),
    ];
    for (name, kind, help, count) in counts {
        text.head(name, kind, help);
        for (frontend, visits) in Frontend::ALL.into_iter().zip(frontends) {
            let label = format!("door=\"{}\"", frontend.name());
            text.sample(name, &label, count(visits));
        }
    }
}

fn line(line: &LineStatus, text: &mut Exposition) {
    for (name, kind, help, value) in [
        ("kontiki_line_connections", "gauge", "Connected line protocol clients.", line.active),
        (
            "kontiki_line_connections_dropped_total",
            "counter",
            "Line protocol connections closed.",
            line.dropped,
        ),
        (
            "kontiki_line_connections_refused_total",
            "counter",
            "Line protocol connections refused over the limit.",
            line.refused,
        ),
        ("kontiki_line_requests_total", "counter", "Lines received.", line.requests),
        ("kontiki_line_errors_total", "counter", "Lines answered with an error.", line.errors),
        (
            "kontiki_line_answers_dropped_total",
            "counter",
            "Replies dropped because a client did not read them.",
            line.answers_dropped,
        ),
    ] {
        text.one(name, kind, help, value);
    }
}

/// The gauges of a node's status: name, description, value.
fn gauges(status: &NodeStatus) -> [(&'static str, &'static str, u64); 16] {
    let NodeStatus { disk, data, .. } = status;
    [
        ("raft_term", "The current term.", status.term.get()),
        ("term", "The same as kontiki_raft_term.", status.term.get()),
        ("raft_last_index", "The last index of the log.", status.last_index.get()),
        ("raft_durable_index", "The last index on this disk.", status.durable.get()),
        ("raft_committed_index", "The last committed index.", status.committed.get()),
        ("raft_applied_index", "The last applied index.", status.applied.get()),
        ("raft_first_index", "The first index still in the log.", status.first_index.get()),
        ("raft_has_lease", "Whether this node holds a read lease.", u64::from(status.has_lease)),
        ("wal_bytes", "Bytes of the log on disk.", disk.wal_bytes),
        ("wal_segments", "Files of the log.", disk.wal_segments),
        (
            "disk_full",
            "Whether this node refuses writes because its disk is full.",
            u64::from(disk.full),
        ),
        ("engine_disk_bytes", "Bytes of the engine on disk.", disk.engine_bytes),
        ("engine_keys", "Keys.", data.keys),
        ("engine_memory_bytes", "Memory for keys and values.", data.memory_bytes),
        ("watches", "Watches of this node.", status.watches),
        ("uptime_seconds", "Seconds since the start.", status.uptime.as_secs()),
    ]
}

fn node(status: &NodeStatus, policy: &str, text: &mut Exposition) {
    for (name, help, value) in gauges(status) {
        text.one(&format!("kontiki_{name}"), "gauge", help, value);
    }
    let name = "kontiki_raft_role";
    text.head(name, "gauge", "1 for this node's current Raft role.");
    text.sample(name, &format!("role=\"{}\"", status.role.name()), 1);
    let name = "kontiki_raft_lease_policy";
    text.head(name, "gauge", "1 for the lease policy in force.");
    text.sample(name, &format!("policy=\"{policy}\""), 1);
    let name = "kontiki_clock_ahead_seconds";
    text.head(
        name,
        "gauge",
        "Offset of a member's wall clock from the cluster's; negative if behind.",
    );
    for member in &status.members {
        if let Some(ahead_ms) = member.clock_ahead_ms {
            let label = format!("peer=\"{}\"", member.node_id.get());
            text.sample(name, &label, ahead_ms as f64 / 1e3);
        }
    }
    let name = "kontiki_raft_peer_lag_entries";
    text.head(name, "gauge", "Entries that a member still lacks; known to the leader.");
    for member in status.members.iter().filter(|_| status.role == Role::Leader) {
        text.sample(name, &format!("peer=\"{}\"", member.node_id.get()), member.lag);
    }
}
