//! `/console/state`: the cluster as this node sees it.

use kv_core::SlotSet;
use kv_node::api::{GroupStatus, Monitor};
use kv_node::node::{HOME_GROUP, Handle, NodeStatus, lease_policy_name};
use kv_node::shards::Configuration;
use kv_node::visitors::Door;
use serde_json::{Value, json};
use stdx::NodeId;

use super::problems::problems;

pub(super) fn get(handle: &Handle) -> Value {
    let monitor = handle.monitor();
    let (status, live, replicas) = (monitor.status(), monitor.live_nodes(), monitor.groups());
    let members = status.members.iter().map(|member| {
        json!({
            "id": member.node_id.get(),
            "address": member.address.as_deref(),
            "voter": member.voter,
            "live": live.contains(&member.node_id),
            "zone": member.zone.as_ref().map(ToString::to_string),
            "clock_ahead_ms": member.clock_ahead_ms,
        })
    });
    let clients = Door::ALL.into_iter().zip(status.doors);
    let clients = clients.map(|(frontend, counts)| json!([frontend.name(), counts.active]));
    let lost = |node| monitor.has_lost_data(node);
    let problems = problems(&status, &monitor.health(), &live, &lost);
    let traffic = handle.admission().activity().traffic();
    let known = monitor.known_shards();
    let configuration = known.as_ref().map(|known| &known.configuration);
    json!({
        "node": status.node_id.get(),
        "cluster": status.cluster_id,
        "version": env!("CARGO_PKG_VERSION"),
        "uptime_seconds": status.uptime.as_secs(),
        "lease_policy": lease_policy_name(status.lease_policy),
        "keys": status.data.keys,
        "memory_bytes": status.data.memory_bytes,
        "disk_bytes": status.disk.wal_bytes + status.disk.engine_bytes,
        "clients": Value::from_iter(clients),
        "members": Value::from_iter(members),
        "problems": Value::from_iter(problems),
        "groups": groups(monitor, &status, configuration, &replicas),
        "migrations": configuration.map_or(json!([]), |it| migrations(monitor, it)),
        "resp_commands": traffic.resp_commands,
        "other_operations": traffic.grpc_operations + status.line.requests,
        "read_latency": traffic.read_latency,
        "write_latency": traffic.write_latency,
    })
}

/// The groups with data. A cluster that was never sharded has no configuration.
fn groups(
    monitor: &Monitor,
    status: &NodeStatus,
    configuration: Option<&Configuration>,
    replicas: &[GroupStatus],
) -> Value {
    let everything = || [(HOME_GROUP, SlotSet::all())].into();
    let mut held = configuration.map_or_else(everything, Configuration::held_by_each);
    let placed = configuration.into_iter().flat_map(|it| &it.groups);
    for (id, _) in placed.filter(|(_, group)| !group.nodes.is_empty()) {
        held.entry(*id).or_default();
    }
    let groups = held.into_iter().map(|(id, slots)| {
        let placed = configuration.and_then(|it| it.groups.get(&id));
        let nodes: Vec<_> = match placed.filter(|_| id != HOME_GROUP) {
            Some(group) => group.hosts().map(NodeId::get).collect(),
            None => status.members.iter().map(|it| it.node_id.get()).collect(),
        };
        let replica = replicas.iter().find(|replica| replica.group == id);
        let lags = replica.into_iter().flat_map(|replica| &replica.lags);
        json!({
            "id": id.get(),
            "ranges": slots.ranges(),
            "nodes": nodes,
            "leader": monitor.leader_of(id).map(NodeId::get),
            "term": replica.map(|it| it.term.get()),
            "applied": replica.map(|it| it.applied.get()),
            "keys": replica.map(|it| it.keys),
            "has_lease": replica.is_some_and(|it| it.has_lease),
            "lags": Value::from_iter(lags.map(|(node, lag)| json!([node.get(), lag]))),
        })
    });
    groups.collect()
}

fn migrations(monitor: &Monitor, configuration: &Configuration) -> Value {
    let departures = monitor.departures(configuration).into_iter();
    let pending = departures.filter(|(_, departure)| departure.slots_left > 0);
    let migrations = pending.map(|(group, departure)| {
        let progress = departure.progress;
        json!({
            "from": group.get(),
            "slots_moved": progress.slots,
            "slots_left": departure.slots_left,
            "bytes_per_second": progress.rate,
            "seconds_left": progress.time_left().map(|it| it.as_secs()),
        })
    });
    migrations.collect()
}
