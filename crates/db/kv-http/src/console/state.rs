//! `/console/state`: the cluster as this node sees it.

use std::collections::{BTreeMap, BTreeSet};

use kv_core::SLOT_COUNT;
use kv_node::api::health::Facts;
use kv_node::api::shards::Configuration;
use kv_node::api::visitors::Frontend;
use kv_node::api::{HOME_GROUP, Handle, Monitor, NodeReport, NodeStatus};
use serde_json::{Value, json};
use stdx::{GroupId, NodeId};

use super::problems::describe_all;

pub(super) fn get(handle: &Handle) -> Value {
    let monitor = handle.monitor();
    let (status, live, reports) = (monitor.status(), monitor.live_nodes(), monitor.reports());
    let standbys = monitor.standbys();
    let members = status.members.iter().map(|member| {
        let report = reports.get(&member.node_id);
        json!({
            "id": member.node_id.get(),
            "address": member.address.as_deref(),
            "voter": member.voter,
            "standby": standbys.contains(&member.node_id),
            "live": live.contains(&member.node_id),
            "zone": member.zone.as_ref().map(ToString::to_string),
            "clock_ahead_ms": member.clock_ahead_ms,
            "requests_per_second": report.map(|it| it.requests_per_second),
            "memory_bytes": report.map(|it| it.memory_bytes),
            "disk_bytes": report.map(|it| it.disk_bytes),
        })
    });
    let clients = Frontend::ALL.into_iter().zip(status.connections);
    let clients = clients.map(|(frontend, counts)| json!([frontend.name(), counts.active]));
    let problems = describe_all(&monitor.problems(), &status);
    let known = monitor.known_shards();
    let configuration = known.as_ref().map(|known| &known.configuration);
    json!({
        "node": status.node_id.get(),
        "cluster": status.cluster_id,
        "version": env!("CARGO_PKG_VERSION"),
        "feature_level": monitor.feature_levels().enabled,
        "feature_level_supported": monitor.feature_levels().supported,
        "uptime_seconds": status.uptime.as_secs(),
        "lease_policy": monitor.lease_policy_name(),
        "keys": status.data.keys,
        "memory_bytes": status.data.memory_bytes,
        "disk_bytes": status.disk.wal_bytes + status.disk.engine_bytes,
        "clients": Value::from_iter(clients),
        "is_large": status.members.len() > Facts::DETAILED_NODES_MAX,
        "members": Value::from_iter(members),
        "problems": Value::from_iter(problems),
        "groups": groups(monitor, (&status, &live, &standbys), configuration, &reports),
        "migrations": configuration.map_or(json!([]), |it| migrations(monitor, it)),
    })
}

/// The groups with data. A cluster that was never sharded has no configuration. The standbys are
/// left out of group 1, because every node is a member of it.
fn groups(
    monitor: &Monitor,
    (status, live, standbys): (&NodeStatus, &BTreeSet<NodeId>, &BTreeSet<NodeId>),
    configuration: Option<&Configuration>,
    reports: &BTreeMap<NodeId, NodeReport>,
) -> Value {
    let replicas = monitor.groups();
    let replicas: BTreeMap<_, _> = replicas.iter().map(|it| (it.group, it)).collect();
    let mut led = BTreeMap::new();
    for (node, report) in reports {
        led.extend(report.led_groups.iter().map(|it| ((it.group, *node), it)));
    }
    let everything = || [(HOME_GROUP, vec![(0, SLOT_COUNT - 1)])].into();
    let mut held = configuration.map_or_else(everything, Configuration::held_ranges);
    let placed = configuration.into_iter().flat_map(|it| &it.groups);
    for (id, _) in placed.filter(|(_, group)| !group.nodes.is_empty()) {
        held.entry(*id).or_default();
    }
    let groups = held.into_iter().map(|(id, ranges)| {
        let is_shown = |node: &NodeId| id != HOME_GROUP || !standbys.contains(node);
        let placed = configuration.and_then(|it| it.groups.get(&id));
        let nodes: Vec<_> = match placed.filter(|_| id != HOME_GROUP) {
            Some(group) => group.hosts().map(NodeId::get).collect(),
            None => status
                .members
                .iter()
                .map(|it| it.node_id)
                .filter(is_shown)
                .map(NodeId::get)
                .collect(),
        };
        let leader = monitor.leader_of(id).filter(|it| live.contains(it));
        let at_leader = leader.and_then(|leader| led.get(&(id, leader)));
        let replica = at_leader.or_else(|| replicas.get(&id));
        let lags = at_leader.into_iter().flat_map(|it| &it.lags).filter(|it| is_shown(&it.0));
        json!({
            "id": id.get(),
            "ranges": ranges,
            "nodes": nodes,
            "leader": leader.map(NodeId::get),
            "term": replica.map(|it| it.term.get()),
            "applied": replica.map(|it| it.applied.get()),
            "keys": replica.map(|it| it.keys),
            "has_lease": at_leader.map(|it| it.has_lease),
            "lags": Value::from_iter(lags.map(|(node, lag)| json!([node.get(), lag]))),
        })
    });
    groups.collect()
}

fn migrations(monitor: &Monitor, configuration: &Configuration) -> Value {
    let departures = monitor.departures(configuration).into_iter();
    let pending = departures.filter(|(_, departure)| departure.slots_left > 0);
    let held = configuration.held_ranges();
    let migrations = pending.map(|(group, departure)| {
        let progress = departure.progress;
        let leaving =
            held.get(&group).into_iter().flatten().flat_map(|&(first, last)| first..=last);
        let targets = leaving.map(|slot| configuration.wanted(slot));
        let targets: BTreeSet<_> = targets.filter(|it| *it != group).map(GroupId::get).collect();
        json!({
            "from": group.get(),
            "to": targets,
            "bytes_moved": progress.bytes + progress.copied,
            "bytes_left": progress.left,
            "slots_moved": progress.slots,
            "slots_left": departure.slots_left,
            "bytes_per_second": progress.rate,
            "seconds_left": progress.time_left_for(departure.slots_left).map(|it| it.as_secs()),
        })
    });
    migrations.collect()
}
